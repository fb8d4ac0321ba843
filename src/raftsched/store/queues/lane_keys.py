"""The keys of the ready queue. Each begins with a lane, whose prefixes are the groups that take turns."""

import struct

from raftsched.store.keys import CONCURRENCY_KEY, ID_BYTES, NAMESPACE, unpack_small_id

_LANE = struct.Struct(">IBIIII")
_LIMITED = struct.Struct(">9xIII")

# ready: (lane, first execution u64) -> ready_rows. A lane is (queue u32, 255 - priority u8, tenant u32, handler u32,
# concurrency key u32, concurrency limit u32): executions of one lane are within the same limits. Handlers, concurrency
# keys and the rest are interned; 0: no concurrency key. Where lanes tell namespaces apart, a lane without a concurrency
# key has its namespace in place of the limit. A concurrency key belongs to one namespace anyway.
QUEUE_BYTES = 4
# Queue and priority.
PRIORITY_PREFIX_BYTES = 5
LANE_PRIORITY = 4
# Queue, priority and tenant.
TENANT_QUEUE_BYTES = 9
LANE_BYTES = 21
LANE_TENANT, LANE_HANDLER, LANE_CONCURRENCY_KEY = slice(5, 9), slice(9, 13), slice(13, 17)
NO_CONCURRENCY_KEY = bytes(4)
RANGE_FIRST = slice(-ID_BYTES, None)
# suspects: as ready, after the suspicion u8. crew_turns: (prefix of a lane, digest of handlers) -> as meta_cursor.
SUSPECT_SUSPICION = 0


def lane(
    queue: int, priority: int, tenant: int, handler: int = 0, concurrency_key: int = 0, concurrency_limit: int = 0
) -> bytes:
    """Prefix of the ready ranges that share all of these."""
    return _LANE.pack(queue, 255 - priority, tenant, handler, concurrency_key, concurrency_limit)


def without_namespace(key: bytes) -> bytes:
    """The lane as it was before lanes told namespaces apart."""
    return key if any(key[LANE_CONCURRENCY_KEY]) else key[: LANE_CONCURRENCY_KEY.start].ljust(LANE_BYTES, b"\0")


def namespace_name(key: bytes) -> tuple[int, int]:
    """The kind and number of the interned name that begins with a lane's namespace; the number 0 if it tells none."""
    _, concurrency_key, namespace = _LIMITED.unpack_from(key)
    return (CONCURRENCY_KEY, concurrency_key) if concurrency_key else (NAMESPACE, namespace)


def lane_queue(key: bytes) -> int:
    return unpack_small_id(key[:QUEUE_BYTES])


# The handler, concurrency key and concurrency limit of a lane.
lane_limited = _LIMITED.unpack_from
