"""The rows in `meta` of the mark-and-sweep collection that removes unused profiles, schedules and names.

state/commands/sweep.py has the algorithm.
"""

import hashlib
import struct
from collections.abc import Iterable
from dataclasses import dataclass

# The key of the SweepRow, which exists while a sweep is in progress.
META_SWEEP = b"sweep_position"
# An empty row that means that no further sweep is needed. It is deleted when any row stops referring to a profile, a
# schedule or a name, which may have become unused.
META_SWEPT = b"swept"
# Present if a sweep has kept an unused name for its token bucket. Removing a bucket then requests another sweep.
META_AWAITS_BUCKET = b"bucket_awaited"
# (META_MARKS, kind u8, id // IDS_PER_ROW u32) -> a bit for each id, set once the current sweep has found it in use
META_MARKS = b"sweep_marks"
# A Bloom filter of the `interned` keys of removed namespaces, queues and handlers. When a list request filters by an
# unknown name, this distinguishes a name that is no longer used from a mistyped one.
META_RETIRED = b"retired_names"

# The values of `kind` in META_MARKS for profiles and schedules. Names use their kinds from keys.py, such as keys.QUEUE.
PROFILE = 64
SCHEDULE = 65
IDS_PER_ROW = 512

_MARKS = struct.Struct(">BI")
_SWEEP = struct.Struct(">BH")
# With this size, the filter's false positive rate is 1 % after 10,000 removed names.
_RETIRED_BYTES = 16_000
_RETIRED_HASHES = struct.Struct(">3I")


@dataclass(frozen=True, slots=True)
class SweepRow:
    """The phase of a sweep, and the first and the last key that the phase has yet to scan."""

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
    """Returns the Bloom filter `retired` (None: empty) with these names added."""
    bits = bytearray(retired or _RETIRED_BYTES)
    for name_key in name_keys:
        for byte, bit in _places(name_key):
            bits[byte] |= 1 << bit
    return bytes(bits)


def may_be_retired(retired: bytes | None, name_key: bytes) -> bool:
    """Whether the Bloom filter may contain the name. It is True for every added name, and for few others."""
    return retired is not None and all(retired[byte] >> bit & 1 for byte, bit in _places(name_key))


def _places(name_key: bytes) -> list[tuple[int, int]]:
    digest = hashlib.blake2b(name_key, digest_size=_RETIRED_HASHES.size).digest()
    return [divmod(number % (8 * _RETIRED_BYTES), 8) for number in _RETIRED_HASHES.unpack(digest)]
