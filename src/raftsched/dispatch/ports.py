"""The interface of pumps and worker streams to their node; node/core.py provides it."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Protocol

from raftsched.internal.v1 import command_pb2
from raftsched.model.handler_sets import HandlerSet
from raftsched.state.results import Result
from raftsched.state.rules.due_index.due_lanes import DueLanes

OnResult = Callable[[Result], None]


class MachineViews(Protocol):
    """The parts of state.machine.Machine that pumps read. Values are as of `applied_index`."""

    applied_index: int
    now_ms: int
    level: int
    ready_by_queue: Mapping[str, int]
    shard_owners: tuple[int, ...]

    def next_due_ms(self, shards: Sequence[int]) -> int | None: ...

    def scan_due(self, start: bytes, until_ms: int, limit: int) -> DueLanes:
        """The due rows of one shard from the key `start` on, up to that time, and the lanes that they belong to."""

    def ready_in(self, lane: bytes) -> int:
        """Executions that are ready in a lane."""

    @property
    def has_full_lane(self) -> bool:
        """Whether very many are ready in some lane."""

    def take_filled_queues(self) -> Collection[str]:
        """The queues that have gone from empty to ready since the last call."""

    def worker_groups_of(self, queue: str) -> Sequence[HandlerSet]: ...

    def handlers_of(self, session: int) -> HandlerSet: ...

    def leasable(self, queue: str, handlers: HandlerSet) -> int: ...

    def has_suspects(self) -> bool: ...

    def suspects_for(self, queue: str, handlers: HandlerSet) -> int: ...

    def leasable_from_ms(self, session: int, queue: str) -> int | None: ...

    def is_shared(self, queue: str) -> bool:
        """Whether it ever had jobs of more than one lane."""

    def refill_ms(self, queue: str, handlers: HandlerSet) -> int | None:
        """When a rate that holds executions of the queue back lets the next one through; None: none does."""

    def next_deadline_ms(self) -> int | None: ...


class Submit(Protocol):
    """Proposes a command from the core thread and calls back there, once, with its result."""

    def __call__(
        self, command: command_pb2.Command, ops: int, on_result: OnResult, *, timeout_s: float = 5.0
    ) -> None: ...


class Clock(Protocol):
    """The node's clocks, injected so that a simulator can own time."""

    def wall_ms(self) -> int: ...

    def monotonic(self) -> float: ...
