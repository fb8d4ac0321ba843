"""The ready executions of one priority of a queue, by tenant and lane, with an index of those that a lease may take.

A lease that finds a limit exhausted *throttles* what the limit blocks: a tenant for a tenant's limit, a `LaneGroup`
for a handler's limit or a circuit, and a lane for a circuit of one tenant. Later leases then do not visit it.
Invariant: a lease skips only what it could not have taken anyway. So a replica that has just started, and has throttled
less, grants the same leases.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from raftsched.model.errors import ImpossibleState
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.sums import add_count
from raftsched.state.scheduler import lanes
from raftsched.state.scheduler.acyclic import untrack
from raftsched.state.scheduler.lanes import ENTRY_BYTES, KEY_BITS, KEY_MASK, SHORT_BYTES, Entries, Runs
from raftsched.state.scheduler.ring import Ring

_CACHED_WORKER_GROUPS = 1_000
# Few leases need `LaneGroup.tenants`, so that index is built on first use. Beyond this many tenants that would take too
# long, and it is updated at each change instead.
MOST_ON_DEMAND = 2_048
# Further tenant queues and rings are hidden from the garbage collector, which costs about a microsecond each.
MOST_TRACKED = 1_024


@dataclass(slots=True, eq=False)
class LaneGroup:
    """The lanes of all tenants with one handler and namespace. A worker can run all of them, or none."""

    # The id of its lanes. All tenants share this one object, which saves cache misses.
    lane_id: int
    handler: str
    namespace: str
    handler_slot: int
    is_large: bool = False
    # The number of executions, and how many of them are in a throttled lane or tenant queue.
    count: int = 0
    throttled_count: int = 0
    # Together these hold every unthrottled tenant with an open lane of this lane group, and possibly other tenants.
    # Adding to a set is cheaper, so a tenant goes into `unsorted_tenants` while that has fewer than MOST_ON_DEMAND
    # members. `TenantQueues.next_tenant_with` moves them into the sorted `tenants` when it needs their order.
    tenants: Ring = field(default_factory=Ring)
    unsorted_tenants: set[int] = field(default_factory=set)
    # The ids of the handler and the namespace. `packed_ids` has both, and then 1 for FIFO lanes or else 0.
    handler_id: int = 0
    namespace_id: int = 0
    packed_ids: bytes = b""

    def index(self, tenants: list[int]) -> None:
        """Notes tenants that have a lane of this lane group."""
        room = max(0, MOST_ON_DEMAND - len(self.unsorted_tenants))
        self.unsorted_tenants.update(tenants[:room])
        for tenant in tenants[room:]:
            if tenant not in self.unsorted_tenants and tenant not in self.tenants:
                self.tenants.add(tenant)


class TenantQueue:
    """The lanes of one tenant. A lane is *open* unless it is throttled.

    Invariant: no field, and no field of a LaneGroup, leads back to a TenantQueue or to TenantQueues; see acyclic.py.
    """

    __slots__ = ("is_throttled", "lanes", "open_counts", "tenant", "throttled_lanes")

    def __init__(self, tenant: int, first_lane: dict[int, Entries]) -> None:
        self.tenant = tenant
        # By lane id. No lane is empty.
        self.lanes = first_lane
        # The ids of the lanes that are not open; None if there is none.
        self.throttled_lanes: Ring | None = None
        # The number of executions in the open lanes, by lane group. Holds no zeros. None until it is first needed.
        self.open_counts: dict[LaneGroup, int] | None = None
        self.is_throttled = False

    @property
    def open_size(self) -> int:
        return len(self.lanes) - (self.throttled_lanes.size if self.throttled_lanes else 0)

    def is_open(self, lane: int) -> bool:
        return lane in self.lanes and lane not in (self.throttled_lanes or ())

    def has_open(self, group_id: int) -> bool:
        """Whether a lane of this lane group is open."""
        return self.is_open(group_id << KEY_BITS)

    def untrack(self) -> None:
        untrack(self, self.lanes)


class TenantQueues:
    """All tenant queues of one priority of a queue.

    The core thread changes it. Other threads may read tenants, lane groups and lanes, but iterate only over copies.
    """

    def __init__(self, queue: int, new_group: Callable[[int], LaneGroup], full: set[tuple[TenantQueue, int]]) -> None:
        self.queue = queue
        self._new_group = new_group
        # The lanes with at least `lanes.FULL` executions. The whole ready queue shares this set.
        self._full = full
        # By id. Both have only members with executions.
        self.tenants: dict[int, TenantQueue] = {}
        self.groups: dict[int, LaneGroup] = {}
        # The keys of `groups` by the slot of their handler. No set is empty.
        self.groups_by_handler: dict[int, set[int]] = {}
        # The tenants that have an open lane and are not throttled.
        self.open_tenants = Ring()
        self.throttled_groups: set[LaneGroup] = set()
        # Caches `foreign_groups` until a lane group comes or goes.
        self._foreign: dict[HandlerSet, set[LaneGroup]] = {}

    def foreign_groups(self, handlers: HandlerSet) -> set[LaneGroup]:
        """Returns the lane groups that a worker with these handlers cannot run."""
        if (found := self._foreign.get(handlers)) is None:
            if len(self._foreign) >= _CACHED_WORKER_GROUPS:
                self._foreign.clear()
            found = {
                group
                for group in self.groups.values()
                if not handlers.takes(group.handler, group.namespace, is_large=group.is_large)
            }
            self._foreign[handlers] = found
        return found

    def leasable(self, handlers: HandlerSet) -> int:
        """Counts the unthrottled executions for these handlers."""
        barred = self.foreign_groups(handlers) | self.throttled_groups
        return sum([group.count - group.throttled_count for group in self.groups.values() if group not in barred])

    def next_tenant_with(self, group_id: int, position: int) -> int | None:
        """Returns the next member of `open_tenants` after `position` that has an open lane of this lane group."""
        group = self.groups[group_id]
        while group.unsorted_tenants:
            if (tenant := group.unsorted_tenants.pop()) in self.tenants and tenant not in group.tenants:
                group.tenants.add(tenant)
        while group.tenants.size:
            if (tenant := group.tenants.after(position)) in self.open_tenants and self.tenants[tenant].has_open(
                group_id
            ):
                return tenant
            group.tenants.remove(tenant)
        return None

    # --- executions ---

    def add(self, runs: Runs) -> None:
        """Adds executions whose records have no concurrency key."""
        group = self.groups.get(runs.group) or self._add_group(runs.group)
        group.count += runs.size
        lane = group.lane_id
        queues, new, long_bytes = self.tenants, [], min(SHORT_BYTES, lanes.FULL * ENTRY_BYTES)
        entries: Entries
        for tenant, more in zip(runs.tenants, runs.entries, strict=True):
            if (queue := queues.get(tenant)) is None:
                queue = queues[tenant] = TenantQueue(tenant, {lane: (entries := more)})
                new.append(tenant)
            else:
                if queue.throttled_lanes or queue.open_counts is not None:
                    self._count_arrival(queue, group, lane, len(more) // ENTRY_BYTES)
                if (entries := queue.lanes.setdefault(lane, more)) is not more:
                    if entries[-ENTRY_BYTES:] < more:
                        entries += more
                    else:
                        entries = lanes.merged(entries, more)
                    queue.lanes[lane] = entries
            if len(entries) >= long_bytes:
                queue.lanes[lane] = bytearray(entries) if isinstance(entries, bytes) else entries
                if len(entries) >= lanes.FULL * ENTRY_BYTES:
                    self._full.add((queue, lane))
        if new:
            self._open_new(new)
        group.index(runs.tenants)

    def _count_arrival(self, queue: TenantQueue, group: LaneGroup, lane: int, count: int) -> None:
        """Accounts for executions that are about to join a tenant who has met a limit."""
        if lane in (queue.throttled_lanes or ()):
            group.throttled_count += count
            return
        if not queue.open_size and not queue.is_throttled:
            self.open_tenants.add(queue.tenant)
        self._count_open(queue, group, count)

    def _add_group(self, group_id: int) -> LaneGroup:
        group = self.groups[group_id] = self._new_group(group_id)
        self.groups_by_handler.setdefault(group.handler_slot, set()).add(group_id)
        self._foreign.clear()
        return group

    def _open_new(self, tenants: list[int]) -> None:
        self.open_tenants.add_all(tenants)
        if len(self.tenants) > MOST_TRACKED:
            untrack(self.tenants)
            for tenant in tenants[MOST_TRACKED - len(self.tenants) :]:
                self.tenants[tenant].untrack()

    def pop_each(self, queues: Sequence[TenantQueue], lane_ids: Iterable[int], counts: Iterable[int]) -> list[Entries]:
        """Removes and returns the oldest entries of open lanes of unthrottled tenants. No count exceeds its lane."""
        popped, groups = [], {group.lane_id: group for group in self.groups.values()}
        closed = set()
        for queue, lane, count in zip(queues, lane_ids, counts, strict=True):
            entries, group = queue.lanes.pop(lane), groups[lane]
            group.count -= count
            if queue.open_counts is not None:
                self._count_open(queue, group, -count)
            if len(entries) > count * ENTRY_BYTES:
                entries, queue.lanes[lane] = lanes.split(entries, count * ENTRY_BYTES)
            else:
                if group.tenants.size and queue.tenant in group.tenants:
                    group.tenants.remove(queue.tenant)
                if not queue.lanes:
                    del self.tenants[queue.tenant]
                    closed.add(queue.tenant)
                elif queue.throttled_lanes and not queue.open_size:
                    closed.add(queue.tenant)
            popped.append(entries)
        self.open_tenants.remove_all(closed)
        for lane in [lane for lane, group in groups.items() if not group.count]:
            self._forget_group(lane >> KEY_BITS)
        if self._full:
            least_bytes = lanes.FULL * ENTRY_BYTES
            self._full -= {(own, lane) for own, lane in self._full if len(own.lanes.get(lane, b"")) < least_bytes}
        return popped

    def remove(self, tenant: int, lane: int, unwanted: bytes) -> bytes:
        """Removes executions from any position of a lane, and returns their entries. Raises ImpossibleState."""
        if (queue := self.tenants.get(tenant)) is None or lane not in queue.lanes:
            raise ImpossibleState("an execution is PENDING but not in the ready queue")
        queue.lanes[lane], removed = lanes.without(queue.lanes[lane], unwanted)
        group, count = self.groups[lane >> KEY_BITS], len(removed) // ENTRY_BYTES
        group.count -= count
        if queue.is_open(lane):
            self._count_open(queue, group, -count)
        else:
            group.throttled_count -= count
            if not queue.lanes[lane]:
                self.unthrottle_lane(queue, lane)
        if len(queue.lanes[lane]) < lanes.FULL * ENTRY_BYTES:
            self._full.discard((queue, lane))
        if not queue.lanes[lane]:
            self._drop(queue, group, lane)
        return removed

    def _drop(self, queue: TenantQueue, group: LaneGroup, lane: int) -> None:
        """Drops an open lane that has run empty, and its tenant queue and its lane group if they have no other."""
        del queue.lanes[lane]
        self._close(queue, group, lane)
        if not queue.lanes:
            del self.tenants[queue.tenant]
        if not group.count:
            self._forget_group(lane >> KEY_BITS)

    def _forget_group(self, group_id: int) -> None:
        group = self.groups.pop(group_id)
        self.groups_by_handler[group.handler_slot].remove(group_id)
        if not self.groups_by_handler[group.handler_slot]:
            del self.groups_by_handler[group.handler_slot]
        self.throttled_groups.discard(group)
        self._foreign.clear()

    def _open(self, queue: TenantQueue, group: LaneGroup) -> None:
        """Call it before a throttled lane opens, and `_close` after a lane has closed."""
        if not queue.open_size and not queue.is_throttled:
            self.open_tenants.add(queue.tenant)
        group.index([queue.tenant])

    def _close(self, queue: TenantQueue, group: LaneGroup, lane: int) -> None:
        if group.tenants.size and not queue.has_open(lane >> KEY_BITS) and queue.tenant in group.tenants:
            group.tenants.remove(queue.tenant)
        if not queue.open_size and not queue.is_throttled:
            self.open_tenants.remove(queue.tenant)

    # --- throttling ---

    def _count_open(self, queue: TenantQueue, group: LaneGroup, by: int) -> None:
        if queue.open_counts is not None:
            add_count(queue.open_counts, group, by)
        if queue.is_throttled:
            group.throttled_count += by

    def _open_counts(self, queue: TenantQueue) -> dict[LaneGroup, int]:
        if queue.open_counts is None:
            queue.open_counts = {}
            for lane in filter(queue.is_open, queue.lanes):
                add_count(queue.open_counts, self.groups[lane >> KEY_BITS], len(queue.lanes[lane]) // ENTRY_BYTES)
        return queue.open_counts

    def throttle_tenant(self, queue: TenantQueue) -> None:
        queue.is_throttled = True
        if queue.open_size:
            self.open_tenants.remove(queue.tenant)
        for group, count in self._open_counts(queue).items():
            group.throttled_count += count

    def unthrottle_tenant(self, tenant: int) -> None:
        if (queue := self.tenants.get(tenant)) is None or not queue.is_throttled:
            return
        queue.is_throttled = False
        if queue.open_size:
            self.open_tenants.add(tenant)
        for group, count in self._open_counts(queue).items():
            group.throttled_count -= count
            group.unsorted_tenants.add(tenant)

    def unthrottle_group(self, group: int) -> None:
        if group in self.groups:
            self.throttled_groups.discard(self.groups[group])

    def throttle_lane(self, queue: TenantQueue, lane: int) -> None:
        group, count = self.groups[lane >> KEY_BITS], len(queue.lanes[lane]) // ENTRY_BYTES
        if queue.throttled_lanes is None:
            queue.throttled_lanes = Ring()
            if len(self.tenants) > MOST_TRACKED:
                queue.throttled_lanes.untrack()
        queue.throttled_lanes.add(lane)
        self._close(queue, group, lane)
        self._count_open(queue, group, -count)
        group.throttled_count += count

    def unthrottle_lane(self, queue: TenantQueue, lane: int) -> None:
        group, count = self.groups[lane >> KEY_BITS], len(queue.lanes[lane]) // ENTRY_BYTES
        self._open(queue, group)
        self._count_open(queue, group, count)
        group.throttled_count -= count
        if queue.throttled_lanes and queue.throttled_lanes.size > 1:
            queue.throttled_lanes.remove(lane)
        else:
            queue.throttled_lanes = None

    def unthrottle_lane_of(self, lane_and_tenant: int) -> None:
        """Unthrottles a lane if it is still throttled. The tenant's id takes the place of a key in the lane's id."""
        queue, lane = self.tenants.get(lane_and_tenant & KEY_MASK), lane_and_tenant & ~KEY_MASK
        if queue and lane in (queue.throttled_lanes or ()):
            self.unthrottle_lane(queue, lane)
