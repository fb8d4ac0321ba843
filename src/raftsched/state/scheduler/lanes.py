"""Lanes in memory: how a batch is divided among them, and how each keeps its executions in order of id.

A lane is not an object. Within its tenant queue it is a number, the *lane id*, with a packed array of entries. The id
consists of handler, namespace, concurrency limit, rate and concurrency key, with 32 bits each. Lanes that differ only
in the key are of one *lane group*, whose id is the first four of these fields. In a tenant queue the last three
are 0, apart from the LANE_FLAGS. They are set only where queries describe a key queue (key_queues.py) as lanes.
"""

import struct
from bisect import bisect_left
from collections.abc import Iterator
from io import BytesIO
from itertools import pairwise
from typing import NamedTuple

import numpy as np

from raftsched.model.errors import ImpossibleState
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Records
from raftsched.store.queues.ready_blocks import FIFO_LANE, LANE_FLAGS, LARGE_LANE, LOWEST_RANK, READY

# A lane with this many ready executions is *full*. While firing is behind, the due jobs of other lanes are then fired
# first (dispatch/fire_ahead.py). A queue with a single lane does not reach this number while it has workers, because
# the fire loops pause earlier (READY_ENOUGH in dispatch/fire_loop.py).
FULL = 24_000

KEY_BITS = 32
KEY_MASK = (1 << KEY_BITS) - 1
_GROUP = struct.Struct(">IIII")

# An execution in a lane, with the handle of the stored ready block that lists it. Packed entries compare like their
# ids.
ENTRY = np.dtype([("execution", ">i8"), ("block", ">u4")])
ENTRY_BYTES, _ID_BYTES = ENTRY.itemsize, ENTRY["execution"].itemsize
# Packed entries. A short lane is `bytes`, which takes less memory. One that grows beyond SHORT_BYTES becomes a
# `bytearray`, which grows at its end and shrinks at its front without being copied.
Entries = bytes | bytearray
SHORT_BYTES = 64 * ENTRY_BYTES

# The start of a READY record (store/queues/ready_blocks.py) as numbers, which compare faster than strings. The first
# three overlap, and are equal within a lane group of one priority. The fourth has the concurrency key and the tenant.
_WORDS = np.dtype({"names": [*"abcd"], "formats": ["i8"] * 4, "offsets": [0, 8, 13, 21], "itemsize": READY.itemsize})
# A READY record as (queue, rank, lane group, concurrency key, tenant, execution).
_RECORD = struct.Struct(">IB16sII8s")
_FROM_PROFILE = ("queue", "tenant", "handler", "namespace", "concurrency_rate", "concurrency_key")


class Runs(NamedTuple):
    """`size` entries for lanes of one lane group and priority. The lists have an item for each lane."""

    queue: int
    rank: int
    group: int
    size: int
    tenants: list[int]
    # The concurrency keys. It may be empty if all are 0.
    keys: list[int]
    # Packed, in ascending order.
    entries: list[bytes]

    def lane_ids(self) -> list[int]:
        return [self.group << KEY_BITS | key for key in self.keys or [0] * len(self.tenants)]


def unpack_group(group: int) -> tuple[int, int, int, int]:
    """Returns the handler, the namespace, and the limit and rate of each concurrency key."""
    handler, namespace, limit, rate = _GROUP.unpack(group.to_bytes(_GROUP.size))
    return handler, namespace, limit & ~LANE_FLAGS, rate


def is_large(group: int) -> bool:
    """Whether the lane group is one for large payloads; see `ReadyQueue.separate_large`."""
    _, _, limit, _ = _GROUP.unpack(group.to_bytes(_GROUP.size))
    return bool(limit & LARGE_LANE)


def is_fifo(group: int) -> bool:
    """Whether the lane group is one for jobs with the setting `fifo`; see shares/fifo.py."""
    _, _, limit, _ = _GROUP.unpack(group.to_bytes(_GROUP.size))
    return bool(limit & FIFO_LANE)


def records_of(ids: Ints, columns: ProfileColumns) -> Records:
    records = np.empty(len(ids), READY)
    for field in _FROM_PROFILE:
        records[field] = columns[field]
    records["concurrency_limit"] = columns["concurrency_limit"] | FIFO_LANE * columns["fifo"]
    records["rank"], records["execution"] = LOWEST_RANK - columns["priority"], ids
    return records


