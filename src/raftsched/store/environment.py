"""Opens, checks, commits, copies and replaces the LMDB environment that holds a node's applied state.

The core thread writes through `Writer` (writer.py), and other threads read through `Store.read`. A read that takes long
uses a scan (scan.py) instead.
"""

from __future__ import annotations

import errno
import gc
import shutil
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, fields
from functools import cached_property, partial
from pathlib import Path
from typing import Any, Protocol

import lmdb

from raftsched.common import system
from raftsched.model import levels
from raftsched.model.errors import ImpossibleState, NodeDraining, NodeNotReady, OtherFormat, StoreCorrupt, Unsettled
from raftsched.model.meters import DISK_BOUNDS_S, Series
from raftsched.store import keys
from raftsched.store.batches import Row, ascends, take_batch
from raftsched.store.checksums import coverage
from raftsched.store.checksums.cursor import CheckedCursor
from raftsched.store.checksums.layout import RowCodec
from raftsched.store.files import disk_space, large_values
from raftsched.store.files.durable import sync_directory
from raftsched.store.files.readahead import Readahead
from raftsched.store.files.structure import check_end, check_structure
from raftsched.store.formats import check_level, format_of_level, level_of_format
from raftsched.store.known_keys import KnownKeys
from raftsched.store.meta import meta_keys, meta_rows
from raftsched.store.pacing import Pace, PacedRead

LEAST_MAP_BYTES = 1 << 40
# A process has 128 TiB of address space, and a snapshot is mapped at the same time as the store that it replaces.
MOST_MAP_BYTES = 1 << 45
# Selects the file format of LMDB 0.9, which LMDB's tools and older bindings can read.
LMDB_MAJOR = 0
# The most concurrent read transactions, over all threads and processes.
MAX_READERS = 1024
# The errors that LMDB raises for corrupt pages. A wrong checksum raises the first too.
CORRUPTION_ERRORS = (
    lmdb.CorruptedError,
    lmdb.CursorFullError,
    lmdb.InvalidError,
    lmdb.PageNotFoundError,
    lmdb.PanicError,
    lmdb.VersionMismatchError,
)
# The errors that come from the operating system or from a lack of space. Plain Error covers causes without a subclass.
_SYSTEM_ERRORS = (lmdb.Error, lmdb.DiskError, lmdb.MapFullError, lmdb.MemoryError, lmdb.ReadonlyError)
STAGED_NAME = "data.mdb.new"

Table = lmdb._Database


