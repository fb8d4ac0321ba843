"""Decides which of this node's workers ask for executions in the next round, and for how many.

A worker grants its stream *credit*: the number of executions that it is willing to receive. Streams with the same
queues and handlers form a group, and one LeaseMany serves many streams of a group. The state machine then chooses the
executions. While there are more free slots than executions, placement.py decides which workers get them.
"""

import math
import sys
from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import filterfalse
from operator import attrgetter

from raftsched.dispatch import ejected_streams
from raftsched.dispatch.credit_split import lease_caps
from raftsched.dispatch.fire_loop import READY_ENOUGH
from raftsched.dispatch.placement import Division, Placement, Work
from raftsched.dispatch.ports import MachineViews, Proposal, Submit
from raftsched.dispatch.stream_groups import LEASE_LIMIT, PAYLOAD_BYTES_LIMIT, Group, Stream
from raftsched.internal.v1 import command_pb2, report_pb2
from raftsched.internal.v1.command_pb2 import POOLING_POOLED, POOLING_UNPOOLED, POOLING_UNSPECIFIED, Pooling
from raftsched.model.handler_sets import HandlerSet
from raftsched.model.limits import SESSION_SLOTS_MAX, SMALL_PAYLOAD_MAX_BYTES
from raftsched.raft.ports import Clock
from raftsched.state.results import Done, Leased, LeasedMany, Result
from raftsched.store.id_columns import pack_ids
from raftsched.store.jobs import profile_rows
from raftsched.store.queues.circuit_rows import HandlerPool
from raftsched.v1.worker_pb2 import SlotPool

# The most commands and streams of a group that one round leases for. They bound the round's duration.
COMMANDS_AT_ONCE = 32
STREAMS_AT_ONCE = 1_000
# While the node sends this much in fragments, the groups that receive any of it get no further leases.
MAX_SENDING_BYTES = 64 << 20
# A stream's unused credit counts only up to this number. Executions that wait inside one worker cannot be run by other,
# idle workers.
MAX_FREE_CREDIT = 10_000
# A group that got nothing, usually because another node was faster, waits this long before it asks again. The second
# wait applies while the group depends on a rate limit, for whose refills all nodes compete.
EMPTY_WAIT_S = 0.005
REFILL_WAIT_S = 0.05
# One free place of a tenant's limit makes its executions leasable in all queues. So a round asks for only this many of
# the groups whose latest lease was empty, and at most this long ago.
RETRIES_AT_ONCE, _RETRY_WITHIN_S = 4, 2.0
# A whole backlog counts as leasable as soon as its limit admits one execution. So after a lease that got less than it
# asked for, a group expects only this multiple of what it got, and at least the minimum. Full leases raise that again.
_GUESS_GROWTH, _LEAST_GUESS = 4, 16
# How often each stream's group is checked against its session's handlers, which commands of other nodes can change.
REVIEW_EVERY_S = 1.0


@dataclass(slots=True)
class _Room:
    """How many more executions fit into the planned round: in all, and for streams without exchanges."""

    total: int
    unpaced: int
    # Whether a stream was left out for lack of room.
    is_full: bool = False


