"""The tenant queues of levels 4 and 5, which have a lane for each handler and concurrency key.

A lane is throttled while its key is exhausted. No lease should have to throttle a whole backlog, so a new lane starts
throttled if its key is exhausted, or is shared by many tenants.
"""

from collections.abc import Callable, Mapping

from raftsched.model.handler_sets import HandlerSet
from raftsched.state.scheduler import lanes, tenant_queues
from raftsched.state.scheduler.acyclic import untrack
from raftsched.state.scheduler.lanes import ENTRY_BYTES, KEY_BITS, KEY_MASK, Entries, Runs
from raftsched.state.scheduler.limits import key_slot
from raftsched.state.scheduler.ring import Ring
from raftsched.state.scheduler.tenant_queues import MOST_TRACKED, LaneGroup, TenantQueue, TenantQueues

# If more tenants than this have a lane with one concurrency key, or wait for it, their lanes are opened only when their
# turns come (eased_lanes.py). A lease may have to throttle this many lanes for each key that is exhausted.
MOST_OPEN_SHARERS = 4

# The throttled lanes of a whole ready queue, as (their priority's TenantQueues, lane id), by the slot of their
# concurrency key. No set is empty.
ByKey = dict[int, set[tuple["KeyedTenantQueues", int]]]


class KeyedTenantQueue(TenantQueue):
    """Also keeps its open lanes in order, because they take turns."""

    __slots__ = ("open_lanes",)

    def __init__(self, tenant: int, first_lane: dict[int, Entries]) -> None:
        super().__init__(tenant, first_lane)
        self.open_lanes = Ring()

    def has_open(self, group_id: int) -> bool:
        return self.open_lanes.size > 0 and self.open_lanes.after((group_id << KEY_BITS) - 1) >> KEY_BITS == group_id

    def untrack(self) -> None:
        super().untrack()
        self.open_lanes.untrack()


def open_lanes(queue: TenantQueue) -> Ring:
    assert isinstance(queue, KeyedTenantQueue)
    return queue.open_lanes


