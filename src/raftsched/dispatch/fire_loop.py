"""The background loop that proposes Fire, the command that turns due jobs into ready executions.

Each node fires the shards of the due index that it owns, when the earliest row is due and the workers can use more
executions. Rows fire oldest first. While firing is behind, the rows that fire_ahead.py picks go before them.

The loop runs on the core thread. It sleeps until the next due time, or until an entry is applied.
"""

from collections.abc import Callable, Collection
from functools import partial

from raftsched.dispatch.fire_ahead import FireAhead
from raftsched.dispatch.pacing import Pacing
from raftsched.dispatch.ports import MachineViews, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.raft.ports import Clock
from raftsched.state.results import Fired, Result

# The most rows for one Fire. Fewer are fired if this many have taken too long (pacing.py).
FIRE_LIMIT = 2_000
# The limit after a Fire that has reached its own, and has left due rows behind. Fires and rounds alternate then, so it
# must exceed LEASE_LIMIT. Otherwise no backlog forms, and each worker gets its executions in more and smaller messages.
BURST_FIRE_LIMIT = 5_000
# Firing pauses once every worker group has this many executions to lease. More would not keep the workers any busier,
# and would only enlarge LMDB's working set.
READY_ENOUGH = 8_192
# The same bound for a queue with several lanes. It is far higher, because priorities and fairness apply only among
# ready executions: a job that has not fired cannot overtake the backlog of another lane.
READY_ENOUGH_SHARED = 1_000_000
# The wait after a Fire that fired nothing. That happens when a row is due by this node's clock but not yet by the
# replicated clock, which advances with each entry.
CLOCK_BEHIND_WAIT_S = 0.01
# The wait after a Fire that left nothing due, while every worker group has at least BACKLOG_FROM executions to lease,
# or there is none. Jobs with jitter come due one by one, and each would otherwise cost a command.
BACKLOG_WAIT_S = 0.05
BACKLOG_FROM = 1_000
# Retries come due one by one too, and without a backlog each would cost a Lease and an Ack as well. So after a Fire of
# retries alone, those that are due before the next multiple of this period wait for it, or for the next due job.
RETRY_PERIOD_MS = 50
# Firing counts as behind once the oldest row has been due this long. Other lanes' rows may then have to go first.
BEHIND_MS = 100


def let_create_fire(command: command_pb2.Command) -> None:
    """Has a command that creates jobs fire the due ones itself, within the same bound as this loop.

    The steps of a workflow are left to the loop, because the response shows them as they are before any has fired.
    """
    match command.WhichOneof("op"):
        case "create_many":
            command.create_many.fire_below = READY_ENOUGH
        case "create_jobs" if not command.create_jobs.nodes:
            command.create_jobs.fire_below = READY_ENOUGH
        case "spawn_children":
            command.spawn_children.create.fire_below = READY_ENOUGH
        case "set_cleanup" if command.set_cleanup.HasField("create"):
            command.set_cleanup.create.fire_below = READY_ENOUGH


