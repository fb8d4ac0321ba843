"""Stores the Raft log in LMDB, together with the term, the vote and the commit index.

Changes are visible at once, and durable after a flush. `journal.py` presents this log to pysyncobj, and
`log_records.py` defines its records.
"""

import logging
from bisect import bisect_right
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

import lmdb

from raftsched.model.errors import ImpossibleState, OtherFormat, StoreCorrupt
from raftsched.raft import log_records as records
from raftsched.raft import log_scans
from raftsched.raft.background import InlineBackground
from raftsched.raft.config import MIB
from raftsched.raft.log_records import Change, Delete, LogEntry, LogState, Put
from raftsched.raft.log_roots import check_roots
from raftsched.raft.ports import Background
from raftsched.store.environment import unusable
from raftsched.store.files import disk_space, large_values
from raftsched.store.files.durable import sync_directory
from raftsched.store.files.structure import check_end, check_structure

logger = logging.getLogger(__name__)

# Selects the file format of LMDB 0.9, which LMDB's tools and older bindings can read.
LMDB_MAJOR = 0

# The most entries that stay in memory once they are on disk, and that are verified at a start.
CACHE_ENTRIES = 10_000
# The structure of a larger file is not checked at a start, which must not take longer as the log grows.
CHECKED_FILE_BYTES = 32 * MIB
# The time that one write may spend on returning free pages to the file system.
RELEASE_WITHIN_S = 0.005


class _Written(NamedTuple):
    size_bytes: int
    unreleased_bytes: int


