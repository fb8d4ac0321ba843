"""The plain values that the client takes and returns, with aware datetimes in UTC and timedeltas."""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, field
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Any

from raftsched.client.messages.frozen import frozen
from raftsched.client.policies import Backoff as Backoff
from raftsched.client.policies import CatchUpPolicy as CatchUpPolicy
from raftsched.client.policies import DependencyRule as DependencyRule
from raftsched.client.policies import JitterMode as JitterMode
from raftsched.client.policies import OverlapPolicy as OverlapPolicy
from raftsched.client.policies import Retention as Retention
from raftsched.client.policies import RetryPolicy as RetryPolicy
from raftsched.client.progress import Progress
from raftsched.client.runs import Run
from raftsched.client.schedules import CalendarUse, FoldPolicy, GapPolicy


class JobState(StrEnum):
    """The state of a job."""

    UNSPECIFIED = "UNSPECIFIED"
    SCHEDULED = "SCHEDULED"  # waits for its next occurrence
    ACTIVE = "ACTIVE"  # a one-off whose execution is pending, leased, running or backing off
    SUCCEEDED = "SUCCEEDED"
    DEAD_LETTER = "DEAD_LETTER"
    CANCELLED = "CANCELLED"
    COMPLETED = "COMPLETED"  # its schedule has ended, or it has run max_runs times
    PAUSED = "PAUSED"  # nothing fires until it is resumed
    BLOCKED = "BLOCKED"  # waits for the jobs it depends on
    UPSTREAM_FAILED = "UPSTREAM_FAILED"  # its rule cannot be met unless an upstream's dead letter is replayed


class ExecutionState(StrEnum):
    """The state of an execution."""

    UNSPECIFIED = "UNSPECIFIED"
    PENDING = "PENDING"
    LEASED = "LEASED"
    RUNNING = "RUNNING"
    SUCCEEDED = "SUCCEEDED"
    FAILED = "FAILED"  # the last attempt failed and the next one waits for its backoff
    DEAD_LETTER = "DEAD_LETTER"
    CANCELLED = "CANCELLED"
    SNOOZED = "SNOOZED"  # its handler has put it off; no attempt was used


class AttemptOutcome(StrEnum):
    """The way an attempt ended; UNSPECIFIED while it goes on."""

    UNSPECIFIED = "UNSPECIFIED"
    SUCCEEDED = "SUCCEEDED"
    FAILED = "FAILED"
    LEASE_LOST = "LEASE_LOST"
    TIMED_OUT = "TIMED_OUT"
    SNOOZED = "SNOOZED"  # uses no attempt


class ExecutionCause(StrEnum):
    """The event that started an execution."""

    UNSPECIFIED = "UNSPECIFIED"
    SCHEDULE = "SCHEDULE"
    TRIGGER = "TRIGGER"
    BACKFILL = "BACKFILL"
    REPLAY = "REPLAY"
    DEPENDENCY = "DEPENDENCY"


class SkipReason(StrEnum):
    """The reason why an occurrence did not run."""

    UNSPECIFIED = "UNSPECIFIED"
    OVERLAP = "OVERLAP"
    CATCH_UP = "CATCH_UP"
    CANCELLED = "CANCELLED"
    PAUSED = "PAUSED"
    START_DEADLINE = "START_DEADLINE"
    CALENDAR = "CALENDAR"
    UPDATED = "UPDATED"
    UPSTREAM = "UPSTREAM"  # the dependency rule could not be met, or an upstream had no execution for that time


