"""Turns the credits of this node's worker streams into Lease commands. Runs on the core thread."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

from raftsched.dispatch.ports import Clock, MachineViews, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.handler_sets import HandlerSet
from raftsched.state.results import Leased, Result
from raftsched.store.id_columns import pack_ids

# Executions a command leases: beyond this a batch gains nothing and a worker's loss costs more.
LEASE_LIMIT = 2_000
# A lease block becomes one message to the worker.
PAYLOAD_BYTES_LIMIT = 16 << 20
# The most executions that a stream gets at once, whatever its credit: nobody else can run a worker's hoard.
MAX_FREE_CREDIT = 10_000
# The wait after a Lease that got nothing although something was ready: another node was quicker.
EMPTY_WAIT_S = 0.005
# The wait after a Lease that lost a rate's refill to another node. It doubles each time, up to the longest.
REFILL_WAIT_S = 0.025
REFILL_WAIT_MAX_S = 0.4
# A node's own workers get first pick of the executions that its command made ready. If all nodes asked, every Lease but
# one would be a log entry for nothing.
OTHERS_FIRST_S = 0.02
# Other nodes ask at once if so many executions are ready.
ENOUGH_FOR_ALL = 1_000
# Streams that may ask for something of a queue, or are reviewed, in one step. The others follow in the next.
STREAMS_AT_ONCE = 200
# How often the handlers of all streams are compared with the state, which other nodes' commands change too.
REVIEW_EVERY_S = 1.0

# Called on the core thread with a stream's lease.
OnLeased = Callable[[Leased], None]


@dataclass(slots=True)
class _Stream:
    session: int
    queues: tuple[str, ...]
    on_leased: OnLeased
    # The handlers of its Hello, until the state has them; and whether NameHandlers is under way.
    unnamed: frozenset[str]
    is_naming: bool = False
    # One for each of its queues; none while it waits for its handlers to be named, or is closed.
    worker_groups: list["_WorkerGroup"] = field(default_factory=list)
    credit_total: int = 0
    # Sent, or asked for and not answered yet.
    promised: int = 0
    # Asked for; 0: no Lease is under way.
    asked: int = 0
    # The queue that the next Lease takes from first.
    first_queue: int = 0
    # By queue: the time of the rate's next refill, as of the last Lease.
    refills_ms: dict[str, int | None] = field(default_factory=dict)
    not_before_s: float = 0.0
    # The most credit that the stream ever had free, which is its worker's capacity.
    capacity: int = 0
    # For the next Lease; 0 while the worker's line is full.
    payload_bytes_limit: int = PAYLOAD_BYTES_LIMIT

    @property
    def free(self) -> int:
        return max(0, min(self.credit_total - self.promised, MAX_FREE_CREDIT))


@dataclass(slots=True)
class _WorkerGroup:
    """The streams that serve one queue with the same handlers. There may be ten thousand, so few are looked at."""

    queue: str
    handlers: HandlerSet
    streams: int = 0
    # Streams that have room and no Lease under way; the last one served comes last.
    available: dict[int, _Stream] = field(default_factory=dict)
    # Executions asked for by Lease commands in flight. A command that names several queues counts in full for each.
    asked: int = 0
    # The time from which this node asks for the leasable executions, if there are any.
    ask_from_s: float | None = None
    # While only a rate's next one can be leased: when it is asked for again, and after how long.
    refill_not_before_s: float = 0.0
    refill_wait_s: float = 0.0


class LeaseLoop:
    """One Lease under way per stream; credit that came in meanwhile goes into the next."""

    def __init__(self, *, machine: MachineViews, submit: Submit, clock: Clock) -> None:
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._streams: dict[int, _Stream] = {}
        # By queue and handlers. The last crew served comes last, so that crews under one limit take turns.
        self._worker_groups: dict[str, dict[HandlerSet, _WorkerGroup]] = {}
        # The queues that may have both something ready and a stream with room. Steps and entries look at no others.
        self._awake: dict[str, None] = {}
        self._unreviewed: deque[int] = deque()
        # Executions this node's workers can hold: its weight when shards are shared out.
        self.capacity = 0
        self._reviewed_s = clock.monotonic()
        self._reviewed_level = machine.level

    def open(
        self,
        stream_id: int,
        session: int,
        queues: Sequence[str],
        on_leased: OnLeased,
        handlers: frozenset[str] = frozenset(),
    ) -> None:
        """Adds a stream, without credit yet. `handlers` are those of its Hello."""
        stream = self._streams[stream_id] = _Stream(session, tuple(queues), on_leased, handlers)
        self._place(stream_id, stream)

    def close(self, stream_id: int) -> None:
        """Forgets a stream. A lease that is still granted to it is given back when it arrives."""
        stream = self._streams.pop(stream_id, None)
        if stream is not None:
            self.capacity -= stream.capacity
            self._leave_worker_groups(stream_id, stream)

    def credit(self, stream_id: int, total: int) -> None:
        """The stream may have been sent `total` executions since it began."""
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.credit_total = max(stream.credit_total, total)
            grown = max(0, stream.free - stream.capacity)
            stream.capacity += grown
            self.capacity += grown
            self._update_availability(stream_id, stream)

    def withdraw(self, stream_id: int, total: int) -> None:
        """Lowers the stream's credit to `total`. A Lease that is under way is still delivered."""
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.credit_total = min(stream.credit_total, total)
            self._update_availability(stream_id, stream)

    def limit_payloads(self, stream_id: int, free_bytes: int) -> None:
        """Limits the payloads of the stream's next Lease. With no room, nothing is leased."""
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.payload_bytes_limit = min(free_bytes, PAYLOAD_BYTES_LIMIT)
            self._update_availability(stream_id, stream)

    def stop(self) -> None:
        """Leases nothing more, for draining."""
        self.capacity = 0
        for stream_id, stream in self._streams.items():
            stream.credit_total = stream.capacity = 0
            self._update_availability(stream_id, stream)

    def applied(self, *, own: bool) -> None:
        """An entry has been applied. `own`: this node's commands may have made its executions ready."""
        now_s = self._clock.monotonic()
        for queue in self._awake_queues():
            for worker_group in self._worker_groups[queue].values():
                leasable = self._machine.leasable(queue, worker_group.handlers)
                if not leasable:
                    worker_group.ask_from_s = None
                elif worker_group.ask_from_s is None:
                    is_first = own or leasable >= ENOUGH_FOR_ALL
                    worker_group.ask_from_s = now_s if is_first else now_s + OTHERS_FIRST_S

    def step(self) -> float | None:
        """Proposes Leases for ready executions that nobody has asked for yet. Returns as FireLoop.step."""
        self._review()
        ready = self._machine.ready_by_queue
        waits_s = [0.0] if self._unreviewed else []
        for queue in self._awake_queues():
            worker_groups = list(self._worker_groups[queue].values())
            # Crews may have handlers in common: one execution is not asked for by all of them.
            unclaimed = ready[queue] - sum(map(self._claimed, worker_groups))
            for worker_group in worker_groups:
                if worker_group.available and unclaimed > 0:
                    unclaimed += self._claimed(worker_group)
                    self._ask(worker_group, waits_s)
                    unclaimed -= self._claimed(worker_group)
        return min(waits_s, default=None)

    def lease_for(self, queue: str, handler: str, namespace: str) -> Callable[[], None] | None:
        """A call that asks for one execution before it is ready; None if no stream that can run it has room."""
        if self._machine.has_suspects():
            # A session may have to run empty for a suspect of another queue.
            return None
        for worker_group in self._worker_groups.get(queue, {}).values():
            if worker_group.available and worker_group.handlers.takes(handler, namespace):
                return partial(self._lease, *next(iter(worker_group.available.items())), 1)
        return None

    def _awake_queues(self) -> list[str]:
        """Wakes the queues that have filled, and drops those with nothing to ask for. `_update_availability` wakes queues too."""
        for queue in self._machine.take_filled_queues():
            for worker_group in self._worker_groups.get(queue, {}).values():
                worker_group.ask_from_s = None
                self._awake[queue] = None
        ready = self._machine.ready_by_queue
        self._awake = {
            queue: None
            for queue in self._awake
            if ready.get(queue)
            and any(worker_group.available for worker_group in self._worker_groups.get(queue, {}).values())
        }
        return list(self._awake)

    def _review(self) -> None:
        now_s = self._clock.monotonic()
        is_due = now_s - self._reviewed_s >= REVIEW_EVERY_S and not self._unreviewed
        if is_due or self._reviewed_level != self._machine.level:
            self._reviewed_s, self._reviewed_level = now_s, self._machine.level
            self._unreviewed = deque(self._streams)
        for _ in range(min(len(self._unreviewed), STREAMS_AT_ONCE)):
            stream_id = self._unreviewed.popleft()
            if stream_id in self._streams:
                self._place(stream_id, self._streams[stream_id])

    def _place(self, stream_id: int, stream: _Stream) -> None:
        """Puts an open stream into the crews of its session's handlers, once the state has those of its Hello."""
        handlers = self._machine.handlers_of(stream.session)
        if stream.unnamed and self._machine.level >= levels.LEVEL_2:
            if handlers.all_but or not handlers.has_all(stream.unnamed):
                self._leave_worker_groups(stream_id, stream)
                self._name_handlers(stream_id, stream)
                return
            stream.unnamed = frozenset()
        if stream.worker_groups and stream.worker_groups[0].handlers == handlers:
            return
        self._leave_worker_groups(stream_id, stream)
        for queue in stream.queues:
            worker_group = self._worker_groups.setdefault(queue, {}).setdefault(handlers, _WorkerGroup(queue, handlers))
            worker_group.streams += 1
            worker_group.asked += stream.asked
            stream.worker_groups.append(worker_group)
        self._update_availability(stream_id, stream)

    def _leave_worker_groups(self, stream_id: int, stream: _Stream) -> None:
        for worker_group in stream.worker_groups:
            worker_group.available.pop(stream_id, None)
            worker_group.streams -= 1
            worker_group.asked -= stream.asked
            if not worker_group.streams:
                del self._worker_groups[worker_group.queue][worker_group.handlers]
            if not self._worker_groups[worker_group.queue]:
                del self._worker_groups[worker_group.queue]
        stream.worker_groups = []

    def _name_handlers(self, stream_id: int, stream: _Stream) -> None:
        def on_result(_result: Result) -> None:
            if self._streams.get(stream_id) is stream:
                self._place(stream_id, stream)
            # The flag is cleared after `_place`, so that a failure is proposed again only by the next review.
            stream.is_naming = False

        if not stream.is_naming:
            stream.is_naming = True
            named = command_pb2.NameHandlers(session=stream.session, handlers=sorted(stream.unnamed))
            self._submit(command_pb2.Command(name_handlers=named), 1, on_result)

    def _claimed(self, worker_group: _WorkerGroup) -> int:
        """How many executions the crew's Leases under way are likely to get."""
        return (
            min(worker_group.asked, self._machine.leasable(worker_group.queue, worker_group.handlers))
            if worker_group.asked
            else 0
        )

    def _ask(self, worker_group: _WorkerGroup, waits_s: list[float]) -> None:
        """Proposes Leases for the executions that a crew can run. Adds to `waits_s` when to look again."""
        machine, now_s = self._machine, self._clock.monotonic()
        suspects = machine.suspects_for(worker_group.queue, worker_group.handlers)
        leasable = machine.leasable(worker_group.queue, worker_group.handlers) + suspects
        if leasable:
            wait_s = (worker_group.ask_from_s or 0.0) - now_s
        elif (refill_ms := machine.refill_ms(worker_group.queue, worker_group.handlers)) is not None:
            # A rate's next execution is not known to be leasable before it is asked for.
            wait_s, leasable = self._refill_wait_s(worker_group, refill_ms), 1
        else:
            return
        if wait_s > 0:
            waits_s.append(wait_s)
            return
        candidates = self._admitted(worker_group, waits_s) if machine.has_suspects() else worker_group.available.items()
        streams, asked = [*islice(candidates, STREAMS_AT_ONCE)], worker_group.asked
        # The most room first; for a few executions the other streams need not ask too.
        for stream_id, stream in sorted(streams, key=lambda item: -item[1].free):
            if worker_group.asked >= leasable:
                return
            if stream.not_before_s > now_s:
                waits_s.append(stream.not_before_s - now_s)
            else:
                self._lease(stream_id, stream, min(stream.free, LEASE_LIMIT))
        if len(streams) == STREAMS_AT_ONCE and asked < worker_group.asked < leasable:
            waits_s.append(0.0)

    def _admitted(self, worker_group: _WorkerGroup, waits_s: list[float]) -> Iterator[tuple[int, _Stream]]:
        """The streams with room whose sessions get something now, by the rules for suspects."""
        for stream_id, stream in worker_group.available.items():
            from_ms = self._machine.leasable_from_ms(stream.session, worker_group.queue)
            if from_ms and (wait_s := self._refill_wait_s(worker_group, from_ms)) > 0:
                waits_s.append(wait_s)
            elif from_ms is not None:
                yield stream_id, stream

    def _refill_wait_s(self, worker_group: _WorkerGroup, refill_ms: int) -> float:
        refill_s = (refill_ms - max(self._clock.wall_ms(), self._machine.now_ms)) / 1000
        return max(refill_s, worker_group.refill_not_before_s - self._clock.monotonic())

    def _note_asked(self, stream: _Stream, limit: int) -> None:
        """The Lease under way of a stream asks for so many; 0: there is none."""
        for worker_group in stream.worker_groups:
            worker_group.asked += limit - stream.asked
        stream.asked = limit

    def _update_availability(self, stream_id: int, stream: _Stream) -> None:
        """Call after each change of a stream's credit or queues."""
        is_available = stream.free > 0 and stream.payload_bytes_limit > 0 and not stream.asked
        for worker_group in stream.worker_groups:
            if is_available:
                worker_group.available[stream_id] = stream
                self._awake[worker_group.queue] = None
            else:
                worker_group.available.pop(stream_id, None)

    def _lease(self, stream_id: int, stream: _Stream, limit: int) -> None:
        self._note_asked(stream, limit)
        stream.refills_ms = {
            worker_group.queue: self._machine.refill_ms(worker_group.queue, worker_group.handlers)
            for worker_group in stream.worker_groups
        }
        stream.promised += limit
        self._update_availability(stream_id, stream)
        # Queues come first in turn, or an endless backlog would leave nothing to the queues after it.
        queues = stream.queues[stream.first_queue :] + stream.queues[: stream.first_queue]
        stream.first_queue = (stream.first_queue + 1) % len(queues)
        lease = command_pb2.Lease(
            session=stream.session, queues=queues, limit=limit, payload_bytes_limit=stream.payload_bytes_limit
        )

        def on_result(result: Result) -> None:
            self._note_asked(stream, 0)
            granted = len(result.executions) if isinstance(result, Leased) else 0
            stream.promised -= limit - granted
            is_open = self._streams.get(stream_id) is stream
            if is_open:
                self._place(stream_id, stream)
                self._update_availability(stream_id, stream)
            if isinstance(result, Leased) and granted:
                for worker_group in stream.worker_groups:
                    worker_group.refill_wait_s = 0.0
                    self._worker_groups[worker_group.queue][worker_group.handlers] = self._worker_groups[
                        worker_group.queue
                    ].pop(worker_group.handlers)
                if is_open:
                    stream.on_leased(result)
                else:
                    self.release_undelivered(result)
            elif is_open:
                self._came_back_empty(stream)

        self._submit(command_pb2.Command(lease=lease), limit, on_result)

    def _came_back_empty(self, stream: _Stream) -> None:
        now_s = self._clock.monotonic()
        stream.not_before_s = now_s + EMPTY_WAIT_S
        for worker_group in stream.worker_groups:
            if self._machine.leasable(worker_group.queue, worker_group.handlers):
                continue
            asked_ms, refill_ms = (
                stream.refills_ms.get(worker_group.queue),
                self._machine.refill_ms(worker_group.queue, worker_group.handlers),
            )
            if refill_ms is not None and asked_ms in (None, refill_ms):
                # No other node was quicker: the replicated clock counts, and this node's clock is ahead of it.
                worker_group.refill_not_before_s = now_s + (refill_ms - self._machine.now_ms) / 1000
                continue
            worker_group.refill_wait_s = min(2 * worker_group.refill_wait_s or REFILL_WAIT_S, REFILL_WAIT_MAX_S)
            worker_group.refill_not_before_s = now_s + worker_group.refill_wait_s

    def release_undelivered(self, leased: Leased) -> None:
        """Releases a block that reached nobody. If this is lost, the next heartbeat's list of leases does it."""
        block = command_pb2.LeasedBlock(token=leased.token, executions=pack_ids(leased.executions))
        release = command_pb2.Release(blocks=[block])
        self._submit(command_pb2.Command(release=release), len(leased.executions), _ignore)


def _ignore(_result: Result) -> None:
    """A release is settled by the state machine; there is nobody left to tell."""