class RaftLog:
    """The entries from `base_index + 1` to `last_index`. Entries up to `base_index` have been compacted.

    Changes are buffered in memory. `flush` writes all of them in one transaction on `background` (group commit), and
    returns a *ticket*: the sequence number of that write. A message that depends on a change must not leave this node
    until `flushed_ticket` has reached that ticket.

    The core thread owns all fields. The background write gets its own list of changes and an immutable copy of the
    state record, and its completion is handled on the core thread. Only `check` may be called from other threads.

    Invariant: after a crash, the disk holds a prefix of the changes, which includes every finished flush.

    Invariant: `base_index <= commit_index <= last_index`, and `durable_index <= last_index`. Terms never decrease along
    the log, and no entry's term exceeds `term`.

    Invariant: at most one write is in flight, and every entry that is not on disk yet is in the cache.

    Neither memory nor the time to open the log grows with the number of entries.

    Older entries are read from the disk, and their checksums verified. Opening and reading raise StoreCorrupt, which
    names the corrupt record, or OSError.
    """

    def __init__(
        self,
        path: Path,
        *,
        background: Background | None = None,
        map_size: int = 1 << 40,
        cache_bytes: int = 64 * MIB,
        verify_bytes: int = 64 * MIB,
        durable: bool = True,
    ) -> None:
        """Opens or creates the log in the directory `path`. Raises OtherFormat for an unsupported file format.

        The newest entries stay in memory, up to `cache_bytes`. The checksums of the last `verify_bytes` are verified
        now, and the others when they are read. CACHE_ENTRIES limits both. With `durable` false, the log never syncs.
        """
        self._path = path
        self._background = background if background is not None else InlineBackground()
        self._cache_bytes = cache_bytes
        # The newest entries by index, from `_cache_first` to `last_index` without a gap. `_cached_bytes` is the total
        # size of their commands.
        self._cache: dict[int, LogEntry] = {}
        self._cache_first = 1
        self._cached_bytes = 0
        # The size of the entries' pages after the last finished write. `_bytes` is that size, adjusted by the commands
        # that were appended or deleted since.
        self._written_bytes = self._bytes = 0
        # The size of all commands that have been appended since the log was opened.
        self.appended_bytes = 0
        # The bytes of free pages that the next write returns to the file system, and those that the last attempt could
        # not return, as on a file system without holes.
        self._release_bytes = self._unreleased_bytes = 0
        # Parallel lists: the first index of each term in the log, and that term. They let `term_at` work without
        # reading.
        self._term_starts: list[int] = []
        self._terms: list[int] = []
        # The appends and deletions that have not been submitted to the background yet, in order.
        self._changes: list[Change] = []
        # Whether an unsubmitted change needs a flush. Compaction and a new commit index do not set this.
        self._must_flush = False
        # The tickets of the last write submitted and the last write finished. They differ exactly while `_in_flight`.
        self._submitted = 0
        self._flushed = 0
        self._in_flight = False
        # `flush` was called during the write in flight, so the next write starts as soon as that one finishes.
        self._flush_again = False
        # The value of `durable_index` once the write in flight has finished. A truncation lowers it.
        self._in_flight_last = 0
        self._closed = False
        is_new = not (path / "data.mdb").exists()
        path.mkdir(parents=True, exist_ok=True)
        check_structure(path / "data.mdb", max_bytes=CHECKED_FILE_BYTES)
        check_roots(path / "data.mdb")
        try:
            # With `metasync`, LMDB also syncs the meta page that makes a commit visible. The state's store omits that,
            # but the log cannot: an acknowledged entry must survive a power loss on all nodes.
            self._env = lmdb.open(
                str(path), map_size=map_size, max_dbs=2, sync=durable, metasync=durable, lib_version=LMDB_MAJOR
            )
        except lmdb.Error as error:
            raise unusable(path, error) from error
        try:
            self._open(is_new)
            self._load(verify_bytes)
        except lmdb.Error as error:
            self._env.close()
            raise unusable(path, error) from error
        except (StoreCorrupt, OtherFormat) as error:
            self._env.close()
            raise type(error)(f"{path}: {error.message}") from error

    def _open(self, is_new: bool) -> None:
        data = self._path / "data.mdb"
        check_end(self._env, data)
        self._entries_db = self._env.open_db(b"entries")
        self._state_db = self._env.open_db(b"state")
        if is_new:
            # LMDB does not sync directories. If a new log vanished in a power loss, the node would forget its votes.
            for directory in (self._path, self._path.parent):
                sync_directory(directory)

    def _load(self, verify_bytes: int) -> None:
        with self._env.begin(buffers=True) as txn:
            self._state = records.read_state(txn, self._state_db)
            self._last_index = log_scans.last_index(txn, self._entries_db, self.base_index)
            self._written_bytes = self._bytes = records.table_bytes(txn, self._entries_db)
            indexes = range(self.first_index, self._last_index + 1)
            for start, term in log_scans.term_starts(txn, self._entries_db, indexes, self.base_term):
                self._term_starts.append(start)
                self._terms.append(term)
            if indexes and txn.get(records.STATE_KEY, db=self._state_db) is None:
                raise StoreCorrupt("the log's state record (term, vote, commit index) is missing")
            if not self._state.base_index <= self._state.commit_index <= self._last_index:
                raise StoreCorrupt(
                    f"the commit index {self._state.commit_index} is outside of the log, "
                    f"{self._state.base_index} to {self._last_index}"
                )
            if self.last_term > self._state.term:
                raise StoreCorrupt(f"the last entry has term {self.last_term}, the log's own is {self._state.term}")
            self._cache_first = self._last_index + 1
            checked = 0
            for index in reversed(indexes[-CACHE_ENTRIES:]):
                entry = records.read_entry(txn, self._entries_db, index)
                checked += len(entry.command)
                if checked > verify_bytes:
                    break
                if checked <= self._cache_bytes:
                    self._cache[index] = entry
                    self._cache_first = index
                    self._cached_bytes += len(entry.command)
        # The last index that is known to be on disk. A finished write raises it, and a truncation lowers it.
        self._durable = self._last_index
        self._durable_term = self._state.term

    # --- contents -----------------------------------------------------------------------------------------------------

    @property
    def term(self) -> int:
        return self._state.term

    @property
    def vote(self) -> int:
        """The node that this node voted for in the current term, or 0."""
        return self._state.vote

    @property
    def commit_index(self) -> int:
        return self._state.commit_index

    @property
    def joined(self) -> bool:
        """Whether this log has at some time held all committed entries.

        It is false on a new or emptied disk. Such a node may have forgotten votes and acknowledgements, so it must
        recover before it counts towards a quorum; see recovery.py.
        """
        return self._state.joined

    @property
    def base_index(self) -> int:
        return self._state.base_index

    @property
    def base_term(self) -> int:
        return self._state.base_term

    @property
    def first_index(self) -> int:
        return self._state.base_index + 1

    @property
    def last_index(self) -> int:
        return self._last_index

    @property
    def last_term(self) -> int:
        return self._terms[-1] if self._terms else self._state.base_term

    @property
    def size_bytes(self) -> int:
        """The disk space that the entries need."""
        return self._bytes

    @property
    def file_bytes(self) -> int:
        """The disk space that the log occupies, with its free pages."""
        return disk_space.allocated_bytes(self._path / "data.mdb")

    @property
    def cached_bytes(self) -> int:
        return self._cached_bytes

    def term_at(self, index: int) -> int | None:
        """Returns the term of an entry, or None if it is beyond the log or compacted.

        The base's term is still known.
        """
        if index == self._state.base_index:
            return self._state.base_term
        if not self._state.base_index < index <= self._last_index:
            return None
        return self._terms[bisect_right(self._term_starts, index) - 1]

    def entries(self, first: int, max_bytes: int, last: int | None = None) -> list[LogEntry]:
        """Returns the entries from `first` to `last` that fit into `max_bytes`, and at least one if there is any."""
        last = self._last_index if last is None else min(last, self._last_index)
        if first <= self._state.base_index:
            raise ImpossibleState(f"log entry {first} was compacted away; the log starts at {self.first_index}")
        found = [] if first >= self._cache_first else self._read(first, min(last + 1, self._cache_first), max_bytes)
        size, index = sum(len(entry.command) for entry in found), first + len(found)
        while self._cache_first <= index <= last:
            entry = self._cache[index]
            size += len(entry.command)
            if found and size > max_bytes:
                break
            found.append(entry)
            index += 1
        return found

    def entry(self, index: int) -> LogEntry:
        cached = self._cache.get(index)
        return cached if cached is not None else self.entries(index, 0, index)[0]

    def _read(self, first: int, end: int, max_bytes: int) -> list[LogEntry]:
        """Like `entries`, but reads only from the disk. `end` is exclusive."""
        found: list[LogEntry] = []
        size = 0
        try:
            with self._env.begin() as txn:
                cursor = txn.cursor(self._entries_db)
                at_first = cursor.set_key(records.key(first))
                for index in range(first, end):
                    if not at_first or cursor.key() != records.key(index):
                        raise StoreCorrupt(f"{self._path}: log entry {index} is missing")
                    record = cursor.value()
                    size += len(record) - records.HEAD_BYTES
                    if found and size > max_bytes:
                        break
                    found.append(records.unpack_entry(index, record))
                    cursor.next()
        except lmdb.Error as error:
            raise unusable(self._path, error) from error
        return found

    def check(self, pause: Callable[[], None] = lambda: None) -> int:
        """Verifies every entry on disk, and returns their number. Raises StoreCorrupt for a corrupt entry.

        Any thread may call this while the log is open. `pause` is called regularly; it may sleep, or raise to abort.
        A node's verification and `raftsched repair` use it.
        """
        try:
            return log_scans.check_entries(self._env, self._entries_db, self._state_db, pause)
        except lmdb.Error as error:
            raise unusable(self._path, error) from error
        except StoreCorrupt as error:
            raise StoreCorrupt(f"{self._path}: {error.message}") from error

    def compaction_target(self, keep_entries: int, keep_bytes: int, max_entries: int) -> int:
        """Returns the index to compact to, so that at most `keep_entries` entries and `keep_bytes` bytes remain.

        That is `base_index` if the log is already within both limits. The result is at most `max_entries` beyond the
        base, and about records.STEP_BYTES, which bounds the work of one call.
        """
        end, size = self.base_index, self._bytes
        sizes = self._sizes(end + 1, min(end + max_entries, self._last_index))
        while (self._last_index - end > keep_entries or size > keep_bytes) and self._bytes - size < records.STEP_BYTES:
            if (oldest := next(sizes, None)) is None:
                break
            end, size = end + 1, size - oldest
        return end

    def _sizes(self, first: int, last: int) -> Iterator[int]:
        """Yields the size of each command from `first` to `last`, without reading it."""
        if on_disk := range(first, min(last + 1, self._cache_first)):
            try:
                with self._env.begin() as txn:
                    cursor = large_values.of(txn.cursor(self._entries_db))
                    for index in on_disk:
                        if not cursor.set_key(records.key(index)):
                            raise StoreCorrupt(f"{self._path}: log entry {index} is missing")
                        yield cursor.size() - records.HEAD_BYTES
            except lmdb.Error as error:
                raise unusable(self._path, error) from error
        yield from (len(self._cache[index].command) for index in range(max(first, self._cache_first), last + 1))

    # --- changes ------------------------------------------------------------------------------------------------------

    def append(self, index: int, term: int, command: bytes, checksum: int | None = None) -> None:
        if index != self._last_index + 1 or term < self.last_term or term > self._state.term:
            raise ImpossibleState(
                f"entry {index} of term {term} does not follow {self._last_index} of term {self.last_term}"
            )
        if checksum is None:
            checksum = records.checksum(index, term, command)
        entry = LogEntry(term, command, checksum)
        self._changes.append(Put(index, entry))
        self._must_flush = True
        self._note_entry(index, term, len(command))
        self._cache[index] = entry
        self._cached_bytes += len(command)

    def truncate_from(self, index: int) -> None:
        """Deletes the entries from `index` on, which must not be committed."""
        if index <= self._state.commit_index:
            raise ImpossibleState(f"entry {index} cannot be truncated: {self._state.commit_index} is committed")
        if index > self._last_index:
            return
        self._changes.append(Delete(index, None))
        self._must_flush = True
        self._bytes -= sum(self._sizes(index, self._last_index))
        for gone in range(index, self._last_index + 1):
            self._uncache(gone)
        keep = bisect_right(self._term_starts, index - 1)
        del self._term_starts[keep:], self._terms[keep:]
        self._last_index = index - 1
        self._cache_first = min(self._cache_first, index)
        # The disk and the write in flight still have the old entries at these indexes, which must not count as durable.
        self._durable = min(self._durable, index - 1)
        self._in_flight_last = min(self._in_flight_last, index - 1)

    def compact_to(self, index: int) -> None:
        """Deletes the entries up to and including `index`, which becomes the base. They must be committed."""
        base = self._state.base_index
        term = self.term_at(index)
        if not base <= index <= self._state.commit_index or term is None:
            raise ImpossibleState(f"the log cannot be compacted to {index}: {self._state.commit_index} is committed")
        if index == base:
            return
        # This does not ask for a flush: until the next one, the disk only has more entries than it needs.
        self._changes.append(Delete(base + 1, index))
        self._bytes -= sum(self._sizes(base + 1, index))
        for gone in range(self._cache_first, index + 1):
            self._uncache(gone)
        drop = bisect_right(self._term_starts, index)
        if drop:
            self._term_starts[drop - 1] = index + 1
            del self._term_starts[: drop - 1], self._terms[: drop - 1]
            if index == self._last_index:
                self._term_starts.clear()
                self._terms.clear()
        self._cache_first = max(self._cache_first, index + 1)
        self._state = self._state._replace(base_index=index, base_term=term)

    def reset(self, index: int, term: int) -> None:
        """Deletes all entries, and makes `index` the base. The state machine must already include `index`.

        If `index` is before the old base, this node loses entries that it has acknowledged, so `joined` becomes false.
        """
        self._changes.append(Delete(0, None))
        self._must_flush = True
        self._cache.clear()
        self._term_starts.clear()
        self._terms.clear()
        self._cached_bytes = self._bytes = 0
        self._last_index = index
        self._cache_first = index + 1
        self._durable = self._in_flight_last = 0
        self._state = self._state._replace(
            term=max(self._state.term, term),
            joined=self._state.joined and index >= self._state.base_index,
            base_index=index,
            base_term=term,
            commit_index=index,
        )

    def set_term(self, term: int, vote: int) -> None:
        if term < self._state.term or (term == self._state.term and self._state.vote not in (0, vote)):
            raise ImpossibleState(f"vote for {vote} in term {term} after {self._state.vote} in {self._state.term}")
        if (term, vote) != (self._state.term, self._state.vote):
            self._state = self._state._replace(term=term, vote=vote)
            self._must_flush = True

    def set_commit_index(self, index: int) -> None:
        """Advances the commit index. This does not ask for a flush, because a lost commit index is learned again."""
        if not self._state.commit_index <= index <= self._last_index:
            raise ImpossibleState(f"commit index {index} after {self._state.commit_index}, of {self._last_index}")
        self._state = self._state._replace(commit_index=index)

    def set_joined(self) -> None:
        if not self._state.joined:
            self._state = self._state._replace(joined=True)
            self._must_flush = True

    def _uncache(self, index: int) -> None:
        if (entry := self._cache.pop(index, None)) is not None:
            self._cached_bytes -= len(entry.command)

    def _note_entry(self, index: int, term: int, size: int) -> None:
        if not self._terms or self._terms[-1] != term:
            self._term_starts.append(index)
            self._terms.append(term)
        self._bytes += size
        self.appended_bytes += size
        self._last_index = index

    # --- durability ---------------------------------------------------------------------------------------------------

    @property
    def durable_index(self) -> int:
        """The last index that is on disk."""
        return self._durable

    @property
    def durable_term(self) -> int:
        """The term that is on disk."""
        return self._durable_term

    @property
    def flushed_ticket(self) -> int:
        """The ticket of the last finished write. All changes with this or a lower ticket are on disk."""
        return self._flushed

    @property
    def flushing_ticket(self) -> int:
        """The ticket of the write in flight, or 0 if there is none."""
        return self._submitted if self._in_flight else 0

    def request_flush(self) -> None:
        """Makes the next `flush` write even changes that could wait, such as a compaction."""
        self._must_flush = True

    def release_space(self, spare_bytes: int) -> bool:
        """Has the next flush return some of the free pages beyond `spare_bytes` to the file system, by punching holes.

        Returns whether there are enough of them for that.
        """
        # Pages are released one write after the write that frees them, so unwritten deletions do not count.
        surplus = self.file_bytes - max(self._bytes, self._written_bytes) - spare_bytes
        self._unreleased_bytes = max(0, min(self._unreleased_bytes, surplus))
        if surplus - self._unreleased_bytes < spare_bytes:
            return False
        self._release_bytes, self._must_flush = surplus, True
        return True

    def flush(self) -> int:
        """Starts writing all changes so far, and returns the ticket of the write that makes them durable.

        Only one write is in flight at a time. Changes made meanwhile go into the next write.
        """
        if not self._must_flush:
            return self._submitted
        if self._in_flight:
            self._flush_again = True
            return self._submitted + 1
        self._submit()
        return self._submitted

    def poll(self) -> None:
        """Processes finished writes. Raises the error of a failed write, after which the disk cannot be trusted."""
        self._background.poll()

    def _submit(self) -> None:
        changes, self._changes = self._changes, []
        self._must_flush = self._flush_again = False
        self._in_flight = True
        self._in_flight_last = self._last_index
        self._submitted += 1
        state, release_bytes, self._release_bytes = self._state, self._release_bytes, 0
        self._background.submit(
            partial(self._write, changes, state, self._written_bytes - self._bytes, release_bytes),
            partial(self._on_written, self._submitted, state.term, self._bytes),
        )

    def _write(self, changes: list[Change], state: LogState, deleted_bytes: int, release_bytes: int) -> _Written:
        """Runs in the background. Holes are punched here, because no other write may be under way meanwhile."""
        if deleted_bytes > 4 * records.STEP_BYTES:
            records.compact_in_steps(self._env, self._entries_db, self._state_db, state.base_index)
        size_bytes = records.write(self._env, self._entries_db, self._state_db, changes, state)
        try:
            if not release_bytes or disk_space.release_free_pages(
                self._path / "data.mdb",
                freed_before=disk_space.oldest_needed_commit(self._env),
                wanted_bytes=release_bytes,
                within_s=RELEASE_WITHIN_S,
            ):
                return _Written(size_bytes, 0)
        except OSError as error:
            logger.warning("cannot release disk space in %s: %s", self._path, error)
        return _Written(size_bytes, release_bytes)

    def _on_written(
        self, ticket: int, term: int, estimated_bytes: int, written: _Written | None, error: Exception | None
    ) -> None:
        if error is not None:
            raise error
        assert written is not None
        self._written_bytes = written.size_bytes
        self._bytes += written.size_bytes - estimated_bytes
        self._unreleased_bytes = written.unreleased_bytes or self._unreleased_bytes
        self._in_flight = False
        self._flushed = ticket
        self._durable = max(self._durable, self._in_flight_last)
        self._durable_term = term
        while self._cache_first <= self._durable and (
            self._cached_bytes > self._cache_bytes or len(self._cache) > CACHE_ENTRIES
        ):
            self._uncache(self._cache_first)
            self._cache_first += 1
        if self._flush_again:
            self._submit()

    def close(self, *, saves_commit_index: bool = False) -> None:
        """Waits for a write that has begun, and closes the files. Unflushed changes are lost.

        `saves_commit_index` first records which of the entries on disk are committed.
        """
        if self._closed:
            return
        self._closed = True
        self._background.close()
        with self._env:
            if saves_commit_index:
                with self._env.begin() as txn:
                    state = records.read_state(txn, self._state_db)
                if (known := min(self.commit_index, self._durable)) > state.commit_index:
                    records.write(self._env, self._entries_db, self._state_db, [], state._replace(commit_index=known))

    def __len__(self) -> int:
        return self._last_index - self._state.base_index

    def __getitem__(self, positions: slice) -> list[tuple[bytes, int, int]]:
        """Returns (command, index, term) for a slice of the entries. Position 0 is `first_index`."""
        entries = {index: self.entry(index) for index in range(self.first_index, self._last_index + 1)[positions]}
        return [(entry.command, index, entry.term) for index, entry in entries.items()]
