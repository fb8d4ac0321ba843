"""The LMDB environment that holds a node's applied state: opening, checking, reading, committing, replacing it."""

from __future__ import annotations

import errno
import logging
import os
import shutil
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Protocol

import lmdb

from raftsched.model import levels
from raftsched.model.errors import ImpossibleState, NodeDraining, OtherFormat, StoreCorrupt
from raftsched.model.meters import DISK_BOUNDS_S, Series
from raftsched.store import keys
from raftsched.store.files import disk_space
from raftsched.store.files.durable import sync_directory
from raftsched.store.files.row_copy import copy_rows
from raftsched.store.files.structure import check_end, check_structure
from raftsched.store.formats import check_level, format_of_level, level_of_format
from raftsched.store.meta import meta_keys, meta_rows

logger = logging.getLogger(__name__)

LEAST_MAP_BYTES = 1 << 40
# A process has 128 TiB of addresses, and a copy is opened beside the store that it replaces.
MOST_MAP_BYTES = 1 << 45
# LMDB 0.9's file format: the one that its tools and older bindings read.
LMDB_MAJOR = 0
# Read transactions at once, all threads and processes together.
MAX_READERS = 1024
# LMDB's errors for damaged pages.
CORRUPTION_ERRORS = (
    lmdb.CorruptedError,
    lmdb.CursorFullError,
    lmdb.InvalidError,
    lmdb.PageNotFoundError,
    lmdb.PanicError,
    lmdb.VersionMismatchError,
)
# LMDB's errors that come from the system or from a lack of room. The plain Error covers causes without a class.
_SYSTEM_ERRORS = (lmdb.Error, lmdb.DiskError, lmdb.MapFullError, lmdb.MemoryError, lmdb.ReadonlyError)
STAGED_NAME = "data.mdb.new"

Table = lmdb._Database


@dataclass(frozen=True, slots=True)
class Tables:
    """The named databases; keys.py and rows.py give their layouts."""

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
    # Tables of later levels follow here, since digests count a table by its position. They are empty at level 1.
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
    mixed_runs: lmdb._Database
    queue_history: lmdb._Database
    outputs: lmdb._Database
    progress: lmdb._Database

    @property
    def awaiting_ticks(self) -> lmdb._Database:
        """The cron jobs that wait for the leader to extend their tick table."""
        return self.starved  # released name

    @property
    def worker_group_cursors(self) -> lmdb._Database:
        """The round-robin cursors of worker groups that can run only a part of their queue."""
        return self.crew_turns  # released name

    @property
    def stored_counts(self) -> lmdb._Database:
        """The counts behind the metrics' gauges, such as paused jobs by namespace."""
        return self.census  # released name


TABLE_NAMES = tuple(field.name for field in fields(Tables))


class Reader(Protocol):
    """The reading methods that views and the writer share."""

    tables: Tables

    def get(self, table: lmdb._Database, key: bytes) -> bytes | None: ...


def level_of(reader: Reader) -> int:
    """The level of the state that a view or the writer sees."""
    return level_of_format(int.from_bytes(reader.get(reader.tables.meta, meta_keys.META_FORMAT) or b""))


