"""Finds the turns of *eased* lanes: those whose concurrency key has capacity, but is shared by many tenants.

Such a lane stays throttled for each tenant until that tenant's turn. Opening it for all of them would be wasted: the
first may use up the key, and the lease would then have to throttle all the others again.
"""

from bisect import bisect_right, insort

from raftsched.state.scheduler.lanes import KEY_BITS, KEY_MASK
from raftsched.state.scheduler.limits import Allowance
from raftsched.state.scheduler.ring import Ring
from raftsched.state.scheduler.tenant_queues import Kind, TenantQueue, TenantQueues


class EasedLanes:
    """The eased lanes of one priority during one lease, which visits the tenants in order. None is eased meanwhile.

    A lane that the visited tenant lacks is *deferred* to the next tenant that has it. So a turn is cheap both if the
    tenants share all keys, and if each has only a few of them.

    Invariant: each eased lane that the lease could take is either in `_current` or in `_deferred`.
    """

    def __init__(self, ready: TenantQueues, barred: set[Kind], allowance: Allowance) -> None:
        self._ready = ready
        self._barred = barred
        self._allowance = allowance
        # Lane ids, in ascending order.
        self._current = sorted(ready.eased_lanes)
        # Lane ids by tenant, and those tenants.
        self._deferred: dict[int, list[int]] = {}
        self._deferred_to = Ring()

    def next_tenant(self, position: int, other: int | None) -> int | None:
        """Returns the first tenant after `position` that is `other`, or that may have an eased lane."""
        tenants = self._ready.waiting_tenants if self._current else self._deferred_to
        if not tenants.size:
            return other
        tenant = tenants.after(position)
        if other is not None and (other <= position, other) < (tenant <= position, tenant):
            return other
        if tenant in self._deferred:
            self._deferred_to.remove(tenant)
            for lane in self._deferred.pop(tenant):
                insort(self._current, lane)
        return tenant

    def open_next(self, queue: TenantQueue, position: int) -> None:
        """Unthrottles the tenant's first eased lane after `position`.

        For a throttled tenant it unthrottles all of them, so that they no longer count as leasable.
        """
        ready, current = self._ready, self._current
        while current and queue.open_lanes.size < len(queue.lanes):
            lane = current[at := bisect_right(current, position) % len(current)]
            kind = ready.kinds[lane >> KEY_BITS]
            if kind.concurrency_limit <= self._allowance.with_key(lane & KEY_MASK):
                ready.eased_lanes.remove(current.pop(at))
            elif kind in self._barred:
                del current[at]
            elif lane in queue.open_lanes and not queue.is_throttled:
                return
            elif (tenant := ready.throttled_lanes[lane].after(queue.tenant - 1)) != queue.tenant:
                if tenant not in self._deferred:
                    self._deferred_to.add(tenant)
                self._deferred.setdefault(tenant, []).append(current.pop(at))
            else:
                ready.unthrottle_lane(queue, lane)
                if lane not in ready.eased_lanes:
                    del current[at]
                if not queue.is_throttled:
                    return
