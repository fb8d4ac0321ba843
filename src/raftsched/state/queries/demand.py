"""Estimates how many executions of some queues could be leased now, if there were enough workers.

Autoscalers need this figure instead of the backlog: more workers cannot run work that a pause or a limit blocks.
"""

from collections import Counter
from collections.abc import Iterable

from raftsched.state.scheduler.limits import Limits, handler_slot, key_slot, queue_slot, tenant_slot
from raftsched.store import keys
from raftsched.store.queues import lane_keys

# Counting stops here, so that a huge backlog with a lane for each job stays cheap to count.
MAX_LEASABLE = 100_000


def count_leasable(waiting: Iterable[tuple[bytes, int]], limits: Limits, now_ms: int) -> int:
    """Returns how many of the waiting executions the limits admit, up to MAX_LEASABLE. Thread-safe.

    `waiting` has pairs of a lane and its count. Each lane takes what its limits have left, so lanes that share a limit
    share its capacity. The scheduler may choose other lanes, and so admit another total where limits overlap.
    """
    taken: Counter[int] = Counter()
    total = 0
    for lane, count in waiting:
        capacities = _capacities(lane, limits, now_ms)
        admitted = min([count, *(capacity - taken[slot] for slot, capacity in capacities.items())])
        if admitted > 0:
            taken.update(dict.fromkeys(capacities, admitted))
            total += admitted
        if total >= MAX_LEASABLE:
            return MAX_LEASABLE
    return total


def _capacities(lane: bytes, limits: Limits, now_ms: int) -> dict[int, int]:
    """Returns the remaining capacity of each limit that applies to the lane, by the limit's slot."""
    handler, concurrency_key, concurrency_limit = lane_keys.lane_limited(lane)
    tenant = keys.unpack_small_id(lane[lane_keys.LANE_TENANT])
    slots = queue_slot(lane_keys.lane_queue(lane)), tenant_slot(tenant), handler_slot(handler)
    capacities = {slot: capacity for slot in slots if (capacity := limits.capacity(slot, now_ms)) is not None}
    if concurrency_key:
        # A lane's key does not have the rate, so a rate counts only while its bucket is empty.
        is_empty = limits.key_buckets.lacks_token(slot := key_slot(concurrency_key), now_ms)
        capacities[slot] = 0 if is_empty else limits.key_capacity(concurrency_key, concurrency_limit)
    return capacities