class View:
    """A read transaction: one unchanging state of the store. Use within one thread, and shortly: while it is open
    no page that was freed since can be used again."""

    def __init__(
        self, txn: lmdb.Transaction[bytes], tables: Tables, catch_up: Callable[[], None] = lambda: None
    ) -> None:
        self.txn = txn
        self.tables = tables
        # Makes the deferred writes of an open write transaction. Readers of the execution index call it first.
        self.catch_up = catch_up

    def get(self, table: lmdb._Database, key: bytes) -> bytes | None:
        return self.txn.get(key, None, table)

    def get_many(self, table: lmdb._Database, wanted: Iterable[bytes]) -> list[tuple[bytes, bytes]]:
        """(key, value) of the keys that exist, in the order asked for."""
        return self.txn.cursor(table).getmulti(wanted)

    def cursor(self, table: lmdb._Database) -> lmdb.Cursor[bytes]:
        return self.txn.cursor(table)

    def entries(self, table: lmdb._Database) -> int:
        """Number of rows in a table."""
        return self.txn.stat(table)["entries"]

    @property
    def used_bytes(self) -> int:
        """The size of all tables, without free pages."""
        found = [self.txn.stat(getattr(self.tables, name)) for name in TABLE_NAMES]
        return sum(one["psize"] * (one["branch_pages"] + one["leaf_pages"] + one["overflow_pages"]) for one in found)

    def state(self) -> meta_rows.StateRow:
        """How far this view is: applied index and term, clock, digest, counters."""
        value = self.txn.get(meta_keys.META_STATE, db=self.tables.meta)
        return meta_rows.StateRow.unpack(value) if value is not None else meta_rows.StateRow()


class DetachedView:
    """A view opened on one thread to be read on another, for longer than a `read`; `close` it as soon as possible."""

    def __init__(self, view: View, close: Callable[[], None], is_wanted: Callable[[], bool]) -> None:
        self.view = view
        self.close = close
        self._is_wanted = is_wanted

    @property
    def is_blocking_store(self) -> bool:
        """Whether the store waits for this view, in order to be replaced or closed."""
        return self._is_wanted()


def unusable(directory: Path, error: lmdb.Error) -> StoreCorrupt | OSError:
    """The exception for an LMDB error in a directory: OSError if the system refused to read or write, else damage."""
    if type(error) not in _SYSTEM_ERRORS:
        return StoreCorrupt(f"{directory}: {error}")
    # A full disk is an "Input/output error" too, where a part of the write had room.
    free = shutil.disk_usage(directory).free
    return OSError(f"the files in {directory} cannot be used: {error}; {free >> 20} MiB are free on that disk")


