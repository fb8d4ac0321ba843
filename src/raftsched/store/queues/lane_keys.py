"""The keys of the ready queue. Each begins with a *lane*, which identifies one FIFO subqueue.

A lane's prefixes identify the groups among which the scheduler divides slots: the queue, the priority within it, and
the *tenant queue* within that. state/scheduler/ explains the algorithm. From level 4 on, no row has such a key
(ready_blocks.py), but the scheduler's readers still name a lane by it.
"""

import struct

from raftsched.store.keys import CONCURRENCY_KEY, ID_BYTES, NAMESPACE, unpack_small_id

_LANE = struct.Struct(">IBIIII")
_LIMITED = struct.Struct(">9xIII")

# ready: (lane, first execution u64) -> see store/unmigrated/ready_rows.py
# A lane is (queue u32, 255 - priority u8, tenant u32, handler u32, concurrency key u32, concurrency limit u32), so the
# same limits apply to all of its executions. Names appear as interned ids, and concurrency key 0 means none.
# Once a worker that is restricted to one namespace has connected, lanes are *split by namespace*: a lane without a
# concurrency key has its namespace in place of the limit. A lane with a concurrency key needs no such field, because
# the key's id already belongs to one namespace.
QUEUE_BYTES = 4
# The length of the prefix that consists of queue and priority.
PRIORITY_PREFIX_BYTES = 5
LANE_PRIORITY = 4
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
LANE_TENANT, LANE_HANDLER, LANE_CONCURRENCY_KEY = slice(5, 9), slice(9, 13), slice(13, 17)
NO_CONCURRENCY_KEY = bytes(4)
RANGE_FIRST = slice(-ID_BYTES, None)
# suspects: (suspicion u8, lane, first execution u64) -> as in `ready`. model/suspicion.py defines the first byte.
# worker_group_cursors: (prefix of a lane, digest of the group's handlers) -> a cursor, see limit_rows.py
SUSPECT_SUSPICION = 0


def lane(
    queue: int, priority: int, tenant: int, handler: int = 0, concurrency_key: int = 0, concurrency_limit: int = 0
) -> bytes:
    """Returns the key of a lane, which is the prefix of its rows."""
    return _LANE.pack(queue, 255 - priority, tenant, handler, concurrency_key, concurrency_limit)


def without_namespace(key: bytes) -> bytes:
    """Returns the key that this lane had before lanes were split by namespace."""
    return key if any(key[LANE_CONCURRENCY_KEY]) else key[: LANE_CONCURRENCY_KEY.start].ljust(LANE_BYTES, b"\0")


def namespace_name(key: bytes) -> tuple[int, int]:
    """Returns the (kind, id) of an interned name from which the lane's namespace can be read.

    That is the lane's concurrency key, or else its namespace. The id is 0 if the lane has neither.
    """
    _, concurrency_key, namespace = _LIMITED.unpack_from(key)
    return (CONCURRENCY_KEY, concurrency_key) if concurrency_key else (NAMESPACE, namespace)


def lane_queue(key: bytes) -> int:
    return unpack_small_id(key[:QUEUE_BYTES])


# Returns the six fields of a lane's key.
unpack = _LANE.unpack
# Returns (handler, concurrency key, concurrency limit) from a lane's key.
lane_limited = _LIMITED.unpack_from
