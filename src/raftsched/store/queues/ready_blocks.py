"""The layout of the ready queue: appended ready blocks of executions, and the leases' cursors.

    ready_blocks: number u64 -> ready_ms u64, rewrite_at u32, suspicion u8, then a READY record for each execution
    ready_cursors: (suspicion u8, queue u32, rank u8, digest of a worker group, owner i64) -> position u160

A block lists the executions of one queue that became ready in one second. A lease does not change the block. Instead, a
record is *live* only while its execution is PENDING and no later record, in any block, lists it. When only `rewrite_at`
records are live, the block may be rewritten without the others. It is deleted when none is.

state/scheduler/cursors.py explains the cursors.
"""

# The ready queue lives in memory, and is stored by appending. If every lane had its own rows, a lease across 10,000
# tenants would dirty a page for every execution. So a command appends one ready block for each queue, which a lease
# does not change. The price: each node rebuilds its lanes at startup, and needs 12 bytes of memory for a ready
# execution and about 150 for a lane.

import struct
from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from raftsched.model.handler_sets import DIGEST_BYTES
from raftsched.model.transitions import ExecutionState
from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints, Records
from raftsched.store.environment import Reads

# Names are interned ids. `rank` is LOWEST_RANK minus the priority. Without a concurrency key, its three fields are 0.
READY = np.dtype(
    [
        ("queue", ">u4"),
        ("rank", "u1"),
        ("handler", ">u4"),
        ("namespace", ">u4"),
        ("concurrency_limit", ">u4"),
        ("concurrency_rate", ">u4"),
        ("concurrency_key", ">u4"),
        ("tenant", ">u4"),
        ("execution", ">i8"),
    ]
)
LOWEST_RANK = 255
# This flag in `concurrency_limit` puts an execution into a lane for large payloads.
LARGE_LANE = 1 << 31
# This one puts it into a lane for jobs with the setting `fifo`.
FIFO_LANE = 1 << 30
LANE_FLAGS = LARGE_LANE | FIFO_LANE
BLOCK_HEAD = struct.Struct(">QIB")
CURSOR_KEY = struct.Struct(f">BIB{DIGEST_BYTES}sq")
CURSOR_BYTES = 20

# Returns the state of each of these executions, with 0 for one that does not exist.
Statuses = Callable[[Ints], Ints]


class ReadyBlockHead(NamedTuple):
    number: int
    ready_ms: int
    rewrite_at: int
    suspicion: int


def read_live(reader: Reads, statuses: Statuses) -> tuple[list[ReadyBlockHead], Records, Ints]:
    """Returns all ready blocks, their live records in order of id, and the list index of each record's block."""
    heads, sizes, joined = [], [], bytearray()
    for key, value in reader.cursor(reader.tables.ready_blocks):
        heads.append(ReadyBlockHead(keys.unpack_id(key), *BLOCK_HEAD.unpack_from(value)))
        sizes.append((len(value) - BLOCK_HEAD.size) // READY.itemsize)
        joined += value[BLOCK_HEAD.size :]
    records = np.frombuffer(joined, READY, sum(sizes))
    ids = arrays.ints(records["execution"])
    live = arrays.last_positions(ids)
    if len(live):
        live = live[statuses(ids[live]) == ExecutionState.PENDING]
    return heads, records.take(live), arrays.ints(sizes).cumsum().searchsorted(live, "right")
