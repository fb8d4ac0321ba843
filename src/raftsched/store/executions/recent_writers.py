"""A row's list of its latest writers, by which it recognizes a repeated write without a stored request id.

    (writer u64, the number of its latest write u64), newest first

A writer makes one call at a time, and numbers its writes in ascending order. So a write whose number is not above the
listed one has been applied already, or was given up by its caller.
"""

import struct
from typing import NamedTuple

_ENTRY = struct.Struct(">QQ")
MAX_BYTES = 16 * _ENTRY.size


class Stamp(NamedTuple):
    """Identifies one write."""

    writer: int
    sequence: int

    def is_in(self, writers: bytes) -> bool:
        return any(one == self.writer and latest >= self.sequence for one, latest in _ENTRY.iter_unpack(writers))

    def added_to(self, writers: bytes) -> bytes:
        others = [_ENTRY.pack(*entry) for entry in _ENTRY.iter_unpack(writers) if entry[0] != self.writer]
        return b"".join([_ENTRY.pack(*self), *others])[:MAX_BYTES]
