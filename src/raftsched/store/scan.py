"""Reads all rows as of one commit, however slowly, for a snapshot, a backup or a verification.

While a read transaction is open, LMDB reuses no page, so its file grows by every page that is written. A scan therefore
reads each batch from the latest commit, and undoes the changes since its own. For that, each commit first saves the
*before-images* of the rows that it changes. A row is saved at most once, and not at all if the scan has passed it, or
if it was appended to its table. So a scan needs disk space only for the old rows that change ahead of it.
"""

import errno
import shutil
import tempfile
import threading
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from operator import itemgetter
from pathlib import Path
from typing import TypeVar

import lmdb

from raftsched.model.errors import NodeNotReady
from raftsched.store.batches import Row, ascends, rows_after, take_batch
from raftsched.store.checksums.layout import RowCodec
from raftsched.store.environment import LMDB_MAJOR, TABLE_NAMES, Store, Table, View, read_codecs
from raftsched.store.files.large_values import LargeValueCursor
from raftsched.store.pacing import PacedRead

# The most bytes that one commit saves. Deleting large values is quick, but copying them all would stall the writer.
SAVE_AT_ONCE_BYTES = 8 << 20
# A before-image is the row's value after this prefix, or empty if the row did not exist.
_EXISTED = b"+"
_KEY = itemgetter(0)

T = TypeVar("T")


@dataclass(slots=True)
class _TableScan:
    """One table's part of a scan. Only the keys in (`passed_key`, `last_key`] need before-images."""

    name: str
    table: Table
    # The codec, the number of rows and the highest key (b"" if there is none), as of the scan's commit.
    codec: RowCodec
    rows: int
    last_key: bytes
    passes_left: int
    # The position of the last pass.
    passed_key: bytes = b""
    # The keys that have changed, and whose before-images may not be saved yet.
    unsaved: set[bytes] = field(default_factory=set)


class Scan:
    """Reads each table up to `passes` times. Call `begin` first, and `close` last, on any thread.

    Invariant: if a row that is still needed has changed since `begin`, its old value is in `_saved`. Or else its key is
    in `unsaved`, and the value is in `_old_view`, which is open only while there are such keys.

    `_lock` guards all fields. The writer waits for it, so the reader releases it while it reads a batch from the store.
    """

    def __init__(self, store: Store, *, passes: int = 1) -> None:
        self._store, self._passes = store, passes
        # Only the reader uses it, without the lock.
        self.pace = PacedRead(store.pace)
        self._lock = threading.RLock()
        self._tables: dict[str, _TableScan] = {}
        self._saved = _BeforeImages(store.path)
        self._old_view: View | None = None
        self._closes_old_view = ExitStack()
        # Why the scan has ended. It is raised to the reader, and never to the writer.
        self._error: Exception | None = None

    def begin(self, read: Callable[[View], T]) -> T:
        """Fixes the latest commit as the one to scan. Returns the result of `read`, a quick look at that commit."""
        with ExitStack() as stack:
            with self._store.between_commits:
                view = stack.enter_context(self._store.read())
                # The view's own codecs may have been cached before the rows that describe the format became corrupt.
                codecs = read_codecs(view.txn, view.tables)
                for name in TABLE_NAMES:
                    table = getattr(view.tables, name)
                    cursor = view.cursor(table)
                    last_key = cursor.key() if cursor.last() else b""
                    codec, rows = codecs[table], view.entries(table)
                    self._tables[name] = _TableScan(name, table, codec, rows, last_key, self._passes)
                self._store.scans.add(self)
            return read(view)

    def batches(self, name: str) -> Iterator[list[Row]]:
        """Implements `Batches`. Between two batches, it yields to jobs (pacing.py), and no transaction is open.

        The pace counts all work of the reader's thread, including what the caller does with a batch.

        Raises StoreCorrupt, and OSError if the before-images do not fit on the disk. Raises NodeNotReady or
        NodeDraining once the store is replaced or closed.
        """
        part = self._tables[name]
        assert part.passes_left > 0
        part.passes_left -= 1
        position, count = b"", 0
        while position < part.last_key:
            with self._store.read() as view, self._store.readahead.scanning():
                rows, end = self._read(view, part, position)
                part.codec.verify(rows)
                count += len(rows)
                is_in_order = position < end and ascends(position, rows)
                if not is_in_order or (end == part.last_key and count != part.rows):
                    raise lmdb.CorruptedError(f"the rows of the table {name} are incomplete or out of order")
            position = end
            yield rows
            self.pace.give_way()

    def before_commit(self, written: Mapping[Table, Sequence[bytes]]) -> None:
        """Saves the before-images of these keys. The store calls it on the writing thread."""
        with self._lock:
            if self._error is not None:
                return
            for part in self._tables.values():
                if part.passed_key < part.last_key and (keys := written.get(part.table)):
                    part.unsaved.update([key for key in map(bytes, keys) if part.passed_key < key <= part.last_key])
                    if part.unsaved and self._old_view is None:
                        self._old_view = self._closes_old_view.enter_context(self._store.read())
            self._save_some()

    def close(self) -> None:
        self._end(NodeNotReady("The node's state was replaced or closed while it was being read."))

    def _read(self, view: View, part: _TableScan, position: bytes) -> tuple[list[Row], bytes]:
        """Returns the rows after `position` as of the scan's commit, and the key up to which they are complete."""
        rows = take_batch(rows_after(view.txn.cursor(getattr(view.tables, part.name)), position))
        while part.unsaved:
            with self._lock:
                self._save_some()
        with self._lock:
            if self._error is not None:
                raise self._error
            end = min(part.last_key, rows[-1][0]) if rows else part.last_key
            if saved := self._saved.batch_after(part.name, position, end):
                end = min(end, saved[-1][0])
            if not part.passes_left:
                part.passed_key = end
        if changed := dict(saved[: bisect_right(saved, end, key=_KEY)]):
            rows = [row for row in rows if row[0] not in changed]
            rows += [(key, image.removeprefix(_EXISTED)) for key, image in changed.items() if image]
            rows.sort(key=_KEY)
        return rows[: bisect_right(rows, end, key=_KEY)], end

    def _save_some(self) -> None:
        """Saves up to about SAVE_AT_ONCE_BYTES. The next commit or the reader continues with the rest."""
        if (view := self._old_view) is None:
            return
        left_bytes = SAVE_AT_ONCE_BYTES
        try:
            for part in self._tables.values():
                while part.unsaved:
                    if left_bytes <= 0:
                        return
                    left_bytes -= self._saved.save_batch(part, view)
        except OSError as error:
            self._end(error)
        except lmdb.Error as error:
            self._end(OSError(f"the rows that changed meanwhile cannot be saved: {error}"))
        self._close_old_view()

    def _close_old_view(self) -> None:
        self._old_view = None
        self._closes_old_view.close()

    def _end(self, error: Exception) -> None:
        with self._lock:
            self._store.scans.discard(self)
            if self._error is not None:
                return
            self._error = error
            for part in self._tables.values():
                part.unsaved.clear()
            self._close_old_view()
        self._saved.close()