class FireLoop:
    """Proposes Fire for this node's shards. `served_queues` returns the queues that have a live worker anywhere.

    It is used only on the core thread. Invariant: at most one ordinary Fire and one Fire ahead are in flight, and
    one call of `poll` has proposed both.
    """

    def __init__(
        self,
        *,
        node_id: int,
        machine: MachineViews,
        submit: Submit,
        clock: Clock,
        served_queues: Callable[[], Collection[str]],
        pacing: Pacing,
    ) -> None:
        self._pacing = pacing
        self._node_id = node_id
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._served_queues = served_queues
        # The number of Fires in flight.
        self._in_flight = 0
        # Whether the next Fire may use BURST_FIRE_LIMIT.
        self._is_in_burst = False
        # The monotonic time before which no ordinary Fire is proposed.
        self._not_before_s = 0.0
        # The monotonic time at which BACKLOG_WAIT_S ends. The wait applies only while the backlog lasts: a limited
        # tenant's executions, for example, count as leasable only until its one free slot is taken.
        self._backlog_wait_end_s = 0.0
        # The times at which due retries alone cause no Fire. The range has a start, since the clock may be set back.
        self._retry_wait_ms = range(0)
        # When that wait ends or a job is due, whichever is first, as of `_read_at_index`. None until it is needed.
        self._wake_ms: int | None = None
        # The owner of each shard, as last seen.
        self._owners: tuple[int, ...] = ()
        # The shards that this node owns.
        self._shards: list[int] = []
        # The earliest due time in those shards, as of the applied index `_read_at_index`. The index -1 forces a new
        # read.
        self._next_due_ms: int | None = None
        self._read_at_index = -1
        self._ahead = FireAhead(machine=machine, clock=clock)

    def poll(self) -> float | None:
        """Proposes the Fires that are due.

        Returns the seconds until the next call, or None to wait for an applied entry.
        """
        if self._in_flight:
            return None
        if (due_ms := self._due_ms()) is None and not self._ahead.is_active:
            return None
        now_ms = max(self._clock.wall_ms(), self._machine.now_ms)
        if due_ms is None or now_ms - due_ms < BEHIND_MS:
            if self._ahead.is_active:
                self._ahead.reset()
        elif (self._ahead.is_active or self._machine.has_full_lane) and self._served_queues():
            # The ordinary Fire follows in the same round. On a busy node every pass picks new rows, so a Fire that had
            # to wait for an empty pass would never reach the rows that the scan skips.
            if picked := self._ahead.scan(self._shards, now_ms, fire_runs=self._backlog_is_low()):
                self._fire_ahead(picked)
            elif self._ahead.is_scanning and self._ahead.backlogged_lanes_have(READY_ENOUGH):
                return 0.0
        if due_ms is None:
            return None
        now_s = self._clock.monotonic()
        wait_s = max((due_ms - now_ms) / 1000, self._not_before_s - now_s)
        if wait_s > 0:
            return wait_s
        if now_s < self._backlog_wait_end_s and self._all_workers_have_a_backlog():
            return self._backlog_wait_end_s - now_s
        if now_ms in self._retry_wait_ms:
            if self._wake_ms is None:
                self._wake_ms = self._machine.only_retries_before_ms(self._shards, self._retry_wait_ms.stop)
            if self._wake_ms > now_ms:
                return (self._wake_ms - now_ms) / 1000
        if not self._backlog_is_low():
            return self._ahead.wait_s if self._ahead.is_active else None
        self._in_flight += 1
        most = BURST_FIRE_LIMIT if self._is_in_burst else FIRE_LIMIT
        limit = self._pacing.fires.fitting(self._pacing.batch_s(now_s), most)
        fire = command_pb2.Fire(shards=self._shards, limit=limit)
        self._submit(command_pb2.Command(fire=fire), FIRE_LIMIT, partial(self._on_result, limit))
        return None

    def _fire_ahead(self, picked: list[bytes]) -> None:
        def on_result(result: Result) -> None:
            self._in_flight -= 1
            self._read_at_index = -1
            if isinstance(result, Fired):
                self._ahead.fired(picked, result.count)
            else:
                self._ahead.reset()

        self._in_flight += 1
        fire = command_pb2.Fire(ahead=b"".join(picked))
        self._submit(command_pb2.Command(fire=fire), len(picked), on_result)

    def _on_result(self, limit: int, result: Result) -> None:
        self._in_flight -= 1
        self._read_at_index = -1
        self._retry_wait_ms = range(0)
        self._pacing.fires.note(result.count if isinstance(result, Fired) else 0, self._pacing.entry_s)
        # A Fire that has spent its budget on single jobs has put the others back. A larger one would put back more.
        self._is_in_burst = isinstance(result, Fired) and result.more and result.count >= limit
        if not isinstance(result, Fired) or result.count == 0:
            self._not_before_s = self._clock.monotonic() + CLOCK_BEHIND_WAIT_S
        elif not result.more and self._all_workers_have_a_backlog():
            self._backlog_wait_end_s = self._clock.monotonic() + BACKLOG_WAIT_S
        elif not result.more and result.only_retries and (due_ms := self._due_ms()) is not None:
            end_ms = (self._machine.now_ms // RETRY_PERIOD_MS + 1) * RETRY_PERIOD_MS
            if due_ms < end_ms:
                self._retry_wait_ms = range(self._machine.now_ms, end_ms)

    def _all_workers_have_a_backlog(self) -> bool:
        return all(
            self._machine.leasable(queue, handlers) >= BACKLOG_FROM
            for queue in self._served_queues()
            for handlers in self._machine.worker_groups_of(queue)
        )

    def _due_ms(self) -> int | None:
        """Returns the earliest due time in this node's shards. It is read once for each applied entry."""
        owners = self._machine.shard_owners
        if owners is not self._owners:
            self._owners = owners
            self._shards = [shard for shard, owner in enumerate(owners) if owner == self._node_id]
            self._read_at_index = -1
            self._ahead.reset()
        if self._read_at_index != self._machine.applied_index:
            self._read_at_index, self._wake_ms = self._machine.applied_index, None
            self._next_due_ms = self._machine.next_due_ms(self._shards) if self._shards else None
        return self._next_due_ms

    def _backlog_is_low(self) -> bool:
        """Whether any worker group could use more ready executions. Those that the group cannot lease do not count.

        While no queue has a worker, returns whether all queues together have fewer than READY_ENOUGH ready executions.
        """
        served = self._served_queues()
        if not served:
            return sum(self._machine.ready_by_queue.values()) < READY_ENOUGH
        return any(
            self._machine.leasable(queue, handlers) < self._enough(queue)
            for queue in served
            for handlers in self._machine.worker_groups_of(queue)
        )

    def _enough(self, queue: str) -> int:
        return READY_ENOUGH_SHARED if self._machine.is_shared(queue) else READY_ENOUGH
