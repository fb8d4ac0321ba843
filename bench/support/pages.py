"""Counts the used and free pages of an LMDB environment while another process has it open."""

from dataclasses import dataclass
from pathlib import Path

import lmdb

_META_PAGES = 2
# This exceeds the number of named databases in any of raftsched's environments.
_MAX_DBS = 128


@dataclass(frozen=True, slots=True)
class Pages:
    """Page counts of an LMDB file. `free` pages were used earlier and await reuse; LMDB never shrinks the file."""

    used: int
    free: int
    page_bytes: int


def pages_of(environment: Path) -> Pages:
    """Returns the page counts as of the latest commit. It briefly occupies a slot in LMDB's reader table."""
    opened = lmdb.open(str(environment), readonly=True, create=False, max_dbs=_MAX_DBS, lib_version=0)
    try:
        last = int(opened.info()["last_pgno"])
        with opened.begin() as transaction:
            main = opened.open_db(None, transaction)
            names = [bytes(key) for key, _ in transaction.cursor(main)]
            stats = [transaction.stat(main)]
            stats += [transaction.stat(opened.open_db(name, transaction, create=False)) for name in names]
    finally:
        opened.close()
    used = sum(stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"] for stat in stats)
    return Pages(used, max(0, last + 1 - _META_PAGES - used), int(stats[0]["psize"]))
