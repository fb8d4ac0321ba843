"""Test doubles for a background loop: the clock stands still, and commands are kept until the test resolves them."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from raftsched.dispatch.ports import OnResult
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.handler_sets import ANY_HANDLER, HandlerSet
from raftsched.model.retention import RetentionSettings
from raftsched.state.memory.ticks import SHORTEST_LOOKBACK, Lookback
from raftsched.state.results import Result
from raftsched.state.rules.due_index.due_lanes import DueLanes
from raftsched.store import keys
from raftsched.store.due import ranges
from raftsched.store.meta import meta_rows
from raftsched.store.meta.rewind_rows import RewindRow


@dataclass
class ManualClock:
    now_s: float = 1_000.0
    wall: int = 1_000_000

    def wall_ms(self) -> int:
        return self.wall

    def monotonic(self) -> float:
        return self.now_s


@dataclass
class Session:
    queues: tuple[str, ...]


@dataclass
class Slots:
    slots: dict[int, int] = field(default_factory=dict)
    leased: dict[int, int] = field(default_factory=dict)
    slot_pools: dict[int, object] = field(default_factory=dict)


@dataclass
class Views:
    """The state as the background loops see it."""

    applied_index: int = 1
    level: int = levels.HIGHEST
    now_ms: int = 0
    rewind: RewindRow = field(default_factory=RewindRow)
    ready_by_queue: dict[str, int] = field(default_factory=dict)
    shard_owners: tuple[int, ...] = (1,) * 32
    ejections: dict[int, object] = field(default_factory=dict)
    due_ms: int | None = None
    # The earliest due time of a job. Anything that is due before it is a retry.
    job_due_ms: int | None = None
    deadline_ms: int | None = None
    needs: list[object] = field(default_factory=list)

    # The number of executions that limits admit, if that is fewer than are ready.
    leasable_by_queue: dict[str, int] | None = None
    refill_by_queue: dict[str, int] = field(default_factory=dict)

    _ready_before: frozenset[str] = frozenset()

    def take_filled_queues(self) -> list[str]:
        ready = [queue for queue, count in self.ready_by_queue.items() if count]
        before, self._ready_before = self._ready_before, frozenset(ready)
        return [queue for queue in ready if queue not in before]

    def worker_groups_of(self, _queue: str) -> Sequence[HandlerSet]:
        return (ANY_HANDLER,)

    sessions: dict[int, Session] = field(default_factory=dict)
    occupancy: Slots = field(default_factory=Slots)

    def sessions_with(self, _queue: str, _handlers: HandlerSet) -> Sequence[int]:
        return ()

    def ready_handlers(self, _queue: str, _namespace: str) -> Sequence[str]:
        return ("h",)

    def handlers_of(self, _session: int) -> HandlerSet:
        return ANY_HANDLER

    def has_suspects(self) -> bool:
        return False

    def suspects_for(self, _queue: str, _handlers: HandlerSet) -> int:
        return 0

    def leasable(self, queue: str, _handlers: HandlerSet) -> int:
        counts = self.ready_by_queue if self.leasable_by_queue is None else self.leasable_by_queue
        return counts.get(queue, 0)

    shared: set[str] = field(default_factory=set)
    has_full_lane: bool = False

    def is_shared(self, queue: str) -> bool:
        return queue in self.shared

    def refill_ms(self, queue: str, _handlers: HandlerSet) -> int | None:
        return self.refill_by_queue.get(queue)

    def next_due_ms(self, shards: Sequence[int]) -> int | None:
        return self.due_ms if shards else None

    def only_retries_before_ms(self, _shards: Sequence[int], until_ms: int) -> int:
        return min(until_ms, self.job_due_ms or until_ms)

    def scan_due(self, _shards: Sequence[int], _start: bytes, _until_ms: int, _limit: int) -> DueLanes:
        return DueLanes(ranges.NO_ENTRIES, [], None, ranges.NO_ENTRIES.jobs)

    def full_lanes(self) -> set[bytes]:
        return set()

    def ready_in(self, _lane: bytes) -> int:
        return 0

    def next_deadline_ms(self, grace_ms: int = 0, _deferred: object = None) -> int | None:
        return None if self.deadline_ms is None else self.deadline_ms + grace_ms

    outdated: list[object] = field(default_factory=list)
    counters: meta_rows.StateRow = field(default_factory=meta_rows.StateRow)
    calendars: dict[tuple[str, str], bytes] = field(default_factory=dict)
    jobs: int = 0
    reclaim_due: bool = False
    reclaim_due_since_ms: int = 0
    sweep_due: bool = False
    interned_index: int = 0

    def interned_ahead_index(self) -> int:
        return self.interned_index

    def sweep_is_due(self) -> bool:
        return self.sweep_due

    def count_jobs(self) -> int:
        return self.jobs

    def reclaim_is_due(self, _settings: RetentionSettings, now_ms: int) -> bool:
        return self.reclaim_due and self.reclaim_due_since_ms <= now_ms

    def schedules_to_extend(self, _now_ms: int, limit: int) -> list[object]:
        return self.needs[:limit]

    def schedules_to_replace(self, _database: str, limit: int) -> list[object]:
        return self.outdated[:limit]

    def outdated_schedules(self, _database: str) -> int:
        return len(self.outdated)

    def find_calendar(self, namespace: str, name: str) -> bytes | None:
        return self.calendars.get((namespace, name))


@dataclass
class Submitted:
    """Records the commands that a loop proposes. `resolve` gives the oldest its result."""

    commands: list[command_pb2.Command] = field(default_factory=list)
    waiting: list[OnResult] = field(default_factory=list)

    def __call__(self, command: command_pb2.Command, _ops: int, on_result: OnResult, *, timeout_s: float = 5.0) -> None:
        assert timeout_s > 0
        self.commands.append(command)
        self.waiting.append(on_result)

    def resolve(self, result: Result) -> None:
        self.waiting.pop(0)(result)

    def kinds(self) -> list[str | None]:
        return [command.WhichOneof("op") for command in self.commands]


@dataclass
class Need:
    schedule_id: int
    schedule: command_pb2.Schedule = field(
        default_factory=lambda: command_pb2.Schedule(expression="* * * * *", time_zone="UTC")
    )
    last_tick_ms: int = 960_000
    rules: meta_rows.TickTableRow = field(default_factory=meta_rows.TickTableRow)
    early_ms: int = 0
    lookback: Lookback = SHORTEST_LOOKBACK
    pin_ms: int = keys.MAX_MS
