"""Unthrottles lanes one tenant at a time, if many tenants wait for the same concurrency key.

A lane is a tenant's subqueue for one handler, namespace and concurrency key, and has the same id in every tenant. The
id is *eased* if its key may have capacity again, but its lanes are still throttled. Each is unthrottled only when the
round-robin reaches its tenant. That avoids a thundering herd: the first tenant may use up the key, and the lease would
then have to throttle all the other lanes again.
"""

from bisect import bisect_right, insort

from raftsched.state.scheduler.lanes import KEY_BITS, KEY_MASK
from raftsched.state.scheduler.limits import Allowance
from raftsched.state.scheduler.ring import Ring
from raftsched.state.scheduler.tenant_queues import Kind, TenantQueue, TenantQueues


class EasedLanes:
    """The eased lanes of one priority during one lease, which visits the tenants in order.

    No further lane becomes eased during the lease. `barred` has the kinds of lanes (see the package's docstring) that
    the lease skips, because the worker cannot run them or their handler's limit is exhausted.

    A lane that the visited tenant lacks is *deferred* to the next tenant that has it. So a turn is cheap both if the
    tenants share all keys, and if each has only a few of them.

    Invariant: each eased lane that the lease could take is either in `_current` or in `_deferred`.
    """

    def __init__(self, ready: TenantQueues, barred: set[Kind], allowance: Allowance) -> None:
        self._ready = ready
        self._barred = barred
        self._allowance = allowance
        # The ids of the lanes to look for in the next tenant, in ascending order.
        self._current = sorted(ready.eased_lanes)
        # The ids of the deferred lanes, by the next tenant that has them. `_deferred_to` has those tenants in order.
        self._deferred: dict[int, list[int]] = {}
        self._deferred_to = Ring()

    def next_tenant(self, position: int, other: int | None) -> int | None:
        """Returns the tenant that the round-robin visits after the tenant `position`.

        `other` is the next tenant with an unthrottled lane. It is returned unless a tenant that may have an eased lane
        comes before it.
        """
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

        If the tenant's own limit is exhausted, this unthrottles all its eased lanes. They then wait only for the
        tenant's limit. If they stayed eased, `TenantQueues.leasable` would report them as available work, and the lease
        loop would propose leases that get nothing.
        """
        ready, current = self._ready, self._current
        while current and queue.open_lanes.size < len(queue.lanes):
            lane = current[at := bisect_right(current, position) % len(current)]
            kind = ready.kinds[lane >> KEY_BITS]
            if self._allowance.key_left(lane & KEY_MASK, kind.concurrency_limit, kind.rate) <= 0:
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
