"""Streams the state as an *image*: a compact LMDB file that is generated from the rows, and never stored locally.

Snapshots and backups carry an image, which their receiver uses as its store. It has no trace of deleted rows.
"""

import logging
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import lmdb

from raftsched.store.batches import Batches
from raftsched.store.environment import TABLE_NAMES, Store, View, level_of
from raftsched.store.files.backup_file import BackupHeader, backup_chunks, describe
from raftsched.store.files.page_writer import HEAD_BYTES, PAGE_BYTES, PageWriter, TreeWriter
from raftsched.store.meta import id_gaps
from raftsched.store.meta.meta_rows import StateRow
from raftsched.store.scan import Scan

logger = logging.getLogger(__name__)


class Image:
    """The image of the rows in `batches`. `view` shows the same state, and is not used after the constructor.

    The file's `size` and its first bytes, `head`, are known only after one pass through `pieces`. Until then, `size` is
    an estimate that is rarely too low, and `head` is zeros. A receiver that cannot seek thus needs a second pass.
    """

    def __init__(self, view: View, batches: Batches) -> None:
        self._batches = batches
        self._state, self._level = view.state(), level_of(view)
        # A backup's header counts the jobs and executions that were ever created.
        self._state.jobs = id_gaps.jobs_until(view, self._state.jobs)
        self._state.executions = id_gaps.executions_until(view, self._state.executions)
        self.index, self.term = self._state.applied_index, self._state.applied_term
        self.size = HEAD_BYTES + view.used_bytes
        self.head = bytes(HEAD_BYTES)

    def pieces(self) -> Iterator[bytes]:
        """Yields the file, with bounded work for each piece. A piece may be empty."""
        yield self.head
        pages, records = PageWriter(), {}
        for name in TABLE_NAMES:
            tree = TreeWriter(pages)
            for batch in self._batches(name):
                tree.add(batch)
                yield pages.take()
            records[name] = tree.finish()
        self.head = pages.finish(records)
        self.size = pages.next_page * PAGE_BYTES
        yield pages.take()

    def write_to(self, path: Path) -> None:
        with path.open("wb") as file:
            file.writelines(self.pieces())
            file.seek(0)
            file.write(self.head)

    def backup_header(self, *, cluster_id: str, node: int, version: str) -> BackupHeader:
        """Call it after the first pass."""
        return describe(
            self._state, size=self.size, cluster_id=cluster_id, node=node, version=version, level=self._level
        )


@contextmanager
def open_image(store: Store, *, passes: int) -> Iterator[Image]:
    """Opens the image of the latest commit, while the store keeps changing. See `Scan.batches` for its errors."""
    with closing(Scan(store, passes=passes)) as scan:
        yield scan.begin(lambda view: Image(view, scan.batches))


def backup_of(view: View, *, cluster_id: str, node: int, version: str) -> tuple[BackupHeader, Iterator[bytes]]:
    """Returns the header and the chunks of a backup file for a stopped node's state. `view` must stay open."""
    image = Image(view, view.batches)
    for _ in image.pieces():
        pass
    header = image.backup_header(cluster_id=cluster_id, node=node, version=version)
    return header, backup_chunks(header, image.pieces())


def write_copy(store: Store, path: Path) -> StateRow:
    """Like `Store.copy_to`, but also for a file with *leaked* pages, which are neither in use nor listed as free.

    LMDB refuses to compact such a file, so its copy is an image. That is slower, and is synced only by `Store.install`.
    """
    try:
        return store.copy_to(path)
    except lmdb.IncompatibleError:
        logger.warning("%s has pages that are neither used nor free: copying it row by row", store.path)
    with store.read() as view, store.readahead.scanning():
        Image(view, view.batches).write_to(path)
        return view.state()
