"""The ledger of what clients requested, what workers did, and what the cluster confirmed. The final checks read it."""

from dataclasses import dataclass, field

from raftsched.v1 import job_pb2
from tests.checker import Completion, Run
from tests.sim.actors.specs import Spec
from tests.sim.checks.archive import Archive
from tests.sim.checks.dedup_watch import KeyBook
from tests.sim.checks.history import History
from tests.sim.checks.lease_watch import LeaseWatch


@dataclass(slots=True)
class Trigger:
    """A client's request to run a job outside its schedule."""

    # Empty means the job's payload.
    payload: str
    # The remaining fields come from the response.
    is_confirmed: bool = False
    # 0 if the occurrence was skipped or queued.
    execution: int = 0
    scheduled_for_ms: int = 0
    skipped: bool = False


@dataclass(slots=True)
class JobRecord:
    """A job that a client requested. Its payload starts with `key`. Times are by the replicated clock."""

    key: str
    # The name selects the handler's behaviour; see handlers.py.
    handler: str
    request_id: str
    asked_ms: int
    # The time of the request by the client's clock.
    asked_s: float
    # A one-off's time.
    due_ms: int = 0
    # The earliest due time that a reschedule requested, or 0.
    earliest_ms: int = 0
    # The first schedule of a recurring job, and the schedules that updates requested.
    spec: Spec | None = None
    later_specs: list[Spec] = field(default_factory=list)
    name: str = ""
    # Values of raftsched.v1.OverlapPolicy and CatchUpPolicy; 0 for a one-off.
    overlap: int = 0
    catch_up: int = 0
    # The other settings at creation.
    settings: job_pb2.Job = field(default_factory=job_pb2.Job)
    # The policies that updates requested.
    later_settings: list[job_pb2.Job] = field(default_factory=list)
    # The jitter settings that updates requested.
    later_jitters: list[job_pb2.Job] = field(default_factory=list)
    # Whether the job is a workflow step; the keys of its upstreams; its dependency rule; and whether it runs for every
    # tick of recurring upstreams.
    is_node: bool = False
    upstreams: list[str] = field(default_factory=list)
    rule: int = 0
    follows_ticks: bool = False
    # The ids of the upstreams, for a dependent job outside a workflow.
    upstream_ids: list[int] = field(default_factory=list)
    # 0 until the creation is confirmed.
    job_id: int = 0
    confirmed_ms: int | None = None
    cancel_asked_ms: int | None = None
    cancel_confirmed_ms: int | None = None
    is_pause_asked: bool = False
    is_delete_asked: bool = False
    is_deleted: bool = False
    # The start and end of each requested backfill.
    backfills: list[tuple[int, int]] = field(default_factory=list)
    # By request id.
    triggers: dict[str, Trigger] = field(default_factory=dict)

    @property
    def is_recurring(self) -> bool:
        return self.spec is not None

    @property
    def all_settings(self) -> list[job_pb2.Job]:
        """Every version of the settings that the job may have had, including its policies."""
        first = job_pb2.Job()
        first.CopyFrom(self.settings)
        first.overlap, first.catch_up = self.overlap, self.catch_up  # type: ignore[assignment]
        return [first, *self.later_settings]


@dataclass(slots=True)
class RunRecord:
    """An attempt that is in progress or finished."""

    run: Run
    job_id: int


@dataclass(slots=True)
class Ledger:
    """The records that clients and workers add during one simulation."""

    # The rows that retention has removed.
    archive: Archive = field(default_factory=Archive)
    history: History = field(default_factory=History)
    leases: LeaseWatch = field(default_factory=LeaseWatch)

    jobs: dict[str, JobRecord] = field(default_factory=dict)
    jobs_asked: int = 0
    runs: list[Run] = field(default_factory=list)
    completions: list[Completion] = field(default_factory=list)
    # The (execution, token) of each failure that the cluster has confirmed.
    failures: list[tuple[int, int]] = field(default_factory=list)
    # Maps each replayed dead letter to its new execution.
    replays: dict[int, int] = field(default_factory=dict)
    # The highest log index in any response to a change.
    response_index: int = 0
    # Executions that kill their workers, and (execution, token) of leases that a worker had no handler for.
    poisoned: set[int] = field(default_factory=set)
    refused: set[tuple[int, int]] = field(default_factory=set)
    # Executions whose handlers began, newest last, and with which payload.
    begun: list[int] = field(default_factory=list)
    payloads: dict[int, str] = field(default_factory=dict)
    # The executions that a client tried to cancel.
    cancels_asked: set[int] = field(default_factory=set)
    # Executions whose backoff a client has tried to end.
    retries_asked: set[int] = field(default_factory=set)
    # For each confirmed cancel: whether the execution was cancelled immediately.
    cancels_confirmed: dict[int, bool] = field(default_factory=dict)
    # By (execution, token): the replicated time before which no later attempt may start.
    not_before_ms: dict[tuple[int, int], int] = field(default_factory=dict)
    # Every (token, execution) that any worker has received.
    granted: set[tuple[int, int]] = field(default_factory=set)
    keys: KeyBook = field(default_factory=KeyBook)
    # The results of executions, as confirmed to workers and as read by downstream handlers.
    results: dict[int, str] = field(default_factory=dict)
    results_read: dict[int, str] = field(default_factory=dict)
    # The names of the calendars that clients have put and not deleted.
    calendars: set[str] = field(default_factory=set)
    calls: dict[str, int] = field(default_factory=dict)

    def count(self, what: str) -> None:
        self.calls[what] = self.calls.get(what, 0) + 1
