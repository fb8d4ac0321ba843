"""The keys that name *lanes*, the FIFO subqueues of the ready queue, in the scheduler and its readers.

A lane's prefixes identify the groups among which the scheduler divides slots: the queue, the priority within it, and
the *tenant queue* within that. state/scheduler/ explains the algorithm, and ready_blocks.py has the stored rows.
"""

import struct

from raftsched.store.keys import unpack_small_id

_LANE = struct.Struct(">IBIIII")
_LIMITED = struct.Struct(">9xIII")

# A lane is (queue u32, 255 - priority u8, tenant u32, handler u32, concurrency key u32, concurrency limit u32), so the
# same limits apply to all of its executions. Names appear as interned ids, and concurrency key 0 means none.
# Once lanes are *split by namespace* (state/rules/executions/namespace_lanes.py), a lane without a concurrency key has
# its namespace in place of the limit. A lane with a concurrency key needs no such field, because the key's id already
# belongs to one namespace.
QUEUE_BYTES = 4
# The length of the prefix that consists of queue and priority.
PRIORITY_PREFIX_BYTES = 5
# The length of the prefix that consists of queue, priority and tenant.
TENANT_QUEUE_BYTES = 9
LANE_BYTES = 21
# A lane as a NumPy record.
LANE_FIELDS = [
    ("queue", ">u4"),
    ("rank", "u1"),
    ("tenant", ">u4"),
    ("handler", ">u4"),
    ("concurrency_key", ">u4"),
    ("limit_or_namespace", ">u4"),
]
LANE_TENANT = slice(5, 9)


def lane(
    queue: int, priority: int, tenant: int, handler: int = 0, concurrency_key: int = 0, concurrency_limit: int = 0
) -> bytes:
    """Returns the key of a lane."""
    return _LANE.pack(queue, 255 - priority, tenant, handler, concurrency_key, concurrency_limit)


def lane_queue(key: bytes) -> int:
    return unpack_small_id(key[:QUEUE_BYTES])


# Returns the six fields of a lane's key.
unpack = _LANE.unpack
# Returns (handler, concurrency key, concurrency limit) from a lane's key.
lane_limited = _LIMITED.unpack_from