@frozen()
class JobSpec:
    """A job to register. Client.create takes the same arguments.

    An argument that is None, 0, empty or UNSPECIFIED takes the default named below. Datetimes must be aware. A
    duration is a timedelta, or a number of seconds.

    The work:
        handler: The name under which workers register the function to run.
        payload: The handler's input, up to 256 KiB. Bytes go as they are, a str as UTF-8, and other values as JSON. The
            handler always receives bytes. Default: empty.
        content_type: The payload's media type. Default: derived from the payload.

    The schedule, at most one of these five. Without any, the job runs once, now:
        run_at: Runs the job once, at this time. A time in the past means now.
        delay: Runs the job once, this long after its registration by the cluster's clock.
        cron: Runs the job at each tick of this expression: five fields, or six with seconds first.
        every: Runs the job at this interval, 1 s to 10 years.
        depends_on: Runs the job after the jobs with these ids or names, up to 500.

    Details of the schedule:
        start: No tick comes before this time, and an interval counts from it. Default: the registration.
        end: No tick comes at or after this time. A duration here or in `start` counts like `delay`. Default: no end.
        max_runs: The job is COMPLETED once this many occurrences have fired or are queued. Default: no limit.
        time_zone: The IANA time zone of `cron`. Default: "UTC".
        more_crons: Further cron expressions, whose ticks are added. Default: none.
        exclude: Cron expressions whose times are left out of `cron`. Default: none.
        calendars: Calendars that `cron` avoids, by name or as CalendarUse. Default: none.
        gap: A fixed time that the clocks skip runs right after the gap (SHIFT, the default), or not at all (SKIP).
        fold: A fixed time that comes twice runs the FIRST time (the default), the LAST time, or BOTH times.
        jitter: Moves every run by the job's own fixed share of this time, up to 1 hour. Default: none.
        jitter_mode: AFTER (the default) only delays. AROUND may also run early, and needs a jitter of at most half the
            time between two ticks.
        rule: The outcomes of `depends_on` that let the job run; see DependencyRule. Default: ALL_SUCCESS.

    Overlapping and missed occurrences:
        overlap: While an execution is unfinished, a new occurrence is skipped (SKIP), runs (ALLOW), waits (QUEUE) or
            cancels it (REPLACE). Default: SKIP, but ALLOW with `depends_on`.
        overlap_limit: The most occurrences that wait (QUEUE; default: 100) or are unfinished (ALLOW; default: any).
        catch_up: The missed occurrences that run: LATEST (the default), ALL or NONE. NONE still runs the latest if it
            is within the window and was not missed in a pause.
        catch_up_window: Occurrences missed by more than this are skipped. Default: no bound, but 1 minute for NONE.
        catch_up_limit: The most missed occurrences that ALL runs, the latest ones. Default and maximum: 10,000.
        catch_up_interval: The time between missed occurrences under ALL, shorter than `every`. Default: none.
        start_deadline: An occurrence that no worker has taken this long after its time is skipped. Default: none.

    Failures:
        retry: See RetryPolicy. Default: three attempts, 1 s and 2 s apart.
        run_timeout: An attempt fails this long after it was leased. Default: none.
        pause_after_failures: The job pauses itself after this many dead letters in a row. Default: never.

    Sharing workers:
        queue: Only workers that serve this queue run the job. Default: "default".
        priority: 0 (the default) to 9. Higher priorities go first, but one lease in ten goes to a lower priority.
        tenant: Tenants of equal priority take turns, and can have limits. Default: none.
        concurrency_key, concurrency_limit: At most this many executions with this key are leased or running at once in
            the namespace. A key alone has a limit of 1. Default: no key.

    Names and history:
        name: A name that is unique among the namespace's unfinished jobs. Default: none.
        namespace: The scope of names, calendars and concurrency keys. Default: the client's namespace.
        labels: Up to 32 pairs to filter listings by. Default: none.
        retention: See Retention. Default: the cluster's setting, normally 30 days.
    """

    handler: str
    _: KW_ONLY
    run_at: datetime | None = None
    delay: timedelta | float | None = None
    cron: str | None = None
    time_zone: str = ""
    every: timedelta | float | None = None
    start: datetime | timedelta | float | None = None
    end: datetime | timedelta | float | None = None
    more_crons: Sequence[str] = ()
    exclude: Sequence[str] = ()
    gap: GapPolicy = GapPolicy.UNSPECIFIED
    fold: FoldPolicy = FoldPolicy.UNSPECIFIED
    calendars: Sequence[CalendarUse | str] = ()
    depends_on: Sequence[int | str] = ()
    rule: DependencyRule = DependencyRule.UNSPECIFIED
    payload: Any = None
    content_type: str = ""
    namespace: str = ""
    name: str | None = None
    queue: str = ""
    priority: int = 0
    tenant: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    retry: RetryPolicy | None = None
    run_timeout: timedelta | float | None = None
    overlap: OverlapPolicy = OverlapPolicy.UNSPECIFIED
    catch_up: CatchUpPolicy = CatchUpPolicy.UNSPECIFIED
    jitter: timedelta | float | None = None
    pause_after_failures: int = 0
    concurrency_key: str = ""
    concurrency_limit: int = 0
    overlap_limit: int = 0
    catch_up_window: timedelta | float | None = None
    catch_up_limit: int = 0
    catch_up_interval: timedelta | float | None = None
    max_runs: int = 0
    start_deadline: timedelta | float | None = None
    retention: Retention | None = None
    jitter_mode: JitterMode = JitterMode.UNSPECIFIED