@dataclass(frozen=True)
class Tables:
    """The handles of the named LMDB databases. keys.py, rows.py and the `*_rows.py` modules have their layouts.

    Each field's name is the table's name on disk, and its position identifies the table in the digest (the running hash
    of all writes), so neither may change. Three tables have outdated names on disk, and the code reaches them through
    the properties below.

    `ready` and `suspects` are empty in a settled state, and no command reads the table after `session_handlers`. They
    remain because their positions count, and because a copy of any release's state must have all its rows.
    """

    jobs: lmdb._Database
    payloads: lmdb._Database
    names: lmdb._Database
    due: lmdb._Database
    ready: lmdb._Database
    executions: lmdb._Database
    execution_columns: lmdb._Database
    leases: lmdb._Database
    sessions: lmdb._Database
    deadlines: lmdb._Database
    schedules: lmdb._Database
    schedule_ids: lmdb._Database
    ticks: lmdb._Database
    starved: lmdb._Database  # released name
    profiles: lmdb._Database
    profile_ids: lmdb._Database
    interned: lmdb._Database
    idempotency: lmdb._Database
    dead_letters: lmdb._Database
    skipped: lmdb._Database
    extras: lmdb._Database
    unfinished: lmdb._Database
    execution_payloads: lmdb._Database
    attempts: lmdb._Database
    results: lmdb._Database
    edges: lmdb._Database
    waits: lmdb._Database
    workflows: lmdb._Database
    backfills: lmdb._Database
    calendars: lmdb._Database
    limits: lmdb._Database
    dedup: lmdb._Database
    meta: lmdb._Database
    session_handlers: lmdb._Database
    crew_turns: lmdb._Database  # released name
    declared: lmdb._Database
    traces: lmdb._Database
    sorted_names: lmdb._Database
    census: lmdb._Database  # released name
    suspects: lmdb._Database
    audit: lmdb._Database
    audit_creates: lmdb._Database
    audit_links: lmdb._Database
    bulk_actions: lmdb._Database
    execution_index: lmdb._Database
    queue_pauses: lmdb._Database
    shared_attempts: lmdb._Database
    feed: lmdb._Database
    alerts: lmdb._Database
    mixed_runs: lmdb._Database  # released name
    queue_history: lmdb._Database
    outputs: lmdb._Database
    progress: lmdb._Database
    execution_blocks: lmdb._Database
    block_references: lmdb._Database
    execution_pointers: lmdb._Database
    pointer_log: lmdb._Database
    job_heads: lmdb._Database
    ready_blocks: lmdb._Database
    ready_cursors: lmdb._Database
    expiry: lmdb._Database
    families: lmdb._Database
    job_keys: lmdb._Database
    buckets: lmdb._Database
    task_versions: lmdb._Database
    key_holders: lmdb._Database
    replayable_keys: lmdb._Database
    execution_values: lmdb._Database
    share_accounts: lmdb._Database
    losses: lmdb._Database
    tombstones: lmdb._Database
    generated_ids: lmdb._Database
    handler_history: lmdb._Database
    key_values: lmdb._Database
    key_sets: lmdb._Database
    # A new table goes here, to keep the positions above.

    @property
    def awaiting_ticks(self) -> lmdb._Database:
        """The cron jobs that wait for the leader to extend their tick table."""
        return self.starved  # released name

    @property
    def stored_counts(self) -> lmdb._Database:
        """The counts behind the metrics' gauges, such as paused jobs by namespace."""
        return self.census  # released name

    @property
    def head_log(self) -> lmdb._Database:
        """The newest heads of scattered jobs (jobs/head_log.py).

        It reuses an empty table, since opening a file of the lowest level would change it by adding a new one.
        """
        return self.mixed_runs  # released name

    @cached_property
    def in_order(self) -> tuple[lmdb._Database, ...]:
        return tuple(getattr(self, name) for name in TABLE_NAMES)

    @cached_property
    def with_large_values(self) -> frozenset[lmdb._Database]:
        """The tables in which a value may take more than a few pages. They are read through files/large_values.py."""
        of_jobs = self.payloads, self.workflows, self.calendars, self.bulk_actions, self.audit, self.feed
        of_executions = self.execution_blocks, self.execution_payloads, self.results, self.outputs, self.shared_attempts
        of_keys = self.dedup, self.key_values, self.key_sets
        return frozenset((*of_jobs, *of_executions, *of_keys, self.execution_values, self.families, self.ready_blocks))


TABLE_NAMES = tuple(field.name for field in fields(Tables))


def read_codecs(txn: lmdb.Transaction[bytes], tables: Tables) -> dict[Table, RowCodec]:
    """Returns the codec of each table, and verifies the rows that describe the store's format."""
    position = coverage.read(partial(txn.get, db=tables.meta))
    return dict(zip(tables.in_order, coverage.codecs_at(position, TABLE_NAMES), strict=True))


def open_cursor(
    txn: lmdb.Transaction[bytes], tables: Tables, table: Table, codec: RowCodec, *, outlasts_writes: bool = False
) -> Any:
    """Returns a cursor that is wrapped as far as its table needs: a CheckedCursor if any row has a checksum."""
    cursor, may_be_large = txn.cursor(table), table in tables.with_large_values
    if not codec.end:
        return large_values.LargeValueCursor(cursor) if may_be_large else cursor
    # `extras` has the payloads of queued occurrences, which are often passed over.
    is_large = (may_be_large or table is tables.extras) and (outlasts_writes or txn.stat(table)["overflow_pages"] > 0)
    return CheckedCursor(cursor, codec, is_large)


class Reader(Protocol):
    """The read interface that `View` and `Writer` have in common."""

    tables: Tables
    # Caches of decoded rows, which all readers of one commit or write transaction share. The key is the rows' class.
    shared: dict[type, Any]

    @property
    def lasting(self) -> dict[type, Any]:
        """Like `shared`, for the writer and the views of all commits. Each cache must notice when it is outdated."""

    def get(self, table: lmdb._Database, key: bytes) -> bytes | None: ...


