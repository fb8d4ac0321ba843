"""The table `dedup`: the owner and the result of each dedup key that a handler has claimed.

A handler claims a *dedup key* before a side effect, and completes it afterwards, so that other attempts skip the
effect.

    place -> DedupRow
    (expiry_ms u64, place) -> empty

A *place* is the 32-byte form of a dedup key. It begins with the key's first 12 bytes, so that similar keys share LMDB
pages. Rows that earlier releases wrote may have an *old place*, a hash of the namespace and the key. They stay there
until they expire.

A *finder* is an execution that has found a key completed by another, and needs it for its retries and replays. It has
a row of its own, at `finder_place`, which expires like a key's. The key's row counts its finders.

A put may store a value above 64 KiB. It lies *apart*, in the table `key_values`:

    place -> value
"""

import struct
from collections.abc import Iterable, Mapping, Sequence
from hashlib import blake2b
from typing import NamedTuple, Protocol

from raftsched.model.errors import ImpossibleState
from raftsched.store import keys
from raftsched.store.environment import Reads
from raftsched.store.executions import recent_writers
from raftsched.store.files import large_values
from raftsched.store.writer import Writer

# A key in `meta`. It is present if the table may have rows at old places.
META_HAS_OLD_PLACES = b"dedup_of_level_1"  # released name

# expiry_ms u64, keep_ms u64, execution u64, token u64, flags u8, with _HAS_OCCURRENCE the occurrence, with
# _HAS_FINDERS their number u64, with _HAS_VERSION the version u64 and the length u16 of the writers that follow it,
# then the result
_ROW = struct.Struct(">QQQQB")
_VERSION = struct.Struct(">QH")
_COMPLETED, _HAS_OCCURRENCE, _IS_START, _HAS_VERSION, _IS_FINAL, _IS_APART = 1, 2, 4, 8, 16, 32
_HAS_FINDERS, _IS_FINDER = 64, 128
# Only a row with a version can be final, so a row without one has this flag in the same bit.
_IS_OF_STEP = _IS_FINAL
_MAX_HEAD_BYTES = _ROW.size + 3 * keys.ID_BYTES + _VERSION.size + recent_writers.MAX_BYTES
_DIGEST_BYTES = 20
_PLACE = struct.Struct(f"12s{_DIGEST_BYTES}s")


class Named(Protocol):
    """Any command that refers to a dedup key."""

    @property
    def namespace(self) -> str: ...

    @property
    def key(self) -> str: ...


class Name(NamedTuple):
    namespace: str
    key: str


class DedupRow(NamedTuple):
    """The claim of a dedup key, decoded. `result` is set once the key is completed.

    `execution` and its lease's `token` identify the attempt that claimed the key. `keep_ms` is how long the handler
    asked for the key to be kept. `occurrence` is set only for `keep_while_unfinished`: it is the execution's (job u64,
    scheduled_for_ms u64), by which its replays are found after retention has removed the execution itself.
    `is_start` is set for `records_start`. Such a key is always completed, and its `keep_ms` grows with each extension.
    A key that was put without ever being claimed has the `execution` and `token` 0.

    A put or a delete gives the row a `version`. Only such a row has the next three fields: its recent `writers`
    (recent_writers.py), whether it ignores puts, and whether its value lies apart instead of in `result`.

    A row with `is_finder` has the finder's `execution` and `occurrence`, the key's `token`, and the key's place as its
    `result`.

    `is_of_step` says that the key is a step's own idempotency key, which no later round of its flow has.
    """

    expiry_ms: int
    keep_ms: int
    execution: int
    token: int
    completed: bool
    result: bytes = b""
    occurrence: bytes = b""
    is_start: bool = False
    version: int = 0
    writers: bytes = b""
    is_final: bool = False
    is_apart: bool = False
    finders: int = 0
    is_finder: bool = False
    is_of_step: bool = False

    @classmethod
    def unpack(cls, value: bytes) -> "DedupRow":
        *numbers, flags = _ROW.unpack_from(value)
        end = _ROW.size + (2 * keys.ID_BYTES if flags & _HAS_OCCURRENCE else 0)
        version, writers, finders, start = 0, b"", 0, end
        if flags & _HAS_FINDERS:
            finders = keys.unpack_id(value[end : (start := end + keys.ID_BYTES)])
        if flags & _HAS_VERSION:
            version, writers_bytes = _VERSION.unpack_from(value, start)
            start += _VERSION.size + writers_bytes
            writers = value[start - writers_bytes : start]
        claim = bool(flags & _COMPLETED), value[start:], value[_ROW.size : end], bool(flags & _IS_START)
        is_of_step = flags & (_HAS_VERSION | _IS_OF_STEP) == _IS_OF_STEP
        of_put = version, writers, bool(flags & _IS_FINAL) and not is_of_step, bool(flags & _IS_APART)
        return cls._make((*numbers, *claim, *of_put, finders, bool(flags & _IS_FINDER), is_of_step))

    @property
    def value_version(self) -> int:
        """The version that readers see. A key that no put has written has only the expiry that its completion set."""
        return (self.version or self.expiry_ms) if self.completed else 0

    def pack(self) -> bytes:
        flags = self.completed | (_HAS_OCCURRENCE if self.occurrence else 0) | (_IS_START if self.is_start else 0)
        of_put = finders = b""
        if self.finders:
            flags, finders = flags | _HAS_FINDERS, keys.pack_id(self.finders)
        if self.is_finder:
            flags |= _IS_FINDER
        if self.version:
            flags |= _HAS_VERSION | (_IS_FINAL if self.is_final else 0) | (_IS_APART if self.is_apart else 0)
            of_put = _VERSION.pack(self.version, len(self.writers)) + self.writers
        elif self.is_of_step:
            flags |= _IS_OF_STEP
        head = _ROW.pack(self.expiry_ms, self.keep_ms, self.execution, self.token, flags)
        return head + self.occurrence + finders + of_put + self.result