def divide(records: Records, blocks: Ints | int) -> Iterator[Runs]:
    """Groups one or more READY records by lane.

    `blocks` has the handle of each record's stored ready block (blocks.py), or one handle for all.
    """
    if len(records) == 1 and isinstance(blocks, int):
        # A single record needs no sorting, and is unpacked several times faster without NumPy.
        queue, rank, group, key, tenant, execution = _RECORD.unpack(records.tobytes())
        entry = execution + blocks.to_bytes(ENTRY["block"].itemsize)
        yield Runs(queue, rank, int.from_bytes(group), 1, [tenant], [key], [entry])
        return
    entries = np.empty(len(records), ENTRY)
    entries["execution"], entries["block"] = records["execution"], blocks
    order = arrays.sorted_order(records)
    records, packed = records.take(order), entries.take(order).tobytes()
    words, is_first = records.view(_WORDS), np.ones((4, len(records)), np.bool_)
    for name, differs in zip("abcd", is_first, strict=True):
        np.not_equal(words[name][1:], words[name][:-1], out=differs[1:])
    begins_group = is_first[0] | is_first[1] | is_first[2]
    (starts,) = (begins_group | is_first[3]).nonzero()
    parts = [*map(BytesIO(packed).read, (arrays.run_lengths(starts, len(records)) * ENTRY_BYTES).tolist())]
    tenants, of_lanes = records["tenant"][starts].tolist(), records["concurrency_key"][starts]
    keys = of_lanes.tolist() if np.count_nonzero(of_lanes) else []
    heads = _RECORD.iter_unpack(records.compress(begins_group).tobytes())
    bounds = pairwise([*begins_group[starts].nonzero()[0].tolist(), len(starts)])
    sizes = arrays.run_lengths(begins_group.nonzero()[0], len(records)).tolist()
    for (queue, rank, group, _, _, _), (start, stop), size in zip(heads, bounds, sizes, strict=True):
        yield Runs(queue, rank, int.from_bytes(group), size, tenants[start:stop], keys[start:stop], parts[start:stop])


def oldest(entries: Entries) -> int:
    """Returns the id of the first execution, or 0 if there is none."""
    return int.from_bytes(entries[:_ID_BYTES])


def split(entries: Entries, size_bytes: int) -> tuple[Entries, Entries]:
    """Returns the oldest entries, and the rest of the lane. A long lane is changed in place."""
    taken = entries[:size_bytes]
    if isinstance(entries, bytes):
        return taken, entries[size_bytes:]
    del entries[:size_bytes]
    return taken, entries


def merged(entries: Entries, more: bytes, dtype: np.dtype[np.void] = ENTRY) -> Entries:
    """Returns the lane with further entries, each at the place of its id. A long lane is changed in place.

    Another `dtype` must begin like ENTRY.
    """
    if entries[-dtype.itemsize :] < more:
        return _replaced(entries, len(entries), len(entries), more)
    start, stop = _affected_range(entries, more, dtype.itemsize)
    if start < stop:
        affected, added = (np.frombuffer(part, f"S{dtype.itemsize}") for part in (entries[start:stop], more))
        more = np.insert(affected, affected.searchsorted(added), added).tobytes()
    return _replaced(entries, start, stop, more)


def without(entries: Entries, unwanted: bytes, dtype: np.dtype[np.void] = ENTRY) -> tuple[Entries, bytes]:
    """Returns the lane without the executions of `unwanted`, and the entries that it had for them.

    A long lane is changed in place. Raises ImpossibleState if it lacks one of them.
    """
    if len(unwanted) == dtype.itemsize and entries[:_ID_BYTES] == unwanted[:_ID_BYTES]:
        start, stop = 0, dtype.itemsize
    else:
        start, stop = _affected_range(entries, unwanted, dtype.itemsize)
    if stop - start == len(unwanted) == dtype.itemsize:
        kept, removed = b"", bytes(entries[start:stop])
    else:
        affected = np.frombuffer(entries[start:stop], dtype)
        ids, gone = arrays.ints(affected["execution"]), arrays.ints(np.frombuffer(unwanted, dtype)["execution"])
        is_gone = gone[gone.searchsorted(ids)] == ids
        kept, removed = affected.compress(~is_gone).tobytes(), affected.compress(is_gone).tobytes()
    if len(removed) != len(unwanted):
        raise ImpossibleState("an execution is PENDING but not in the ready queue")
    return _replaced(entries, start, stop, kept), removed


def _affected_range(entries: Entries, others: bytes, size: int) -> tuple[int, int]:
    """Returns the byte range of the entries whose ids lie between the first and the last id of `others`, inclusive."""
    return _offset(entries, oldest(others), size), _offset(entries, oldest(others[-size:]) + 1, size)


def _offset(entries: Entries, execution: int, size: int) -> int:
    """Returns the offset of the first entry with this id or a higher one."""
    wanted = execution.to_bytes(_ID_BYTES)
    if wanted <= entries:
        return 0
    return size * bisect_left(range(0, len(entries), size), True, key=lambda at: wanted <= entries[at : at + size])


def _replaced(entries: Entries, start: int, stop: int, part: bytes) -> Entries:
    if isinstance(entries, bytes):
        return entries[:start] + part + entries[stop:]
    entries[start:stop] = part
    return entries
