"""Allocates a lease among the priorities of a queue, the tenants of a priority and the lanes of a tenant.

* Priorities: one in every LOWER_PRIORITY_EVERY executions that are leased from a queue goes to a priority below the
  highest non-empty one. The lower priorities share these round-robin. All other executions go to the highest
  priorities. With n non-empty priorities, each therefore gets at least one of any LOWER_PRIORITY_EVERY × (n - 1)
  consecutive executions.
* Tenants of one priority are served round-robin. A tenant's *quantum*, what it gets in one round, is as many executions
  as its weight.
* The lanes of a tenant (one for each handler and concurrency key) are served round-robin, with a quantum of one.

A *prefix* is the key of a queue, priority, tenant queue or lane. Each round-robin stores its position, the *cursor*,
under its prefix. A *slot* is the number of a limit (limits.py).

Executions whose limit is exhausted count as absent. The node *throttles* their lanes, which makes later leases skip
them (lanes.py). That only saves time: the allocation is a function of the store alone. The package's docstring has an
example.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain, islice, repeat
from typing import NamedTuple

from raftsched.state.earlier.scheduler.lanes import Lanes
from raftsched.state.scheduler.limits import Limits, handler_slot, key_slot, queue_slot, tenant_slot
from raftsched.store import keys
from raftsched.store.queues import lane_keys, limit_rows

LOWER_PRIORITY_EVERY = 10
# The part of a lane's key that a tenant queue's cursor stores.
_AFTER_TENANT_QUEUE = slice(lane_keys.TENANT_QUEUE_BYTES, None)

# Returns the stored cursor of a prefix, or b"" if it has none. store/queues/limit_rows.py has the layouts.
ReadCursor = Callable[[bytes], bytes]
# A limit's slot, and its capacity at the start of this lease.
Cap = tuple[int, int]


class Allocation(NamedTuple):
    """The executions to lease by lane, in round-robin order, and the new cursors by queue and prefix."""

    amounts: dict[bytes, int]
    cursors: dict[bytes, dict[bytes, bytes]]


class _RoundRobin:
    """A weighted round-robin over prefixes: the tenants of a priority, or the lower priorities of a queue.

    It lives for one lease. Invariant: if `used` is not 0, it refers to the member that is served next.
    """

    def __init__(
        self, members: Iterator[bytes], take: Callable[[bytes, int], int], weights: Mapping[bytes, int], used: int = 0
    ) -> None:
        """`members` come in serving order, and the first has already had `used` executions of its quantum.

        `take(member, wanted)` allocates to a member, and returns how many it got. A missing weight counts as 1.
        """
        # The members that this lease has not reached yet. They are read lazily, since there may be very many.
        self._fresh = members
        self._take = take
        self._weights = weights
        # The members that were reached and may have more executions, in serving order.
        self._served: list[bytes] = []
        # How much of its quantum the current member has had; 0 between two quanta.
        self.used = used
        # The last member that got an execution. Together with `used`, it becomes the stored cursor.
        self.last = b""

    def allocate(self, wanted: int) -> int:
        """Allocates up to `wanted` executions and returns their number, which is lower only if all members ran out."""
        left = wanted
        while left:
            unfinished = 1 if self.used and self._served else 0
            members = [*self._served[:unfinished], *islice(self._fresh, left), *self._served[unfinished:]]
            if not members:
                break
            left = self._allocate_pass(members, left)
        return wanted - left

    def _allocate_pass(self, members: Sequence[bytes], left: int) -> int:
        """Offers every member the same number of quanta: as many as fit into `left`, but at least one.

        Stops when `left` is used up, and returns the amount still unallocated.
        """
        weights = list(map(self._weights.get, members, repeat(1))) if self._weights else [1] * len(members)
        rounds, take, used = left // sum(weights) or 1, self._take, self.used
        waiting = iter(members)
        served: list[bytes] = []
        for weight, member in zip(weights, waiting, strict=True):
            quota = rounds * weight - used
            asked = quota if quota < left else left
            if got := take(member, asked):
                self.last, left = member, left - got
            used = (used + got) % weight if got == asked else 0
            if used:
                # The lease is full in the middle of this member's quantum, so the member stays first.
                self._served, self.used = [member, *waiting, *served], used
                return 0
            if got == asked:
                served.append(member)
            if not left:
                break
        self._served, self.used = [*waiting, *served], 0
        return left


class _Tenant:
    """The round-robin over the lanes of one tenant queue, during one lease.

    `fresh` yields the lanes that were not reached yet. `served` has those that were reached and may have more
    executions, in serving order. `caps` has the tenant's limit, if any.
    """

    __slots__ = ("caps", "fresh", "served")

    def __init__(self, fresh: Iterator[bytes], caps: Sequence[Cap] = ()) -> None:
        self.fresh, self.caps = fresh, caps
        self.served: list[bytes] = []


class Allocator:
    """Allocates one lease, on the core thread. Its only side effect is to throttle the prefixes that it finds blocked.

    A lease may serve a different tenant with each execution, so creating a `_Tenant` object for each would be slow. One
    is created only when a limit applies to the tenant or its lanes, or when one lane cannot supply the request alone.
    Otherwise the stored cursor suffices to pick the lane. Both paths must allocate identically.

    Invariant: `_amounts` never exceeds a lane's count, and `_spent` never exceeds a limit's capacity.
    """

    def __init__(self, limits: Limits, now_ms: int) -> None:
        self._limits = limits
        self._now_ms = now_ms
        # The result so far: the number of executions by lane, in the order in which the lanes were first served.
        self._amounts: dict[bytes, int] = {}
        # The lanes, the stored cursors and the changed cursors of the queue that is being allocated.
        self._lanes: Lanes
        self._read_cursor: ReadCursor
        self._cursors: dict[bytes, bytes] = {}
        # By priority: the round-robin over its tenants.
        self._round_robins: dict[bytes, _RoundRobin] = {}
        # By tenant queue: the round-robin over its lanes, if it needs one.
        self._tenants: dict[bytes, _Tenant] = {}
        # By tenant queue: its tenant's weight. A missing weight is 1.
        self._weights: dict[bytes, int] = {}
        # By lane: the limit of its handler, if that has one.
        self._caps: dict[bytes, Sequence[Cap]] = {}
        # By slot: how many executions this lease has charged to a tenant's, handler's or concurrency key's limit.
        self._spent: dict[int, int] = {}
        # The prefixes that were found blocked, each with the slot of its limit. Throttling changes the trees, so it
        # waits until the traversal of the queue has ended.
        self._blocked: list[tuple[bytes, int]] = []
        # The slots of exhausted limits whose lanes have a separate tree (`LimitedTree`). Each such tree is throttled as
        # a whole when the traversal has ended.
        self._exhausted: set[int] = set()

    def select(self, queues: Mapping[bytes, tuple[Lanes, ReadCursor]], limit: int) -> Allocation:
        """Allocates up to `limit` executions from the queues, in the given order."""
        cursors: dict[bytes, dict[bytes, bytes]] = {}
        for queue, (lanes, read_cursor) in queues.items():
            if limit and lanes.open_count(queue):
                self._lanes, self._read_cursor = lanes, read_cursor
                self._cursors = cursors[queue] = {}
                limit -= self._allocate_queue(queue, limit)
                self._apply_throttling()
        # The round-robins refer back to this object. Breaking the cycle frees them without the garbage collector.
        self._round_robins.clear()
        self._tenants.clear()
        return Allocation(self._amounts, cursors)

    def _allocate_queue(self, queue: bytes, limit: int) -> int:
        """Allocates up to `limit` executions among a queue's priorities, and returns their number."""
        slot = queue_slot(keys.unpack_small_id(queue))
        capacity = self._limits.capacity(slot, self._now_ms)
        if capacity == 0:
            self._blocked.append((queue, slot))
            return 0
        limit = limit if capacity is None else min(limit, capacity)
        priorities = list(filter(self._start_round_robin, self._lanes.priorities(queue)))
        if len(priorities) <= 1:
            return self._allocate_priority(priorities[0], limit) if priorities else 0
        since_lower, last = limit_rows.QUEUE_CURSOR.unpack(
            self._read_cursor(queue) or bytes(limit_rows.QUEUE_CURSOR.size)
        )
        in_serving_order = sorted(priorities[1:], key=lambda priority: priority[lane_keys.LANE_PRIORITY] <= last)
        lower = _RoundRobin(iter(in_serving_order), self._allocate_priority, {})
        taken = to_lower = lower.allocate((since_lower + limit) // LOWER_PRIORITY_EVERY)
        if to_lower:
            # The cursor's real value is set below. This placeholder only fixes its position in the dict, which is the
            # order in which the cursors are written, and so affects the state's digest.
            last, self._cursors[queue] = lower.last[lane_keys.LANE_PRIORITY], b""
        for priority in priorities:
            taken += self._allocate_priority(priority, limit - taken)
        since_lower = min(max(since_lower + taken - LOWER_PRIORITY_EVERY * to_lower, 0), LOWER_PRIORITY_EVERY - 1)
        self._cursors[queue] = limit_rows.QUEUE_CURSOR.pack(since_lower, last)
        return taken

    def _start_round_robin(self, priority: bytes) -> bool:
        """Starts the round-robin over a priority's tenants. Returns False if limits block all of them."""
        cursor = self._read_cursor(priority)
        tenant, used = limit_rows.TENANT_CURSOR.unpack(cursor) if cursor else (b"", 0)
        tenant_queues = self._lanes.children_after(priority, tenant, self._has_capacity, inclusive=used > 0)
        if len(self._limits) or self._lanes.keyed_lane_counts or self._lanes.has_throttled:
            tenant_queues = filter(self._admit_tenant, tenant_queues)
        if (first := next(tenant_queues, None)) is None:
            return False
        # A tenant forfeits the rest of its quantum if it has nothing to lease now.
        used = used if first == priority + tenant and used < self._weights.get(first, 1) else 0
        self._round_robins[priority] = _RoundRobin(
            chain((first,), tenant_queues), self._allocate_tenant, self._weights, used
        )
        return True

    def _allocate_priority(self, priority: bytes, wanted: int) -> int:
        tenants = self._round_robins[priority]
        if got := tenants.allocate(wanted):
            self._cursors[priority] = limit_rows.TENANT_CURSOR.pack(tenants.last[lane_keys.LANE_TENANT], tenants.used)
        return got

    def _allocate_tenant(self, tenant_queue: bytes, wanted: int) -> int:
        """Allocates up to `wanted` executions among the lanes of a tenant queue, and returns their number."""
        lanes, amounts = self._lanes, self._amounts
        if (tenant := self._tenants.get(tenant_queue)) is None:
            own = lanes.open[tenant_queue]
            last = (self._cursors.get(tenant_queue) or self._read_cursor(tenant_queue)) if len(own) > 1 else b""
            if wanted == 1 or len(own) == 1:
                lane = own[bisect_right(own, tenant_queue + last) % len(own)] if last else own[0]
                had = amounts.get(lane, 0)
                if got := min(wanted, lanes.counts[lane] - had) if had or wanted > 1 else 1:
                    amounts[lane] = had + got
                    if len(own) > 1 or lanes.lane_counts[tenant_queue] > 1:
                        self._cursors[tenant_queue] = lane[_AFTER_TENANT_QUEUE]
                if got or len(own) == 1:
                    return got
            tenant = self._tenants[tenant_queue] = _Tenant(lanes.children_after(tenant_queue, last, self._has_capacity))
        counts, lane_caps, last, is_keyed = lanes.counts, self._caps, b"", tenant_queue in lanes.keyed_lane_counts
        left = wanted = self._clamp(tenant.caps, wanted) if tenant.caps else wanted
        while left and (members := [*islice(tenant.fresh, left), *tenant.served]):
            each = left // len(members) or 1
            waiting, served = iter(members), []
            for lane in waiting:
                caps, had = lane_caps and lane_caps.get(lane), amounts.get(lane, 0)
                asked, rest = self._clamp(caps, each) if caps else each, counts[lane] - had
                got = rest if rest < asked else asked
                if got := self._charge_key(lane, got) if is_keyed else got:
                    amounts[lane], last = had + got, lane
                    if caps:
                        self._spend(caps, got)
                    if got == each:
                        served.append(lane)
                    if not (left := left - got):
                        break
            tenant.served = [*waiting, *served]
        if tenant.caps:
            self._spend(tenant.caps, wanted - left)
        if last and lanes.lane_counts[tenant_queue] > 1:
            self._cursors[tenant_queue] = last[_AFTER_TENANT_QUEUE]
        return wanted - left

    # --- limits ---

    def _admit_tenant(self, tenant_queue: bytes) -> bool:
        """Whether limits let a tenant queue have any execution.

        Records its weight and its limits for the allocation.
        """
        lanes, limits = self._lanes, self._limits
        caps: Sequence[Cap] = ()
        if limits.tenants and tenant_queue[lane_keys.LANE_TENANT] in limits.tenants:
            tenant = keys.unpack_small_id(tenant_queue[lane_keys.LANE_TENANT])
            self._weights[tenant_queue], slot = limits.weight(tenant), tenant_slot(tenant)
            if (capacity := limits.capacity(slot, self._now_ms)) == 0:
                self._blocked.append((tenant_queue, slot))
                return False
            caps = () if capacity is None else ((slot, capacity),)
        has_limited_lanes = lanes.may_be_limited(tenant_queue, limits.handlers)
        if not caps and not has_limited_lanes:
            return True
        fresh = lanes.children_after(
            tenant_queue,
            self._read_cursor(tenant_queue) if lanes.lane_counts[tenant_queue] > 1 else b"",
            self._has_capacity,
        )
        fresh = filter(self._admit_lane, fresh) if has_limited_lanes else fresh
        if (first := next(fresh, None)) is not None:
            self._tenants[tenant_queue] = _Tenant(chain((first,), fresh), caps)
        return first is not None

    def _admit_lane(self, lane: bytes) -> bool:
        """Whether the limits of a lane's handler and concurrency key have capacity left.

        Records the handler's limit.
        """
        limits, (handler, concurrency_key, concurrency_limit) = self._limits, lane_keys.lane_limited(lane)
        # This lease itself may have used up the limit. The lane is then skipped, but not throttled, since the caller
        # may yet discard or shorten this allocation.
        has_capacity_left = True
        if limits.handlers and (capacity := limits.capacity(slot := handler_slot(handler), self._now_ms)) is not None:
            if capacity <= 0:
                self._blocked.append((lane, slot))
                return False
            self._caps[lane], has_capacity_left = ((slot, capacity),), capacity > self._spent.get(slot, 0)
        if concurrency_key:
            slot, capacity = key_slot(concurrency_key), limits.key_capacity(concurrency_key, concurrency_limit)
            if capacity <= 0:
                self._blocked.append((lane, slot))
                return False
            return has_capacity_left and capacity > self._spent.get(slot, 0)
        return has_capacity_left

    def _charge_key(self, lane: bytes, wanted: int) -> int:
        """Charges as much of `wanted` as the lane's concurrency key admits, and returns that amount."""
        _, concurrency_key, concurrency_limit = lane_keys.lane_limited(lane)
        if not concurrency_key:
            return wanted
        spent = self._spent.get(slot := key_slot(concurrency_key), 0)
        if (capacity := self._limits.key_capacity(concurrency_key, concurrency_limit) - spent) < wanted:
            wanted = max(0, capacity)
        self._spent[slot] = spent + wanted
        return wanted

    def _clamp(self, caps: Sequence[Cap], wanted: int) -> int:
        """Returns as much of `wanted` as the remaining capacity of these limits admits."""
        for slot, capacity in caps:
            if (rest := capacity - self._spent.get(slot, 0)) < wanted:
                wanted = max(0, rest)
        return wanted

    def _spend(self, caps: Sequence[Cap], count: int) -> None:
        for slot, _ in caps:
            self._spent[slot] = self._spent.get(slot, 0) + count

    def _has_capacity(self, slot: int, concurrency_limit: int) -> bool:
        """Whether the limit at `slot` admits one more execution in this lease.

        For a concurrency key, `concurrency_limit` is the limit that its jobs state. For a handler it is 0.
        """
        capacity = self._limits.capacity(slot, self._now_ms)
        if concurrency_limit:
            capacity = max(0, concurrency_limit - self._limits.leased(slot))
        if capacity == 0:
            self._exhausted.add(slot)
        return capacity is None or capacity > self._spent.get(slot, 0)

    def _apply_throttling(self) -> None:
        # Whole trees come first: throttling a lane may move it out of a tree, and a tree that becomes empty is dropped.
        for slot in self._exhausted:
            self._lanes.throttle_tree(slot, self._limits.refill_ms(slot, self._now_ms))
        for prefix, slot in self._blocked:
            self._lanes.throttle(prefix, slot, self._limits.refill_ms(slot, self._now_ms))
        self._blocked.clear()
        self._exhausted.clear()
