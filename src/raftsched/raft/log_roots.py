"""Makes sure that LMDB opens a log at its newest commit, which nothing but a number on two root pages decides.

With that number damaged LMDB would open the commit before, and the node would forget an entry or a vote that it has
acknowledged. The record that each commit writes holds the number too, with a checksum.
"""

import logging
from pathlib import Path

from raftsched.model.errors import OtherFormat, StoreCorrupt
from raftsched.raft.log_records import STATE_KEY, LogState
from raftsched.store.files.pages import ROOT_PAGES, UNREADABLE, Pages, Root
from raftsched.store.files.structure import check_structure

logger = logging.getLogger(__name__)


def check_roots(data: Path) -> None:
    """Completes a commit whose last write the disk refused.

    Raises StoreCorrupt when LMDB would not open the newest commit, and OSError.
    """
    if not data.exists() or data.stat().st_size == 0:
        return
    with data.open("r+b", buffering=0) as file:
        try:
            pages = Pages(file.fileno())
            if _complete_refused_commit(pages):
                logger.warning("completed the last commit of %s: the disk had not taken its root page", data)
                check_structure(data)
            found = [(root.commit, _recorded_commit(pages, root)) for root in pages.roots()]
        except UNREADABLE as error:
            raise StoreCorrupt(f"{data} is damaged: {error}") from error
    _, opened = max(found)
    newest = max(recorded for _, recorded in found)
    if 0 < opened < newest or any(number < recorded for number, recorded in found):
        raise StoreCorrupt(f"{data} is damaged: its root pages do not lead to the newest commit, {newest}")


def _complete_refused_commit(pages: Pages) -> bool:
    """Returns whether there was such a commit.

    When the write of a root page fails, LMDB writes it again with the new tables but the page's old numbers
    (mdb_env_write_meta). A flipped bit can leave the same picture of a commit that was acknowledged, so the commit must
    not be dropped. Keeping it is right in both cases, because its other pages were synced first.
    """
    older, newer = sorted(pages.roots(), key=lambda root: root.commit)
    commit = _recorded_commit(pages, older)
    if not commit == older.commit + ROOT_PAGES == newer.commit + 1:
        return False
    # Free pages at the end may never have been written.
    last_free = max((max(free, default=0) for _, free in pages.free_pages(older)), default=0)
    pages.renumber(older, last_page=max(pages.count - 1, last_free), commit=commit)
    return True


def _recorded_commit(pages: Pages, root: Root) -> int:
    """The number in the record that a root leads to; 0 when it leads to none."""
    try:
        return LogState.unpack(pages.find(pages.find(root.main_table, b"state"), STATE_KEY)).transaction
    except (*UNREADABLE, StoreCorrupt, OtherFormat):
        # Nothing was written yet, or there is damage that opening the log reports if it matters.
        return 0
