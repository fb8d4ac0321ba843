"""The background loop that proposes Lease commands for the workers that are connected to this node.

A worker grants its stream *credit*: the number of executions that it is willing to receive. The loop proposes a Lease
when a stream has unused credit and its queues have executions that it can run. The state machine then chooses the
executions. The loop runs on the core thread.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

from raftsched.dispatch.lease_pace import BYTES_PER_EXECUTION, message_bytes
from raftsched.dispatch.ports import Clock, MachineViews, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.handler_sets import HandlerSet
from raftsched.state.results import Leased, Result
from raftsched.store.id_columns import pack_ids

# The most executions that one Lease asks for: as many as it can get at the newest level (state/commands/lease.py).
LEASE_LIMIT = 4_000
# The most payload bytes in one Lease, since a lease reaches the worker as a single message.
PAYLOAD_BYTES_LIMIT = 16 << 20
# A Lease asks for as many executions as are expected to fill this much of its limit in bytes.
_FILL_FRACTION = 0.9
# A stream's unused credit counts only up to this number. Executions that wait inside one worker cannot be run by other,
# idle workers.
MAX_FREE_CREDIT = 10_000
# The wait after a Lease that got nothing although executions were ready, because another node was faster.
EMPTY_WAIT_S = 0.005
# The wait after a Lease came back empty, because another node took the execution that a rate limit had just admitted.
# It doubles with each such Lease, up to REFILL_WAIT_MAX_S.
REFILL_WAIT_S = 0.025
REFILL_WAIT_MAX_S = 0.4
# The node whose command made executions ready asks for them at once, and the other nodes wait this long. If all nodes
# asked at once, every Lease but one would be a wasted log entry.
OTHERS_FIRST_S = 0.02
# The other nodes do not wait if at least this many executions are ready.
ENOUGH_FOR_ALL = 1_000
# A stream whose worker could lease this many more executions has a backlog; see report_batcher.py.
BACKLOG_FROM = 1_000
# The most streams for which one step proposes a Lease in a worker group, and the most that one step reviews.
STREAMS_AT_ONCE = 200
# How often each stream is *reviewed*: its worker groups are updated from its session's handlers in the replicated
# state. Commands from other nodes can change those handlers.
REVIEW_EVERY_S = 1.0

# Delivers a granted lease to its stream. It is called on the core thread.
OnLeased = Callable[[Leased], None]


@dataclass(slots=True)
class _Stream:
    """The lease loop's record of one worker stream. Only `LeaseLoop` changes it.

    Invariant: `promised` is the number of executions granted to the stream so far, plus `asked`.
    """

    session: int
    queues: tuple[str, ...]
    on_leased: OnLeased
    # The handlers from the worker's Hello, its first message, until the replicated state is known to have them.
    unnamed: frozenset[str]
    # Whether the NameHandlers command that registers those handlers is in flight.
    is_naming: bool = False
    # The stream's group in each of its queues. Empty while its handlers are being registered, and after it closes.
    worker_groups: list["_WorkerGroup"] = field(default_factory=list)
    # The worker's credit as a running total: how many executions it accepts from the start of the stream.
    credit_total: int = 0
    # The part of `credit_total` that is used up.
    promised: int = 0
    # The limit of the Lease in flight, or 0 if there is none.
    asked: int = 0
    # The round-robin cursor over `queues`: the index of the queue that the next Lease names first.
    first_queue: int = 0
    # By queue: when a rate limit was next to refill, as of the proposal of the last Lease. If that Lease comes back
    # empty and the time has changed, another node took the execution.
    refills_ms: dict[str, int | None] = field(default_factory=dict)
    # The monotonic time before which no Lease is proposed, after one that came back empty.
    not_before_s: float = 0.0
    # The most unused credit that the stream has ever had, which estimates its worker's capacity.
    capacity: int = 0
    # The payload limit of the next Lease. It is 0 while the connection's bandwidth is used up (lease_pace.py).
    payload_bytes_limit: int = PAYLOAD_BYTES_LIMIT
    # The size of the latest lease's message, divided by its number of executions.
    bytes_per_execution: float = BYTES_PER_EXECUTION

    @property
    def free(self) -> int:
        return max(0, min(self.credit_total - self.promised, MAX_FREE_CREDIT))

    @property
    def lease_limit(self) -> int:
        """How many executions to ask for, so that their whole message is likely to fit into `payload_bytes_limit`.

        The state machine enforces that limit only for payloads, and must choose again if they exceed it.
        """
        fitting = _FILL_FRACTION * self.payload_bytes_limit / self.bytes_per_execution
        return min(self.free, LEASE_LIMIT, max(1, int(fitting)))


@dataclass(slots=True)
class _WorkerGroup:
    """This node's streams that serve one queue with the same handlers.

    A group may have ten thousand streams, so a step visits only a few of those in `available`.

    Invariant: `streams` counts the streams that list this group, and `asked` is the sum of their `asked`.
    """

    queue: str
    handlers: HandlerSet
    streams: int = 0
    # By stream id: the streams with unused credit, bandwidth and no Lease in flight. The last one served comes last.
    available: dict[int, _Stream] = field(default_factory=dict)
    # The executions that the Leases in flight ask for. A Lease that names several queues counts in full for each.
    asked: int = 0
    # The monotonic time from which this node asks for the group's ready executions; see OTHERS_FIRST_S. None while no
    # execution is known to be leasable.
    ask_from_s: float | None = None
    # While the group waits only for a rate limit: the earliest time of the next Lease, and the current backoff.
    refill_not_before_s: float = 0.0
    refill_wait_s: float = 0.0


class LeaseLoop:
    """Proposes Leases for this node's streams.

    Only the core thread uses it, and the worker streams post their calls to that thread.

    Invariant: each stream has at most one Lease in flight. Credit that arrives meanwhile goes into the next one.
    """

    def __init__(self, *, machine: MachineViews, submit: Submit, clock: Clock) -> None:
        self._machine = machine
        self._submit = submit
        self._clock = clock
        # The open streams, by stream id.
        self._streams: dict[int, _Stream] = {}
        # By queue and handlers; no group is empty. The last group served comes last, so that groups under a common
        # limit are served round-robin.
        self._worker_groups: dict[str, dict[HandlerSet, _WorkerGroup]] = {}
        # The queues that may have both a ready execution and an available stream, as an ordered set. `step` and
        # `applied` skip all other queues.
        self._awake: dict[str, None] = {}
        # The ids of the streams that the current review has yet to reach.
        self._unreviewed: deque[int] = deque()
        # The sum of the streams' capacities. It is this node's weight when the leader assigns shards.
        self.capacity = 0
        # When the latest review began. `_reviewed_level` is the cluster's level at that time; a change of level starts
        # a new review.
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
        """Adds a stream, which has no credit yet. `handlers` are the names from the worker's Hello."""
        stream = self._streams[stream_id] = _Stream(session, tuple(queues), on_leased, handlers)
        self._place(stream_id, stream)

    def close(self, stream_id: int) -> None:
        """Removes a stream. If a Lease in flight still grants it executions, they are released at once."""
        stream = self._streams.pop(stream_id, None)
        if stream is not None:
            self.capacity -= stream.capacity
            self._leave_worker_groups(stream_id, stream)

    def credit(self, stream_id: int, total: int) -> None:
        """Raises the stream's credit: the worker accepts `total` executions, counted from the start of the stream."""
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.credit_total = max(stream.credit_total, total)
            grown = max(0, stream.free - stream.capacity)
            stream.capacity += grown
            self.capacity += grown
            self._update_availability(stream_id, stream)

    def withdraw(self, stream_id: int, total: int) -> None:
        """Lowers the stream's credit to `total`. A Lease that is in flight is still delivered."""
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.credit_total = min(stream.credit_total, total)
            self._update_availability(stream_id, stream)

    def limit_payloads(self, stream_id: int, free_bytes: int) -> None:
        """Sets the most payload bytes for the stream's next Lease. At 0, nothing is leased."""
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.payload_bytes_limit = min(free_bytes, PAYLOAD_BYTES_LIMIT)
            self._update_availability(stream_id, stream)

    def has_backlog(self, stream_id: int) -> bool:
        """Whether many executions wait for an open stream's worker. Those that wait for a limit do not count."""
        worker_groups = self._streams[stream_id].worker_groups
        return sum(self._machine.leasable(one.queue, one.handlers) for one in worker_groups) >= BACKLOG_FROM

    def stop(self) -> None:
        """Withdraws the credit of all streams, when the node begins to drain."""
        self.capacity = 0
        for stream_id, stream in self._streams.items():
            stream.credit_total = stream.capacity = 0
            self._update_availability(stream_id, stream)

    def applied(self, *, own: bool) -> None:
        """Notes which worker groups now have executions to lease. Call it after each applied entry.

        `own` is True if this node's commands in the entry may have made executions ready; see OTHERS_FIRST_S.
        """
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
        """Proposes Leases for executions that no Lease in flight covers.

        Returns the seconds until the next call, or None.
        """
        self._review()
        ready = self._machine.ready_by_queue
        waits_s = [0.0] if self._unreviewed else []
        for queue in self._awake_queues():
            worker_groups = list(self._worker_groups[queue].values())
            # Several worker groups may have a handler in common. `unclaimed` counts the queue's ready executions that
            # no Lease in flight is likely to get, so that the groups do not all ask for the same execution.
            unclaimed = ready[queue] - sum(map(self._claimed, worker_groups))
            for worker_group in worker_groups:
                if worker_group.available and unclaimed > 0:
                    unclaimed += self._claimed(worker_group)
                    self._ask(worker_group, waits_s)
                    unclaimed -= self._claimed(worker_group)
        return min(waits_s, default=None)

    def lease_for(self, queue: str, handler: str, namespace: str) -> Callable[[], None] | None:
        """Returns a function that proposes a Lease of one execution for a stream that could take it.

        Returns None if there is no such stream, and also while the cluster has any suspect.
        """
        if self._machine.has_suspects():
            # A *suspect*, an execution that may have crashed its workers, may have to run alone. A session that waits
            # for its leases to end for that purpose must get no other work, and only `step` checks for that.
            return None
        for worker_group in self._worker_groups.get(queue, {}).values():
            if worker_group.available and worker_group.handlers.takes(handler, namespace):
                return partial(self._lease, *next(iter(worker_group.available.items())), 1)
        return None

    def _awake_queues(self) -> list[str]:
        """Returns `_awake`, after adding the newly non-empty queues and dropping those without work or credit."""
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
        """Puts an open stream into its worker groups. If the state lacks its handlers, registers those first."""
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
            # `is_naming` keeps a second NameHandlers command, which reports the worker's handlers, from being proposed.
            # It is cleared only after the stream has been assigned to its worker groups again (`_place`), so a failed
            # command is retried by the next periodic review of the streams, and not in a tight loop.
            stream.is_naming = False

        if not stream.is_naming:
            stream.is_naming = True
            named = command_pb2.NameHandlers(session=stream.session, handlers=sorted(stream.unnamed))
            self._submit(command_pb2.Command(name_handlers=named), 1, on_result)

    def _claimed(self, worker_group: _WorkerGroup) -> int:
        """Returns how many executions the group's Leases in flight are likely to get."""
        return (
            min(worker_group.asked, self._machine.leasable(worker_group.queue, worker_group.handlers))
            if worker_group.asked
            else 0
        )

    def _ask(self, worker_group: _WorkerGroup, waits_s: list[float]) -> None:
        """Proposes Leases for the executions that a group can run.

        Appends to `waits_s` the seconds until it should retry.
        """
        machine, now_s = self._machine, self._clock.monotonic()
        suspects = machine.suspects_for(worker_group.queue, worker_group.handlers)
        leasable = machine.leasable(worker_group.queue, worker_group.handlers) + suspects
        if leasable:
            wait_s = (worker_group.ask_from_s or 0.0) - now_s
        elif (refill_ms := machine.refill_ms(worker_group.queue, worker_group.handlers)) is not None:
            # The executions wait for a rate limit, and count as leasable only after a Lease has found that it has
            # refilled. A Lease is therefore proposed at the time of the refill, although nothing seems leasable.
            wait_s, leasable = self._refill_wait_s(worker_group, refill_ms), 1
        else:
            return
        if wait_s > 0:
            waits_s.append(wait_s)
            return
        candidates = self._admitted(worker_group, waits_s) if machine.has_suspects() else worker_group.available.items()
        streams, asked = [*islice(candidates, STREAMS_AT_ONCE)], worker_group.asked
        # The streams with the most credit go first, so that a few executions need only one Lease.
        for stream_id, stream in sorted(streams, key=lambda item: -item[1].free):
            if worker_group.asked >= leasable:
                return
            if stream.not_before_s > now_s:
                waits_s.append(stream.not_before_s - now_s)
            else:
                self._lease(stream_id, stream, stream.lease_limit)
        if len(streams) == STREAMS_AT_ONCE and asked < worker_group.asked < leasable:
            waits_s.append(0.0)

    def _admitted(self, worker_group: _WorkerGroup, waits_s: list[float]) -> Iterator[tuple[int, _Stream]]:
        """Yields the available streams whose sessions may lease now, given that suspects must run in isolation."""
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
        """Records the limit of the stream's Lease in flight (0: none), in the stream and in its groups."""
        for worker_group in stream.worker_groups:
            worker_group.asked += limit - stream.asked
        stream.asked = limit

    def _update_availability(self, stream_id: int, stream: _Stream) -> None:
        """Updates whether the stream is `available` in its groups.

        Call it after each change to its credit or groups.
        """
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
        # Each Lease lists the worker's queues starting from a different one. A Lease takes from them in order, so a
        # permanent backlog in a fixed first queue would starve the others.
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
                stream.bytes_per_execution = message_bytes(result) / granted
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
                # The Lease was proposed for the time at which a rate limit refills, and got nothing. The refill time is
                # unchanged, so no other node has used the refill: it is due by this node's clock, but not yet by the
                # replicated clock. The worker group waits for the difference.
                worker_group.refill_not_before_s = now_s + (refill_ms - self._machine.now_ms) / 1000
                continue
            worker_group.refill_wait_s = min(2 * worker_group.refill_wait_s or REFILL_WAIT_S, REFILL_WAIT_MAX_S)
            worker_group.refill_not_before_s = now_s + worker_group.refill_wait_s

    def release_undelivered(self, leased: Leased) -> None:
        """Releases a lease that reached no worker.

        If the command is lost, the lease is released later, because the worker's heartbeats do not list it.
        """
        block = command_pb2.LeasedBlock(token=leased.token, executions=pack_ids(leased.executions))
        release = command_pb2.Release(blocks=[block])
        self._submit(command_pb2.Command(release=release), len(leased.executions), _ignore)


def _ignore(_result: Result) -> None:
    """Discards the result of a Release, since no caller waits for it."""