class Reads(Reader, Protocol):
    """A View or a Writer."""

    def get_many(self, table: lmdb._Database, wanted: Iterable[bytes]) -> list[tuple[bytes, bytes]]: ...

    def get_each(self, table: lmdb._Database, wanted: Sequence[bytes]) -> list[bytes | None]: ...

    def get_part(self, table: lmdb._Database, key: bytes, start: int, stop: int) -> bytes | None:
        """Returns `get(table, key)[start:stop]`, or None, without reading the rest of a large value."""

    def cursor(self, table: lmdb._Database) -> lmdb.Cursor[bytes]: ...

    def entries(self, table: lmdb._Database) -> int: ...


def level_of(reader: Reader) -> int:
    """Returns the level of the state that a view or the writer sees."""
    return level_of_format(int.from_bytes(reader.get(reader.tables.meta, meta_keys.META_FORMAT) or b""))


class View:
    """A read transaction: a consistent snapshot of the store.

    Use it on one thread, and only briefly: while it is open, LMDB cannot reuse any page that was freed since it began.
    """

    def __init__(
        self,
        txn: lmdb.Transaction[bytes],
        tables: Tables,
        catch_up: Callable[[], None] = lambda: None,
        shared: dict[type, Any] | None = None,
        lasting: dict[type, Any] | None = None,
        store_pace: Pace | None = None,
    ) -> None:
        self._store_pace = store_pace
        self.shared = {} if shared is None else shared
        self.lasting = self.shared if lasting is None else lasting
        # Its own reads return rows as they are stored, and verify no checksum.
        self.txn = txn
        self.tables = tables
        # Runs the callbacks of `Store.deferred` if this is a view of the write transaction, and does nothing otherwise.
        # Such callbacks write the execution index and the history of queues, so their readers call this first.
        self.catch_up = catch_up
        # The bytes that the `get` methods have read from tables with large values. Queries limit their work by it. It
        # depends on the caches in `shared`, so no command may use it.
        self.read_bytes = 0
        # The table, key and offset of each read in `read_bytes`. A repeated read is cached, so it does not count.
        self._counted: set[tuple[Table, bytes, int]] = set()

    @property
    def codecs(self) -> Mapping[Table, RowCodec]:
        if RowCodec not in self.shared:
            self.shared[RowCodec] = read_codecs(self.txn, self.tables)
        found: Mapping[Table, RowCodec] = self.shared[RowCodec]
        return found

    @cached_property
    def pace(self) -> PacedRead:
        """For a CPU-bound read. It sleeps, so neither the core thread nor the event loop may use it."""
        return PacedRead(self._store_pace or Pace())

    def get(self, table: lmdb._Database, key: bytes) -> bytes | None:
        if table not in self.tables.with_large_values:
            codec = self.codecs[table]
            if (stored := self.txn.get(key, None, table)) is not None:
                return codec.decode(key, stored)
            if codec.end:
                open_cursor(self.txn, self.tables, table, codec).verify_gap(key)
            return None
        value = self.cursor(table).get(key)
        self._count_read((table, key, 0), value)
        return value

    def get_many(self, table: lmdb._Database, wanted: Iterable[bytes]) -> list[tuple[bytes, bytes]]:
        """Returns (key, value) for the keys that exist, in the requested order."""
        found = self.cursor(table).getmulti(wanted)
        if table in self.tables.with_large_values:
            for key, value in found:
                self._count_read((table, key, 0), value)
        return found

    def get_each(self, table: lmdb._Database, wanted: Sequence[bytes]) -> list[bytes | None]:
        """Returns the value of each key, with None for a missing key."""
        if isinstance(cursor := self.cursor(table), CheckedCursor) and table not in self.tables.with_large_values:
            return cursor.get_each(wanted)
        return [*map(dict(self.get_many(table, wanted)).get, wanted)]

    def get_part(self, table: lmdb._Database, key: bytes, start: int, stop: int) -> bytes | None:
        part = large_values.of(self.cursor(table)).get_part(key, start, stop)
        self._count_read((table, key, start), part)
        return part

    def _count_read(self, place: tuple[Table, bytes, int], value: bytes | None) -> None:
        if value and place not in self._counted:
            self._counted.add(place)
            self.read_bytes += len(value)

    def cursor(self, table: lmdb._Database) -> lmdb.Cursor[bytes]:
        cursor: lmdb.Cursor[bytes] = open_cursor(self.txn, self.tables, table, self.codecs[table])
        return cursor

    def entries(self, table: lmdb._Database) -> int:
        """Returns the number of rows in a table."""
        return self.txn.stat(table)["entries"]

    def batches(self, name: str) -> Iterator[list[Row]]:
        """Implements `Batches`."""
        rows = iter(self.txn.cursor(table := getattr(self.tables, name)))
        last_key = b""
        while batch := take_batch(rows):
            self.codecs[table].verify(batch)
            if not ascends(last_key, batch):
                raise lmdb.CorruptedError(f"the keys of the table {name} are out of order")
            last_key = batch[-1][0]
            yield batch

    @property
    def used_bytes(self) -> int:
        """The size of all tables, without free pages."""
        found = [self.txn.stat(getattr(self.tables, name)) for name in TABLE_NAMES]
        return sum(one["psize"] * (one["branch_pages"] + one["leaf_pages"] + one["overflow_pages"]) for one in found)

    def state(self) -> meta_rows.StateRow:
        """Returns this snapshot's applied index and term, clock, digest and counters."""
        value = self.get(self.tables.meta, meta_keys.META_STATE)
        return meta_rows.StateRow.unpack(value) if value is not None else meta_rows.StateRow()


