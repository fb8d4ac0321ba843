"""The layout of the ready queue, which stores *ranges* of PENDING executions with consecutive ids.

An ordinary range belongs to one lane (lane_keys.py):

    ready: (lane, first execution u64) -> count u32, and from level 2 on ready_ms u64

From level 2 on, a *mixed range* has executions of one Fire command, queue and priority, from any lanes. It has two
rows:

    mixed_runs: (queue u32, 255 - priority u8, first execution u64) -> ready_ms u64, then a bit for each execution that
        is still ready, the first in the lowest bit
    mixed_runs: (that key, LANES) -> count u32, the lanes of that many executions in order of id, then a bitmap that
        says which executions these are. At first they are all; the list is shortened when few remain ready.
"""

from collections.abc import Iterator, Sequence
from itertools import compress, count
from typing import NamedTuple

import lmdb

from raftsched.store import keys
from raftsched.store.queues import lane_keys

RANGE_COUNT, RANGE_READY_MS = slice(0, 4), slice(4, 12)
LANES = b"\x01"


class MixedRange(NamedTuple):
    """A decoded mixed range. `ready` has the id and the lane of each execution that is still ready, in order of id."""

    priority: bytes
    ready_ms: int
    ready: list[tuple[int, bytes]]


def pack_mixed(ready_ms: int, bits: int) -> bytes:
    return keys.pack_id(ready_ms) + _pack_bits(bits)


def unpack_mixed(value: bytes) -> tuple[int, int]:
    return int.from_bytes(value[: keys.ID_BYTES]), int.from_bytes(value[keys.ID_BYTES :])


def pack_lanes(lanes: Sequence[bytes], bits: int) -> bytes:
    return keys.pack_small_id(len(lanes)) + b"".join(lanes) + _pack_bits(bits)


def unpack_lanes(value: bytes, bits: int) -> list[bytes]:
    """Returns the lanes of the executions in the bitmap `bits`. The row `value` must list all of them."""
    end = keys.SMALL_ID_BYTES + lane_keys.LANE_BYTES * int.from_bytes(value[: keys.SMALL_ID_BYTES])
    wanted = compress(_flags(bits), _flags(int.from_bytes(value[end:])))
    return [
        value[at : at + lane_keys.LANE_BYTES]
        for at in compress(count(keys.SMALL_ID_BYTES, lane_keys.LANE_BYTES), wanted)
    ]


def mixed_ranges(cursor: "lmdb.Cursor[bytes]", start: bytes = b"") -> Iterator[MixedRange]:
    """Yields the mixed ranges in key order, starting at the prefix `start` of a queue or priority."""
    found = cursor.iternext() if cursor.set_range(start) else iter(())
    for (key, value), (_, lanes) in zip(found, found, strict=True):
        ready_ms, bits = unpack_mixed(value)
        ids = compress(count(int.from_bytes(key[lane_keys.RANGE_FIRST])), _flags(bits))
        yield MixedRange(
            key[: lane_keys.PRIORITY_PREFIX_BYTES], ready_ms, list(zip(ids, unpack_lanes(lanes, bits), strict=True))
        )


def _pack_bits(bits: int) -> bytes:
    return bits.to_bytes((bits.bit_length() + 7) // 8)


def _flags(bits: int) -> bytes:
    """Expands a bitmap to one byte for each bit, lowest first. A byte is 0 exactly if its bit is clear."""
    return f"{bits:b}".encode().replace(b"0", b"\0")[::-1]
