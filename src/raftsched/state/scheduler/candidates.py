"""Finds the lanes of one priority that compete for a lease, and throttles the blocked ones that it meets.

The work of a lease must not grow with the number of waiting tenants. A lease therefore compares only a *window* of
them, and the next lease continues with the following tenants. A window is larger than the lease, and usually has all
tenants. Those with the highest weights are in every window, because they are due more often than once in a cycle.
"""

from bisect import bisect_right
from collections.abc import Callable, Mapping
from functools import cached_property, partial
from itertools import chain, compress
from operator import itemgetter

import numpy as np

from raftsched.state.scheduler.cursors import LAST, USED
from raftsched.state.scheduler.lanes import ENTRY, ENTRY_BYTES, KEY_BITS, Entries
from raftsched.state.scheduler.limits import Allowance, tenant_slot
from raftsched.state.scheduler.ring import order_after
from raftsched.state.scheduler.scopes import OF_PAIR, OF_TENANT, Scope
from raftsched.state.scheduler.shares.competitors import Lanes
from raftsched.state.scheduler.shares.rule import ordered
from raftsched.state.scheduler.tenant_queues import LaneGroup, TenantQueue, TenantQueues
from raftsched.state.scheduler.throttles import Waiter
from raftsched.store import arrays
from raftsched.store.id_columns import picked

# A window has this many more tenants than the priority gets slots.
SPARE_TENANTS = 128
_FIRST_ENTRY = itemgetter(slice(ENTRY_BYTES))


class Window:
    """The competing tenants of one priority, during one pass of a lease (selector.py).

    Invariant: only tenants that can give an execution count, so a window does not depend on what was throttled before.
    """

    def __init__(
        self,
        rank: int,
        ready: TenantQueues,
        foreign: set[LaneGroup],
        cursors: Mapping[int, int],
        allowance: Allowance,
        wait: Callable[[int, Waiter], None],
    ) -> None:
        """`foreign` has the lane groups that the worker cannot run.

        `wait` is called for whatever is throttled, with the slot of the exhausted limit and the callback that ends it.
        """
        self.rank, self.ready, self.foreign = rank, ready, foreign
        self._allowance, self._wait = allowance, wait
        if allowance.limited:
            self._throttle_handlers()
        if allowance.circuits.open:
            self._throttle_circuits()
        # The lane groups that this lease skips.
        self._barred = foreign | ready.throttled_groups
        # The window begins after `_start`, and has been searched up to `_position`. `_left` is explained in `cursors`.
        self._left = cursors.get(USED, 0)
        self._start = self._position = cursors[LAST] if self._left else -1
        # Whether the window has every tenant that can give an execution.
        self.is_complete = False
        # How often the search has gone from the last tenant back to the first.
        self._wraps = 0
        # The tenants, and the lanes of each that can give an execution.
        self.tenants: list[TenantQueue] = []
        self.lanes: list[dict[int, Entries]] = []

    @property
    def supply(self) -> int:
        """The number of executions that the priority could give, if no tenant were at a limit."""
        return sum([group.count for group in self.ready.groups.values() if group not in self._barred])

    @property
    def unseen(self) -> int:
        """The most tenants that compete outside the window."""
        return 0 if self.is_complete else len(self.ready.tenants) - len(self.tenants)

    def extend_for(self, count: int, *, slots: int) -> None:
        """Extends the window for `count` executions, of which `slots` start at once.

        Each slot can go to another tenant. Prefetched executions are short, so for them enough lanes suffice.
        """
        self.extend_to(slots + SPARE_TENANTS)
        if count > slots and sum(map(len, self.lanes)) < count + SPARE_TENANTS:
            self.extend_to(count + SPARE_TENANTS)

    def extend_to(self, size: int) -> None:
        ready, misses = self.ready, 0
        while len(self.tenants) < size and not self.is_complete:
            # Any number of tenants may have only barred lanes. After a miss for each unbarred lane group, it is cheaper
            # to look up the next tenant of each.
            if self._barred and misses >= len(self._unbarred):
                found, misses = self._next_unbarred(), 0
            else:
                found = ready.open_tenants.following(self._position, 1 if self._barred else size - len(self.tenants))
            if found and found[0] <= self._position:
                self._wraps += 1
            if self._wraps:
                del found[bisect_right(found, self._start) if self._wraps == 1 else 0 :]
            self.is_complete = not found
            self._position = found[-1] if found else self._position
            misses += len(found) - self._add([*picked(ready.tenants, found)] if found else [])

    def _add(self, queues: list[TenantQueue]) -> int:
        """Adds those of the tenants that can give an execution, and returns their number."""
        if not (self._allowance.has_default or self._allowance.limited or self._barred):
            self.tenants += queues
            self.lanes += [queue.lanes for queue in queues]
            return len(queues)
        lanes = [*map(self._open_lanes, queues)]
        self.tenants += (added := [*compress(queues, lanes)])
        self.lanes += filter(None, lanes)
        return len(added)

    def include(self, tenants: list[int]) -> None:
        """Adds these tenants, as far as they have executions. Call it after `extend_to`, or instead."""
        present = {queue.tenant for queue in self.tenants}
        found = [self.ready.tenants.get(tenant) for tenant in tenants if tenant not in present]
        self._add([queue for queue in found if queue and not queue.is_throttled])

    def cursors(self) -> dict[int, int]:
        """Returns where the next window begins: after the tenant LAST, unless USED is 0.

        New tenants have the highest ids, and could keep the windows from ever returning to the first. USED therefore
        counts down, from twice the number of tenants at the start of the cycle.
        """
        is_new_cycle = not self._left or self._wraps
        left = (2 * len(self.ready.tenants) if is_new_cycle else self._left) - len(self.tenants)
        return {} if self.is_complete else {LAST: self._position, USED: max(left, 0)}

    def throttle_tenant(self, queue: TenantQueue) -> None:
        if not queue.is_throttled:
            self.ready.throttle_tenant(queue)
        self._wait(tenant_slot(queue.tenant), (self.ready.unthrottle_tenant, queue.tenant))

    def _throttle_handlers(self) -> None:
        ready, allowance = self.ready, self._allowance
        for slot in filter(allowance.limited.__contains__, ready.groups_by_handler):
            for number in () if allowance.left(slot) else ready.groups_by_handler[slot]:
                ready.throttled_groups.add(ready.groups[number])
                self._wait(slot, (ready.unthrottle_group, number))

    def _throttle_circuits(self) -> None:
        ready, allowance = self.ready, self._allowance
        for number, group in ready.groups.items():
            for slot in allowance.governors(ready.queue, 0, group.handler_id, group.namespace_id):
                if not allowance.left(slot):
                    ready.throttled_groups.add(group)
                    self._wait(slot, (ready.unthrottle_group, number))

    def _throttle_tenants_circuits(self, queue: TenantQueue) -> None:
        ready, allowance = self.ready, self._allowance
        for lane in queue.lanes:
            group = ready.groups[lane >> KEY_BITS]
            for slot in allowance.governors(ready.queue, queue.tenant, group.handler_id, group.namespace_id):
                if Scope.of(slot).tenant and queue.is_open(lane) and not allowance.left(slot):
                    ready.throttle_lane(queue, lane)
                    self._wait(slot, (ready.unthrottle_lane_of, lane | queue.tenant))

    @cached_property
    def _unbarred(self) -> set[int]:
        return {group.lane_id for group in self.ready.groups.values() if group not in self._barred}

    def _next_unbarred(self) -> list[int]:
        found = (self.ready.next_tenant_with(lane >> KEY_BITS, self._position) for lane in self._unbarred)
        return sorted([one for one in found if one is not None], key=partial(order_after, self._position))[:1]

    def _open_lanes(self, queue: TenantQueue) -> dict[int, Entries]:
        allowance, slot = self._allowance, tenant_slot(queue.tenant)
        if (allowance.has_default or slot in allowance.limited) and not allowance.left(slot):
            self.throttle_tenant(queue)
            return {}
        if allowance.circuits.open and (OF_PAIR in allowance.circuits.kinds or OF_TENANT in allowance.circuits.kinds):
            self._throttle_tenants_circuits(queue)
        if not self._barred and not queue.throttled_lanes:
            return queue.lanes
        throttled = queue.throttled_lanes or ()
        return {lane: queue.lanes[lane] for lane in queue.lanes.keys() & self._unbarred if lane not in throttled}


