"""Checks, before a log is opened, that LMDB will open it at its newest commit.

An LMDB file has two root pages (meta pages), and LMDB picks the one with the higher transaction id. That id has no
checksum. If it is corrupt, LMDB silently opens the previous commit, and the node forgets an entry or a vote that it has
acknowledged. So each commit also writes its id into the log's checksummed state record, and this module compares the
two.
"""

import logging
from pathlib import Path

from raftsched.model.errors import OtherFormat, StoreCorrupt
from raftsched.raft.log_records import STATE_KEY, LogState
from raftsched.store.files.pages import ROOT_PAGES, UNREADABLE, Pages, Root
from raftsched.store.files.structure import check_structure

logger = logging.getLogger(__name__)


def check_roots(data: Path) -> None:
    """Checks the root pages of the LMDB file `data`, and completes a commit whose root page write failed.

    Raises StoreCorrupt if LMDB would not open the newest commit, or OSError.
    """
    if not data.exists() or data.stat().st_size == 0:
        return
    with data.open("r+b", buffering=0) as file:
        try:
            pages = Pages(file.fileno())
            if _complete_failed_commit(pages):
                logger.warning("completed the last commit of %s: the write of its root page had failed", data)
                check_structure(data)
            found = [(root.commit, _recorded_commit(pages, root)) for root in pages.roots()]
        except UNREADABLE as error:
            raise StoreCorrupt(f"{data} is corrupt: {error}") from error
    _, opened = max(found)
    newest = max(recorded for _, recorded in found)
    if 0 < opened < newest or any(number < recorded for number, recorded in found):
        raise StoreCorrupt(f"{data} is corrupt: its root pages do not lead to the newest commit, {newest}")


def _complete_failed_commit(pages: Pages) -> bool:
    """Repairs a root page that has the newest commit's tables but an old transaction id. Returns whether it did.

    When the write of a root page fails, LMDB rewrites the page with the new tables, but with the old transaction id and
    the old number of the last used page (mdb_env_write_meta). That commit was never acknowledged. But a flipped bit in
    the id can make an acknowledged commit look the same, so the commit must not be dropped. Keeping it is correct in
    both cases, because its other pages were synced before the root page.
    """
    older, newer = sorted(pages.roots(), key=lambda root: root.commit)
    commit = _recorded_commit(pages, older)
    if not commit == older.commit + ROOT_PAGES == newer.commit + 1:
        return False
    # The repaired root also needs the number of the commit's last used page. That page may lie beyond the end of the
    # file, because pages that the commit lists as free may never have been written.
    last_free = max((max(free, default=0) for _, free in pages.free_pages(older)), default=0)
    pages.renumber(older, last_page=max(pages.count - 1, last_free), commit=commit)
    return True


def _recorded_commit(pages: Pages, root: Root) -> int:
    """Returns the transaction id in the state record under `root`, or 0 if there is no readable record."""
    try:
        return LogState.unpack(pages.find(pages.find(root.main_table, b"state"), STATE_KEY)).transaction
    except (*UNREADABLE, StoreCorrupt, OtherFormat):
        # Either nothing was written yet, or this root is corrupt. If it is the root that LMDB picks, opening the log
        # reports the corruption; the other root is never read.
        return 0
