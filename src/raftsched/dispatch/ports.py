"""The interfaces through which the background loops reach their node.

The node provides them, and tests replace them.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple, Protocol

from raftsched.internal.v1 import command_pb2
from raftsched.model.handler_sets import HandlerSet
from raftsched.state.commands.deadlines import Deferred
from raftsched.state.results import Result
from raftsched.state.rules.due_index.due_lanes import DueLanes
from raftsched.state.scheduler.occupancy import Occupancy
from raftsched.store.queues.circuit_rows import Circuit, HandlerPool
from raftsched.store.rows import SessionRow

OnResult = Callable[[Result], None]


class Proposal(NamedTuple):
    """The arguments of `Submit`, for a command that waits for a round."""

    command: command_pb2.Command
    ops: int
    on_result: OnResult


class MachineViews(Protocol):
    """The parts of state.machine.Machine that the loops read. That class documents each of them.

    Values are as of `applied_index`.
    """

    applied_index: int
    now_ms: int
    ready_by_queue: Mapping[str, int]
    total_ready: int
    shard_owners: tuple[int, ...]
    ejections: Mapping[int, Mapping[HandlerPool, Circuit]]
    sessions: Mapping[int, SessionRow]
    occupancy: Occupancy

    def next_due_ms(self, shards: Sequence[int]) -> int | None: ...

    def only_retries_before_ms(self, shards: Sequence[int], until_ms: int) -> int:
        """Returns a time, at most `until_ms`, before which no job of these shards is due."""

    def scan_due(self, shards: Sequence[int], start: bytes, until_ms: int, limit: int) -> DueLanes:
        """Returns up to `limit` due entries, from the position `start` up to `until_ms`, with their lanes."""

    def ready_since_ms(self, queue: str) -> int | None: ...

    def ready_in(self, lane: bytes) -> int:
        """Returns the number of ready executions in a lane."""

    def full_lanes(self) -> set[bytes]:
        """Returns the lanes that have at least `lanes.FULL` ready executions."""

    @property
    def has_full_lane(self) -> bool:
        """Whether any lane has a large backlog: at least FULL ready executions (state/scheduler/lanes.py)."""

    def take_filled_queues(self) -> Collection[str]:
        """Returns the queues that became non-empty since the last call."""

    def served_queues(self) -> Collection[str]: ...

    def worker_groups_of(self, queue: str) -> Sequence[HandlerSet]: ...

    def sessions_with(self, queue: str, handlers: HandlerSet) -> Collection[int]: ...

    def ready_handlers(self, queue: str, namespace: str, /) -> Collection[str]: ...

    def handlers_of(self, session: int) -> HandlerSet: ...

    def leasable(self, queue: str, handlers: HandlerSet) -> int: ...

    def highest_priority(self, queue: str, handlers: HandlerSet) -> int | None: ...

    def has_leases_of(self, command: command_pb2.Command) -> bool: ...

    def has_limits(self) -> bool: ...

    def has_suspects(self) -> bool: ...

    def suspects_for(self, queue: str, handlers: HandlerSet) -> int: ...

    def leasable_from_ms(self, session: int, queue: str) -> int | None: ...

    def is_shared(self, queue: str) -> bool:
        """Whether the queue may have had jobs of more than one lane."""

    def refill_ms(self, queue: str, handlers: HandlerSet) -> int | None:
        """Returns when the next rate limit that throttles a part of the queue refills, or None if there is none."""

    def next_deadline_ms(self, grace_ms: int = 0, deferred: Deferred = ..., /) -> int | None: ...


class Submit(Protocol):
    """Proposes a command from the core thread, and calls `on_result` once on that thread.

    `ops` is the command's size in operations, by which commands are batched into log entries.
    """

    def __call__(
        self, command: command_pb2.Command, ops: int, on_result: OnResult, *, timeout_s: float = 5.0
    ) -> None: ...
