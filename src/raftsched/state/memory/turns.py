"""How a lease is dealt out: among the priorities of a queue, the tenants of a priority and the lanes of a tenant.

* One in every PRIORITY_TURN executions leased from a queue goes to a lower priority than the highest that has
  something to lease; the lower ones take these in turn. All others go to the highest priorities there are. So with
  n priorities that have something to lease, each gets at least one of any PRIORITY_TURN × (n - 1) executions.
* Tenants of one priority take turns; a turn is as many executions as the tenant's weight.
* The lanes of a tenant (handlers and concurrency keys) take turns of one execution; in a lane the oldest goes first.

Executions that a limit holds back count as absent. The deal is a function of the store, whichever lanes are parked.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Generic, NamedTuple, Protocol, TypeVar

from raftsched.state.memory.lanes import Lanes
from raftsched.state.memory.limits import Limits, handler_slot, key_slot, queue_slot, tenant_slot
from raftsched.store import keys
from raftsched.store.queues import lane_keys, limit_rows

PRIORITY_TURN = 10
_NO_KEY = bytes(keys.SMALL_ID_BYTES)

# The row meta_keys.meta_turn of a prefix.
ReadTurn = Callable[[bytes], bytes | None]
# A limit's slot, and how many more executions it lets through as this lease begins.
Cap = tuple[int, int]
# A lane, its ready executions, and its limits.
_Lane = tuple[bytes, int, Sequence[Cap]]


class Deal(NamedTuple):
    """The executions that a lease gets of each lane, in the order of turns, and the turn rows after the lease."""

    amounts: dict[bytes, int]
    turns: dict[bytes, bytes]


def deal_in_order(counts: Mapping[bytes, int], limit: int) -> Deal:
    """Deals as Selector does, but quicker. Needs lanes that are alone in their queues, and no limits."""
    deal = Deal({}, {})
    for lane, count in counts.items():
        if not limit:
            break
        deal.amounts[lane] = min(count, limit)
        limit -= deal.amounts[lane]
        deal.turns[lane[: lane_keys.PRIORITY_PREFIX_BYTES]] = limit_rows.TENANT_TURN.pack(
            lane[lane_keys.LANE_TENANT], 0
        )
    return deal


class _Member(Protocol):
    @property
    def weight(self) -> int: ...

    def take(self, wanted: int) -> int: ...


M = TypeVar("M", bound=_Member)


class _Round(Generic[M]):
    """Deals executions among its members, who take turns of as many executions as their weight."""

    def __init__(self, members: Iterator[M], used: int = 0) -> None:
        """The first of `members` has the turn, and has had `used` executions of it."""
        self._fresh = members
        # The members that had a turn and may have more, the next in turn first.
        self._served: list[M] = []
        self.used = used
        self.last: M | None = None

    def deal(self, wanted: int) -> int:
        """How much the members took: less than wanted only when none has any more."""
        left = wanted
        while left:
            in_turn = 1 if self.used and self._served else 0
            members = [*self._served[:in_turn], *islice(self._fresh, left), *self._served[in_turn:]]
            if not members:
                break
            left = self._deal_once(members, left)
        return wanted - left

    def _deal_once(self, members: Sequence[M], left: int) -> int:
        """Gives each as many turns as all can have, and returns the rest."""
        rounds = max(1, left // sum([member.weight for member in members]))
        served: list[M] = []
        for at, member in enumerate(members, 1):
            asked = min(rounds * member.weight - self.used, left)
            got = member.take(asked)
            left -= got
            if got:
                self.last = member
            self.used = (self.used + got) % member.weight if got == asked else 0
            if self.used:
                # Nothing is left, and its turn goes on.
                self._served = [member, *members[at:], *served]
                return 0
            if got == asked:
                served.append(member)
            if not left:
                self._served = [*members[at:], *served]
                return 0
        self._served = served
        return left


class _TenantShare:
    """A tenant at one priority of a queue. Its lanes take turns of one execution, as in a _Round.

    A lease may serve another tenant with each execution, so a lane is no object of its own.
    """

    __slots__ = ("_caps", "_fresh", "_selector", "_served", "_stores_turn", "share", "weight")

    def __init__(
        self, selector: Selector, share: bytes, weight: int, caps: Sequence[Cap], lanes: Iterator[_Lane], siblings: int
    ) -> None:
        self._selector = selector
        self.share = share
        self.weight = weight
        self._caps = caps
        self._fresh = lanes
        self._served: list[_Lane] = []
        self._stores_turn = siblings > 1

    def take(self, wanted: int) -> int:
        selector, last = self._selector, b""
        amounts = selector.amounts
        left = wanted = selector.within(self._caps, wanted) if self._caps else wanted
        while left and (members := [*islice(self._fresh, left), *self._served]):
            each = left // len(members) or 1
            waiting, served = iter(members), []
            for member in waiting:
                lane, count, caps = member
                asked = selector.within(caps, each) if caps else each
                had = amounts.get(lane, 0)
                got = count - had if count - had < asked else asked
                if got:
                    amounts[lane], last = had + got, lane
                    if caps:
                        selector.spend(caps, got)
                    if got == each:
                        served.append(member)
                    if not (left := left - got):
                        break
            self._served = [*waiting, *served]
        if self._caps:
            selector.spend(self._caps, wanted - left)
        if last and self._stores_turn:
            selector.turns[self.share] = last[lane_keys.SHARE_BYTES :]
        return wanted - left


class _PriorityShare:
    """A priority of a queue."""

    weight = 1

    def __init__(self, selector: Selector, prefix: bytes, tenants: Iterator[_TenantShare], used: int) -> None:
        self._selector = selector
        self.prefix = prefix
        self._round = _Round(tenants, used)

    def take(self, wanted: int) -> int:
        got = self._round.deal(wanted)
        last = self._round.last
        if got and last is not None:
            tenant = last.share[lane_keys.PRIORITY_PREFIX_BYTES :]
            self._selector.turns[self.prefix] = limit_rows.TENANT_TURN.pack(tenant, self._round.used)
        return got


class _EvenPriority:
    """A priority whose next tenants have one lane each, and neither weights nor limits.

    It deals exactly as _PriorityShare does, without an object for each tenant: a lease may serve thousands.
    """

    weight = 1

    def __init__(self, selector: Selector, prefix: bytes, lanes: list[bytes]) -> None:
        self._selector = selector
        self.prefix = prefix
        # The next in turn comes first.
        self._lanes = lanes
        self._has_dealt = False

    def take(self, wanted: int) -> int:
        amounts, count = self._selector.amounts, self._selector.lanes.count
        left, last = wanted, b""
        if 0 < wanted <= len(self._lanes) and not self._has_dealt:
            # No lane is empty, so the first ones get one execution each.
            served = self._lanes[:wanted]
            amounts.update(dict.fromkeys(served, 1))
            self._lanes, left, last = self._lanes[wanted:] + served, 0, served[-1]
        self._has_dealt = True
        while left and self._lanes:
            each = max(1, left // len(self._lanes))
            waiting, served = iter(self._lanes), []
            for lane in waiting:
                had = amounts.get(lane, 0)
                got = count(lane) - had
                if got >= each:
                    got = each
                    served.append(lane)
                if got:
                    amounts[lane], last = had + got, lane
                    left -= got
                    if not left:
                        break
            self._lanes = [*waiting, *served]
        if last:
            self._selector.turns[self.prefix] = limit_rows.TENANT_TURN.pack(last[lane_keys.LANE_TENANT], 0)
        return wanted - left


_Priority = _PriorityShare | _EvenPriority


class Selector:
    """Puts one lease together. Changes nothing but the parking of lanes."""

    def __init__(self, limits: Limits, now_ms: int, read_turn: ReadTurn) -> None:
        # The lanes of the queue that is being dealt out.
        self.lanes: Lanes
        self.amounts: dict[bytes, int] = {}
        self.turns: dict[bytes, bytes] = {}
        self._limits = limits
        self._now_ms = now_ms
        self._read_turn = read_turn
        self._limits_handlers = limits.has_any_of_handlers
        self._spent: dict[int, int] = {}
        # Prefixes that a limit holds back, with its slot. They are parked when nobody walks through the lanes.
        self._held: list[tuple[bytes, int]] = []
        # Slots of limits that hold back all lanes of theirs that were gathered.
        self._shut: set[int] = set()

    def select(self, queues: Mapping[bytes, Lanes], limit: int) -> Deal:
        """Deals a lease of `limit` executions from the queues, in their order."""
        for queue, lanes in queues.items():
            self.lanes = lanes
            if limit and lanes.open_count(queue):
                limit -= self._queue(queue, limit)
        return Deal(self.amounts, self.turns)

    def within(self, caps: Sequence[Cap], wanted: int) -> int:
        """The part of `wanted` that these limits let through."""
        for slot, room in caps:
            wanted = min(wanted, room - self._spent.get(slot, 0))
        return max(0, wanted)

    def spend(self, caps: Sequence[Cap], count: int) -> None:
        for slot, _ in caps:
            self._spent[slot] = self._spent.get(slot, 0) + count

    def _queue(self, queue: bytes, limit: int) -> int:
        slot = queue_slot(keys.unpack_small_id(queue))
        room = self._limits.room(slot, self._now_ms) if len(self._limits) else None
        if room == 0:
            self._held.append((queue, slot))
            self._park()
            return 0
        limit = limit if room is None else min(limit, room)
        priorities = [one for part in self.lanes.priorities(queue) if (one := self._priority(queue + part, limit))]
        taken = lifted = self._lift(queue, priorities, limit) if len(priorities) > 1 else 0
        for priority in priorities:
            if taken == limit:
                break
            taken += priority.take(limit - taken)
        if len(priorities) > 1:
            self._note_lifted(queue, taken, lifted)
        self._park()
        return taken

    def _lift(self, queue: bytes, priorities: Sequence[_Priority], limit: int) -> int:
        """Gives the lower priorities their share of `limit` executions, in turn."""
        since, last = self._queue_turn(queue)
        lifted = (since + limit) // PRIORITY_TURN
        lower = [one for one in priorities[1:] if one.prefix[lane_keys.LANE_PRIORITY] > last]
        lower += [one for one in priorities[1:] if one.prefix[lane_keys.LANE_PRIORITY] <= last]
        turns = _Round(iter(lower))
        taken = turns.deal(lifted) if lifted else 0
        if turns.last is not None:
            self.turns[queue] = limit_rows.QUEUE_TURN.pack(since, turns.last.prefix[lane_keys.LANE_PRIORITY])
        return taken

    def _note_lifted(self, queue: bytes, taken: int, lifted: int) -> None:
        since, last = self._queue_turn(queue)
        since = min(max(since + taken - PRIORITY_TURN * lifted, 0), PRIORITY_TURN - 1)
        self.turns[queue] = limit_rows.QUEUE_TURN.pack(since, last)

    def _queue_turn(self, queue: bytes) -> tuple[int, int]:
        value = self.turns.get(queue) or self._read_turn(queue)
        since, last = limit_rows.QUEUE_TURN.unpack(value) if value is not None else (0, 0)
        return since, last

    def _priority(self, priority: bytes, limit: int) -> _Priority | None:
        """None when limits hold the whole priority back."""
        value = self._read_turn(priority)
        last, used = limit_rows.TENANT_TURN.unpack(value) if value is not None else (b"", 0)
        lanes = self.lanes.sole_lanes(priority, last, limit, inclusive=used > 0)
        if lanes and not self._limits.concern_any(lanes):
            return _EvenPriority(self, priority, lanes)
        tenants = self._tenants(priority, last, used)
        first = next(tenants, None)
        if first is None:
            return None
        # A tenant in the middle of its turn that has nothing to lease has had it.
        used = used if first.share[lane_keys.PRIORITY_PREFIX_BYTES :] == last and used < first.weight else 0
        return _PriorityShare(self, priority, chain((first,), tenants), used)

    def _tenants(self, priority: bytes, last: bytes, used: int) -> Iterator[_TenantShare]:
        limited = self._limits.tenants
        for part in self.lanes.around(priority, last, self._has_room, inclusive=used > 0):
            share = priority + part
            caps: Sequence[Cap] = ()
            weight = 1
            if part in limited:
                tenant = keys.unpack_small_id(part)
                weight = self._limits.weight(tenant)
                slot = tenant_slot(tenant)
                room = self._limits.room(slot, self._now_ms)
                if room == 0:
                    self._held.append((share, slot))
                    continue
                if room is not None:
                    caps = ((slot, room),)
            siblings = self.lanes.siblings(share)
            lanes = self._lanes_of(share, (siblings > 1 and self._read_turn(share)) or b"")
            first = next(lanes, None)
            if first is not None:
                yield _TenantShare(self, share, weight, caps, chain((first,), lanes), siblings)

    def _lanes_of(self, share: bytes, last: bytes) -> Iterator[_Lane]:
        count = self.lanes.count
        for part in self.lanes.around(share, last, self._has_room, inclusive=False):
            lane = share + part
            if not self._limits_handlers and lane[lane_keys.LANE_CONCURRENCY_KEY] == _NO_KEY:
                yield lane, count(lane), ()
                continue
            caps = self._caps_of(lane)
            for slot, room in caps:
                if not room:
                    self._held.append((lane, slot))
                    break
            else:
                # This lease may have used a limit up already. A limit's lanes may be very many, and are not all asked.
                if self.within(caps, 1):
                    yield lane, count(lane), caps

    def _caps_of(self, lane: bytes) -> list[Cap]:
        """The limits of a lane's handler and concurrency key."""
        caps: list[Cap] = []
        handler, concurrency_key, concurrency_limit = lane_keys.lane_limited(lane)
        if self._limits_handlers:
            room = self._limits.room(handler_slot(handler), self._now_ms)
            if room is not None:
                caps.append((handler_slot(handler), room))
        if concurrency_key:
            caps.append((key_slot(concurrency_key), self._limits.key_room(concurrency_key, concurrency_limit)))
        return caps

    def _has_room(self, slot: int, concurrency_limit: int) -> bool:
        """Whether the limit at that slot lets this lease have one more; `concurrency_limit` if its jobs name it."""
        room = self._limits.room(slot, self._now_ms)
        if concurrency_limit:
            room = max(0, concurrency_limit - self._limits.leased(slot))
        if room == 0:
            self._shut.add(slot)
        return room is None or room > self._spent.get(slot, 0)

    def _park(self) -> None:
        # First, since parking may move lanes from one limit's to another's, and leave nothing behind.
        for slot in self._shut:
            self.lanes.shut(slot, self._limits.refill_ms(slot, self._now_ms))
        for prefix, slot in self._held:
            self.lanes.park(prefix, slot, self._limits.refill_ms(slot, self._now_ms))
        self._held.clear()
        self._shut.clear()