def next_version(before: DedupRow | None, new: int) -> int:
    """Returns the version that a put or a delete gives. `new` is a number that no removed row has had."""
    return max(new, before.version + 1) if before else new


def expiry_key(expiry_ms: int, place: bytes) -> bytes:
    """Returns the key in the expiry index. With the place b"", it sorts before every key that expires at that time."""
    return keys.pack_id(expiry_ms) + place


def places_of(reader: Reads, named: Sequence[Named]) -> list[bytes]:
    """Returns the place at which each key is stored, or would be stored."""
    names = [(one.namespace.encode(), one.key.encode()) for one in named]
    # The byte 255 is a safe separator, because it never occurs in UTF-8.
    places = [
        _PLACE.pack(key, blake2b(namespace + b"\xff" + key, digest_size=_DIGEST_BYTES).digest())
        for namespace, key in names
    ]
    if reader.get(reader.tables.meta, META_HAS_OLD_PLACES) is None:
        return places
    is_stored = reader.cursor(reader.tables.dedup).set_key
    return [old if is_stored(old) else new for old, new in zip(map(keys.digest_key, names), places, strict=True)]


def finder_place(place: bytes, execution: int) -> bytes:
    """Returns the place of the row of an execution that has found the key at `place`."""
    return _PLACE.pack(place, blake2b(place + keys.pack_id(execution), digest_size=_DIGEST_BYTES).digest())


def read(reader: Reads, places: Sequence[bytes]) -> dict[bytes, DedupRow]:
    """Returns the claims that exist at these places."""
    found = zip(places, reader.get_each(reader.tables.dedup, places), strict=True)
    return {place: DedupRow.unpack(value) for place, value in found if value}


def read_without_results(reader: Reads, places: Iterable[bytes]) -> dict[bytes, DedupRow]:
    """Like `read`, but reads only the start of each row."""
    cursor = large_values.of(reader.cursor(reader.tables.dedup))
    heads = [(place, cursor.get_part(place, 0, _MAX_HEAD_BYTES)) for place in places]
    return {place: DedupRow.unpack(head)._replace(result=b"") for place, head in heads if head}


def read_result(reader: Reads, place: bytes, row: DedupRow) -> bytes:
    """Returns the value of a row that was read without it, wherever it lies."""
    if not row.is_apart:
        return read(reader, [place])[place].result
    if (value := reader.get(reader.tables.key_values, place)) is None:
        raise ImpossibleState("the value of a dedup key is missing")
    return value


def write(writer: Writer, place: bytes, before: DedupRow | None, claim: DedupRow) -> None:
    table = writer.tables.dedup
    if before is not None:
        writer.delete(table, expiry_key(before.expiry_ms, place))
        if before.is_apart and not claim.is_apart:
            writer.delete(writer.tables.key_values, place)
    writer.put(table, place, claim.pack())
    writer.put(table, expiry_key(claim.expiry_ms, place), b"")


def write_many(writer: Writer, before: Mapping[bytes, DedupRow], claims: Mapping[bytes, DedupRow]) -> None:
    """Writes the same rows as `write` would for each claim. None of the claims has a value that lies apart.

    The state's digest differs, so the two cannot be swapped.
    """
    table = writer.tables.dedup
    writer.delete_many(table, [expiry_key(before[place].expiry_ms, place) for place in claims if place in before])
    for place, replaced in before.items():
        if replaced.is_apart and place in claims:
            writer.delete(writer.tables.key_values, place)
    writer.put_many(table, list(claims), [claim.pack() for claim in claims.values()])
    writer.put_same(table, [expiry_key(claim.expiry_ms, place) for place, claim in claims.items()], b"")
