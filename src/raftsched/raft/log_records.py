"""The on-disk format of the Raft log, and the transaction that performs one flush.

There are two kinds of records, each with a checksum: one record per entry, and a single state record with the term, the
vote and the commit index.
"""

import struct
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import lmdb

from raftsched.model.errors import OtherFormat, StoreCorrupt

FORMAT = 2
STATE_KEY = b"state"

_KEY = struct.Struct(">Q")
_PLACE = struct.Struct(">QQ")
# An entry's header: term and checksum. The command follows.
_ENTRY_HEAD = struct.Struct(">QI")
# The state record: the format number, and then the fields of `LogState` in their order. A checksum follows.
_STATE = struct.Struct(">HQQQQQ?Q")
_CHECKSUM = struct.Struct(">I")

HEAD_BYTES = _ENTRY_HEAD.size
# About this many bytes of entries are deleted at once.
STEP_BYTES = 4 << 20

# LMDB returns bytes, or a view of its pages that is valid while the transaction is open.
Buffer = bytes | memoryview


class LogState(NamedTuple):
    """The log's state record: Raft's hard state, and the log's *base*, which is the last compacted entry.

    `vote` is the node that this node voted for in `term`, or 0. `joined` is whether this log has at some time held all
    committed entries, which is false on a new or emptied disk.
    """

    term: int = 0
    vote: int = 0
    base_index: int = 0
    base_term: int = 0
    commit_index: int = 0
    joined: bool = False
    # The id of the LMDB transaction that wrote this record. log_roots.py uses it to detect a lost commit.
    transaction: int = 0

    def pack(self) -> bytes:
        body = _STATE.pack(
            FORMAT,
            self.term,
            self.vote,
            self.base_index,
            self.base_term,
            self.commit_index,
            self.joined,
            self.transaction,
        )
        return body + _CHECKSUM.pack(zlib.crc32(body))

    @classmethod
    def unpack(cls, data: bytes) -> "LogState":
        """Parses a state record. Raises StoreCorrupt or OtherFormat."""
        # In every format version, the format number comes first and the checksum last.
        body, checksum = data[: -_CHECKSUM.size], data[-_CHECKSUM.size :]
        if not body:
            raise StoreCorrupt("the log's state record is cut short")
        if _CHECKSUM.pack(zlib.crc32(body)) != checksum:
            raise StoreCorrupt("the log's state record (term, vote, commit index) is corrupt: checksum mismatch")
        form = int.from_bytes(body[:2])
        if form != FORMAT:
            raise OtherFormat(f"the log has format {form}, this version reads {FORMAT}")
        return cls(*_STATE.unpack(body)[1:])


def key(index: int) -> bytes:
    return _KEY.pack(index)


def index_of(entry_key: Buffer) -> int:
    if len(entry_key) != _KEY.size:
        raise StoreCorrupt(f"the log holds a key that is not an index: {bytes(entry_key[:16]).hex()}")
    return int(_KEY.unpack(entry_key)[0])


def checksum(index: int, term: int, command: bytes) -> int:
    """Returns an entry's CRC-32. It covers the index and term too, so that a misplaced entry is detected."""
    return zlib.crc32(command, zlib.crc32(_PLACE.pack(index, term)))


def term_of(index: int, record: Buffer) -> int:
    """Returns an entry's term without reading or verifying its command. Raises StoreCorrupt."""
    if len(record) < HEAD_BYTES:
        raise StoreCorrupt(f"log entry {index} is cut short")
    return int(_ENTRY_HEAD.unpack_from(record)[0])


def unpack_entry(index: int, record: Buffer) -> "LogEntry":
    """Parses an entry's record and verifies its checksum. Raises StoreCorrupt."""
    term = term_of(index, record)
    command = bytes(record[HEAD_BYTES:])
    stored = int(_ENTRY_HEAD.unpack_from(record)[1])
    if stored != checksum(index, term, command):
        raise StoreCorrupt(f"log entry {index} is corrupt: checksum mismatch")
    return LogEntry(term, command, stored)


class LogEntry(NamedTuple):
    """One entry of the log; the checksum covers its index too."""

    term: int
    command: bytes
    checksum: int


@dataclass(frozen=True, slots=True)
class Put:
    index: int
    entry: LogEntry


@dataclass(frozen=True, slots=True)
class Delete:
    """The deletion of the entries from `first` to `last`, inclusive. `last` None means to the end of the log."""

    first: int
    last: int | None


Change = Put | Delete


def read_state(txn: Any, states: Any) -> LogState:
    """Returns the state record, or that of a new log if there is none. Raises StoreCorrupt or OtherFormat."""
    packed = txn.get(STATE_KEY, db=states)
    return LogState() if packed is None else LogState.unpack(bytes(packed))


def read_entry(txn: Any, entries: Any, index: int) -> LogEntry:
    """Returns a verified entry. Raises StoreCorrupt."""
    if (record := txn.get(key(index), db=entries)) is None:
        raise StoreCorrupt(f"log entry {index} is missing")
    return unpack_entry(index, record)


def table_bytes(txn: Any, entries: Any) -> int:
    """Returns the size of the pages that hold the entries, in constant time."""
    found = txn.stat(entries)
    return int(found["psize"] * (found["branch_pages"] + found["leaf_pages"] + found["overflow_pages"]))


def write(environment: lmdb.Environment, entries: Any, states: Any, changes: Sequence[Change], state: LogState) -> int:
    """Writes the changes, in order, and the state record in one transaction. A crash keeps all of them or none.

    Returns the new `table_bytes`.
    """
    with environment.begin(write=True) as txn:
        with txn.cursor(entries) as cursor:
            for change in changes:
                if isinstance(change, Delete):
                    _delete(cursor, change)
                    continue
                record = _ENTRY_HEAD.pack(change.entry.term, change.entry.checksum) + change.entry.command
                # LMDB's append mode refuses a key that is not the largest. An overwrite would mean that disk and memory
                # disagree.
                if not cursor.put(key(change.index), record, append=True):
                    raise StoreCorrupt(f"log entry {change.index} is on disk already")
        txn.put(STATE_KEY, state._replace(transaction=txn.id()).pack(), db=states)
        return table_bytes(txn, entries)


def compact_in_steps(environment: lmdb.Environment, entries: Any, states: Any, end: int) -> None:
    """Deletes the committed entries up to `end` from the disk, in transactions of about STEP_BYTES.

    LMDB lists the pages that one transaction frees in one record, and writes the rest of that record again with every
    commit that takes pages from it. One large deletion would therefore slow down all later flushes.
    """
    while True:
        with environment.begin(buffers=True) as txn:
            state = read_state(txn, states)
            count = 1 + txn.stat(entries)["entries"] * STEP_BYTES // max(1, table_bytes(txn, entries))
            if (base := min(end, state.commit_index, state.base_index + count)) <= state.base_index:
                return
            state = state._replace(base_index=base, base_term=read_entry(txn, entries, base).term)
        write(environment, entries, states, [Delete(0, base)], state)


def _delete(cursor: Any, change: Delete) -> None:
    if not cursor.set_range(key(change.first)):
        return
    end = None if change.last is None else key(change.last)
    while (found := cursor.key()) and (end is None or found <= end):
        cursor.delete()