class _BeforeImages:
    """A temporary LMDB file, which is created when it is needed. It has no name, so a crash leaves nothing behind."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._env: lmdb.Environment | None = None
        self._tables: dict[str, Table] = {}

    def save_batch(self, part: _TableScan, view: View) -> int:
        """Moves some of `part.unsaved` here, and returns the bytes saved.

        Raises OSError rather than take more space than it leaves free, so that the node's own writes do not fail.
        """
        env = self._env = self._env or self._create()
        if part.name not in self._tables:
            self._tables[part.name] = env.open_db(part.name.encode())
        with env.begin(self._tables[part.name], write=True) as txn:
            cursor, old = txn.cursor(), LargeValueCursor(view.txn.cursor(part.table))
            keys = (part.unsaved.pop() for _ in range(len(part.unsaved)))
            rows = ((key, old.get(key)) for key in keys if not cursor.set_key(key))
            batch = take_batch((key, b"" if value is None else _EXISTED + value) for key, value in rows)
            size = sum(len(key) + len(image) for key, image in batch)
            taken, free = env.info()["last_pgno"] * env.stat()["psize"], shutil.disk_usage(self._directory).free
            if taken + size > free - size:
                message = f"the rows that changed meanwhile take {taken + size >> 20} MiB, {free >> 20} MiB are left"
                raise OSError(errno.ENOSPC, message)
            cursor.putmulti(batch)
        return size

    def batch_after(self, name: str, key: bytes, end: bytes) -> list[Row]:
        """Stops at the first row that reaches `end`. The writer waits meanwhile, so no more is read than is needed."""
        if self._env is None or name not in self._tables:
            return []
        with self._env.begin(self._tables[name]) as txn:
            return take_batch(_until(rows_after(txn.cursor(), key), end))

    def close(self) -> None:
        if self._env is not None:
            self._env.close()

    def _create(self) -> lmdb.Environment:
        with tempfile.NamedTemporaryFile(dir=self._directory, prefix="scan-") as file:
            return lmdb.Environment(
                file.name,
                map_size=shutil.disk_usage(self._directory).total,
                subdir=False,
                lock=False,
                sync=False,
                max_dbs=len(TABLE_NAMES),
                lib_version=LMDB_MAJOR,
            )


def _until(rows: Iterator[Row], end: bytes) -> Iterator[Row]:
    for row in rows:
        yield row
        if row[0] >= end:
            return
