"""Divides one lease among the priorities of a queue, the tenants of a priority and the lanes of a tenant.

The package's docstring has the rules. Tenants and lanes take their turns in order of id. Executions that the worker
cannot run, or whose limit is exhausted, count as absent.

The first round shows which tenants or lanes have work. Each of these members then gets its share of all further rounds
at once. For example, three lanes that share a lease of 300 get 1 execution each, and then 99 each. So the work grows
with the number of lanes that are served, not with the number of executions. Members that may compete for one limit keep
taking single turns, because the first would otherwise use it up.
"""

from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property, partial

from raftsched.state.earlier.round_robin.eased_lanes import EasedLanes
from raftsched.state.earlier.round_robin.keyed_lanes import KeyedTenantQueues, open_lanes
from raftsched.state.scheduler.cursors import LAST, USED
from raftsched.state.scheduler.lanes import ENTRY_BYTES, KEY_BITS, KEY_MASK, Entries
from raftsched.state.scheduler.limits import Allowance, key_slot, tenant_slot
from raftsched.state.scheduler.ring import order_after
from raftsched.state.scheduler.tenant_queues import LaneGroup, TenantQueue
from raftsched.state.scheduler.throttles import Waiter

LOWER_PRIORITY_EVERY = 10
_HIGHEST_IN_A_ROW = LOWER_PRIORITY_EVERY - 1

# A lane whose limits admit an execution: its tenant queue, its lane group and its id.
Turn = tuple[TenantQueue, LaneGroup, int]