class Store:
    """One LMDB environment in one directory.

    The thread that first asks for `write` owns every change; any thread may `read`. A commit is on disk when it
    returns, but its root is surely there only after the next one: after a power loss the store is either at its last
    commit or at the one before.
    """

    def __init__(self, path: Path, *, map_size: int | None = None, durable: bool = True) -> None:
        """Opens the store, making an empty one if there is none. It holds `map_size` bytes, or as many as its disk.

        A store that is not `durable` never waits for the disk. Raises StoreCorrupt when the files are damaged,
        OtherFormat, and OSError when the system refuses.
        """
        self.path = path
        self._durable = durable
        self._write: lmdb.Transaction[bytes] | None = None
        # Writes that many commands share, and that are made once before the commit. Each call clears its own work.
        self.deferred: dict[Callable[[], None], None] = {}
        self._gate = threading.Condition()
        self._readers = 0
        self.commits = Series(DISK_BOUNDS_S)
        self._replacing = False
        self._closed = False
        # LMDB refuses a compacting copy of a file with a leaked page, and only after reading all of it.
        self._has_leak = False
        # Damage that a reader has found; the store's owner must stop.
        self.corruption = ""
        path.mkdir(parents=True, exist_ok=True)
        self._map_size = map_size or _map_bytes(path)
        check_structure(path / "data.mdb")
        self._open()
        # An installation that was cut off leaves this file behind.
        (path / STAGED_NAME).unlink(missing_ok=True)

    @property
    def write(self) -> lmdb.Transaction[bytes]:
        """The open write transaction, begun when there is none."""
        if self._write is None:
            self._write = self._env.begin(write=True)
        return self._write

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
                self._write.commit()
            except CORRUPTION_ERRORS as error:
                raise StoreCorrupt(f"{self.path / 'data.mdb'} is damaged: {error}") from error
            self._write = None
            self.commits.observe(time.monotonic() - began_s)

    def abort(self) -> None:
        """Forgets the writes since the last commit."""
        self.deferred.clear()
        if self._write is not None:
            self._write.abort()
            self._write = None

    @contextmanager
    def read(self) -> Iterator[View]:
        """A view of the newest commit. Waits while `install` replaces the files.

        Raises NodeDraining when the store is closed, and StoreCorrupt, noting it in `corruption`, for damage that LMDB
        finds inside the `with` statement.
        """
        with self._gate:
            self._gate.wait_for(lambda: not self._replacing)
            if self._closed:
                raise NodeDraining()
            self._readers += 1
        try:
            with self._env.begin() as txn:
                yield View(txn, self.tables)
        except CORRUPTION_ERRORS as error:
            self.corruption = f"{self.path / 'data.mdb'} is damaged: {error}"
            raise StoreCorrupt(self.corruption) from error
        finally:
            with self._gate:
                self._readers -= 1
                self._gate.notify_all()

    def reusable_bytes(self) -> int:
        """The disk space that the file's free pages take. Any thread."""
        with self.read() as view:
            used, page = view.used_bytes, self._env.stat()["psize"]
            length = (self._env.info()["last_pgno"] + 1) * page
            return max(0, min(length, disk_space.allocated_bytes(self.path / "data.mdb")) - used)

    def release_free_pages(self, wanted_bytes: int, *, within_s: float) -> int:
        """Gives space of free pages back to the disk, and returns how much. On the writing thread, after a commit.

        Raises OSError and StoreCorrupt.
        """
        if self._write is not None:
            raise ImpossibleState("an open write transaction may be using pages that are listed as free")
        # LMDB's own rule (mdb_find_oldest) spares the pages of every reader and of the commit before the last.
        # The table of readers has the columns process, thread and commit.
        columns = (line.split()[-1] for line in self._env.readers().splitlines())
        oldest = min([self._env.info()["last_txnid"], *(int(commit) for commit in columns if commit.isdigit())])
        return disk_space.release_free_pages(
            self.path / "data.mdb", freed_before=oldest, wanted_bytes=wanted_bytes, within_s=within_s
        )

    def open_detached_view(self) -> DetachedView:
        """A view of the newest commit for another thread. Raises NodeDraining when the store is closed."""
        stack = ExitStack()
        view = stack.enter_context(self.read())
        return DetachedView(view, stack.close, lambda: self._replacing or self._closed)

    def copy_to(self, path: Path) -> meta_rows.StateRow:
        """Writes a compact copy of the newest commit to a new file, synced, and says how far it is. Any thread.

        Raises OSError, also beforehand: while it copies no page of the store is used again, so that a disk without room
        for the copy would soon have none for the store.
        """
        with self.read() as view:
            needed, free = view.used_bytes * 5 // 4, shutil.disk_usage(path.parent).free
            if free < needed:
                raise OSError(errno.ENOSPC, f"a copy of the state needs {needed >> 20} MiB, {free >> 20} are free")
            self._copy(view, path)
            return view.state()

    def _copy(self, view: View, path: Path) -> None:
        with path.open("xb") as file:
            if not self._has_leak:
                try:
                    self._env.copyfd(file.fileno(), compact=True, txn=view.txn)
                except lmdb.IncompatibleError:
                    logger.warning("%s has pages that are neither used nor free: copying it row by row", self.path)
                    self._has_leak = True
                    file.truncate(0)
                else:
                    os.fsync(file.fileno())
                    return
        with lmdb.Environment(
            str(path),
            # Pages are at least as full in the copy; the rest is for those that its commits leave free.
            map_size=2 * view.used_bytes + (1 << 30),
            subdir=False,
            lock=False,
            sync=False,
            max_dbs=len(TABLE_NAMES),
            lib_version=LMDB_MAJOR,
        ) as target:
            copy_rows({name: view.cursor(getattr(view.tables, name)) for name in TABLE_NAMES}, target)

    def install(self, path: Path) -> None:
        """Replaces everything by a file that `copy_to` made; the file is used up. On the writing thread only.

        Uncommitted writes are forgotten. New readers wait, and this waits for those there are. Raises StoreCorrupt
        and leaves the store as it was when the file is damaged.
        """
        _check_copy(path, self._map_size)
        staged = self.path / STAGED_NAME
        shutil.move(path, staged)
        with staged.open("rb") as file:
            os.fsync(file.fileno())
        with self._gate:
            self._replacing = True
            self._gate.wait_for(lambda: self._readers == 0)
        # The store counts as closed until it is open again.
        self._closed = True
        try:
            self.abort()
            self._env.close()
            staged.replace(self.path / "data.mdb")
            sync_directory(self.path)
            self._open()
            self._closed = False
        finally:
            with self._gate:
                self._replacing = False
                self._gate.notify_all()

    def close(self) -> None:
        """Closes the store; uncommitted writes are lost. Waits for readers; later ones are refused."""
        with self._gate:
            self._closed = True
            self._gate.wait_for(lambda: self._readers == 0)
        self.abort()
        self._env.close()

    def _open(self) -> None:
        self._has_leak = False
        self._env = _open_environment(self.path, self._map_size, durable=self._durable)
        try:
            # The format is checked first, so that another version's data is left as it is.
            meta = self._env.open_db(b"meta")
            with self._env.begin(write=True) as txn:
                found = txn.get(meta_keys.META_FORMAT, db=meta)
                if found is None and txn.get(meta_keys.META_STATE, db=meta) is None:
                    txn.put(meta_keys.META_FORMAT, keys.pack_small_id(format_of_level(levels.LEVEL_1)), db=meta)
                else:
                    _check_format(self.path, txn, meta)
            self.tables = Tables(*(self._env.open_db(name.encode()) for name in TABLE_NAMES))
        except lmdb.Error as error:
            self._env.close()
            raise unusable(self.path, error) from error
        except (StoreCorrupt, OtherFormat):
            self._env.close()
            raise