@frozen(kw_only=True)
class Job:
    """A registered job."""

    id: int
    namespace: str
    name: str
    handler: str
    payload: bytes
    content_type: str
    queue: str
    priority: int
    tenant: str
    labels: dict[str, str]
    # Exactly one of these three is set, or `depends_on` is not empty.
    run_at: datetime | None
    cron: str | None
    every: timedelta | None
    # The time zone of a cron schedule; else empty.
    time_zone: str
    # None for an interval: its ticks are anchored, but the anchor is not stored.
    start: datetime | None
    jitter: timedelta
    retry: RetryPolicy
    run_timeout: timedelta | None
    overlap: OverlapPolicy
    catch_up: CatchUpPolicy
    state: JobState
    create_time: datetime | None
    next_run_time: datetime | None
    # The newest execution; None before the first.
    last_execution_id: int | None
    cancel_time: datetime | None
    # In the answer to create: the request_id had registered this same job before.
    existed: bool = False
    # Dead letters in a row after which it is paused; 0: never.
    pause_after_failures: int = 0
    # At most so many executions of all jobs of the namespace with this key are leased or running at once; "": any.
    concurrency_key: str = ""
    concurrency_limit: int = 0
    # Changes with the job's settings; see Client.update.
    etag: str = ""
    # Ids of the jobs that it depends on, and when their ends let it run.
    depends_on: tuple[int, ...] = ()
    rule: DependencyRule = DependencyRule.UNSPECIFIED
    # None for a job outside a workflow.
    workflow_id: int | None = None
    # The name of that workflow, if it has one, and the name of the job's step in it.
    workflow_name: str = field(default="", compare=False)
    step: str = field(default="", compare=False)
    # While PAUSED: why, and since when.
    pause_note: str = ""
    pause_time: datetime | None = None
    # In the answers of get and get_by_name: the wait_reason of its newest occurrence that is due.
    wait_reason: str = field(default="", compare=False)
    # In the same answers: the job is UPSTREAM_FAILED, and replays under way may bring it back.
    awaits_replay: bool = field(default=False, compare=False)
    # In the answer for a name: the replaced and pruned jobs that a cancel of the name would reach too.
    earlier_ids: tuple[int, ...] = field(default=(), compare=False)
    # The newest execution; and the history that `list` was asked for, newest first.
    last_run: Run | None = field(default=None, compare=False)
    recent_runs: tuple[Run, ...] = field(default=(), compare=False)
    # JobSpec explains the remaining settings.
    end: datetime | None = None
    more_crons: tuple[str, ...] = ()
    exclude: tuple[str, ...] = ()
    gap: GapPolicy = GapPolicy.UNSPECIFIED
    fold: FoldPolicy = FoldPolicy.UNSPECIFIED
    calendars: tuple[CalendarUse, ...] = ()
    overlap_limit: int = 0
    catch_up_window: timedelta | None = None
    catch_up_limit: int = 0
    catch_up_interval: timedelta | None = None
    max_runs: int = 0
    start_deadline: timedelta | None = None
    retention: Retention = Retention()
    jitter_mode: JitterMode = JitterMode.UNSPECIFIED


@frozen(kw_only=True)
class Attempt:
    """One try at an execution, from its lease on."""

    # From 1; a lost lease and a snooze use no attempt, so that the run after them has the same number.
    number: int
    worker: str
    lease_time: datetime | None
    start_time: datetime | None
    end_time: datetime | None
    outcome: AttemptOutcome
    error: str
    error_class: str
    # The fencing token of its lease.
    token: int = field(default=0, compare=False)
    # The end of what the handler logged and printed. A success has none, unless it is a shell job's.
    output: str = field(default="", compare=False)


@frozen(kw_only=True)
class Execution:
    """The record of running one occurrence of a job."""

    id: int
    job_id: int
    scheduled_for: datetime
    state: ExecutionState
    # Attempts begun, from 1; 0 before the first lease.
    attempt: int
    lost_leases: int
    fire_time: datetime | None
    lease_time: datetime | None
    start_time: datetime | None
    end_time: datetime | None
    token: int
    worker: str
    error: str
    # When it runs again, in FAILED and SNOOZED.
    retry_time: datetime | None
    # The execution that a replay of this dead letter started.
    replayed_as: int | None
    # The newest ones, oldest first; in the answer of get_execution only.
    attempts: tuple[Attempt, ...] = ()
    cause: ExecutionCause = ExecutionCause.UNSPECIFIED
    # A caller wants it cancelled, and its worker was told.
    cancel_requested: bool = False
    # A dead letter that was discarded.
    discarded: bool = False
    # The reason why it stays PENDING, such as "no worker serves the queue mail"; empty while it waits for its turn.
    wait_reason: str = field(default="", compare=False)
    job_name: str = field(default="", compare=False)
    # For a workflow's step: the workflow, its name if it has one, and the step's name.
    workflow_id: int | None = field(default=None, compare=False)
    workflow_name: str = field(default="", compare=False)
    step: str = field(default="", compare=False)
    namespace: str = field(default="", compare=False)
    handler: str = field(default="", compare=False)
    queue: str = field(default="", compare=False)
    error_class: str = field(default="", compare=False)
    # Executions with similar errors share this id; see Client.failures.
    failure_group: str = field(default="", compare=False)
    # The time of its latest event, which the filters `since` and `until` go by.
    change_time: datetime | None = field(default=None, compare=False)
    # In the answer of get_execution: the payload that a trigger gave it in place of the job's.
    payload: bytes | None = field(default=None, compare=False)
    # In the answer of get_execution: the last progress that any attempt has reported.
    progress: Progress | None = field(default=None, compare=False)