class Turns:
    """The round-robins of one priority during one lease. It takes the executions out of their lanes.

    Invariant: only a turn that yields an execution moves a cursor or counts towards a round. The result therefore does
    not depend on what was throttled beforehand.
    """

    def __init__(
        self,
        rank: int,
        ready: KeyedTenantQueues,
        foreign: set[LaneGroup],
        cursors: Mapping[int, int],
        allowance: Allowance,
        wait: Callable[[int, Waiter], None],
        allow_preemption: Callable[[], None],
    ) -> None:
        """`foreign` has the lane groups that the worker cannot run.

        `wait` is called for each tenant or lane group that this lease throttles, with the slot of the exhausted limit
        and the callback that unthrottles it.
        """
        self.rank = rank
        self._ready = ready
        # The *barred* lane groups, which this lease skips: the worker cannot run them, or their handler's limit is
        # exhausted.
        self._barred = foreign | ready.throttled_groups
        self._cursors = cursors
        self._allowance = allowance
        self._wait = wait
        self._allow_preemption = allow_preemption
        # Whether an execution was taken under the limit of a handler or key, which other lanes may share.
        self._is_contended = False
        # The result: the entries in the order of their turns, and the new cursors (cursors.py).
        self.taken: list[Entries] = []
        self.last, self.used = cursors.get(LAST, -1), cursors.get(USED, 0)
        self.last_lanes: dict[int, int] = {}
        start = self.last - 1 if self.used else self.last
        self._eased = EasedLanes(ready, self._barred, allowance, start) if ready.eased_lanes.size else None

    def take(self, wanted: int) -> int:
        """Takes up to `wanted` executions, and returns their number. It is lower only if no more can be leased."""
        left, rounds, allowance, weights = wanted, 1, self._allowance, self._allowance.weights
        # The weights of the tenants that were served in the current round.
        served: dict[int, int] = {}
        while left and (turn := self.next_turn()):
            queue, group, lane = turn
            tenant = queue.tenant
            if tenant in served:
                rounds = 1 if self._is_contended and len(served) > 1 else left // sum(served.values()) or 1
                served.clear()
            weight, used, asked = 1, 0, rounds if rounds < left else left
            if has_limit := allowance.has_default or tenant in weights:
                weight, slot = allowance.weight(tenant), tenant_slot(tenant)
                used = self.used if tenant == self.last and self.used < weight else 0
                asked = 1 if rounds == weight == 1 else min(rounds * weight - used, left, allowance.left(slot))
            got = self._pop(queue, group, lane, 1) if asked == 1 else self._serve(turn, asked)
            # Throttling at once spares a later lease a whole round of exhausted tenants.
            if has_limit and not allowance.spend(slot, got) and queue.lanes:
                self._throttle(queue)
            self.last, self.used, served[tenant] = tenant, (used + got) % weight, weight
            left -= got
        return wanted - left

    def _serve(self, turn: Turn | None, wanted: int) -> int:
        """Takes up to `wanted` executions from the lanes of a tenant, starting with `turn`. Returns their number."""
        left, rounds = wanted, 1
        served: set[int] = set()
        while turn:
            queue, group, lane = turn
            if lane in served:
                rounds = 1 if self._is_contended and len(served) > 1 else left // len(served) or 1
                served.clear()
            served.add(lane)
            left -= self._pop(queue, group, lane, rounds)
            turn = self._next_lane(queue, lane) if left else None
        return wanted - left

    def _pop(self, queue: TenantQueue, group: LaneGroup, lane: int, most: int) -> int:
        """Takes up to `most` executions from a lane whose limits admit at least one. Returns their number."""
        allowance = self._allowance
        is_limited = group.handler_slot in allowance.limited
        if most > 1:
            most = min(most, len(queue.lanes[lane]) // ENTRY_BYTES)
            if is_limited:
                most = min(most, allowance.left(group.handler_slot))
            if group.concurrency_limit:
                most = min(most, allowance.key_left(lane & KEY_MASK, group.concurrency_limit, group.rate))
        if group.concurrency_limit:
            # The turn of a key that many tenants share takes ten times as long as others.
            self._allow_preemption()
            allowance.spend(key_slot(lane & KEY_MASK), most)
            self._is_contended = True
        if is_limited:
            allowance.spend(group.handler_slot, most)
            self._is_contended = True
        self.taken.append(self._ready.pop(queue, group, lane, most))
        if group.rate and not allowance.take_tokens(lane & KEY_MASK, group.rate, most) and lane in queue.lanes:
            self._ready.throttle_lane(queue, lane)
        self.last_lanes[queue.tenant] = lane
        return most

    def _throttle(self, queue: TenantQueue) -> None:
        self._ready.throttle_tenant(queue)
        self._wait(tenant_slot(queue.tenant), (self._ready.unthrottle_tenant, queue.tenant))

    def next_turn(self) -> Turn | None:
        """Returns the next lane of the next tenant that can give an execution. Throttles the blocked ones before it."""
        ready, allowance = self._ready, self._allowance
        position, misses = self.last - 1 if self.used else self.last, 0
        while True:
            # Any number of tenants may have only barred lanes. The loop tries tenants one by one at first. Once it has
            # missed as often as there are unbarred lane groups, it is cheaper to look up each such lane group's next
            # tenant.
            skips = self._barred and misses >= min(len(ready.groups) - len(self._barred), ready.open_tenants.size)
            tenant = None
            if ready.open_tenants.size:
                tenant = self._next_unbarred(position) if skips else ready.open_tenants.after(position)
            if self._eased:
                tenant = self._eased.next_tenant(position, tenant)
            if tenant is None:
                return None
            queue = ready.tenants[tenant]
            if (allowance.has_default or tenant in allowance.weights) and not allowance.left(tenant_slot(tenant)):
                self._throttle(queue)
            elif turn := self._next_lane(queue, self.last_lanes.get(tenant) or self._cursors.get(tenant, 0)):
                return turn
            position, misses = tenant, 0 if skips else misses + 1

    @cached_property
    def _candidates(self) -> list[int]:
        """The sorted ids of the unbarred lane groups. Those that are barred or run out later may stay in it."""
        return sorted([number for number, group in self._ready.groups.items() if group not in self._barred])

    def _next_unbarred(self, position: int) -> int | None:
        present, groups = self._ready.groups, self._candidates
        groups[:] = [number for number in groups if number in present and present[number] not in self._barred]
        found = [tenant for group in groups if (tenant := self._ready.next_tenant_with(group, position)) is not None]
        return min(found, key=partial(order_after, position), default=None)

    def _next_lane(self, queue: TenantQueue, lane: int) -> Turn | None:
        """Returns the tenant's first lane after `lane` that can give an execution."""
        ready, allowance, wraps = self._ready, self._allowance, 0
        while True:
            if self._eased:
                self._eased.open_next(queue, lane)
            if not queue.open_size:
                break
            position, lane = lane, open_lanes(queue).after(lane)
            if (group := ready.groups[lane >> KEY_BITS]) in self._barred:
                # Lanes are sorted by lane group, so this jumps to the next lane group that is not barred. Once the
                # search has wrapped around twice, it has tried every lane.
                groups = self._candidates
                index = bisect_right(groups, lane >> KEY_BITS)
                wraps += (lane <= position) + (index == len(groups))
                if wraps > 1 or not groups:
                    break
                lane = (groups[index % len(groups)] << KEY_BITS) - 1
            elif group.handler_slot in allowance.limited and not allowance.left(group.handler_slot):
                self._barred.add(group)
                ready.throttled_groups.add(group)
                self._wait(group.handler_slot, (ready.unthrottle_group, lane >> KEY_BITS))
            elif (
                group.concurrency_limit
                and allowance.key_left(lane & KEY_MASK, group.concurrency_limit, group.rate) <= 0
            ):
                ready.throttle_lane(queue, lane)
            else:
                return queue, group, lane
        return None


def take_by_priority(
    priorities: Sequence[Turns], wanted: int, cursors: Mapping[int, int], allowance: Allowance
) -> tuple[int, dict[int, int]]:
    """Takes up to `wanted` executions from a queue's priorities, which are given highest first.

    Returns their number, and the queue's new cursors if more than one priority had work.
    """
    active = [turns for turns in priorities if len(priorities) == 1 or turns.next_turn()]
    if len(active) <= 1:
        return active[0].take(wanted) if active else 0, {}
    # `lead` counts the executions of the highest priority for which the lower ones have not had their turn yet.
    left, last, lead = wanted, cursors.get(LAST, 0), cursors.get(USED, 0)
    while left and active:
        highest, *lower = active
        if lower and lead >= _HIGHEST_IN_A_ROW:
            each = min(lead // _HIGHEST_IN_A_ROW, left) // len(lower)
            in_order = [one for one in lower if one.rank > last] + [one for one in lower if one.rank <= last]
            for turns in in_order if each else in_order[:1]:
                if got := turns.take(each or 1):
                    left, last, lead = left - got, turns.rank, lead - got * _HIGHEST_IN_A_ROW
                else:
                    active.remove(turns)
            continue
        if not lower:
            asked = left
        elif wanted - left < LOWER_PRIORITY_EVERY or allowance.spent:
            asked = min(left, _HIGHEST_IN_A_ROW - lead)
        else:
            asked = left - (lead + left) // LOWER_PRIORITY_EVERY
        # The highest priority is dropped only when it yields nothing. If it merely yields less than asked, the lower
        # priorities first get their share for the executions counted in `lead`.
        if got := highest.take(asked):
            left, lead = left - got, lead + got if lower else lead
        else:
            active.remove(highest)
    return wanted - left, {LAST: last, USED: min(lead, _HIGHEST_IN_A_ROW)}
