"""Unthrottles lanes one at a time, if many tenants wait for the same concurrency key.

A lane is a tenant's subqueue for one handler, namespace and concurrency key, and has the same id in every tenant. The
id is *eased* if its key may have capacity again, but its lanes are still throttled. Each is unthrottled only when the
round-robin reaches it. That avoids a thundering herd: the first tenant may use up the key, and the lease would then
have to throttle all the other lanes again.
"""

import math
from bisect import bisect_left
from heapq import heappop, heappush

from raftsched.state.earlier.round_robin.keyed_lanes import KeyedTenantQueues
from raftsched.state.scheduler.lanes import KEY_BITS, KEY_MASK
from raftsched.state.scheduler.limits import Allowance
from raftsched.state.scheduler.ring import Ring, order_after
from raftsched.state.scheduler.tenant_queues import LaneGroup, TenantQueue

# For each tenant that `_search` tries in vain, it looks up the next tenant of this many lanes.
_LOOKUPS_PER_MISS = 16


class EasedLanes:
    """The eased lanes of one priority during one lease, which visits the tenants in order after the tenant `start`.

    `barred` has the lane groups (see the package's docstring) that the lease skips, because the worker cannot run
    them or their handler's limit is exhausted. An eased lane is *available* if it is not barred, and its key has
    capacity. No lane becomes available during a lease, so one pass over the tenants serves all its rounds.

    Invariant: `_tenants` has each unthrottled tenant with an available lane, from `start` up to `_furthest`. The
    round-robin has not reached `_furthest` yet. It is None once the pass is complete.
    """

    def __init__(self, ready: KeyedTenantQueues, barred: set[LaneGroup], allowance: Allowance, start: int) -> None:
        self._ready = ready
        self._barred = barred
        self._allowance = allowance
        # The lane groups to search, by id.
        self._groups = {
            number: group
            for number, group in ready.groups.items()
            if group.eased_count and group not in barred and group not in ready.searched_groups
        }
        self._tenants = Ring()
        # By tenant: where `open_next` last began to search, and the lane that it opened. None is available in between.
        self._opened: dict[int, tuple[int, int]] = {}
        # The pass: where it began, and the order of the last tenant that it has tried.
        self._start, self._reached = start, (False, start)
        # The lanes whose next tenant it has not looked up, and a min-heap of the others by that tenant's order.
        self._unknown: list[int] = []
        self._known: list[tuple[tuple[bool, int], int]] = []
        eased = ready.eased_lanes.members() if self._groups else []
        for number, group in self._groups.items():
            first = bisect_left(eased, number << KEY_BITS)
            self._unknown += eased[first : first + group.eased_count]
        self._advance()

    def next_tenant(self, position: int, other: int | None) -> int | None:
        """Returns the tenant that the round-robin visits after the tenant `position`.

        `other` is the next tenant with an open lane. It is returned unless a tenant that may have an available lane
        comes before it.
        """
        while self._tenants.size:
            if (tenant := self._tenants.after(position)) == self._furthest:
                self._advance()
            if tenant in self._ready.waiting_tenants:
                is_first = other is None or order_after(position, tenant) < order_after(position, other)
                return tenant if is_first else other
            self._tenants.remove(tenant)
        if self._groups:
            self._ready.searched_groups.update(
                group for group in self._groups.values() if group.eased_count and group not in self._barred
            )
            self._groups = {}
        return other

    def open_next(self, queue: TenantQueue, position: int) -> None:
        """Makes sure that the tenant has no available lane between the lane `position` and its next open lane."""
        if queue.tenant not in self._tenants:
            return
        if latest := self._opened.get(queue.tenant):
            start, opened = latest
            is_ahead = position == start or order_after(start, position) < order_after(start, opened)
            if is_ahead and queue.is_open(opened) and self._ready.groups[opened >> KEY_BITS] not in self._barred:
                return
        if (lane := self._next_available(queue, position)) is None:
            self._tenants.remove(queue.tenant)
        else:
            self._ready.unthrottle_lane(queue, lane)
            self._opened[queue.tenant] = position, lane

    def _advance(self) -> None:
        self._furthest = self._search()
        if self._furthest is not None:
            self._tenants.add(self._furthest)

    def _search(self) -> int | None:
        """Continues the pass, and returns the next unthrottled tenant with an available lane.

        Trying each waiting tenant is cheap if most have such a lane. Looking up each lane's next tenant is cheap if few
        do. So it does both in step, and jumps ahead whenever it knows the next tenant of every lane.
        """
        ready, unknown, known = self._ready, self._unknown, self._known
        while (unknown or known) and ready.waiting_tenants.size:
            if not unknown:
                (has_wrapped, tenant), _ = known[0]
                self._reached = has_wrapped, tenant - 1
            tenant = ready.waiting_tenants.after(self._reached[1])
            if order_after(self._start, tenant) <= self._reached:
                break
            self._reached = order_after(self._start, tenant)
            while known and known[0][0] <= self._reached:
                unknown.append(heappop(known)[1])
            if self._next_available(ready.tenants[tenant], 0) is not None:
                return tenant
            for lane in unknown[-_LOOKUPS_PER_MISS:]:
                if lane in ready.eased_lanes and self._check(lane):
                    order = order_after(self._start, ready.throttled_lanes[lane].after(tenant))
                    if order > self._reached:
                        heappush(known, (order, lane))
            del unknown[-_LOOKUPS_PER_MISS:]
        return None

    def _next_available(self, queue: TenantQueue, position: int) -> int | None:
        """Returns the tenant's first available lane after `position`: a leapfrog join of its lanes with the eased."""
        own, eased = queue.throttled_lanes, self._ready.eased_lanes
        for first, last in ((position, math.inf), (-1, position)):
            passed = first
            while own and eased.size and passed < (lane := own.after(passed)) <= last:
                if (nearest := eased.after(lane - 1)) < lane:
                    break
                if nearest > lane:
                    passed = nearest - 1
                elif self._check(lane):
                    return lane
                else:
                    passed = lane | KEY_MASK if self._ready.groups[lane >> KEY_BITS] in self._barred else lane
        return None

    def _check(self, lane: int) -> bool:
        """Returns whether an eased lane is available. If its key is exhausted, it is no longer eased."""
        group = self._ready.groups[lane >> KEY_BITS]
        if group in self._barred:
            return False
        if self._allowance.key_left(lane & KEY_MASK, group.concurrency_limit, group.rate) <= 0:
            self._ready.end_easing(lane)
            return False
        return True