class OpenScan(Protocol):
    """The store's side of a `Scan`."""

    def before_commit(self, written: Mapping[Table, Sequence[bytes]]) -> None: ...

    def close(self) -> None: ...


def is_corruption(error: BaseException) -> bool:
    """Whether a corrupt page or a wrong checksum has caused the error. Other causes of StoreCorrupt may be bugs."""
    return isinstance(error, CORRUPTION_ERRORS) or isinstance(error.__cause__, CORRUPTION_ERRORS)


def unusable(directory: Path, error: lmdb.Error) -> StoreCorrupt | OSError:
    """Converts an LMDB error into OSError if the system refused a read or write, else into StoreCorrupt."""
    if type(error) not in _SYSTEM_ERRORS:
        return StoreCorrupt(f"{directory}: {error}")
    # The message includes the free space, because a partial write to a full disk is reported as "Input/output error".
    free = shutil.disk_usage(directory).free
    return OSError(f"the files in {directory} cannot be used: {error}; {free >> 20} MiB are free on that disk")


class Store:
    """One LMDB environment in one directory.

    The thread that first uses `write` makes every change, and any thread may `read`. A commit syncs its data pages, but
    its meta page is only certain to be on disk after the next commit. After a power loss, the store is therefore at its
    last commit or at the one before.

    Invariant: the environment is closed or replaced only while `_readers` is 0.
    """

    def __init__(
        self,
        path: Path,
        *,
        map_size: int | None = None,
        durable: bool = True,
        any_level: bool = False,
        is_placeholder: bool = False,
    ) -> None:
        """Opens the store, and creates an empty one if there is none.

        `map_size` bounds its size; by default it can fill its disk. A store that is not `durable` never syncs.

        Raises StoreCorrupt if the files are corrupt, OtherFormat if this release cannot read them, and OSError.

        A state below the lowest level raises Unsettled, and its file stays unchanged. With `any_level` it opens, for
        the callers that apply no log entry: restores, repairs, and the installation of snapshots. Such a state may lack
        checksums in all rows or in some. It may also lack tables, which are then added empty. The release that wrote it
        ignores those, and so can still open it.
        """
        self.path = path
        self._durable = durable
        # The open write transaction, which spans many log entries; None until the first write after a commit.
        self._write: lmdb.Transaction[bytes] | None = None
        # Called at each use of `write`, so that a long run of reads and writes can be interrupted for urgent work. It
        # must neither use `write` nor raise.
        self.preempt: Callable[[], None] = lambda: None
        # An ordered set of callbacks that each write the buffered changes of many commands, once, before the commit.
        self.deferred: dict[Callable[[], None], None] = {}
        # The write transaction's caches of decoded rows (`Reads.shared`). Code that writes a table must also update
        # that table's cache.
        self.shared: dict[type, Any] = {}
        # The keys that the write transaction has put or deleted. Open scans rely on it, so a running node writes only
        # through `Writer` or `put`. It is kept even without a scan, since one may begin amid the transaction.
        self.written: defaultdict[Table, list[bytes]] = defaultdict(list)
        # What the writer's searches have found, by table.
        self.known_keys: defaultdict[Table, KnownKeys] = defaultdict(KnownKeys)
        # A scan adds itself while it holds `between_commits`, so that it learns of every commit after its own.
        self.scans: set[OpenScan] = set()
        self.between_commits = threading.Lock()
        self.pace = Pace()
        # Whether the store holds only a placeholder until the next `install`; see placeholder.py.
        self._is_placeholder = is_placeholder
        # The id of the commit that was read last, with the caches that its views share, on all threads.
        self._shared_by_views: tuple[int, dict[type, Any]] = -1, {}
        # The caches that all readers share (`Reader.lasting`), until writes are discarded or the file is replaced.
        self.lasting: dict[type, Any] = {}
        # Guards `_readers`, the number of open views, and the flags `_replacing` and `_closed`.
        self._gate = threading.Condition()
        self._readers = 0
        # A histogram of the commits' durations, for the metrics.
        self.commits = Series(DISK_BOUNDS_S)
        # True while `install` swaps the files. New readers wait for it.
        self._replacing = False
        self._closed = False
        # Describes corruption that a reader has found, on any thread; "" if there is none. The node polls it, and must
        # then stop.
        self.corruption = ""
        path.mkdir(parents=True, exist_ok=True)
        self._map_size = map_size or _map_bytes(path)
        self._check_structure()
        self._remove_leftovers()
        self._open(any_level=any_level)

    def _check_structure(self) -> None:
        check_structure(self.path / "data.mdb")

    def _remove_leftovers(self) -> None:
        """Removes the file that an interrupted `install` leaves behind."""
        (self.path / STAGED_NAME).unlink(missing_ok=True)

    @property
    def write(self) -> lmdb.Transaction[bytes]:
        """The open write transaction. One is begun if there is none."""
        self.preempt()
        if self._write is None:
            self._write = self._env.begin(write=True)
        return self._write

    @cached_property
    def codecs(self) -> Mapping[Table, RowCodec]:
        """The codec of each table, as of the write transaction."""
        return read_codecs(self.write, self.tables)

    def forget_codecs(self) -> None:
        vars(self).pop("codecs", None)
        self.shared.pop(RowCodec, None)

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        """Writes a row that is no part of the digest."""
        self.write.put(key, self.codecs[table].encode(key, value), db=table)
        self.written[table].append(key)

    def write_deferred(self) -> None:
        while self.deferred:
            write, _ = self.deferred.popitem()
            write()

    def commit(self) -> None:
        """Makes the writes since the last commit durable and visible to new readers."""
        self.write_deferred()
        if self._write is not None:
            began_s = time.monotonic()
            try:
                with self.between_commits:
                    for scan in self.scans.copy():
                        scan.before_commit(self.written)
                    self._write.commit()
            except CORRUPTION_ERRORS as error:
                raise StoreCorrupt(f"{self.path / 'data.mdb'} is corrupt: {error}") from error
            self._write = None
            self._forget_written()
            self.commits.observe(time.monotonic() - began_s)

    def _forget_written(self) -> None:
        for table in self.written.keys() & self.known_keys.keys():
            del self.known_keys[table]
        self.written.clear()

    def abort(self) -> None:
        """Discards the writes since the last commit."""
        self.deferred.clear()
        self.written.clear()
        self.known_keys.clear()
        self.shared.clear()
        self.lasting = {}
        self.forget_codecs()
        if self._write is not None:
            self._write.abort()
            self._write = None

    @contextmanager
    def read(self, *, allow_placeholder: bool = False) -> Iterator[View]:
        """Opens a view of the latest commit. Waits while `install` replaces the files.

        Raises NodeDraining if the store is closed, and NodeNotReady if it holds a placeholder. Corruption that LMDB
        finds inside the `with` block is recorded in `corruption`, and raised as StoreCorrupt.
        """
        with self._gate:
            self._gate.wait_for(lambda: not self._replacing)
            if self._closed:
                raise NodeDraining()
            if self._is_placeholder and not allow_placeholder:
                raise NodeNotReady("This node cannot read its state before it has fetched or converted it.")
            self._readers += 1
        try:
            with self._begin_reading() as txn:
                commit, shared = self._shared_by_views
                if commit != txn.id():
                    commit, shared = self._shared_by_views = txn.id(), {}
                yield View(txn, self.tables, shared=shared, lasting=self.lasting, store_pace=self.pace)
        except CORRUPTION_ERRORS as error:
            self.corruption = f"{self.path / 'data.mdb'} is corrupt: {error}"
            raise StoreCorrupt(self.corruption) from error
        finally:
            with self._gate:
                self._readers -= 1
                self._gate.notify_all()

    def _begin_reading(self) -> lmdb.Transaction[bytes]:
        try:
            return self._env.begin()
        except lmdb.ReadersFullError:
            # A finished transaction keeps its reader slot until its object is freed, which the reference cycle of an
            # exception can delay.
            gc.collect()
            return self._env.begin()

    def reusable_bytes(self) -> int:
        """Returns the disk space that the file's free pages occupy. Any thread may call it."""
        with self.read(allow_placeholder=True) as view:
            used, page = view.used_bytes, self._env.stat()["psize"]
            length = (self._env.info()["last_pgno"] + 1) * page
            return max(0, min(length, disk_space.allocated_bytes(self.path / "data.mdb")) - used)

    def release_free_pages(self, wanted_bytes: int, *, within_s: float) -> int:
        """Returns the space of free pages to the file system, and reports how many bytes were gained.

        Call it on the writing thread, right after a commit. Raises OSError and StoreCorrupt.
        """
        if self._write is not None:
            raise ImpossibleState("an open write transaction may be using pages that are listed as free")
        oldest = disk_space.oldest_needed_commit(self._env)
        return disk_space.release_free_pages(
            self.path / "data.mdb", freed_before=oldest, wanted_bytes=wanted_bytes, within_s=within_s
        )

    def copy_to(self, path: Path) -> meta_rows.StateRow:
        """Writes a compacted, synced copy of the latest commit to a new file, and returns the copy's `View.state`.

        Any thread may call it. Raises OSError, and does so before it starts unless the copy's disk has 1.25 times
        `View.used_bytes` free: the store cannot reuse pages during a copy, so a copy that fills the disk would make the
        store's own writes fail. Raises lmdb.IncompatibleError for a file with leaked pages; see `image.write_copy`.
        """
        with self.read() as view, self.readahead.scanning():
            needed, free = view.used_bytes * 5 // 4, shutil.disk_usage(path.parent).free
            if free < needed:
                raise OSError(errno.ENOSPC, f"a copy of the state needs {needed >> 20} MiB, {free >> 20} are free")
            with path.open("xb") as file:
                self._env.copyfd(file.fileno(), compact=True, txn=view.txn)
                system.sync_file(file.fileno())
            return view.state()

    def install(self, path: Path, *, is_placeholder: bool = False) -> None:
        """Replaces the whole store with an image (image.py) or a file from `copy_to`, which is moved into place.

        Call it on the writing thread. Uncommitted writes are discarded. The call waits for the open views, and new
        readers wait for the call. If the file is corrupt, it raises StoreCorrupt and leaves the store unchanged.
        """
        _check_copy(path, self._map_size)
        staged = self.path / STAGED_NAME
        shutil.move(path, staged)
        with staged.open("rb") as file:
            system.sync_file(file.fileno())
        with self._gate:
            self._replacing = True
        self._end_reads()
        # If reopening fails, the store stays closed.
        self._closed = True
        try:
            self.abort()
            self._env.close()
            staged.replace(self.path / "data.mdb")
            sync_directory(self.path)
            self._open()
            self._closed, self._is_placeholder = False, is_placeholder
        finally:
            with self._gate:
                self._replacing = False
                self._gate.notify_all()

    def close(self) -> None:
        """Closes the store, and discards uncommitted writes. Waits for the open views, and refuses new ones."""
        with self._gate:
            self._closed = True
        self._end_reads()
        self.abort()
        self._env.close()

    def _end_reads(self) -> None:
        """Ends all scans, and waits for the open views. New views must already be shut out."""
        self._close_scans()
        with self._gate:
            self._gate.wait_for(lambda: self._readers == 0)
        # One of those views may have begun a scan.
        self._close_scans()

    def _close_scans(self) -> None:
        for scan in self.scans.copy():
            scan.close()

    def _open(self, *, any_level: bool = True) -> None:
        self._shared_by_views, self.lasting = (-1, {}), {}
        self._env = _open_environment(self.path, self._map_size, durable=self._durable)
        # Use it only on the writing thread or while a view is open, since `install` replaces it with the file.
        self.readahead = Readahead(self.path / "data.mdb", self._env.info()["map_size"])
        try:
            # The format is checked before any other table is created, so that another release's data stays unchanged.
            meta = self._env.open_db(b"meta")
            with self._env.begin(write=True) as txn:
                found = txn.get(meta_keys.META_FORMAT, db=meta)
                if found is None and txn.get(meta_keys.META_STATE, db=meta) is None:
                    txn.put(meta_keys.META_FORMAT, keys.pack_small_id(format_of_level(levels.FIRST)), db=meta)
                else:
                    _check_format(self.path, txn, meta)
                    if not any_level:
                        _check_lowest_level(txn, meta)
            self.tables = Tables(*(self._env.open_db(name.encode()) for name in TABLE_NAMES))
        except lmdb.Error as error:
            self._env.close()
            raise unusable(self.path, error) from error
        except (StoreCorrupt, OtherFormat):
            self._env.close()
            raise
        # The byte that identifies each table in the digest.
        self.tags = {getattr(self.tables, name): bytes((number,)) for number, name in enumerate(TABLE_NAMES)}


