"""Estimates the demand of queues: the executions that could be leased now, and the slots that were busy recently.

Autoscalers need these figures instead of the backlog: more workers cannot run work that a pause or a limit blocks.

A *slot* here is a worker's capacity to run one handler. A *limit slot* is unrelated: it is the number by which the
scheduler identifies what a limit applies to, such as a queue or a handler (state/scheduler/limits.py).
"""

import math
from collections import Counter
from collections.abc import Iterable
from functools import reduce

from raftsched.state.scheduler.limits import Limits, handler_slot, key_slot, queue_slot, tenant_slot
from raftsched.state.scheduler.queue_meters import RATE_WINDOW_MS, Flow
from raftsched.state.scheduler.queues import Queues
from raftsched.state.scheduler.scopes import Scope
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.queues import history_rows, lane_keys
from raftsched.store.queues.history_rows import Figures

# Counting stops here, so that a huge backlog with a lane for each job stays cheap to count.
MAX_LEASABLE = 100_000
# A queue has a demand for this long after its last work.
IDLE_AFTER_MS = 300_000
# Workers report the run times, so their sum can be anything.
_MAX_RECENT = 1_000_000
# A handler's lanes under an open circuit share one capacity, in addition to any limit of the handler. Its limit slot is
# the handler's with this bit set, so that the two capacities are counted separately.
_OPEN_CIRCUIT_BIT = 1 << 64


def count_leasable(waiting: Iterable[tuple[bytes, int]], limits: Limits, now_ms: int) -> int:
    """Returns how many of the waiting executions the limits admit, up to MAX_LEASABLE. Thread-safe.

    `waiting` has pairs of a lane and its count. Each lane takes what its limits have left, so lanes that share a limit
    share its capacity. The scheduler may choose other lanes, and so admit another total where limits overlap.
    """
    taken: Counter[int] = Counter()
    total = 0
    # A lane's key may lack its namespace, so work counts as failing if it does in any namespace.
    failing = {one.scope._replace(namespace=0): one.most_leased for one in limits.circuits.described().values()}
    for lane, count in waiting:
        capacities = _capacities(lane, limits, failing, now_ms)
        admitted = min([count, *(capacity - taken[limit_slot] for limit_slot, capacity in capacities.items())])
        if admitted > 0:
            taken.update(dict.fromkeys(capacities, admitted))
            total += admitted
        if total >= MAX_LEASABLE:
            return MAX_LEASABLE
    return total


def _capacities(lane: bytes, limits: Limits, failing: dict[Scope, int], now_ms: int) -> dict[int, int]:
    """Returns the remaining capacity of each limit that applies to the lane, by its limit slot.

    `failing` has the scope of each open circuit, with the most executions that were leased at one of its failures.
    """
    handler, concurrency_key, concurrency_limit = lane_keys.lane_limited(lane)
    tenant = keys.unpack_small_id(lane[lane_keys.LANE_TENANT])
    limit_slots = queue_slot(queue := lane_keys.lane_queue(lane)), tenant_slot(tenant), handler_slot(handler)
    capacities = {
        limit_slot: capacity
        for limit_slot in limit_slots
        if (capacity := limits.configured_capacity(limit_slot, now_ms)) is not None
    }
    if failing and (covering := failing.keys() & {Scope(queue), Scope(tenant=tenant), *_of_handler(handler, tenant)}):
        # Probes and the recovery need the slots that the handler had when it began to fail.
        limit_slot, most_leased = handler_slot(handler), max(map(failing.__getitem__, covering))
        capacities[_OPEN_CIRCUIT_BIT | limit_slot] = max(1, most_leased - limits.leased(limit_slot))
    if concurrency_key:
        # A lane's key does not have the rate, so a rate counts only while its bucket is empty.
        is_empty = limits.key_buckets.lacks_token(limit_slot := key_slot(concurrency_key), now_ms)
        capacities[limit_slot] = 0 if is_empty else limits.key_capacity(concurrency_key, concurrency_limit)
    return capacities


def _of_handler(handler: int, tenant: int) -> tuple[Scope, Scope]:
    return Scope(handler=handler), Scope(handler=handler, tenant=tenant)


def recent_slots(view: View, queues: Queues, names: Iterable[str], now_ms: int) -> int:
    """Returns the mean number of slots that the queues have kept busy: at least 1, unless all are idle. Thread-safe.

    The figures come from the queues' history, which is the same on every node and survives a restart.
    """
    view.catch_up()
    first_ms = history_rows.bucket_of(max(0, now_ms - IDLE_AFTER_MS))
    buckets = range(first_ms, now_ms + 1, history_rows.BUCKET_MS)
    means = []
    for name in names:
        if _is_known_idle(queues, name, now_ms):
            continue
        stored = (view.get(view.tables.queue_history, history_rows.figures_key(one, name)) for one in buckets)
        figures = reduce(Figures.plus, map(Figures.unpack, stored))
        # Leases reach the history some seconds late.
        if any(figures) or queues.rates(name, now_ms)[Flow.LEASED]:
            # An attempt counts in the bucket in which it ends, so it may have begun long before the first bucket.
            means.append(figures.duration_sum_ms / max(1, now_ms - first_ms + figures.longest_duration_ms))
    return min(max(1, math.ceil(sum(means))), _MAX_RECENT) if means else 0


def _is_known_idle(queues: Queues, name: str, now_ms: int) -> bool:
    """Whether this node's rates cover the last IDLE_AFTER_MS, and have no event of the queue in that time.

    The history alone would show that up to ten minutes later, because its buckets are that long.
    """
    since_ms, first_ms = now_ms - IDLE_AFTER_MS, queues.total_rates.first_ms
    if first_ms is None or first_ms > since_ms:
        return False
    # The core thread may have counted an event after `now_ms`, and dropped the older ones.
    ends = range(now_ms + RATE_WINDOW_MS, since_ms, -RATE_WINDOW_MS)
    return not any(any(queues.rates(name, end_ms)) for end_ms in reversed(ends))
