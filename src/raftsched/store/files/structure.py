"""Checks an LMDB file's structure before LMDB opens it, because following a corrupt page could crash the process.

LMDB has no checksums. This check verifies that every page fits its position in the tree, and is used only once. It
cannot see corruption inside rows, which store/checksums/ finds.
"""

import os
import re
import struct
from collections import Counter
from pathlib import Path
from typing import BinaryIO

import lmdb
from lmdb.verify import VerifyError, _Verifier

from raftsched.model.errors import StoreCorrupt

# Files up to this size are checked at every start, at about 50 MiB a second.
MAX_BYTES = 128 << 20
# The text with which the `lmdb` package's verifier reports pages that are neither in use nor free. They waste space,
# but are no reason to refuse to start.
_HARMLESS = "-- a leak"
# A value that was replaced by a shorter one within its transaction keeps its overflow pages, and LMDB counts them as
# used. The verifier then reports these two problems, which are harmless.
_SHRUNK = re.compile(r"(.*) DB: overflow page \d+ header mp_pages (\d+) != OVPAGES\(\d+\)=(\d+)")
_USED = re.compile(r"(.*) DB: walked (\d+) overflow pages, record says (\d+)")


def check_structure(data: Path, *, max_bytes: int | None = MAX_BYTES, checks_order: bool = True) -> None:
    """Raises StoreCorrupt, with the file's name and the problem found. Nothing may have the file open for writing.

    A file is not checked if it is missing, empty or larger than `max_bytes` (None: no limit). Keys that are out of
    order crash nothing, and pass without `checks_order`.
    """
    size = data.stat().st_size if data.exists() else 0
    if size == 0 or (max_bytes is not None and size > max_bytes):
        return
    try:
        with data.open("rb") as file:
            found = _HarmVerifier(file, size, checks_order).verify()  # type: ignore[no-untyped-call]
    except (VerifyError, struct.error, LookupError, ValueError) as error:
        found = [str(error)]
    if found:
        more = f", and {len(found) - 1} more" if len(found) > 1 else ""
        raise StoreCorrupt(f"{data} is corrupt: {found[0]}{more}")


def check_end(environment: lmdb.Environment, data: Path) -> None:
    """Extends a file that is shorter than its meta page says, or raises StoreCorrupt if a page in use is missing.

    Reading past the end of the file would crash the process. A short file can be valid: LMDB counts, but never writes,
    pages that it allocated at the end and freed again within one transaction. A full structure check distinguishes the
    two cases.
    """
    needed = (environment.info()["last_pgno"] + 1) * environment.stat()["psize"]
    size = data.stat().st_size
    if size >= needed:
        return
    try:
        check_structure(data, max_bytes=None)
    except StoreCorrupt as error:
        raise StoreCorrupt(f"{data}: {size} bytes where {needed} were written ({error.message})") from error
    os.truncate(data, needed)


class _HarmVerifier(_Verifier):
    """Drops the harmless problems that LMDB itself causes, before they count towards the verifier's limit of 200."""

    def __init__(self, file: BinaryIO, size: int, checks_order: bool) -> None:
        super().__init__(file, size)  # type: ignore[no-untyped-call]
        self._checks_order = checks_order
        # By table: the overflow pages that shortened values have kept.
        self._spare: Counter[str] = Counter()

    def err(self, msg: str) -> None:
        if "keys out of order" in msg and not self._checks_order:
            return
        shrunk, used = _SHRUNK.fullmatch(msg), _USED.fullmatch(msg)
        if shrunk and int(shrunk[2]) > int(shrunk[3]):
            self._spare[shrunk[1]] += int(shrunk[2]) - int(shrunk[3])
        elif _HARMLESS not in msg and not (used and int(used[2]) + self._spare[used[1]] == int(used[3])):
            super().err(msg)  # type: ignore[no-untyped-call]
