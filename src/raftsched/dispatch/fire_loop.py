"""Proposes Fire for the shards this node owns, when the next row is due and workers can use more.

Rows fire oldest first. While firing is behind, the picks of fire_ahead.py go first.

Driven by the next due time: it sleeps until then, or until something is applied. Runs on the core thread.
"""

from collections.abc import Callable, Collection

from raftsched.dispatch.fire_ahead import FireAhead
from raftsched.dispatch.ports import Clock, MachineViews, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Fired, Result

# Rows a command moves: enough to be batch-wise, little enough that an entry applies in some 10 ms.
FIRE_LIMIT = 2_000
# The limit after a light Fire. It takes no longer, and gives each lane a longer run of neighbours.
LIGHT_FIRE_LIMIT = 5_000
# More than this ready in every served queue serves nobody: it would only make LMDB's working set larger.
READY_ENOUGH = 8_192
# In a queue of several lanes, a job that is due later may have the next turn. Turns are dealt among ready executions.
READY_ENOUGH_SHARED = 1_000_000
# After a Fire that moved nothing: the replicated clock is behind this node's, and catches up with every entry.
CLOCK_BEHIND_WAIT_S = 0.01
# Fire is behind when the oldest row has been due for so long; then others' rows may have to go first.
BEHIND_MS = 100


class FireLoop:
    """`served_queues` gives the queues that some live worker of the cluster serves."""

    def __init__(
        self,
        *,
        node_id: int,
        machine: MachineViews,
        submit: Submit,
        clock: Clock,
        served_queues: Callable[[], Collection[str]],
    ) -> None:
        self._node_id = node_id
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._served_queues = served_queues
        self._in_flight = False
        self._was_light = False
        self._not_before_s = 0.0
        self._owners: tuple[int, ...] = ()
        self._shards: list[int] = []
        self._next_due_ms: int | None = None
        self._read_at_index = -1
        self._ahead = FireAhead(machine=machine, clock=clock)

    def step(self) -> float | None:
        """Proposes if it is time. Returns the seconds to the next call; None: when something applied."""
        if self._in_flight:
            return None
        due_ms = self._due_ms()
        now_ms = max(self._clock.wall_ms(), self._machine.now_ms)
        if due_ms is None or now_ms - due_ms < BEHIND_MS:
            if self._ahead.is_active:
                self._ahead.reset()
        elif (self._ahead.is_active or self._machine.has_full_lane) and self._served_queues():
            picked = self._ahead.look(self._shards, now_ms, fire_runs=self._backlog_is_low())
            if picked:
                self._fire_ahead(picked)
                return None
            if self._ahead.is_scanning and self._ahead.backlogged_lanes_have(READY_ENOUGH):
                return 0.0
        if due_ms is None:
            return None
        now_s = self._clock.monotonic()
        wait_s = max((due_ms - now_ms) / 1000, self._not_before_s - now_s)
        if wait_s > 0:
            return wait_s
        if not self._backlog_is_low():
            return self._ahead.wait_s if self._ahead.is_active else None
        self._in_flight = True
        fire = command_pb2.Fire(shards=self._shards, limit=LIGHT_FIRE_LIMIT if self._was_light else FIRE_LIMIT)
        self._submit(command_pb2.Command(fire=fire), FIRE_LIMIT, self._on_result)
        return None

    def _fire_ahead(self, picked: list[bytes]) -> None:
        def on_result(result: Result) -> None:
            self._in_flight = False
            self._read_at_index = -1
            if isinstance(result, Fired):
                self._ahead.fired(picked, result.count)
            else:
                self._ahead.reset()

        self._in_flight = True
        fire = command_pb2.Fire(ahead=b"".join(picked))
        self._submit(command_pb2.Command(fire=fire), len(picked), on_result)

    def _on_result(self, result: Result) -> None:
        self._in_flight = False
        self._read_at_index = -1
        self._was_light = isinstance(result, Fired) and result.more and result.is_light
        if not isinstance(result, Fired) or result.count == 0:
            self._not_before_s = self._clock.monotonic() + CLOCK_BEHIND_WAIT_S

    def _due_ms(self) -> int | None:
        """Earliest due row of this node's shards, looked up once per applied entry."""
        owners = self._machine.shard_owners
        if owners is not self._owners:
            self._owners = owners
            self._shards = [shard for shard, owner in enumerate(owners) if owner == self._node_id]
            self._read_at_index = -1
            self._ahead.reset()
        if self._read_at_index != self._machine.applied_index:
            self._read_at_index = self._machine.applied_index
            self._next_due_ms = self._machine.next_due_ms(self._shards) if self._shards else None
        return self._next_due_ms

    def _backlog_is_low(self) -> bool:
        """Whether any workers could use more. A backlog that they cannot lease must not hold up their work."""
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
