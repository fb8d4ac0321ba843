"""The rows of walks in the table `families`. A *walk* applies one action to a family, in bounded slices.

    WALK, Action u8, subject u64, spawn u32 -> the Position of its next slice
    TO_WALK, the first log index that may run that slice u64, the key above -> empty

Invariant: between slices, each walk has one row of each kind. state/commands/family_work.py runs them.
"""

import struct
from enum import IntEnum
from typing import NamedTuple

from raftsched.store import id_columns, keys
from raftsched.store.environment import Reader
from raftsched.store.executions.families import TO_WALK, WALK, Family, key_of, put, scan
from raftsched.store.writer import Writer

_KEY = struct.Struct(">cBQI")
_SPAWN_BYTES = 4

# The next child, as its spawn and its position there. CANCEL_JOB visits families, newest first, so its pair is the next
# family's id and an unused 0.
Position = tuple[int, int]


class Action(IntEnum):
    """The walks of one log entry run in this order. REMOVE comes last, because it waits for the others."""

    # Deletes the children of a deleted job's execution.
    DELETE = 0
    CANCEL = 1
    # Starts a CANCEL for each open family of a job.
    CANCEL_JOB = 2
    REPLAY = 3
    # Removes the family's own rows, and leaves its children.
    REMOVE = 4


class Walk(NamedTuple):
    action: int
    # A family, or for CANCEL_JOB a job.
    subject: int
    # Limits a CANCEL to this spawn, unless it is 0.
    spawn: int = 0

    @property
    def key(self) -> bytes:
        return _KEY.pack(WALK, *self)


def begin(writer: Writer, index: int, walk: Walk, position: Position = (0, 0)) -> None:
    """Queues the walk for the end of the log entry `index`. If it is queued already, only sets its position."""
    if position_of(writer, walk) is None:
        writer.put(writer.tables.families, key_of(TO_WALK, index) + walk.key, b"")
    writer.put(writer.tables.families, walk.key, id_columns.pack_ids(position))


def position_of(reader: Reader, walk: Walk) -> Position | None:
    value = reader.get(reader.tables.families, walk.key)
    return keys.unpack_pair(value) if value else None


def take(writer: Writer, queued: bytes) -> tuple[Walk, Position]:
    """Removes and returns the walk that has this key in TO_WALK."""
    key = queued[-_KEY.size :]
    (position,) = writer.get_all(writer.tables.families, [key])
    writer.delete_many(writer.tables.families, [key, queued])
    return Walk(*_KEY.unpack(key)[1:]), keys.unpack_pair(position)


def any_exists(writer: Writer) -> bool:
    return writer.has_rows(writer.tables.families) and any(scan(writer, WALK))


def exists(writer: Writer, action: Action, subject: int) -> bool:
    return any(scan(writer, Walk(action, subject).key[:-_SPAWN_BYTES]))


def cancel(writer: Writer, index: int, family: Family) -> None:
    """Flags the family as cancelled, and begins the walk over its children. Harmless to repeat."""
    if not family.cancelled:
        put(writer, family._replace(cancelled=True))
        if family.children:
            begin(writer, index, Walk(Action.CANCEL, family.id))
