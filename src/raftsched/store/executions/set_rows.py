"""The table `key_sets`: named sets of members with values.

    (HEAD, place) -> SetRow
    (_CONTENT, generation's id, _MEMBER, hash of the name) -> MemberRow
    (_CONTENT, generation's id, _VALUE, position u64, arrival u64) -> the name's length u16, the name, the value
    (_CONTENT, generation's id, _GROWTH, hash of the name) -> empty
    (EXPIRY, time u64, the key of a SetRow or of a member's tombstone) -> empty
    (DISCARDED, generation's id) -> empty

A *generation* is a set's content between two clears. Only the SetRow has an expiry, so a write extends a set of any
size in constant time. Clearing is as quick: it lists the old generation as DISCARDED, for retention to remove.

Invariants: each SetRow has exactly one EXPIRY row. A member has a _VALUE row unless it is a tombstone. Each _CONTENT
row belongs to the generation of a SetRow or to a DISCARDED one.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from hashlib import blake2b
from typing import NamedTuple

from raftsched.store import keys
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.environment import Reads
from raftsched.store.writer import Writer
from raftsched.v1.dedup_pb2 import SetStatus

HEAD, EXPIRY, DISCARDED, _CONTENT = b"h", b"e", b"d", b"m"
_MEMBER, _VALUE, _GROWTH = b"n", b"v", b"g"
# Sorts after every position that a caller can give.
NO_POSITION = 1 << 32

_HASH_BYTES = 16
# The numbers of a SetRow, two flags, and the lengths of the four texts that follow.
_SET = struct.Struct(">7Q??4H")
_MEMBER_ROW = struct.Struct(">3Q?")
_ORDER = struct.Struct(">QQ")
_NAME_LENGTH = struct.Struct(">H")


@dataclass(slots=True)
class SetRow:
    """A set's current generation. Only state/rules/key_sets.py changes it."""

    generation: int
    expiry_ms: int = 0
    # How long the latest write has kept the set.
    keep_ms: int = 0
    # The current members, and all that have ever joined. The latter numbers their arrivals.
    member_count: int = 0
    arrivals: int = 0
    # The set is complete at `size + growth` members, but only if it `has_size`.
    size: int = 0
    growth: int = 0
    has_size: bool = False
    # Both are set once, and then stay. `completed_by` is empty if setting the size has completed the set.
    is_complete: bool = False
    completed_by: str = ""
    # The label of the clear that began this generation.
    label: str = ""
    # The recent writers (recent_writers.py) of clears and sizes, and those of members, who would soon displace the
    # former. Both lists outlast a generation.
    set_writers: bytes = b""
    member_writers: bytes = b""

    @classmethod
    def unpack(cls, value: bytes) -> "SetRow":
        *fields, name_bytes, label_bytes, writers_bytes, rest_bytes = _SET.unpack_from(value)
        row = cls(*fields)
        name, label, row.set_writers, row.member_writers = struct.unpack_from(
            f"{name_bytes}s{label_bytes}s{writers_bytes}s{rest_bytes}s", value, _SET.size
        )
        row.completed_by, row.label = name.decode(), label.decode()
        return row

    def pack(self) -> bytes:
        numbers = self.generation, self.expiry_ms, self.keep_ms, self.member_count, self.arrivals, self.size
        texts = self.completed_by.encode(), self.label.encode(), self.set_writers, self.member_writers
        return _SET.pack(*numbers, self.growth, self.has_size, self.is_complete, *map(len, texts)) + b"".join(texts)

    def status(self) -> SetStatus:
        completed_by = self.completed_by if self.is_complete else None
        return SetStatus(generation=self.generation, member_count=self.member_count, completed_by=completed_by)


class MemberRow(NamedTuple):
    """A member, without its value. After a leave it is a tombstone, which has an `expiry_ms`."""

    position: int
    arrival: int
    expiry_ms: int
    is_final: bool
    writers: bytes

    @classmethod
    def unpack(cls, value: bytes) -> "MemberRow":
        return cls._make((*_MEMBER_ROW.unpack_from(value), value[_MEMBER_ROW.size :]))

    def pack(self) -> bytes:
        return _MEMBER_ROW.pack(self.position, self.arrival, self.expiry_ms, self.is_final) + self.writers


class Member(NamedTuple):
    position: int
    arrival: int
    name: str
    value: bytes


def head_key(namespace: str, name: str) -> bytes:
    return HEAD + keys.digest_key((namespace.encode(), name.encode()))


def expiry_key(expiry_ms: int, row_key: bytes) -> bytes:
    return EXPIRY + keys.pack_id(expiry_ms) + row_key


def unpack_expiry_key(key: bytes) -> tuple[int, bytes]:
    end = len(EXPIRY) + keys.ID_BYTES
    return keys.unpack_id(key[len(EXPIRY) : end]), key[end:]


def generation_id(head: bytes, row: SetRow) -> bytes:
    """It starts with the generation, which ascends with time, so that the rows of recent sets share LMDB pages."""
    return keys.pack_id(row.generation) + head[-_HASH_BYTES:]


def content_prefix(generation: bytes) -> bytes:
    return _CONTENT + generation


def member_key(generation: bytes, name: str) -> bytes:
    return _CONTENT + generation + _MEMBER + _hash(name)


def growth_key(generation: bytes, name: str) -> bytes:
    return _CONTENT + generation + _GROWTH + _hash(name)


def value_key(generation: bytes, position: int, arrival: int) -> bytes:
    return _CONTENT + generation + _VALUE + _ORDER.pack(position, arrival)


def pack_value(name: str, value: bytes) -> bytes:
    return _NAME_LENGTH.pack(len(encoded := name.encode())) + encoded + value


def _hash(name: str) -> bytes:
    return blake2b(name.encode(), digest_size=_HASH_BYTES).digest()


def read_set(reader: Reads, head: bytes) -> SetRow | None:
    """Returns the row even if it has expired."""
    value = reader.get(reader.tables.key_sets, head)
    return None if value is None else SetRow.unpack(value)


def read_member(reader: Reads, key: bytes) -> MemberRow | None:
    value = reader.get(reader.tables.key_sets, key)
    return None if value is None else MemberRow.unpack(value)


def write(writer: Writer, key: bytes, before_ms: int, row: SetRow | MemberRow) -> None:
    """Stores a row, and moves its EXPIRY row from the time `before_ms`. A time of 0 has no such row."""
    table = writer.tables.key_sets
    writer.put(table, key, row.pack())
    if before_ms not in (0, row.expiry_ms):
        writer.delete(table, expiry_key(before_ms, key))
    if row.expiry_ms not in (0, before_ms):
        writer.put(table, expiry_key(row.expiry_ms, key), b"")


def members(reader: Reads, generation: bytes, position: int = 0, arrival: int = 0) -> Iterator[Member]:
    """Yields the members in order, from this position and arrival on."""
    cursor, prefix = reader.cursor(reader.tables.key_sets), _CONTENT + generation + _VALUE
    for key in keys_with_prefix(cursor, prefix, value_key(generation, position, arrival)):
        stored = cursor.value()
        end = _NAME_LENGTH.size + _NAME_LENGTH.unpack_from(stored)[0]
        yield Member._make(
            (*_ORDER.unpack_from(key, len(prefix)), stored[_NAME_LENGTH.size : end].decode(), stored[end:])
        )
