"""Divides executions among workers that have more free slots than there is work: least-loaded first, across nodes.

A worker's *load* is the fraction of its slots that is occupied. Each execution goes to the worker with the lowest load,
so 55 executions are divided 5 to 50 between idle workers of 10 and 100 slots.

A group of streams (stream_groups.py) has *rivals*: workers that could run the same executions, but whose credit is on
another node or in another group. The replicated state has their slots and leases, so all nodes compute the same
division without any message, and each leases only its own part. A rival may be dead or slow, so no work is left to
rivals for long.

A worker also keeps a credit of 1 on the nodes other than its home (rule W46), so several nodes may lease the same part
at once. Their commands therefore state how many executions the worker should hold afterwards.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, islice
from typing import NamedTuple

import numpy as np

from raftsched.dispatch.ports import MachineViews
from raftsched.dispatch.stream_groups import LEASE_LIMIT, Group, Stream
from raftsched.state.machine import TOKEN_POSITION_BITS
from raftsched.store import arrays
from raftsched.store.arrays import Ints

# A rival that does not take its part within this time counts as absent. Work that has waited twice as long is left to
# no rival at all.
PATIENCE_S = 0.25
# How long a rival stays absent although it sends heartbeats. The time doubles whenever it again takes nothing.
FIRST_ABSENCE_S, _LONGEST_ABSENCE_S = 2.0, 300.0
# A worker that has left a retry to others is no rival for this long. Otherwise they might leave the retry to it.
_LEFT_RETRY_MS = 250
# A lease costs much more than an execution, so a token bucket bounds how finely a node divides. Each lease takes a
# token, or more on a slow node, and looking at this many rivals takes one. While the bucket is less than half full, the
# node compares only a sample of its own streams. While it is empty, a lease has _COARSE_SIZE executions on average.
_TOKENS_PER_S, _MOST_TOKENS = 200, 2_000
_RIVALS_PER_TOKEN = 40
_COARSE_SIZE = 16
_LEAST_SAMPLE = 16
# The credit that a worker has outside its home in a cluster of five nodes.
_MOST_SIDE_CREDIT = 4
_FULL_LOAD = 1 << 24


class Room(NamedTuple):
    """Free slots of one worker. Invariant: `free` > 0, and `occupied` + `free` <= `slots`."""

    session: int
    slots: int
    occupied: int
    free: int


class Work(NamedTuple):
    """What a group could lease now."""

    # The queues that have any of it, and the handlers of the jobs that the same round creates.
    queues: Sequence[str]
    new_handlers: Collection[str]
    # Under a limit, only the lease finds out how many executions there are. Otherwise these two are equal.
    likely: int
    most: int


class Division(NamedTuple):
    # The executions for each stream, least-loaded first. None if the streams may fill all their free slots.
    counts: dict[Stream, int] | None
    # A further stream, for the retries that have failed on the only one in `counts`.
    runner_up: Stream | None = None
    # Whether any rival has a free slot.
    has_rivals: bool = False
    # Whether other nodes may be leasing the same parts. They cannot see the jobs that this round creates.
    may_overlap: bool = False


@dataclass(slots=True)
class _Absence:
    """A rival is absent until its next lease, or until both `until_s` has passed and its session has been renewed."""

    last_token: int
    renewed_ms: int
    until_s: float
    duration_s: float


class Placement:
    """The lease planner's knowledge of rivals. Only the core thread uses it, and all times are monotonic."""

    def __init__(self, machine: MachineViews, streams: Mapping[int, Stream], now_s: float) -> None:
        self._machine = machine
        # Each session's newest open stream on this node. The planner changes it.
        self._streams = streams
        # By session: what the current plan has asked for, which the state does not show yet. The planner changes it.
        self.planned: dict[int, int] = {}
        # By session. `review` removes those that have ended.
        self._absences: dict[int, _Absence] = {}
        # The node's slowdown (pacing.py). The planner sets it.
        self.tokens_per_lease = 1.0
        self._tokens: float = _MOST_TOKENS
        self._refilled_s = now_s

    def divide(self, group: Group, streams: Iterator[Stream], work: Work, now_s: float) -> Division:
        """Returns the part of the work for a group's available streams. Among equals, the first stream is preferred."""
        self._tokens = min(max(0, self._tokens) + (now_s - self._refilled_s) * _TOKENS_PER_S, _MOST_TOKENS)
        self._refilled_s = now_s
        with_room = ((one, free) for one in streams if (free := one.free_slots))
        offers = dict(islice(with_room, work.most + 1)) if work.most + 1 <= self._tokens else {}
        if work.most < len(offers) and not any(self._own_room(*one).occupied for one in offers.items()):
            # No worker has a lower load than an idle one. So a lone job costs the same in a fleet of any size.
            *chosen, runner_up = offers
            self._tokens -= len(chosen) * self.tokens_per_lease
            return Division(dict.fromkeys(chosen, 1), runner_up if len(chosen) == 1 else None)
        is_busy = 2 * self._tokens < _MOST_TOKENS
        offers = _sample(chain(offers.items(), with_room), work.most) if is_busy else offers | dict(with_room)
        is_patient = not is_busy and now_s - group.waiting_since_s < 2 * PATIENCE_S
        if not is_patient and sum(offers.values()) < work.likely:
            return Division(None)
        own = {one: self._own_room(one, free) for one, free in offers.items()}
        rivals = self._rivals(group, work, {room.session: room for room in own.values()}, now_s) if is_patient else []
        rooms = [*own.values(), *rivals]
        if rivals and self._machine.has_limits():
            # A limit may admit far less than is leasable, and the fastest node would get all of that. So the work is
            # divided in parts that double, as in TCP's slow start.
            part = len({room.session for room in rooms}) << group.leases_in_wait
            work = work._replace(likely=min(work.likely, part), most=min(work.most, part))
        if (len(own) <= 1 and not rivals) or sum([room.free for room in rooms]) < work.likely:
            return Division(None, has_rivals=bool(rivals))
        ranked = sorted(own, key=lambda one: _load(own[one]))
        if rivals:
            counts = self._beside_rivals(group, own, rivals, work, now_s)
        else:
            counts = self._among({one: own[one] for one in ranked}, min(work.most, LEASE_LIMIT))
        self._tokens -= len(counts) * self.tokens_per_lease
        others = (one for one in ranked if one not in counts and len(counts) == 1)
        return Division(counts, next(others, None), bool(rivals), bool(rivals) and not work.new_handlers)

    def _among(self, ranked: Mapping[Stream, Room], count: int) -> dict[Stream, int]:
        """Divides among the least-loaded streams: as many as the token bucket allows, or as the work needs."""
        streams, rooms = [*ranked], [*ranked.values()]
        needed = int(arrays.ints([room.free for room in rooms]).cumsum().searchsorted(count)) + 1
        width = max(needed, -(-count // _COARSE_SIZE), int(self._tokens / self.tokens_per_lease))
        return {streams[at]: size for at, size in Counter(least_loaded(rooms[:width], count).tolist()).items()}

    def _beside_rivals(
        self, group: Group, own: Mapping[Stream, Room], rivals: Sequence[Room], work: Work, now_s: float
    ) -> dict[Stream, int]:
        streams, rooms = [*own], [*own.values(), *rivals]
        turns = least_loaded(rooms, min(work.most, LEASE_LIMIT))
        if turns[: work.likely].max() >= len(own):
            # The work needs several nodes. If each won all ties, the parts would add up to more than there is.
            order = arrays.ints([room.session for room in rooms]).argsort(kind="stable")
            turns = order[least_loaded([rooms[at] for at in order.tolist()], len(turns))]
        sizes, first = Counter(turns.tolist()), set(turns[: work.likely].tolist())
        awaited = [rooms[at] for at in first if at >= len(own)]
        if awaited and now_s - group.waiting_since_s >= PATIENCE_S:
            self._give_up_on(rivals, max(map(_load, awaited)), group.waiting_since_index, now_s)
        # If a worker's credit on this node does not cover its part, its home leases the whole part. But the last
        # free slots may all be on other streams than the home.
        elsewhere = {room.session for room in awaited if room.free > _MOST_SIDE_CREDIT}
        kept = [at for at in sizes if at < len(own) and rooms[at].session not in elsewhere]
        return {} if first.isdisjoint(kept) else {streams[at]: sizes[at] for at in kept}

    def _own_room(self, stream: Stream, free: int) -> Room:
        if (row := self._machine.sessions.get(stream.session)) is not None and row.is_stalled:
            # Its results may never arrive, so it counts as all but full, and gets only what no other worker takes.
            return Room(stream.session, _FULL_LOAD + free, _FULL_LOAD, free)
        slots, occupied = self._slots_of(stream.session, is_pooled=stream.whole is not None)
        slots = max(slots, stream.slots, free)
        # Credit arrives together with results, so it shows a free slot before the state does.
        return Room(stream.session, slots, min(occupied, slots - free), free)

    def _slots_of(self, session: int, *, is_pooled: bool) -> tuple[int, int]:
        """Returns the slots of a worker or of its slot pool, and how many executions are leased for them."""
        occupancy, planned = self._machine.occupancy, self.planned.get(session, 0)
        slots, leased = occupancy.slots.get(session, 0), occupancy.leased.get(session, 0) + planned
        if not is_pooled or (pool := occupancy.slot_pools.get(session)) is None:
            return slots, leased
        pooled = sum(occupancy.pooled.get(session, {}).values()) + planned
        return pool.slots, max(pooled, pool.slots - (slots - leased))

    def _rivals(self, group: Group, work: Work, own: Mapping[int, Room], now_s: float) -> list[Room]:
        """Returns the free slots that could take the work, apart from the group's `own`, which are given by session."""
        sessions, handlers = self._able_sessions(group, work)
        self._tokens -= len(sessions) / _RIVALS_PER_TOKEN
        pools, rooms = self._machine.occupancy.slot_pools, []
        for session in sorted(sessions):
            stream, room = self._streams.get(session), own.get(session)
            is_pooled = session in pools and not pools[session].handlers.names.isdisjoint(handlers)
            slots, occupied = self._slots_of(session, is_pooled=is_pooled)
            occupied = room.occupied + room.free if room else occupied
            free = slots - occupied
            if stream is not None and stream.is_home:
                stream = stream.pooled if is_pooled and stream.pooled else stream
                is_offered = stream.group is not None and stream.group is not group and stream in stream.group.available
                free = min(free, stream.free_slots) if is_offered else 0
            if free > 0 and not self._is_absent(session, now_s):
                rooms.append(Room(session, slots, occupied, free))
        return rooms

    def _able_sessions(self, group: Group, work: Work) -> tuple[set[int], set[str]]:
        """Returns the sessions that can run all of the work, and the handlers that it needs."""
        machine, own = self._machine, group.handlers
        by_queue: list[set[int]] = []
        all_needed: set[str] = set()
        for queue in work.queues:
            if machine.suspects_for(queue, own):
                # Whether a worker may take a suspect does not follow from its slots.
                return set(), set()
            needed = {*filter(own.__contains__, machine.ready_handlers(queue, own.namespace)), *work.new_handlers}
            all_needed |= needed
            by_queue.append(set())
            for handlers in machine.worker_groups_of(queue):
                if handlers.serves(own.namespace) and handlers.has_all(needed):
                    by_queue[-1].update(machine.sessions_with(queue, handlers))
        return set.intersection(*by_queue), all_needed

    def _is_absent(self, session: int, now_s: float) -> bool:
        occupancy, row = self._machine.occupancy, self._machine.sessions[session]
        if row.draining or row.is_stalled or session in self._machine.ejections:
            return True
        if 0 <= self._machine.now_ms - occupancy.left_retry_ms.get(session, 0) < _LEFT_RETRY_MS:
            return True
        if (absence := self._absences.get(session)) is None:
            return False
        if absence.last_token != occupancy.last_tokens.get(session, 0):
            del self._absences[session]
            return False
        return now_s < absence.until_s or absence.renewed_ms == row.renewed_ms

    def _give_up_on(self, rivals: Sequence[Room], most_load: int, since_index: int, now_s: float) -> None:
        """Makes the rivals up to this load absent, unless they have got a lease after that log entry."""
        last_tokens = self._machine.occupancy.last_tokens
        for room in rivals:
            if _load(room) <= most_load and last_tokens.get(room.session, 0) >> TOKEN_POSITION_BITS <= since_index:
                before_s = self._absences[room.session].duration_s if room.session in self._absences else 0.0
                self.note_absent(room.session, now_s, min(max(2 * before_s, FIRST_ABSENCE_S), _LONGEST_ABSENCE_S))

    def note_absent(self, session: int, now_s: float, duration_s: float = 0.0) -> None:
        if (row := self._machine.sessions.get(session)) is not None:
            last_token = self._machine.occupancy.last_tokens.get(session, 0)
            self._absences[session] = _Absence(last_token, row.renewed_ms, now_s + duration_s, duration_s)

    def note_present(self, session: int) -> None:
        self._absences.pop(session, None)

    def review(self) -> None:
        self._absences = {one: absence for one, absence in self._absences.items() if one in self._machine.sessions}


def _sample(offers: Iterator[tuple[Stream, int]], count: int) -> dict[Stream, int]:
    """Returns the first streams with their free slots, until there are two slots to choose from for each execution."""
    sample, total = {}, 0
    for stream, free in offers:
        sample[stream] = free
        total += free
        if total >= 2 * count and len(sample) >= _LEAST_SAMPLE:
            break
    return sample


def _load(room: Room) -> int:
    return room.occupied * _FULL_LOAD // room.slots


def least_loaded(rooms: Sequence[Room], count: int) -> Ints:
    """Returns the position in `rooms` for each of `count` executions in turn, or for as many as fit."""
    _, slots, occupied, free = map(arrays.ints, zip(*rooms, strict=True))
    free = np.minimum(free, count)
    # Sorting all free slots of a fleet would take long. A bisection first drops those above a load that suffices.
    low, high = 0, _FULL_LOAD
    while high - low > 1 and free.sum() > 2 * count + len(rooms):
        middle = (low + high) // 2
        below = (-(-middle * slots // _FULL_LOAD) - occupied).clip(0, free)
        low, high, free = (low, middle, below) if below.sum() >= count else (middle, high, free)
    owners = arrays.id_range(0, len(rooms)).repeat(free)
    places = arrays.id_range(0, len(owners)) - (free.cumsum() - free - occupied)[owners]
    turns: Ints = owners[(places * _FULL_LOAD // slots[owners]).argsort(kind="stable")[:count]]
    return turns