def _map_bytes(directory: Path) -> int:
    """The map exceeds the disk, even an enlarged one: a map fills without warning, on all nodes at one entry."""
    disks = -(-2 * shutil.disk_usage(directory).total // LEAST_MAP_BYTES)
    return min(max(disks, 1) * LEAST_MAP_BYTES, MOST_MAP_BYTES)


def _open_environment(path: Path, map_size: int, *, is_file: bool = False, durable: bool = True) -> lmdb.Environment:
    """Opens and checks that the file is as long as its root says."""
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
    """Raises OtherFormat, and StoreCorrupt for a store that names no format."""
    found = txn.get(meta_keys.META_FORMAT, db=meta)
    if found is None:
        raise StoreCorrupt(f"{path}: the store does not say its format")
    release = txn.get(meta_keys.META_LEVEL_RELEASE, b"", db=meta).decode(errors="replace")
    check_level(path, level_of_format(int.from_bytes(found)), release)


def level_of_copy(path: Path) -> int:
    """The level of the state in a file that `Store.copy_to` made."""
    with _open_environment(path, LEAST_MAP_BYTES, is_file=True) as environment:
        meta = environment.open_db(b"meta", create=False)
        with environment.begin() as txn:
            return level_of_format(int.from_bytes(txn.get(meta_keys.META_FORMAT, b"", db=meta)))


def _check_copy(path: Path, map_size: int) -> None:
    """Raises StoreCorrupt unless the file is a store with a state, OtherFormat, OSError."""
    if path.stat().st_size == 0:
        raise StoreCorrupt(f"{path} is empty")
    environment = _open_environment(path, map_size, is_file=True)
    try:
        meta = environment.open_db(b"meta", create=False)
        with environment.begin() as txn:
            _check_format(path, txn, meta)
            meta_rows.StateRow.unpack(txn.get(meta_keys.META_STATE, b"", db=meta))
    except lmdb.Error as error:
        raise unusable(path, error) from error
    finally:
        environment.close()