class KeyedTenantQueues(TenantQueues):
    _tenant_type = KeyedTenantQueue

    def __init__(
        self,
        queue: int,
        new_group: Callable[[int], LaneGroup],
        full: set[tuple[TenantQueue, int]],
        by_key: ByKey,
        leased: Mapping[int, int],
    ) -> None:
        super().__init__(queue, new_group, full)
        # The number of leased executions by slot (limits.py).
        self._leased = leased
        self._by_key = by_key
        # The tenants that have a throttled lane and are not throttled.
        self.waiting_tenants = Ring()
        # By lane id: the tenants whose lane with that id is throttled. No ring is empty.
        self.throttled_lanes: dict[int, Ring] = {}
        # The keys of `throttled_lanes` that may have capacity again, but have too many tenants to unthrottle at once.
        self.eased_lanes = Ring()
        # Lane groups whose eased lanes a lease has searched in vain. Invariant: each eased lane of such a lane group
        # belongs to a throttled tenant, or its key is exhausted. Leases and `leasable` therefore ignore these lanes.
        self.searched_groups: set[LaneGroup] = set()
        # By id of a lane with a concurrency key: about how many tenants have it, and never more. Holds no zeros.
        # Lanes that arrive while there is only one tenant are not counted.
        self._sharers: dict[int, int] = {}
        untrack(self._sharers)

    def leasable(self, handlers: HandlerSet) -> int:
        """Counts the unthrottled executions for these handlers. An eased lane counts as many as its key's limit."""
        barred, count = self.foreign_groups(handlers) | self.throttled_groups, 0
        for group in self.groups.values():
            if group not in barred:
                count += group.count - group.throttled_count
                if group.eased_count and group not in self.searched_groups:
                    count += min(group.throttled_count, group.eased_count * group.concurrency_limit)
        return count

    def add(self, runs: Runs) -> None:
        each = zip(runs.tenants, runs.lane_ids(), strict=True)
        new = [
            (tenant, lane) for tenant, lane in each if not (own := self.tenants.get(tenant)) or lane not in own.lanes
        ]
        super().add(runs)
        for tenant, lane in new:
            open_lanes(self.tenants[tenant]).add(lane)
        for tenant, lane in new if any(runs.keys) and self.groups[runs.group].concurrency_limit else ():
            self._add_keyed(self.tenants[tenant], self.groups[runs.group], lane, lane & KEY_MASK)

    def pop(self, queue: TenantQueue, group: LaneGroup, lane: int, count: int) -> Entries:
        """Removes and returns the oldest entries of an open lane, which must have `count` or more."""
        taken, queue.lanes[lane] = lanes.split(queue.lanes[lane], count * ENTRY_BYTES)
        group.count -= count
        if queue.open_counts is not None:
            self._count_open(queue, group, -count)
        if len(queue.lanes[lane]) < lanes.FULL * ENTRY_BYTES:
            self._full.discard((queue, lane))
        if not queue.lanes[lane]:
            self._drop(queue, group, lane)
        return taken

    def _add_keyed(self, queue: TenantQueue, group: LaneGroup, lane: int, key: int) -> None:
        """Accounts for a new, open lane that has a concurrency key."""
        if len(queue.lanes) > tenant_queues.MOST_ON_DEMAND:
            self._open_counts(queue)
        sharers = 0
        if len(self.tenants) > 1:
            sharers = self._sharers[lane] = self._sharers.get(lane, 0) + 1
        if group.concurrency_limit <= self._leased.get(key_slot(key), 0):
            self.throttle_lane(queue, lane)
        elif sharers > MOST_OPEN_SHARERS:
            self.throttle_lane(queue, lane)
            self._ease(lane)

    def _open(self, queue: TenantQueue, group: LaneGroup, lane: int) -> None:
        open_lanes(queue).add(lane)
        super()._open(queue, group, lane)

    def _close(self, queue: TenantQueue, group: LaneGroup, lane: int) -> None:
        open_lanes(queue).remove(lane)
        super()._close(queue, group, lane)

    def _drop(self, queue: TenantQueue, group: LaneGroup, lane: int) -> None:
        super()._drop(queue, group, lane)
        if group.concurrency_limit and (sharers := self._sharers.pop(lane, 0)) > 1:
            self._sharers[lane] = sharers - 1
        if not group.count:
            self.searched_groups.discard(group)

    def throttle_tenant(self, queue: TenantQueue) -> None:
        super().throttle_tenant(queue)
        if queue.throttled_lanes:
            self.waiting_tenants.remove(queue.tenant)

    def unthrottle_tenant(self, tenant: int) -> None:
        if (queue := self.tenants.get(tenant)) and queue.is_throttled and queue.throttled_lanes:
            self.waiting_tenants.add(tenant)
            self.searched_groups.clear()
        super().unthrottle_tenant(tenant)

    def throttle_lane(self, queue: TenantQueue, lane: int) -> None:
        if (waiting := self.throttled_lanes.get(lane)) is None:
            waiting = self.throttled_lanes[lane] = Ring()
            if len(self.throttled_lanes) > MOST_TRACKED:
                waiting.untrack()
            self._by_key.setdefault(key_slot(lane & KEY_MASK), set()).add((self, lane))
        waiting.add(queue.tenant)
        if queue.throttled_lanes is None and not queue.is_throttled:
            self.waiting_tenants.add(queue.tenant)
        super().throttle_lane(queue, lane)

    def unthrottle_lane(self, queue: TenantQueue, lane: int) -> None:
        if (waiting := self.throttled_lanes[lane]).size > 1:
            waiting.remove(queue.tenant)
        else:
            del self.throttled_lanes[lane]
            if lane in self.eased_lanes:
                self.end_easing(lane)
            with_key = self._by_key[slot := key_slot(lane & KEY_MASK)]
            with_key.remove((self, lane))
            if not with_key:
                del self._by_key[slot]
        super().unthrottle_lane(queue, lane)
        if queue.throttled_lanes is None and not queue.is_throttled:
            self.waiting_tenants.remove(queue.tenant)

    def ease_lanes(self, lane: int) -> None:
        """Lets leases try the throttled lanes of all tenants with this id again."""
        if (waiting := self.throttled_lanes[lane]).size > MOST_OPEN_SHARERS:
            self._ease(lane)
            return
        for tenant in waiting.members():
            self.unthrottle_lane(self.tenants[tenant], lane)

    def _ease(self, lane: int) -> None:
        self.searched_groups.discard(group := self.groups[lane >> KEY_BITS])
        if lane not in self.eased_lanes:
            self.eased_lanes.add(lane)
            group.eased_count += 1

    def end_easing(self, lane: int) -> None:
        self.eased_lanes.remove(lane)
        self.groups[lane >> KEY_BITS].eased_count -= 1
