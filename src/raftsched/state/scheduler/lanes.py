"""Lanes in memory: how a batch is divided among them, and how each keeps its executions in order of id.

A lane is not an object. Within its tenant queue it is a number, the *lane id*, with a packed array of entries. The id
consists of handler, namespace, concurrency limit, rate and concurrency key, with 32 bits each. Lanes that differ only
in the key are of one *kind*, whose id is the first four of these fields.
"""

import struct
from bisect import bisect_left
from collections.abc import Iterator

import numpy as np

from raftsched.model.errors import ImpossibleState
from raftsched.state.memory.profile_columns import ProfileColumns
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Records
from raftsched.store.queues.ready_blocks import LOWEST_RANK, READY

# A lane with this many ready executions is *full*. While firing is behind, the due jobs of other lanes are then fired
# first (dispatch/fire_ahead.py). A queue with a single lane does not reach this number while it has workers, because
# the fire loops pause earlier (READY_ENOUGH in dispatch/fire_loop.py).
FULL = 24_000

KEY_BITS = 32
KEY_MASK = (1 << KEY_BITS) - 1
_KIND = struct.Struct(">IIII")

# An execution in a lane, with the handle of the stored block that lists it. Packed entries compare like their ids.
ENTRY = np.dtype([("execution", ">i8"), ("block", ">u4")])
ENTRY_BYTES = ENTRY.itemsize
# Packed entries. A short lane is `bytes`, which takes less memory. One that grows beyond SHORT_BYTES becomes a
# `bytearray`, which grows at its end and shrinks at its front without being copied.
Entries = bytes | bytearray
SHORT_BYTES = 64 * ENTRY_BYTES

# Three overlapping views of a READY record (store/queues/ready_blocks.py): `all` of it, for sorting; the `path` from
# queue to concurrency key, which is equal within a lane; and the `lane` id.
_PARTS = np.dtype({"names": ["all", "path", "lane"], "formats": ["S37", "S29", "V20"], "offsets": [0, 0, 9]})
# A single READY record needs no sorting, and is unpacked several times faster without NumPy.
_LONE = struct.Struct(">IBI20s8s")
_FROM_PROFILE = ("queue", "tenant", "handler", "namespace", "concurrency_limit", "concurrency_rate", "concurrency_key")

# A tenant, a lane id, and entries for that lane in ascending order.
Run = tuple[int, int, bytes]


def unpack_kind(kind: int) -> tuple[int, int, int, int]:
    """Returns the handler, the namespace, and the limit and rate of each concurrency key."""
    return _KIND.unpack(kind.to_bytes(_KIND.size))


def records_of(ids: Ints, columns: ProfileColumns) -> Records:
    records = np.empty(len(ids), READY)
    for field in _FROM_PROFILE:
        records[field] = columns[field]
    records["rank"], records["execution"] = LOWEST_RANK - columns["priority"], ids
    return records


def divide(records: Records, blocks: Ints | int) -> Iterator[tuple[int, int, list[Run]]]:
    """Groups one or more READY records by lane. Yields (queue, rank, a Run for each lane) for each priority.

    `blocks` has the handle of each record's stored block (blocks.py), or one handle for all.
    """
    if len(records) == 1 and isinstance(blocks, int):
        queue, rank, tenant, lane, execution = _LONE.unpack(records.tobytes())
        yield queue, rank, [(tenant, int.from_bytes(lane), execution + blocks.to_bytes(ENTRY["block"].itemsize))]
        return
    entries = np.empty(len(records), ENTRY)
    entries["execution"], entries["block"] = records["execution"], blocks
    order = records.view(_PARTS)["all"].argsort(kind="stable")
    records, packed = records.take(order), entries.take(order).tobytes()
    starts = arrays.run_starts(records.view(_PARTS)["path"])
    firsts, offsets = records.take(starts), (starts * ENTRY_BYTES).tolist()
    lanes = map(int.from_bytes, firsts.view(_PARTS)["lane"].tolist())
    parts = [packed[start:stop] for start, stop in zip(offsets, [*offsets[1:], len(packed)], strict=True)]
    runs = list(zip(firsts["tenant"].tolist(), lanes, parts, strict=True))
    queues, ranks, start = firsts["queue"].tolist(), firsts["rank"].tolist(), 0
    while start < len(runs):
        stop = bisect_left(ranks, ranks[start] + 1, start, bisect_left(queues, queues[start] + 1))
        yield queues[start], ranks[start], runs[start:stop]
        start = stop


def oldest(entries: Entries) -> int:
    """Returns the id of the first execution, or 0 if there is none."""
    return int.from_bytes(entries[: ENTRY["execution"].itemsize])


def contains(entries: Entries, execution: int) -> bool:
    start = _offset(entries, execution)
    return oldest(entries[start : start + ENTRY_BYTES]) == execution


def merged(entries: Entries, more: bytes) -> Entries:
    """Returns the lane with further entries, each at the place of its id. A long lane is changed in place."""
    start, stop = _span(entries, more)
    if start < stop:
        more = np.sort(np.frombuffer(more + entries[start:stop], f"S{ENTRY_BYTES}"), kind="stable").tobytes()
    return _replaced(entries, start, stop, more)


def without(entries: Entries, unwanted: bytes) -> tuple[Entries, bytes]:
    """Returns the lane without the executions of `unwanted`, and the entries that it had for them.

    A long lane is changed in place. Raises ImpossibleState if it lacks one of them.
    """
    start, stop = _span(entries, unwanted)
    if stop - start == len(unwanted) == ENTRY_BYTES:
        kept, removed = b"", bytes(entries[start:stop])
    else:
        span = np.frombuffer(entries[start:stop], ENTRY)
        ids, gone = arrays.ints(span["execution"]), arrays.ints(np.frombuffer(unwanted, ENTRY)["execution"])
        is_gone = gone[gone.searchsorted(ids)] == ids
        kept, removed = span.compress(~is_gone).tobytes(), span.compress(is_gone).tobytes()
    if len(removed) != len(unwanted):
        raise ImpossibleState("an execution is PENDING but not in the ready queue")
    return _replaced(entries, start, stop, kept), removed


def _span(entries: Entries, others: bytes) -> tuple[int, int]:
    """Returns the byte range of the entries whose ids lie between the first and the last id of `others`, inclusive."""
    return _offset(entries, oldest(others)), _offset(entries, oldest(others[-ENTRY_BYTES:]) + 1)


def _offset(entries: Entries, execution: int) -> int:
    """Returns the offset of the first entry with this id or a higher one."""
    wanted = execution.to_bytes(ENTRY["execution"].itemsize)
    if wanted <= entries:
        return 0
    offsets = range(0, len(entries), ENTRY_BYTES)
    return ENTRY_BYTES * bisect_left(offsets, True, key=lambda at: wanted <= entries[at : at + ENTRY_BYTES])


def _replaced(entries: Entries, start: int, stop: int, part: bytes) -> Entries:
    if isinstance(entries, bytes):
        return entries[:start] + part + entries[stop:]
    entries[start:stop] = part
    return entries
