"""The table `dedup`: the owner and the result of each dedup key that a handler has claimed.

A handler claims a *dedup key* before a side effect, and completes it afterwards, so that other attempts skip the
effect.

    place -> DedupRow
    (expiry_ms u64, place) -> empty

A *place* is the 32-byte form of a dedup key. At level 1 it is a hash of the namespace and the key. From level 2 on it
begins with the key's first 12 bytes, so that similar keys share LMDB pages. Keys from level 1 stay at their old places
until they expire.
"""

import struct
from collections.abc import Mapping, Sequence
from hashlib import blake2b
from typing import NamedTuple, Protocol

from raftsched.model import levels
from raftsched.store import keys
from raftsched.store.files import large_values
from raftsched.store.writer import Writer

# A key in `meta`. It is present if the table had rows at the upgrade to level 2, so old places must be checked too.
META_HAS_OLD_PLACES = b"dedup_of_level_1"

# expiry_ms u64, keep_ms u64, execution u64, token u64, flags u8, with _HAS_OCCURRENCE the occurrence, then the result
_ROW = struct.Struct(">QQQQB")
_COMPLETED, _HAS_OCCURRENCE, _IS_START = 1, 2, 4
_DIGEST_BYTES = 20
_PLACE = struct.Struct(f"12s{_DIGEST_BYTES}s")


class Named(Protocol):
    """Any command that refers to a dedup key."""

    namespace: str
    key: str


class DedupRow(NamedTuple):
    """The claim of a dedup key, decoded. `result` is set once the key is completed.

    `execution` and its lease's `token` identify the attempt that claimed the key. `keep_ms` is how long the handler
    asked for the key to be kept. `occurrence` is set only for `keep_while_unfinished`: it is the execution's (job u64,
    scheduled_for_ms u64), by which its replays are found after retention has removed the execution itself.
    `is_start` is set for `records_start`. Such a key is always completed, and its `keep_ms` grows with each extension.
    A key that was put without ever being claimed has the `execution` and `token` 0.
    """

    expiry_ms: int
    keep_ms: int
    execution: int
    token: int
    completed: bool
    result: bytes = b""
    occurrence: bytes = b""
    is_start: bool = False

    @classmethod
    def unpack(cls, value: bytes) -> "DedupRow":
        *numbers, flags = _ROW.unpack_from(value)
        end = _ROW.size + (2 * keys.ID_BYTES if flags & _HAS_OCCURRENCE else 0)
        return cls._make(
            (*numbers, bool(flags & _COMPLETED), value[end:], value[_ROW.size : end], bool(flags & _IS_START))
        )

    def pack(self) -> bytes:
        flags = self.completed | (_HAS_OCCURRENCE if self.occurrence else 0) | (_IS_START if self.is_start else 0)
        head = _ROW.pack(self.expiry_ms, self.keep_ms, self.execution, self.token, flags)
        return head + self.occurrence + self.result


def expiry_key(expiry_ms: int, place: bytes) -> bytes:
    """Returns the key in the expiry index. With the place b"", it sorts before every key that expires at that time."""
    return keys.pack_id(expiry_ms) + place


def begin_level(writer: Writer) -> None:
    if writer.has_rows(writer.tables.dedup):
        writer.put(writer.tables.meta, META_HAS_OLD_PLACES, b"")


def places_of(writer: Writer, level: int, named: Sequence[Named]) -> list[bytes]:
    """Returns the place at which each key is stored, or would be stored."""
    names = [(one.namespace.encode(), one.key.encode()) for one in named]
    if level < levels.ORDERED_DEDUP_KEYS:
        return list(map(keys.digest_key, names))
    # The byte 255 is a safe separator, because it never occurs in UTF-8.
    places = [
        _PLACE.pack(key, blake2b(namespace + b"\xff" + key, digest_size=_DIGEST_BYTES).digest())
        for namespace, key in names
    ]
    if writer.get(writer.tables.meta, META_HAS_OLD_PLACES) is None:
        return places
    is_stored = writer.cursor(writer.tables.dedup).set_key
    return [old if is_stored(old) else new for old, new in zip(map(keys.digest_key, names), places, strict=True)]


def read(writer: Writer, places: Sequence[bytes]) -> dict[bytes, DedupRow]:
    """Returns the claims that exist at these places."""
    found = zip(places, writer.get_each(writer.tables.dedup, places), strict=True)
    return {place: DedupRow.unpack(value) for place, value in found if value}


def read_without_result(writer: Writer, place: bytes) -> DedupRow | None:
    cursor = large_values.of(writer.cursor(writer.tables.dedup))
    if not cursor.set_key(place):
        return None
    return DedupRow.unpack(cursor.part(0, _ROW.size + 2 * keys.ID_BYTES))._replace(result=b"")


def write(writer: Writer, place: bytes, before: DedupRow | None, claim: DedupRow) -> None:
    table = writer.tables.dedup
    if before is not None:
        writer.delete(table, expiry_key(before.expiry_ms, place))
    writer.put(table, place, claim.pack())
    writer.put(table, expiry_key(claim.expiry_ms, place), b"")


def write_many(writer: Writer, before: Mapping[bytes, DedupRow], claims: Mapping[bytes, DedupRow]) -> None:
    """Writes the same rows as `write` would for each claim.

    The state's digest differs, so the two cannot be swapped.
    """
    table = writer.tables.dedup
    writer.delete_many(table, [expiry_key(before[place].expiry_ms, place) for place in claims if place in before])
    writer.put_many(table, list(claims), [claim.pack() for claim in claims.values()])
    writer.put_same(table, [expiry_key(claim.expiry_ms, place) for place, claim in claims.items()], b"")
