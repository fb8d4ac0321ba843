"""Stores a result that repeats the end of its attempt's output, as a command's does, as a pointer.

    a *shared result*: 0xFE, token u64, offset u64, size u32, then the start of the stored result

The stored result (blocks.py) is that start, followed by `size` bytes of the output (output_rows.py) from `offset` on.
The start is the encoding and perhaps a heading. The shared bytes count only towards the size of the output. Once the
size budget has cut them off, the result counts as removed.
"""

import struct

from raftsched.store import keys
from raftsched.store.environment import Reads
from raftsched.store.executions import output_rows

_HEADER = struct.Struct(">cQQI")
# No ResultEncoding has this number.
_MARK = b"\xfe"
# A pointer would gain little on a shorter result. A heading has less than this too.
_LEAST_BYTES = 128


def share(reads: Reads, execution_key: bytes, token: int, layout: output_rows.Layout, stored: bytes) -> bytes:
    """Returns the shared result if all of `stored`, or all below its first line, ends the output. Else `stored`."""
    for start in (1, stored.find(b"\n", 1, _LEAST_BYTES) + 1):
        if start and _LEAST_BYTES <= (size := len(stored) - start) <= layout.tail_bytes:
            shared = _HEADER.pack(_MARK, token, layout.size - size, size) + stored[:start]
            if read(reads, execution_key, shared) == stored:
                return shared
    return stored


def is_shared(stored: bytes) -> bool:
    return stored.startswith(_MARK) and len(stored) > _HEADER.size


def read(reads: Reads, execution_key: bytes, shared: bytes) -> bytes | None:
    """Returns the stored result, or None if the output no longer has all of it."""
    _, token, offset, size = _HEADER.unpack_from(shared)
    if (layout := output_rows.layout_of(reads, key := keys.attempt(execution_key, token))) is None:
        return None
    found_at, text = output_rows.read(reads, key, layout, offset, size)
    return shared[_HEADER.size :] + text if (found_at, len(text)) == (offset, size) else None