class Candidates:
    """The lanes of some windows, as columns. The lanes of a tenant are in order of their oldest executions."""

    def __init__(self, windows: list[Window], allowance: Allowance) -> None:
        self.windows, self._allowance = windows, allowance
        self.tenants: list[TenantQueue] = []
        own: list[dict[int, Entries]] = []
        for window in windows:
            self.tenants += window.tenants
            own += window.lanes
        self.lane_ids = [*chain(*own)]
        self._entries = entries = [*chain.from_iterable(map(dict.values, own))]
        # For each lane: the position of its tenant in `tenants`, and of its window in `windows`.
        self.tenant_at = arrays.id_range(0, len(own)).repeat(arrays.lengths(own))
        self.window_at = arrays.id_range(0, len(windows)).repeat([len(one.tenants) for one in windows])[self.tenant_at]
        self._oldest = arrays.ints(np.frombuffer(b"".join(map(_FIRST_ENTRY, entries)), ENTRY)["execution"])
        # Its position in `lane_ids`, whose order differs between replicas, and its number of executions.
        self.id_at = ordered(self.tenant_at, self._oldest - arrays.smallest(self._oldest))
        self.ready = arrays.lengths(entries)[self.id_at] // ENTRY_BYTES

    @cached_property
    def lanes(self) -> Lanes:
        """What a division or a limit needs. Read it before any lane is popped."""
        windows, allowance, entries = self.windows, self._allowance, self._entries
        groups = {group.lane_id: group.packed_ids for one in windows for group in one.ready.groups.values()}
        handlers, namespaces, fifo = arrays.unpack(b"".join([groups[lane] for lane in self.lane_ids])).reshape(-1, 3).T
        packed = np.fromiter(entries, object, len(entries)) if np.count_nonzero(fifo) else np.empty(len(fifo), object)
        tenants = [queue.tenant for queue in self.tenants]
        has_weights = allowance.weights or allowance.has_default
        weights = arrays.ints([*map(allowance.weight, tenants)]) if has_weights else arrays.filled(len(tenants), 1)
        return Lanes(
            queue=arrays.ints([window.ready.queue for window in windows])[self.window_at],
            rank=arrays.ints([window.rank for window in windows])[self.window_at],
            tenant=np.fromiter(tenants, np.int64, len(tenants))[self.tenant_at],
            weight=weights[self.tenant_at],
            handler=handlers[self.id_at],
            namespace=namespaces[self.id_at],
            ready=self.ready,
            oldest=self._oldest[self.id_at],
            fifo=fifo[self.id_at],
            entries=packed[self.id_at],
        )
