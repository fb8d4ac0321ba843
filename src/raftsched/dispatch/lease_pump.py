"""Turns the credits of this node's worker streams into Lease commands. Runs on the core thread."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import islice

from raftsched.dispatch.ports import Clock, MachineViews, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased, Result
from raftsched.store.keys import pack_ids

# Executions a command leases: beyond this a batch gains nothing and a worker's loss costs more.
LEASE_LIMIT = 1_000
# A lease block becomes one message to the worker.
PAYLOAD_BYTES_LIMIT = 16 << 20
# Executions a stream is granted at once, whatever credit it gives: what a worker hoards nobody else can run.
MAX_FREE_CREDIT = 10_000
# After a Lease that got nothing although something was ready: another node was quicker.
EMPTY_WAIT_S = 0.005
# After one that a rate should have let through when another node was quicker. Twice as long after each further one, up
# to the longest.
REFILL_WAIT_S = 0.025
REFILL_WAIT_MAX_S = 0.4
# What another node's command made ready is for that node's workers first: if all asked, all but one of these Leases
# would be entries of the log for nothing.
OTHERS_FIRST_S = 0.02
# Unless there is enough for everybody.
ENOUGH_FOR_ALL = LEASE_LIMIT
# Streams that may ask for something of a queue in one step; the others' turn comes with the next.
STREAMS_AT_ONCE = 200

# Called on the core thread with what a stream was granted.
OnLeased = Callable[[Leased], None]


@dataclass(slots=True)
class _Stream:
    session: int
    queues: tuple[str, ...]
    on_leased: OnLeased
    credit_total: int = 0
    # Sent, or asked for and not answered yet.
    promised: int = 0
    # Asked for; 0: no Lease is under way.
    asked: int = 0
    # Which of its queues the next Lease takes from first.
    first_queue: int = 0
    # By queue, when a rate was to let the next one through when it was asked.
    refills_ms: dict[str, int | None] = field(default_factory=dict)
    not_before_s: float = 0.0
    # The most it ever had free: what its worker can hold.
    capacity: int = 0

    @property
    def free(self) -> int:
        return max(0, min(self.credit_total - self.promised, MAX_FREE_CREDIT))


@dataclass(slots=True)
class _Queue:
    """What is known of a queue without asking the streams that serve it, of which there may be ten thousand."""

    streams: int = 0
    # Those that have room and no Lease under way; who had the last one comes last.
    with_room: dict[int, _Stream] = field(default_factory=dict)
    # By all Leases under way. Each counts for every queue that it names.
    asked: int = 0


class LeasePump:
    """One Lease under way per stream; what came in meanwhile goes into the next."""

    def __init__(self, *, machine: MachineViews, submit: Submit, clock: Clock) -> None:
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._streams: dict[int, _Stream] = {}
        # Those that a stream serves.
        self._queues: dict[str, _Queue] = {}
        # Executions this node's workers can hold: its weight when shards are shared out.
        self.capacity = 0
        # Of queues in which only a rate's next one can be leased: when they are asked for again, and after how long.
        self._refill_not_before_s: dict[str, float] = {}
        self._refill_waits_s: dict[str, float] = {}
        # Of queues that have something to lease: from when on this node asks for it.
        self._ask_from_s: dict[str, float] = {}

    def open(self, stream_id: int, session: int, queues: Sequence[str], on_leased: OnLeased) -> None:
        """Adds a stream, without credit yet."""
        self._streams[stream_id] = _Stream(session, tuple(queues), on_leased)
        for queue in queues:
            self._queues.setdefault(queue, _Queue()).streams += 1

    def close(self, stream_id: int) -> None:
        """Forgets a stream. What is still granted to it is given back when it arrives."""
        stream = self._streams.pop(stream_id, None)
        if stream is None:
            return
        self.capacity -= stream.capacity
        self._note_asked(stream, 0)
        for name in stream.queues:
            queue = self._queues[name]
            queue.with_room.pop(stream_id, None)
            queue.streams -= 1
        for name in {name for name in stream.queues if not self._queues[name].streams}:
            del self._queues[name]
            for by_queue in (self._refill_not_before_s, self._refill_waits_s, self._ask_from_s):
                by_queue.pop(name, None)

    def credit(self, stream_id: int, total: int) -> None:
        """The stream may have been sent `total` executions since it began."""
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.credit_total = max(stream.credit_total, total)
            grown = max(0, stream.free - stream.capacity)
            stream.capacity += grown
            self.capacity += grown
            self._note_room(stream_id, stream)

    def withdraw(self, stream_id: int, total: int) -> None:
        """Lowers the stream's credit to `total`. A Lease that is under way is still delivered."""
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.credit_total = min(stream.credit_total, total)
            self._note_room(stream_id, stream)

    def stop(self) -> None:
        """Leases nothing more, for draining."""
        self.capacity = 0
        for stream_id, stream in self._streams.items():
            stream.credit_total = stream.capacity = 0
            self._note_room(stream_id, stream)

    def applied(self, *, own: bool) -> None:
        """An entry has been applied. `own`: what it made ready may be the doing of this node's commands."""
        now_s = self._clock.monotonic()
        ready = self._machine.ready_by_queue
        for queue in self._queues:
            leasable = self._machine.leasable(queue) if ready.get(queue) else 0
            if not leasable:
                self._ask_from_s.pop(queue, None)
            elif queue not in self._ask_from_s:
                is_first = own or leasable >= ENOUGH_FOR_ALL
                self._ask_from_s[queue] = now_s if is_first else now_s + OTHERS_FIRST_S

    def step(self) -> float | None:
        """Proposes Leases for what is ready and not asked for yet. Returns as FirePump.step."""
        ready = self._machine.ready_by_queue
        waits_s: list[float] = []
        for name, queue in self._queues.items():
            # Each worker may have a queue of its own: most of them are passed over.
            wait_s = self._queue_wait_s(name) if ready.get(name) and queue.with_room else None
            if wait_s == 0:
                wait_s = self._ask(name, queue)
            if wait_s is not None:
                waits_s.append(wait_s)
        return min(waits_s, default=None)

    def _ask(self, name: str, queue: _Queue) -> float | None:
        """Proposes Leases for what is ready in a queue. Returns as `step`."""
        now_s = self._clock.monotonic()
        # What a rate lets through again is not known to be leasable before it is asked for.
        leasable = max(self._machine.leasable(name), 1)
        waits_s: list[float] = []
        streams = [*islice(queue.with_room.items(), STREAMS_AT_ONCE)]
        # Who has the most room first; of a few that are ready the others need not ask too.
        for stream_id, stream in sorted(streams, key=lambda item: -item[1].free):
            if queue.asked >= leasable:
                return None
            if stream.not_before_s > now_s:
                waits_s.append(stream.not_before_s - now_s)
            else:
                self._lease(stream_id, stream, min(stream.free, LEASE_LIMIT))
        has_more = len(waits_s) < len(streams) == STREAMS_AT_ONCE and queue.asked < leasable
        return 0.0 if has_more else min(waits_s, default=None)

    def _note_asked(self, stream: _Stream, limit: int) -> None:
        """The Lease under way of a stream asks for so many; 0: there is none."""
        if limit != stream.asked:
            for name in stream.queues:
                self._queues[name].asked += limit - stream.asked
            stream.asked = limit

    def _note_room(self, stream_id: int, stream: _Stream) -> None:
        """After each change of what a stream may ask for."""
        has_room = stream.free > 0 and not stream.asked
        for name in stream.queues:
            if has_room:
                self._queues[name].with_room[stream_id] = stream
            else:
                self._queues[name].with_room.pop(stream_id, None)

    def _queue_wait_s(self, queue: str) -> float | None:
        """How long until something of a queue may be leased; None: not before something is applied."""
        if self._machine.leasable(queue):
            return max(0.0, self._ask_from_s.get(queue, 0.0) - self._clock.monotonic())
        refill_ms = self._machine.refill_ms(queue)
        if refill_ms is None:
            return None
        refill_s = (refill_ms - max(self._clock.wall_ms(), self._machine.now_ms)) / 1000
        return max(0.0, refill_s, self._refill_not_before_s.get(queue, 0.0) - self._clock.monotonic())

    def _lease(self, stream_id: int, stream: _Stream, limit: int) -> None:
        self._note_asked(stream, limit)
        stream.refills_ms = {queue: self._machine.refill_ms(queue) for queue in stream.queues}
        stream.promised += limit
        self._note_room(stream_id, stream)
        # In turn, or a queue with an endless backlog would leave nothing to those after it.
        queues = stream.queues[stream.first_queue :] + stream.queues[: stream.first_queue]
        stream.first_queue = (stream.first_queue + 1) % len(queues)
        lease = command_pb2.Lease(
            session=stream.session, queues=queues, limit=limit, payload_bytes_limit=PAYLOAD_BYTES_LIMIT
        )

        def on_result(result: Result) -> None:
            self._note_asked(stream, 0)
            granted = len(result.executions) if isinstance(result, Leased) else 0
            stream.promised -= limit - granted
            is_open = self._streams.get(stream_id) is stream
            if is_open:
                self._note_room(stream_id, stream)
            if isinstance(result, Leased) and granted:
                for queue in stream.queues:
                    self._refill_waits_s.pop(queue, None)
                if is_open:
                    stream.on_leased(result)
                else:
                    self.give_back(result)
            elif is_open:
                self._came_back_empty(stream)

        self._submit(command_pb2.Command(lease=lease), limit, on_result)

    def _came_back_empty(self, stream: _Stream) -> None:
        now_s = self._clock.monotonic()
        stream.not_before_s = now_s + EMPTY_WAIT_S
        for queue in stream.queues:
            if self._machine.leasable(queue):
                continue
            asked_ms, refill_ms = stream.refills_ms.get(queue), self._machine.refill_ms(queue)
            if refill_ms is not None and asked_ms in (None, refill_ms):
                # Nobody was quicker. It is the replicated clock that counts, and this node's is ahead of it.
                self._refill_not_before_s[queue] = now_s + (refill_ms - self._machine.now_ms) / 1000
                continue
            wait_s = min(2 * self._refill_waits_s.get(queue, REFILL_WAIT_S / 2), REFILL_WAIT_MAX_S)
            self._refill_waits_s[queue] = wait_s
            self._refill_not_before_s[queue] = now_s + wait_s

    def give_back(self, leased: Leased) -> None:
        """Releases a block that reached nobody. If this is lost, the next heartbeat's list of leases does it."""
        block = command_pb2.LeasedBlock(token=leased.token, executions=pack_ids(leased.executions))
        release = command_pb2.Release(blocks=[block])
        self._submit(command_pb2.Command(release=release), len(leased.executions), _ignore)


def _ignore(_result: Result) -> None:
    """A release is settled by the state machine; there is nobody left to tell."""
