"""The rows in `meta` by which unused profiles, schedules and names are found and removed. From level 2 on."""

import hashlib
import struct
from collections.abc import Iterable
from dataclasses import dataclass

# -> SweepRow, while a sweep is under way.
META_SWEEP = b"sweep_position"
# -> empty, while no interned row has lost a user since the last sweep began.
META_SWEPT = b"swept"
# With (kind u8, id // IDS_PER_ROW u32) -> a bit for each id, set when the sweep under way has found it in use.
META_MARKS = b"sweep_marks"
# -> a Bloom filter of the keys in `interned` of removed namespaces, queues and handlers.
META_RETIRED = b"retired_names"

# The kinds of marks, beside the kinds of names in keys.py.
PROFILE = 64
SCHEDULE = 65
IDS_PER_ROW = 512

_MARKS = struct.Struct(">BI")
_SWEEP = struct.Struct(">BH")
# After 10,000 removed names, one unknown name in a hundred passes for a removed one.
_RETIRED_BYTES = 16_000
_RETIRED_HASHES = struct.Struct(">3I")


@dataclass(frozen=True, slots=True)
class SweepRow:
    """The phase of a sweep, and the first and last of the keys that the phase has yet to look at."""

    phase: int
    first: bytes
    last: bytes

    @classmethod
    def unpack(cls, value: bytes) -> "SweepRow":
        phase, first_bytes = _SWEEP.unpack_from(value)
        last_at = _SWEEP.size + first_bytes
        return cls(phase, value[_SWEEP.size : last_at], value[last_at:])

    def pack(self) -> bytes:
        return _SWEEP.pack(self.phase, len(self.first)) + self.first + self.last


def marks_key(kind: int, group: int) -> bytes:
    return META_MARKS + _MARKS.pack(kind, group)


def unpack_marks_key(key: bytes) -> tuple[int, int]:
    kind, group = _MARKS.unpack_from(key, len(META_MARKS))
    return kind, group


def with_retired(retired: bytes | None, name_keys: Iterable[bytes]) -> bytes:
    """The row META_RETIRED with more names."""
    bits = bytearray(retired or _RETIRED_BYTES)
    for name_key in name_keys:
        for byte, bit in _places(name_key):
            bits[byte] |= 1 << bit
    return bytes(bits)


def may_be_retired(retired: bytes | None, name_key: bytes) -> bool:
    """True for every name that was added to the row, and for few others."""
    return retired is not None and all(retired[byte] >> bit & 1 for byte, bit in _places(name_key))


def _places(name_key: bytes) -> list[tuple[int, int]]:
    digest = hashlib.blake2b(name_key, digest_size=_RETIRED_HASHES.size).digest()
    return [divmod(number % (8 * _RETIRED_BYTES), 8) for number in _RETIRED_HASHES.unpack(digest)]