def _map_bytes(directory: Path) -> int:
    """Returns the size of LMDB's memory map, which bounds the store: well above the disk's size, even if that grows.

    A map that is smaller than the disk would fill up before any warning about disk space. Because all nodes store the
    same data, it would stop them all at the same log entry.
    """
    disks = -(-2 * shutil.disk_usage(directory).total // LEAST_MAP_BYTES)
    return min(max(disks, 1) * LEAST_MAP_BYTES, MOST_MAP_BYTES)


def _open_environment(path: Path, map_size: int, *, is_file: bool = False, durable: bool = True) -> lmdb.Environment:
    """Opens an environment, and checks that its file is as long as its meta page says.

    `is_file` opens a copy, read-only.
    """
    data = path if is_file else path / "data.mdb"
    try:
        environment = lmdb.Environment(
            str(path),
            map_size=map_size,
            subdir=not is_file,
            readonly=is_file,
            lock=not is_file,
            sync=durable,
            metasync=False,
            max_readers=MAX_READERS,
            max_dbs=len(TABLE_NAMES),
            lib_version=LMDB_MAJOR,
        )
    except lmdb.Error as error:
        raise unusable(path, error) from error
    try:
        check_end(environment, data)
    except StoreCorrupt:
        environment.close()
        raise
    return environment


def _check_format(path: Path, txn: lmdb.Transaction[bytes], meta: lmdb._Database) -> None:
    """Raises OtherFormat for an unsupported level, and StoreCorrupt if the store has no format number."""
    found = txn.get(meta_keys.META_FORMAT, db=meta)
    if found is None:
        raise StoreCorrupt(f"{path}: the store has no format number")
    release = txn.get(meta_keys.META_LEVEL_RELEASE, b"", db=meta).decode(errors="replace")
    check_level(path, level_of_format(int.from_bytes(found)), release)


def _check_lowest_level(txn: lmdb.Transaction[bytes], meta: lmdb._Database) -> None:
    """Raises Unsettled for a state below the lowest level, unless it is still empty."""
    level = level_of_format(int.from_bytes(txn.get(meta_keys.META_FORMAT, b"", db=meta)))
    # Every first entry stores a membership, and only a restore removes it.
    is_empty = level == levels.FIRST and txn.get(meta_keys.META_MEMBERSHIP, db=meta) is None
    state = txn.get(meta_keys.META_STATE, db=meta) if is_empty else None
    if level < levels.LOWEST and (not is_empty or (state and meta_rows.StateRow.unpack(state).applied_index)):
        raise Unsettled(level)


@contextmanager
def read_copy(path: Path) -> Iterator[View]:
    """Opens a view of a file from `image.write_copy`."""
    with _open_environment(path, LEAST_MAP_BYTES, is_file=True) as environment:
        tables = Tables(*(environment.open_db(name.encode(), create=False) for name in TABLE_NAMES))
        with environment.begin() as txn:
            yield View(txn, tables)


def _check_copy(path: Path, map_size: int) -> None:
    """Raises StoreCorrupt unless the file is a store that has its `meta_rows.StateRow`.

    May also raise OtherFormat and OSError.
    """
    if path.stat().st_size == 0:
        raise StoreCorrupt(f"{path} is empty")
    environment = _open_environment(path, map_size, is_file=True)
    try:
        meta = environment.open_db(b"meta", create=False)
        with environment.begin() as txn:
            _check_format(path, txn, meta)
            get = partial(txn.get, db=meta)
            codec = coverage.codecs_at(coverage.read(get), TABLE_NAMES)[TABLE_NAMES.index("meta")]
            meta_rows.StateRow.unpack(codec.decode(meta_keys.META_STATE, get(meta_keys.META_STATE) or b""))
    except lmdb.Error as error:
        raise unusable(path, error) from error
    finally:
        environment.close()