@frozen(kw_only=True)
class Triggered:
    """The outcome of a trigger."""

    # None when it was skipped, or waits in the job's overlap queue.
    execution_id: int | None
    scheduled_for: datetime
    skipped: bool


class UpstreamState(StrEnum):
    """The way in which an upstream ended. An UPSTREAM_FAILED job never ran, because its own rule could not be met."""

    UNSPECIFIED = "UNSPECIFIED"
    SUCCEEDED = "SUCCEEDED"
    FAILED = "FAILED"
    UPSTREAM_FAILED = "UPSTREAM_FAILED"
    SKIPPED = "SKIPPED"
    UNFINISHED = "UNFINISHED"


@frozen(kw_only=True)
class Upstream:
    """The execution of an upstream job that a dependent execution follows."""

    # In the workflow of both; empty outside of one.
    node: str
    job_id: int
    # 0 if the upstream never ran or has not ended.
    execution_id: int
    # UNSPECIFIED from nodes of 0.1.0.
    state: UpstreamState = field(default=UpstreamState.UNSPECIFIED, compare=False)


@frozen()
class Node:
    """A step of a workflow to register. `job` has a schedule only if `depends_on`, names of other steps, is empty."""

    name: str
    job: JobSpec
    _: KW_ONLY
    depends_on: Sequence[str] = ()
    rule: DependencyRule = DependencyRule.UNSPECIFIED


@frozen(kw_only=True)
class NodeState:
    """A step of a registered workflow. `job` is None once the job has been removed."""

    name: str
    job: Job | None
    depends_on: tuple[str, ...]
    rule: DependencyRule


@frozen(kw_only=True)
class Workflow:
    """A registered workflow."""

    id: int
    # By step.
    job_ids: Mapping[str, int]
    # The request_id had registered this same workflow before.
    existed: bool = False


@frozen(kw_only=True)
class SkippedOccurrence:
    """A range of occurrences of one job that did not run, and why."""

    scheduled_for: datetime
    last_scheduled_for: datetime
    count: int
    reason: SkipReason


@frozen(kw_only=True)
class Occurrence:
    """The outcome of one scheduled time, or of neighbouring times that were skipped for the same reason."""

    scheduled_for: datetime
    # Equal to scheduled_for unless count is more than 1.
    last_scheduled_for: datetime
    count: int
    # Exactly one of these three: its newest execution, why it was skipped, or that it waits in the overlap queue.
    execution: Execution | None = None
    skipped: SkipReason | None = None
    queued: bool = False


@frozen(kw_only=True)
class KeyClaim:
    """The answer to a claim: the key is `claimed`, `completed` with a `result`, or held by another run."""

    claimed: bool
    completed: bool
    result: bytes
    owner_token: int
    expire_time: datetime | None


@frozen(kw_only=True)
class DeadLetter:
    """An execution that ran out of attempts, or failed for good, and was not replayed."""

    execution: Execution
    namespace: str
    handler: str
    job_name: str
    dead_time: datetime | None


class LimitScope(StrEnum):
    """The kind of name that a limit applies to."""

    UNSPECIFIED = "UNSPECIFIED"
    QUEUE = "QUEUE"
    TENANT = "TENANT"
    HANDLER = "HANDLER"


@frozen(kw_only=True)
class Limit:
    """Bounds on the leases of a queue, tenant or handler; see Client.put_limit."""

    scope: LimitScope
    name: str
    # 0 for these two: any number.
    concurrency: int
    rate_per_s: float
    # Executions that may be leased at once after a quiet time; 0 without a rate.
    burst: int
    # A tenant's share when tenants are served in turn; 0 for others.
    weight: int
    # Executions leased or running now.
    leased: int