class LeasePlanner:
    """The credit of this node's streams. Only the core thread uses it, and all times are monotonic.

    Call `plan` only when all commands of the previous plan have their results.
    """

    def __init__(self, *, machine: MachineViews, submit: Submit, clock: Clock) -> None:
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._streams: dict[int, Stream] = {}
        self._newest_by_session: dict[int, Stream] = {}
        self._placement = Placement(machine, self._newest_by_session, clock.monotonic())
        self._overdue_probes = ejected_streams.OverdueProbes(machine, self._newest_by_session)
        # The streams whose workers owe a response to a lease, each with its deadline, in the order of their leases.
        self._unconfirmed: OrderedDict[Stream, float] = OrderedDict()
        # The current plan's bounds for the streams that must leave credit to their `pooled` or their `whole`.
        self._caps: dict[Stream, int] = {}
        # The streams that it must skip, because their bound is 0, or it leases for their `pooled` or their `whole`.
        self._skipped: set[Stream] = set()
        # The groups of each queue, by their queues, handlers and pooling. No group is empty.
        self._groups: dict[str, dict[tuple[tuple[str, ...], HandlerSet, Pooling], Group]] = {}
        # The groups that may have both a ready execution and an available stream, as an ordered set.
        self._awake: dict[Group, None] = {}
        # The open streams whose `slots` the replicated state may lack, as an ordered set.
        self._resized: dict[Stream, None] = {}
        # A failed SetSlots is not repeated before this time.
        self._resize_from_s = -math.inf
        # The number of the latest plan.
        self._plans = 0
        # The groups that the latest plan with leases has asked for.
        self._asked: list[Group] = []
        # The number of due jobs that are being created; see `expect`.
        self._expected = 0
        # Their pools, which are noted only while some worker is ejected.
        self._coming: set[HandlerPool] = set()
        self._is_stopped = False
        # Set by the engine while full disks suspend all leasing.
        self.is_suspended = False
        # The size of each lease that an open stream is sending in fragments.
        self._sending_bytes: dict[Stream, int] = {}
        # The sum of the streams' capacities. It is this node's weight when the leader assigns shards.
        self.capacity = 0
        # When the streams were last reviewed.
        self._reviewed_s = clock.monotonic()
        # The time since which every plan has had to leave out streams for which executions were ready.
        self._full_since_s = math.inf
        # How many executions the latest plan was likely to get, and how many it has got.
        self._likely = self.granted = 0
        # Set by `plan`: since when any of its streams has waited for a place in a round.
        self.awaited_since_s = math.inf
        # Also set by `plan`: when to plan again even if nothing changes.
        self.due_s = math.inf

    @property
    def stream_count(self) -> int:
        return len(self._streams)

    @property
    def may_have_work(self) -> bool:
        return bool(self._expected or self._resized or self._awake_groups())

    @property
    def is_full(self) -> bool:
        """Whether the latest plan has left out streams for lack of room, and has got most of what it asked for."""
        return self._full_since_s < math.inf and 2 * self.granted >= self._likely

    def worker_slots(self) -> report_pb2.WorkerSlots:
        """Returns what the streams' credit has shown about the size of their workers."""
        streams = sorted(self._streams.values(), key=attrgetter("most_free"))
        return report_pb2.WorkerSlots(
            most_free={one.session: one.most_free for one in streams if one.most_free},
            prefetching=[one.session for one in streams if one.has_prefetched],
        )

    def open(
        self,
        stream_id: int,
        session: int,
        queues: Sequence[str],
        on_leased: Callable[[Leased], None],
        handlers: frozenset[str] = frozenset(),
        *,
        uses_exchanges: bool = True,
        takes_large: bool = False,
        pool: tuple[SlotPool, Callable[[Leased], None]] | None = None,
    ) -> None:
        """Adds a stream, which has no credit yet. `handlers` are the names from the worker's Hello.

        `pool` is the Hello's slot pool, with the function that delivers its leases.
        """
        stream = Stream(
            session, tuple(dict.fromkeys(queues)), uses_exchanges, on_leased, handlers, takes_large=takes_large
        )
        if pool:
            stream.unnamed_pool, on_pooled = pool
            stream.pooled = Stream(session, stream.queues, uses_exchanges, on_pooled, frozenset(), whole=stream)
        self._streams[stream_id] = self._newest_by_session[session] = stream
        self._placement.note_present(session)
        self._place(stream)

    def close(self, stream_id: int) -> None:
        """Removes a stream. If a round in flight still grants it executions, they are released at once."""
        if stream := self._streams.pop(stream_id, None):
            self.capacity -= stream.capacity
            stream.on_leased = None
            self._sending_bytes.pop(stream, None)
            self._resized.pop(stream, None)
            self._unconfirmed.pop(stream, None)
            self._leave_group(stream)
            if pool := stream.pooled:
                self._leave_group(pool)
                pool.on_leased = stream.pooled = None
            if self._newest_by_session.get(stream.session) is stream:
                del self._newest_by_session[stream.session]
                self._placement.note_absent(stream.session, self._clock.monotonic())

    def credit(
        self,
        stream_id: int,
        total: int,
        prefetch: int = 0,
        *,
        withdraw: bool = False,
        slots: int | None = None,
        pool: tuple[int, int] = (0, 0),
    ) -> None:
        """Applies a Credit message (worker.proto). A lease that is in flight is delivered even after a withdrawal.

        `pool` has its `pool_total` and `pool_prefetch`.
        """
        if stream := self._streams.get(stream_id):
            stream.credit_total = min(stream.credit_total, total) if withdraw else max(stream.credit_total, total)
            stream.prefetch, stream.had_only_long = prefetch, False
            stream.has_prefetched |= prefetch > 0
            if not withdraw:
                stream.most_free = max(stream.most_free, total - stream.granted - prefetch)
            self._note_slots(stream, slots)
            unused = stream.credit_total - stream.granted
            stream.is_home = unused > 1 or slots == unused == 1 or (stream.is_home and not withdraw)
            if stream.pooled:
                stream.pooled.credit_total, stream.pooled.prefetch = pool
            grown = max(0, min(stream.credit_total - stream.granted, MAX_FREE_CREDIT) - stream.capacity)
            stream.capacity += grown
            self.capacity += grown
            self._update_availability(stream)

    def _note_slots(self, stream: Stream, stated: int | None) -> None:
        # Workers without exchanges do not say what is prefetch, but begin without any.
        if stated is None and (stream.states_slots or (stream.granted and not stream.uses_exchanges)):
            return
        slots = min(stream.most_free if stated is None else stated, SESSION_SLOTS_MAX)
        if slots != stream.slots or (
            stated is not None and slots != self._machine.occupancy.slots.get(stream.session, 0)
        ):
            stream.slots, stream.states_slots = slots, stated is not None
            self._resized[stream] = None

    def await_response(self, stream_id: int, within_s: float) -> None:
        """Stops leasing for a stream unless `note_response` is called in time, and then until it is called."""
        if stream := self._streams.get(stream_id):
            self._unconfirmed.setdefault(stream, self._clock.monotonic() + within_s)

    def note_response(self, stream_id: int) -> None:
        if stream := self._streams.get(stream_id):
            self._unconfirmed.pop(stream, None)
            stream.heard_for_plan = self._plans + 1
            if stream.is_silent:
                stream.is_silent = False
                self._update_availability(stream)

    def note_absent(self, sessions: Collection[int]) -> None:
        """Stops leasing for the streams of sessions that have become absent, until each sends a message."""
        absent = set(sessions)
        for stream in self._streams.values():
            if stream.session in absent:
                stream.is_silent = True
                self._update_availability(stream)

    def _find_silent(self, now_s: float) -> None:
        while self._unconfirmed and next(iter(self._unconfirmed.values())) <= now_s:
            stream, _ = self._unconfirmed.popitem(last=False)
            stream.is_silent = True
            self._update_availability(stream)

    def limit_size(self, stream_id: int, executions: int, size_bytes: int) -> None:
        """Bounds the stream's next lease. With 0 executions, nothing is leased."""
        if stream := self._streams.get(stream_id):
            stream.size_limit, stream.bytes_limit = min(executions, LEASE_LIMIT), size_bytes
            self._update_availability(stream)

    def note_sending(self, stream_id: int, size_bytes: int) -> None:
        """Records the size of a lease that is sent in fragments, and 0 at its end. No lease may overtake it."""
        if stream := self._streams.get(stream_id):
            if size_bytes:
                self._sending_bytes[stream] = size_bytes
            else:
                del self._sending_bytes[stream]
            self._update_availability(stream)

    def stop(self) -> None:
        """Ends all leasing, when the node begins to drain."""
        self._is_stopped = True

    def expect(self, creates: command_pb2.CreateMany) -> None:
        """Lets the next round lease the due jobs of the creates that precede it.

        Such a job then starts after one log entry instead of two. If it is not created after all, the extra commands
        are harmless.
        """
        if not any(group.available for groups in self._groups.values() for group in groups.values()):
            return
        now_ms = self._clock.wall_ms()
        due = [
            one
            for one in creates.requests[:]
            if not (one.schedule or (job := one.job).upstreams or job.due_ms > now_ms)
        ]
        for settings, count in Counter([profile_rows.split(one.profile)[0] for one in due]).items():
            profile = command_pb2.Profile.FromString(settings)
            queue, handler, namespace = profile.queue, profile.handler, profile.namespace
            if self._machine.ready_by_queue.get(queue, 0) >= READY_ENOUGH or not self._machine.served_queues():
                continue
            self._expected += count
            if self._machine.ejections:
                self._coming.add(HandlerPool(queue, handler))
            groups = self._groups.get(queue, {}).values()
            if able := [one for one in groups if one.available and one.handlers.takes(handler, namespace)]:
                group = min(able, key=attrgetter("served_s"))
                group.expected += count
                group.expected_names.add((queue, handler))
                self._awake[group] = None

    def has_backlog(self) -> bool:
        """Whether executions are left that the streams of the latest leases could have run."""
        return any(self._machine.leasable(queue, group.handlers) for group in self._asked for queue in group.queues)

    def plan_slots(self) -> list[Proposal]:
        """Returns the command that records changed numbers of slots, if there are any. It precedes the leases."""
        if not self._resized or self._is_stopped or self._clock.monotonic() < self._resize_from_s:
            return []
        streams, self._resized = self._resized, {}

        def on_result(result: Result) -> None:
            if not isinstance(result, Done):
                self._resize_from_s = self._clock.monotonic() + REFILL_WAIT_S
                self._resized |= {one: None for one in streams if one.on_leased is not None}

        command = command_pb2.Command()
        for one in streams:
            command.set_slots.sessions.add(session=one.session, slots=one.slots, is_lower_bound=not one.states_slots)
        return [Proposal(command, len(streams), on_result)]

    def plan(self, limit: int = LEASE_LIMIT, unpaced_limit: int = LEASE_LIMIT, slowdown: float = 1.0) -> list[Proposal]:
        """Returns the next round's leases. The groups are served round-robin, which matters under a common limit.

        The arguments come from pacing.py.
        """
        self.due_s = math.inf
        if self._is_stopped or self.is_suspended:
            self._full_since_s = math.inf
            return []
        self.awaited_since_s = now_s = self._clock.monotonic()
        self._plans += 1
        self._review(now_s)
        self._find_silent(now_s)
        if not ((groups := self._awake_groups()) or self._machine.ejections):
            self._likely = self.granted = self._expected = 0
            self._full_since_s = math.inf
            return []
        self._placement.planned.clear()
        self._placement.tokens_per_lease = slowdown
        proposals: list[Proposal] = []
        asked: list[Group] = []
        # By queue: the executions that this plan is likely to get. Other groups do not ask for the same ones.
        claimed: dict[str, int] = {}
        room, retries = _Room(limit, unpaced_limit), 0
        if not self.is_full:
            # Any streams that the previous plan left out have waited for a limit, and not for this node.
            self._full_since_s = math.inf
        self._caps = lease_caps(self._machine, groups, now_s)
        self._skipped = {stream for stream, cap in self._caps.items() if not cap}
        with_free_slots = self._with_free_slots(groups) if len(groups) > 1 else {}
        for group in groups:
            is_retry = group.emptied_s > max(group.served_s, now_s - _RETRY_WITHIN_S) and not group.expected
            if is_retry and retries == RETRIES_AT_ONCE:
                continue
            by_queue = {queue: self._leasable(group, queue, claimed.get(queue, 0), now_s) for queue in group.queues}
            coming, group.expected = group.expected, 0
            names, group.expected_names = group.expected_names, set()
            if not (wanted := min(sum(by_queue.values()) + coming, group.guess)):
                self._end_wait_if_done(group)
                continue
            if self._machine.ejections and self._leaves_probe(group, now_s):
                continue
            if room.total <= 0 or len(proposals) >= COMMANDS_AT_ONCE:
                room.is_full = True
                break
            # Unless there is plenty, no group prefetches what another could start at once.
            has_rival = any(other is not group for queue in group.queues for other in with_free_slots.get(queue, ()))
            division = self._divide(group, self._work(group, by_queue, wanted, coming, names), now_s)
            group.has_rivals = division.has_rivals
            may_prefetch = wanted > LEASE_LIMIT or not (has_rival or division.has_rivals)
            if shares := self._choose(group, division, wanted, room, may_prefetch=may_prefetch):
                likely = min(wanted, sum(shares.values()))
                self._note_waits(group, shares)
                proposals.append(self._command(group, shares, likely, division))
                asked.append(group)
                room.total -= likely
                retries += is_retry
                claimed.update({queue: claimed.get(queue, 0) + min(likely, n) for queue, n in by_queue.items()})
            elif division.has_rivals:
                group.yielded_s = now_s
                self.due_s = min(self.due_s, now_s + EMPTY_WAIT_S)
        if self._machine.ejections:
            self._plan_ejected(groups, proposals, claimed, now_s)
        self._likely, self.granted = limit - room.total, 0
        self._full_since_s = min(self._full_since_s, now_s) if room.is_full else math.inf
        self._asked = asked or self._asked
        self._expected = 0
        return proposals

    def _leaves_probe(self, group: Group, now_s: float) -> bool:
        if (until_s := self._overdue_probes.left_until_s(group, self._coming, now_s)) > now_s:
            self.due_s = min(self.due_s, until_s)
        return until_s > now_s

    def _plan_ejected(
        self, groups: Sequence[Group], proposals: list[Proposal], claimed: dict[str, int], now_s: float
    ) -> None:
        """Adds the leases of ejected workers: before the planned leases if `due_probe` says so, else after them."""
        machine, coming, self._coming = self._machine, self._coming, set()
        ejected = {one: group for group in groups for one in group.available if one.session in machine.ejections}
        if len(ejected) > ejected_streams.EXAMINED_AT_ONCE:
            self.due_s = min(self.due_s, now_s + REFILL_WAIT_S)
        examined = sorted(ejected, key=attrgetter("examined_s"))[: ejected_streams.EXAMINED_AT_ONCE]
        for stream in sorted(examined, key=lambda one: one.apart.served_s if one.apart else -math.inf):
            stream.examined_s = now_s
            if stream in self._skipped:
                continue
            joined = ejected[stream]
            group = stream.apart = stream.apart or Group(stream.queues, joined.handlers)
            is_due = partial(self._is_due, group, now_s=now_s)
            pool, goes_first = ejected_streams.due_probe(machine, stream.session, joined, coming, is_due)
            if pool:
                # A probe is one execution, whatever the limit.
                queues, limit = [pool.queue], max(1, stream.free_slots)
            elif (
                not joined.has_rivals
                and (wanted := ejected_streams.leftover(machine, stream.session, joined, claimed, is_due))
                and is_due(0)
            ):
                queues, limit = [*group.next_queues()], min(wanted, stream.limit)
                claimed.update({queue: claimed.get(queue, 0) + limit for queue in queues})
            else:
                continue
            many = command_pb2.LeaseMany(queues=queues, payload_bytes_limit=PAYLOAD_BYTES_LIMIT, pooling=joined.pooling)
            self._add_share(many, stream, limit).probe = pool.handler if pool else ""
            deliver = partial(self._deliver, group, [stream], limit)
            proposals.insert(
                0 if goes_first else len(proposals), Proposal(command_pb2.Command(lease_many=many), limit, deliver)
            )

    def _work(
        self, group: Group, by_queue: Mapping[str, int], wanted: int, coming: int, names: set[tuple[str, str]]
    ) -> Work:
        queues = [*{queue for queue, count in by_queue.items() if count} | {queue for queue, _ in names}]
        likely = most = wanted
        if group.admitted:
            # A refill, or the round's own results, may free more of a limit than is leasable now.
            ready = sum(self._machine.ready_by_queue.get(queue, 0) for queue in group.queues)
            most = max(wanted, min(ready + coming, _GUESS_GROWTH * group.admitted))
            likely = min(wanted, group.admitted + coming)
        return Work(queues, {handler for _, handler in names}, likely, most)

    def _divide(self, group: Group, work: Work, now_s: float) -> Division:
        if group.waiting_since_s == math.inf:
            group.waiting_since_s, group.waiting_since_index = now_s, self._machine.applied_index
            group.leases_in_wait = 0
        return self._placement.divide(group, self._admitted(group, now_s), work, now_s)

    def _end_wait_if_done(self, group: Group) -> None:
        """Ends the group's wait, unless executions are leasable or a rate limit has refilled."""
        machine = self._machine
        for queue in filter(machine.ready_by_queue.get, group.queues):
            if machine.leasable(queue, group.handlers):
                return
            refill_ms = machine.refill_ms(queue, group.handlers)
            if refill_ms is not None and refill_ms <= max(self._clock.wall_ms(), machine.now_ms):
                return
        group.waiting_since_s, group.has_rivals = math.inf, False

    def _has_throttled(self, group: Group) -> bool:
        """Whether one of the group's queues has ready executions for its handlers, but none that is leasable."""
        machine, handlers = self._machine, group.handlers
        return any(
            not machine.leasable(queue, handlers)
            and any(map(handlers.__contains__, machine.ready_handlers(queue, handlers.namespace)))
            for queue in filter(machine.ready_by_queue.get, group.queues)
        )

    def _note_waits(self, group: Group, streams: Iterable[Stream]) -> None:
        since_s = min(map(group.available.__getitem__, streams))
        self.awaited_since_s = min(self.awaited_since_s, max(since_s, self._full_since_s))

    def _awake_groups(self) -> list[Group]:
        for queue in self._machine.take_filled_queues():
            self._awake.update(dict.fromkeys(self._groups.get(queue, {}).values()))
        if not self._awake:
            return []
        ready = self._machine.ready_by_queue
        awake = [one for one in self._awake if one.available and (one.expected or any(map(ready.get, one.queues)))]
        for group in self._awake.keys() - awake if len(awake) < len(self._awake) else ():
            self._end_wait_if_done(group)
        self._awake = dict.fromkeys(awake)
        if self._sending_bytes and sum(self._sending_bytes.values()) >= MAX_SENDING_BYTES:
            receiving = {stream.group for stream in self._sending_bytes}
            awake = [one for one in awake if one not in receiving]
        return sorted(awake, key=attrgetter("served_s"))

    def _with_free_slots(self, groups: Sequence[Group]) -> dict[str, list[Group]]:
        """Returns, for each queue with several groups, those that could start one of its executions at once."""
        found: dict[str, list[Group]] = {}
        for group in groups:
            shared = [queue for queue in group.queues if len(self._groups[queue]) > 1]
            for queue in shared if shared and any(one.free_slots for one in self._in_pools(group)) else ():
                if self._machine.leasable(queue, group.handlers):
                    found.setdefault(queue, []).append(group)
        return found

    def _leasable(self, group: Group, queue: str, claimed: int, now_s: float) -> int:
        """Returns how many executions of a queue the group should ask for now."""
        machine = self._machine
        if (unclaimed := machine.ready_by_queue.get(queue, 0) - claimed) <= 0:
            return 0
        if count := machine.leasable(queue, group.handlers) + machine.suspects_for(queue, group.handlers):
            return min(count, unclaimed) if self._is_due(group, 0, now_s) else 0
        # Executions that wait for a rate limit count as leasable only after a lease has found that it has refilled.
        return int(self._is_due(group, machine.refill_ms(queue, group.handlers), now_s))

    def _is_due(self, group: Group, refill_ms: int | None, now_s: float) -> bool:
        """Whether to ask for executions that are leasable from this time on (0: now, None: unknown). Lowers `due_s`."""
        if refill_ms is None:
            return False
        due_s = max(group.emptied_s + (REFILL_WAIT_S if refill_ms else EMPTY_WAIT_S), group.yielded_s + EMPTY_WAIT_S)
        if refill_ms:
            due_s = max(due_s, now_s + (refill_ms - max(self._clock.wall_ms(), self._machine.now_ms)) / 1000)
        if due_s > now_s:
            self.due_s = min(self.due_s, due_s)
        return due_s <= now_s

    def _choose(
        self, group: Group, division: Division, wanted: int, room: _Room, *, may_prefetch: bool
    ) -> dict[Stream, int]:
        """Returns the streams' limits, as far as the round has room.

        Unless the work was divided, it takes them in turn, until their free slots cover `wanted`.
        """
        chosen: dict[Stream, int] = {}
        free_slots = total = 0
        counts, most = division.counts, min(room.total, group.fitting)
        for stream in self._in_turn(group) if counts is None else counts:
            if not (limit := counts[stream] if counts else stream.limit if may_prefetch else stream.free_slots):
                continue
            limit = min(limit, self._caps.get(stream, limit))
            if len(chosen) == STREAMS_AT_ONCE or (chosen and min(total + limit, wanted) > most):
                room.is_full |= total < wanted
                break
            if not stream.uses_exchanges:
                if room.unpaced <= 0:
                    room.is_full = True
                    continue
                room.unpaced -= min(limit, wanted)
            chosen[stream] = limit
            total += limit
            free_slots += min(stream.free_slots, limit)
            if free_slots >= wanted and not counts:
                break
        return chosen

    def _in_turn(self, group: Group) -> Iterable[Stream]:
        """Returns the admitted streams, longest waiting first. While rounds are full, two criteria come before that.

        Free slots go before mere prefetch. Then come the workers that this round responds to anyway, since their leases
        need no further message. Heartbeats bring each worker into that position.
        """
        streams = self._admitted(group, self._clock.monotonic())
        if self._full_since_s == math.inf:
            return streams
        return sorted(streams, key=lambda one: (not one.free_slots, (one.whole or one).heard_for_plan != self._plans))

    def _in_pools(self, group: Group) -> Iterable[Stream]:
        """Returns the available streams, without those of ejected workers."""
        ejected = self._machine.ejections
        return (one for one in group.available if one.session not in ejected) if ejected else group.available

    def _admitted(self, group: Group, now_s: float) -> Iterator[Stream]:
        """Yields the available streams whose sessions may lease now, given that suspects must run in isolation."""
        available = filterfalse(self._skipped.__contains__, self._in_pools(group))
        if not self._machine.has_suspects():
            yield from available
            return
        for stream in available:
            times_ms = (self._machine.leasable_from_ms(stream.session, queue) for queue in group.queues)
            if any(self._is_due(group, time_ms, now_s) for time_ms in times_ms):
                yield stream

    def _command(self, group: Group, shares: Mapping[Stream, int], likely: int, division: Division) -> Proposal:
        many = command_pb2.LeaseMany(
            queues=group.next_queues(),
            payload_bytes_limit=PAYLOAD_BYTES_LIMIT,
            pooling=group.pooling,
            moves_retries=True,
            leaves_retries=division.has_rivals and division.counts is not None,
        )
        if division.runner_up:
            shares = {**shares, division.runner_up: 0}
        for one, limit in shares.items():
            share = self._add_share(many, one, limit)
            if division.may_overlap:
                share.most_leased = self._machine.occupancy.leased.get(one.session, 0) + limit
        return Proposal(command_pb2.Command(lease_many=many), likely, partial(self._deliver, group, [*shares], likely))

    def _add_share(self, many: command_pb2.LeaseMany, stream: Stream, limit: int) -> command_pb2.LeaseShare:
        self._placement.planned[stream.session] = limit
        if sibling := stream.pooled or stream.whole:
            self._skipped.add(sibling)
        spare = min(stream.free_slots, self._caps.get(stream, LEASE_LIMIT)) - limit
        bytes_limit = (stream.whole or stream).bytes_limit
        return many.shares.add(
            session=stream.session, limit=limit, prefetch=max(0, -spare), spare=max(0, spare), bytes_limit=bytes_limit
        )

    def _deliver(self, group: Group, streams: Sequence[Stream], likely: int, result: Result) -> None:
        if leases := leases_in(result):
            group.served_s = self._clock.monotonic()
            group.note_sizes(leases.values())
            group.leases_in_wait += 1
        else:
            group.emptied_s = self._clock.monotonic()
        self.granted += (granted := sum(len(leased.executions) for leased in leases.values()))
        basis = granted if granted < likely else max(granted, group.guess)
        group.guess = max(_LEAST_GUESS, min(_GUESS_GROWTH * basis, sys.maxsize))
        group.admitted = max(granted, 1) if self._has_throttled(group) else 0
        self._end_wait_if_done(group)
        is_refused = result == LeasedMany({}) and any(self._machine.leasable(q, group.handlers) for q in group.queues)
        undelivered = []
        for position, stream in enumerate(streams):
            leased, whole = leases.get(position), stream.whole or stream
            if stream.on_leased is None:
                undelivered += [leased] if leased else []
                continue
            whole.had_only_long |= is_refused and not stream.free_slots
            if leased or not leases:
                # The stream has had its turn, and goes to the end of the line.
                group.available.pop(stream, None)
            if leased:
                stream.granted += len(leased.executions)
                if whole is not stream:
                    whole.granted += len(leased.executions)
                whole.had_large = has_large_payload(leased)
                stream.on_leased(leased)
            self._place(whole)
            self._update_availability(whole)
        self.release(undelivered)

    def release(self, undelivered: Sequence[Leased]) -> None:
        """Releases leases that reached no worker. If the command is lost, the workers' heartbeats end them later."""
        if undelivered:
            blocks = [
                command_pb2.LeasedBlock(token=one.token, executions=pack_ids(one.executions)) for one in undelivered
            ]
            ops = sum(len(one.executions) for one in undelivered)
            self._submit(command_pb2.Command(release=command_pb2.Release(blocks=blocks)), ops, _ignore)

    def _update_availability(self, stream: Stream) -> None:
        """Call it after each change to the stream's credit, limits or group."""
        if stream.pooled:
            self._update_availability(stream.pooled)
        if (group := stream.group) is None:
            return
        whole = stream.whole or stream
        if stream.limit > 0 and not whole.is_silent and whole not in self._sending_bytes:
            group.available.setdefault(stream, self._clock.monotonic())
            self._awake[group] = None
        else:
            group.available.pop(stream, None)

    def _review(self, now_s: float) -> None:
        if now_s - self._reviewed_s >= REVIEW_EVERY_S:
            self._reviewed_s = now_s
            self._placement.review()
            for stream in self._streams.values():
                self._place(stream)

    def _place(self, stream: Stream) -> None:
        """Puts an open stream into its group. If the state lacks its handlers, registers those first."""
        handlers = self._machine.handlers_of(stream.session)
        lacks_names = stream.unnamed and (handlers.all_but or not handlers.has_all(stream.unnamed))
        lacks_flag = stream.takes_large and not handlers.takes_large
        if lacks_names or lacks_flag or stream.unnamed_pool:
            self._leave_group(stream)
            self._name_handlers(stream)
            return
        stream.unnamed = frozenset()
        if stream.pooled is None:
            self._join_group(stream, handlers)
            return
        for part, pooling in ((stream, POOLING_UNPOOLED), (stream.pooled, POOLING_POOLED)):
            self._join_group(part, self._machine.occupancy.narrow(stream.session, handlers, pooling), pooling)

    def _join_group(self, stream: Stream, handlers: HandlerSet, pooling: "Pooling" = POOLING_UNSPECIFIED) -> None:
        if stream.group is not None and stream.group.handlers == handlers:
            return
        self._leave_group(stream)
        group = Group(stream.queues, handlers, pooling)
        for queue in stream.queues:
            group = self._groups.setdefault(queue, {}).setdefault((stream.queues, handlers, pooling), group)
        group.streams += 1
        stream.group = group
        self._update_availability(stream)

    def _leave_group(self, stream: Stream) -> None:
        if (group := stream.group) is None:
            return
        stream.group = None
        group.available.pop(stream, None)
        group.streams -= 1
        for queue in () if group.streams else group.queues:
            del self._groups[queue][group.queues, group.handlers, group.pooling]
            if not self._groups[queue]:
                del self._groups[queue]

    def _name_handlers(self, stream: Stream) -> None:
        def on_result(result: Result) -> None:
            if isinstance(result, Done):
                # If the state still lacks them, the session has ended, and no repeat would change that.
                stream.unnamed, stream.takes_large, stream.unnamed_pool = frozenset(), False, None
            if stream.on_leased is not None:
                self._place(stream)
            # Clearing the flag only now leaves a failed command to the next review, instead of a tight loop.
            stream.is_naming = False

        if not stream.is_naming:
            stream.is_naming = True
            named = command_pb2.NameHandlers(
                session=stream.session, handlers=sorted(stream.unnamed), slot_pool=stream.unnamed_pool
            )
            named.accepts_large_payloads = stream.takes_large
            self._submit(command_pb2.Command(name_handlers=named), 1, on_result)


def has_large_payload(leased: Leased) -> bool:
    return bool(leased.payloads) and max(map(len, leased.payloads)) > SMALL_PAYLOAD_MAX_BYTES


def leases_in(result: Result) -> Mapping[int, Leased]:
    """Returns the leases that a command has granted, by the position of their share."""
    return result.leases if isinstance(result, LeasedMany) else {}


def _ignore(_result: Result) -> None:
    """Discards a result that no caller waits for."""
