"""The core values that the client takes and returns: jobs, executions, attempts, occurrences and limits.

All of them are immutable. Returned times are timezone-aware datetimes in UTC, and durations are timedeltas.
"""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, field
from datetime import datetime, timedelta
from typing import Any, Protocol

from raftsched.client.enums.values import AttemptOutcome as AttemptOutcome
from raftsched.client.enums.values import ExecutionCause as ExecutionCause
from raftsched.client.enums.values import ExecutionState as ExecutionState
from raftsched.client.enums.values import JobState as JobState
from raftsched.client.enums.values import LimitScope as LimitScope
from raftsched.client.enums.values import SkipReason as SkipReason
from raftsched.client.enums.values import UpstreamState as UpstreamState
from raftsched.client.messages.frozen import frozen
from raftsched.client.types.policies import Backoff as Backoff
from raftsched.client.types.policies import CatchUpPolicy as CatchUpPolicy
from raftsched.client.types.policies import DependencyRule as DependencyRule
from raftsched.client.types.policies import IfRunning, IfRunningChoice, IfWaiting, IfWaitingChoice
from raftsched.client.types.policies import JitterMode as JitterMode
from raftsched.client.types.policies import OverlapPolicy as OverlapPolicy
from raftsched.client.types.policies import Retention as Retention
from raftsched.client.types.policies import RetryPolicy as RetryPolicy
from raftsched.client.types.progress import Progress
from raftsched.client.types.runs import Run
from raftsched.client.types.schedules import CalendarUse, FoldPolicy, GapPolicy


class JobHandle(Protocol):
    """The handle of a job, such as the result of `Task.send`."""

    @property
    def job_id(self) -> int: ...


@frozen()
class JobSpec:
    """The definition of a job to register. `Client.create` takes the same arguments.

    An argument that is None, 0, empty or UNSPECIFIED takes the default named below. Datetimes must be timezone-aware. A
    duration is a timedelta or a number of seconds. A *tick* is a time that a recurring schedule names, and an
    *occurrence* is the job at one scheduled time.

    The work:
        handler: The name under which workers register the function to run.
        payload: The handler's input, up to 4 MiB. Bytes are sent unchanged, a str as UTF-8, and other values as JSON.
            The handler always receives bytes. Default: empty.
        content_type: The payload's media type. Default: derived from the payload.

    The schedule, at most one of these five. Without any, the job runs once, now:
        run_at: Runs the job once, at this time. A time in the past means now.
        delay: Runs the job once, this long after its registration by the cluster's clock.
        cron: Runs the job at each tick of this expression: five fields, or six with seconds first.
        every: Runs the job at this interval, 1 s to 10 years.
        depends_on: Runs the job after the upstream jobs with these ids, names or task handles, up to 500.

    Details of the schedule:
        start: No tick comes before this time, and an interval counts from it. Default: the time of registration.
        end: No tick comes at or after this time. A duration here or in `start` counts from the registration. Default:
            no end.
        max_runs: The job is COMPLETED once this many occurrences have fired or are queued. Default: no limit.
        time_zone: The IANA time zone of `cron`. Default: "UTC".
        more_crons: Further cron expressions, whose ticks are added to those of `cron`. Default: none.
        exclude: Cron expressions whose times are removed from the schedule. Default: none.
        calendars: Calendars that `cron` avoids, by name or as CalendarUse. Default: none.
        gap: When daylight saving time skips a fixed local time, the job runs right after the gap (SHIFT, the default)
            or not at all (SKIP).
        fold: When a fixed local time occurs twice, the job runs the FIRST time (the default), the LAST time, or BOTH
            times.
        jitter: Shifts every run by an offset of up to this duration, which is fixed for each job. At most 1 hour.
            Default: none.
        jitter_mode: AFTER (the default) only delays runs. AROUND may also run them early, and needs a jitter of at most
            half the time between two ticks.
        rule: The outcomes of the upstreams that let the job run; see DependencyRule. Default: ALL_SUCCESS.

    Overlapping and missed occurrences:
        overlap: While an execution is unfinished, a new occurrence is skipped (SKIP), runs (ALLOW), waits (QUEUE) or
            cancels that execution (REPLACE). Default: SKIP, but ALLOW with `depends_on`.
        overlap_limit: The maximum number of waiting occurrences under QUEUE (default: 100), or of unfinished executions
            under ALLOW (default: no limit).
        catch_up: The missed occurrences that run: LATEST (the default), ALL or NONE. NONE still runs the latest one if
            it is within `catch_up_window` and was not missed during a pause.
        catch_up_window: Occurrences that are later than this are skipped. Default: no limit, but 1 minute for NONE.
        catch_up_limit: ALL runs at most this many missed occurrences, the latest ones. Default and maximum: 10,000.
        catch_up_interval: The pause between two missed occurrences under ALL, shorter than `every`. Default: none.
        start_deadline: An occurrence is skipped if no worker has leased it this long after its time. Default: none.

    One job for a key; see docs/job-keys.md:
        key: The job key, up to 200 characters. Among a handler's jobs with this key in the namespace, at most one has
            begun and at most one waits. Only for one-off jobs without a name or upstreams. Default: none.
        if_waiting: A waiting job gets the new payload, time and settings ("replace", the default), or stays as it is
            ("keep").
        if_running: If a job has begun, the new job waits for its end ("queue", the default), is not created ("skip"),
            or cancels it ("replace").
        max_delay: A waiting job is due at most this long after its creation, however often its time is replaced.
            Default: no limit.

    Failures:
        retry: See RetryPolicy. Default: LONG_RETRY. A job with ticks less than an hour apart, or a start deadline below
            an hour, gets three attempts within three seconds. A shell command, and a job that starts at most once, get
            one.
        run_timeout: An attempt fails if it is still running this long after it was leased. Default: none.
        at_most_once: If true, no attempt starts twice. A run continues through an outage, and becomes a dead letter
            if its worker dies. It has one attempt, unless `retry` names more. See docs/at-most-once.md. Default: false.
        at_most_once_grace: The longest outage that such a run outlasts. Default: 1 hour.
        fifo: If true, the job starts in due order with the other such jobs of its queue, priority and tenant, instead
            of sharing slot time by handler. Default: false.
        pause_after_failures: The job pauses itself after this many consecutive dead letters. Default: never.

    Sharing workers:
        queue: Only workers that serve this queue run the job. Default: "default".
        priority: 0 (the default) to 9. Higher priorities go first, but lower ones get a tenth of the slot time.
        tenant: The party that the job runs for. Tenants of equal priority share the slot time, and can have limits.
            Default: none.
        concurrency_key, concurrency_limit: At most `concurrency_limit` executions with this key are leased or running
            at once in the namespace. A key without a limit has a limit of 1. Default: no key.
        concurrency_rate_per_s: The maximum average number of executions with this concurrency key that are leased per
            second, 0.001 to 1,000,000. `concurrency_limit` applies too. Default: no limit.

    Names and history:
        name: A name that is unique among the namespace's unfinished jobs. Default: none.
        namespace: The scope of names, calendars and concurrency keys. Default: the client's namespace.
        labels: Up to 32 key-value pairs to filter listings by. Default: none.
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
    depends_on: Sequence[int | str | JobHandle] = ()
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
    concurrency_rate_per_s: float = 0.0
    overlap_limit: int = 0
    catch_up_window: timedelta | float | None = None
    catch_up_limit: int = 0
    catch_up_interval: timedelta | float | None = None
    max_runs: int = 0
    start_deadline: timedelta | float | None = None
    retention: Retention | None = None
    jitter_mode: JitterMode = JitterMode.UNSPECIFIED
    key: str | None = None
    if_waiting: IfWaitingChoice = IfWaiting.UNSPECIFIED
    if_running: IfRunningChoice = IfRunning.UNSPECIFIED
    max_delay: timedelta | float | None = None
    at_most_once: bool = False
    at_most_once_grace: timedelta | float | None = None
    fifo: bool = False


@frozen(kw_only=True)
class Parent:
    """The execution that has spawned a job or, if that execution was replayed, its replay."""

    job_id: int
    execution_id: int


@frozen(kw_only=True)
class ChildCounts:
    """The numbers of an execution's direct children. `total` is the sum of the other three."""

    total: int
    unfinished: int
    succeeded: int
    # Dead letters, and children that were cancelled or missed their start deadline.
    failed: int


@frozen(kw_only=True)
class JournalSummary:
    """Describes the journal that `Client.journal` lists."""

    entries: int
    # The latest mistake that would have failed a strict handler, such as a run that has left its journal.
    warning: str
    # How often the flow has continued as new. The entries are those of its latest round.
    round: int = 0


@frozen(kw_only=True)
class Child:
    """A job that an execution has spawned."""

    # The key of the child's spawn, and the child's position in that spawn, from 0.
    key: str
    position: int
    job_id: int
    handler: str
    state: JobState
    # The newest execution; None if the job has not fired.
    execution_id: int | None
    # Why the child ended without success.
    error: str
    error_class: str
    # The child's own children, if it has spawned any.
    children: ChildCounts | None
    # When the newest execution was created and when it ended, and its journal. These are set only in a sample.
    fire_time: datetime | None = field(default=None, compare=False)
    end_time: datetime | None = field(default=None, compare=False)
    journal: JournalSummary | None = field(default=None, compare=False)
    # For a dead letter: the parent has gone past this failure, so a replay of the parent leaves it.
    handled: bool = field(default=False, compare=False)
    # The decoded result. Only `Client.children` sets it, and only with `with_values`.
    value: Any = field(default=None, compare=False)


@frozen(kw_only=True)
class Waiting:
    """What a suspended execution waits for."""

    # The signal's name; empty in a wait for children. A sleep has "raftsched.sleep", and the pause before a step's next
    # try adds "/" and the step's name.
    signal: str
    # True if the handler has returned. The execution then ends with its last child, and does not run again.
    returned: bool
    # The further signals, any of which ends the wait too.
    other_signals: tuple[str, ...] = ()


@frozen(kw_only=True)
class Job:
    """A registered job, with its settings and current state. JobSpec explains the settings."""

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
    # Exactly one of `run_at`, `cron`, `every` and `depends_on` is set.
    run_at: datetime | None
    cron: str | None
    every: timedelta | None
    # The time zone of a cron schedule; empty for other schedules.
    time_zone: str
    # Always None for an interval schedule. Its ticks keep their phase, but the start time itself is not stored.
    start: datetime | None
    jitter: timedelta
    retry: RetryPolicy
    run_timeout: timedelta | None
    overlap: OverlapPolicy
    catch_up: CatchUpPolicy
    state: JobState
    create_time: datetime | None
    next_run_time: datetime | None
    # The id of the newest execution; None before the first.
    last_execution_id: int | None
    cancel_time: datetime | None
    # True if `create` returned a job that an earlier call with the same `request_id` had registered.
    existed: bool = False
    # The job pauses itself after this many consecutive dead letters; 0 means never.
    pause_after_failures: int = 0
    # At most `concurrency_limit` executions with this key are leased or running at once in the namespace. Empty if the
    # job has no key.
    concurrency_key: str = ""
    concurrency_limit: int = 0
    # The maximum average number of leases per second for the concurrency key; 0 means no limit.
    concurrency_rate_per_s: float = 0.0
    # A version tag that changes whenever the job's settings change; see `Client.update`.
    etag: str = ""
    # The ids of the upstream jobs. `rule` says which of their outcomes let this job run.
    depends_on: tuple[int, ...] = ()
    rule: DependencyRule = DependencyRule.UNSPECIFIED
    # The id of the job's workflow; None for a job outside a workflow.
    workflow_id: int | None = None
    # The name of the job's workflow, if it has one. `step` is the job's step name in that workflow.
    workflow_name: str = field(default="", compare=False)
    step: str = field(default="", compare=False)
    # While the job is PAUSED, the note that was given for the pause.
    pause_note: str = ""
    pause_time: datetime | None = None
    # Why the job's newest due occurrence is still waiting. Only `get` and `get_by_name` set it.
    wait_reason: str = field(default="", compare=False)
    # True if the job is UPSTREAM_FAILED, but replays of its upstreams are in progress and may still let it run. Only
    # `get` and `get_by_name` set it.
    awaits_replay: bool = field(default=False, compare=False)
    # The ids of earlier jobs of the same name that `apply` has replaced or pruned, and that cancelling by name would
    # cancel too. It is set only when the job was looked up by name.
    earlier_ids: tuple[int, ...] = field(default=(), compare=False)
    # A summary of the newest execution.
    last_run: Run | None = field(default=None, compare=False)
    # The job's recent history, newest first. Only `Client.list` with `recent_runs` sets it.
    recent_runs: tuple[Run, ...] = field(default=(), compare=False)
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
    # The execution that has spawned this job, if any.
    parent: Parent | None = field(default=None, compare=False)
    # The children of the newest execution, if it has any. Only `get` and `get_by_name` set it.
    children: ChildCounts | None = field(default=None, compare=False)
    # The job key, and the number of creates that the job stands for. None and 0 for a job without a key.
    key: str | None = None
    sends: int = field(default=0, compare=False)
    # True if `create` made no job, because this job has the same key and does the work.
    merged: bool = field(default=False, compare=False)
    # Only `get` and `get_by_name` return a payload above 256 KiB. Other calls leave it empty, and give its size here.
    omitted_payload_bytes: int = 0
    # The newest execution that has failed an attempt or was cancelled, unless the job has succeeded since. Its outcome
    # is UNSPECIFIED if the search stopped early. Only `Client.list` with `recent_runs` sets it.
    unsuccessful_run: Run | None = field(default=None, compare=False, kw_only=True)
    # The beginning of the payload, as text. Set only by a list with `payload_previews`.
    payload_preview: str = field(default="", compare=False)
    at_most_once: bool = False
    at_most_once_grace: timedelta | None = None
    fifo: bool = False


@frozen(kw_only=True)
class Attempt:
    """One attempt at an execution, from its lease to its outcome."""

    # The attempt number, starting at 1. A lost lease or a snooze uses no attempt, so the next lease has the same
    # number.
    number: int
    worker: str
    lease_time: datetime | None
    start_time: datetime | None
    end_time: datetime | None
    outcome: AttemptOutcome
    error: str
    error_class: str
    # The fencing token of the attempt's lease.
    token: int = field(default=0, compare=False)
    # The tail of what the handler logged and printed. It is empty after a success, except for jobs that run a shell
    # command.
    output: str = field(default="", compare=False)


@frozen(kw_only=True)
class Execution:
    """The record of running one occurrence of a job, through all its attempts."""

    id: int
    job_id: int
    scheduled_for: datetime
    state: ExecutionState
    # The number of attempts started; 0 before the first lease.
    attempt: int
    lost_leases: int
    fire_time: datetime | None
    lease_time: datetime | None
    start_time: datetime | None
    end_time: datetime | None
    token: int
    worker: str
    error: str
    # When the execution runs again, if it is FAILED or SNOOZED.
    retry_time: datetime | None
    # If this dead letter was replayed, the id of the new execution.
    replayed_as: int | None
    # The most recent attempts, oldest first. Only `get_execution` sets them.
    attempts: tuple[Attempt, ...] = ()
    cause: ExecutionCause = ExecutionCause.UNSPECIFIED
    # True if a caller has requested cancellation, and the worker was asked to stop the handler.
    cancel_requested: bool = False
    # True for a dead letter that was discarded.
    discarded: bool = False
    # Why the execution stays PENDING, such as "no worker serves the queue mail". It is empty if the execution is simply
    # waiting in its queue.
    wait_reason: str = field(default="", compare=False)
    job_name: str = field(default="", compare=False)
    # Set, with `step`, if the job is a step of a workflow. `workflow_name` is empty for an unnamed workflow.
    workflow_id: int | None = field(default=None, compare=False)
    workflow_name: str = field(default="", compare=False)
    step: str = field(default="", compare=False)
    namespace: str = field(default="", compare=False)
    handler: str = field(default="", compare=False)
    queue: str = field(default="", compare=False)
    error_class: str = field(default="", compare=False)
    # Executions with similar errors share this id; see `Client.failures`.
    failure_group: str = field(default="", compare=False)
    # The time of the execution's latest event. The filters `since` and `until` compare this time.
    change_time: datetime | None = field(default=None, compare=False)
    # The payload that a trigger supplied in place of the job's, if any. Only `get_execution` sets it.
    payload: bytes | None = field(default=None, compare=False)
    # The last progress that any attempt has reported. Only `get_execution` sets it.
    progress: Progress | None = field(default=None, compare=False)
    # The execution that has spawned this execution's job, if any.
    parent: Parent | None = field(default=None, compare=False)
    # None if the execution has spawned nothing.
    children: ChildCounts | None = field(default=None, compare=False)
    # Set in a wait: SNOOZED, or FAILED before a step's next try. `retry_time` is then the wait's timeout, or None.
    waiting: Waiting | None = field(default=None, compare=False)
    # None if the execution has no journal.
    journal: JournalSummary | None = field(default=None, compare=False)
    # For a dead letter that a bulk replay skips because of later work, such as a newer job with its job key: why.
    superseded_reason: str = field(default="", compare=False)
    # The beginning of the payload that it runs with, as text. Set only by a list with `payload_previews`.
    payload_preview: str = field(default="", compare=False)


@frozen(kw_only=True)
class Triggered:
    """The result of `Client.trigger`."""

    # The new execution's id. It is None if the overlap policy skipped the run, or queued it behind an unfinished one.
    execution_id: int | None
    scheduled_for: datetime
    skipped: bool


@frozen(kw_only=True)
class Upstream:
    """An upstream job of the running execution, with its outcome. See `Context.upstreams`."""

    # The upstream's step name in the workflow; empty outside a workflow.
    node: str
    job_id: int
    # The id of the upstream's execution; 0 if the upstream never ran or has not finished.
    execution_id: int
    state: UpstreamState = field(default=UpstreamState.UNSPECIFIED, compare=False)
    # In the state FAILED: the dead letter's error and its class, unless the dead letter has been removed.
    error: str = field(default="", compare=False)
    error_class: str = field(default="", compare=False)


@frozen()
class Node:
    """A step of a workflow to register. It is a node of the workflow's graph, and unrelated to a cluster node.

    `depends_on` lists the names of other steps. Only a step without dependencies may have a schedule in `job`.
    """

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
    """The result of `Client.create_workflow`."""

    id: int
    # The job id of each step, by step name.
    job_ids: Mapping[str, int]
    # True if an earlier call with the same `request_id` had registered this workflow.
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
    """The outcome of one scheduled time, or of consecutive scheduled times that were skipped for the same reason."""

    scheduled_for: datetime
    # Equal to `scheduled_for`, unless `count` is more than 1.
    last_scheduled_for: datetime
    count: int
    # The occurrence's newest execution. Exactly one of `execution`, `skipped` and `queued` is set.
    execution: Execution | None = None
    skipped: SkipReason | None = None
    # True if the occurrence is waiting for an earlier execution to finish, under the overlap policy QUEUE.
    queued: bool = False


@frozen(kw_only=True)
class KeyClaim:
    """The result of `Client.claim_key`.

    If `claimed` is set, the caller now owns the deduplication key. If `completed` is set, an earlier attempt finished
    the work, and `result` holds its result. If neither is set, another attempt owns the key.
    """

    claimed: bool
    completed: bool
    result: bytes
    owner_token: int
    expire_time: datetime | None


@frozen(kw_only=True)
class DeadLetter:
    """An execution that ran out of attempts or failed permanently, and has not been replayed."""

    execution: Execution
    namespace: str
    handler: str
    job_name: str
    dead_time: datetime | None


@frozen(kw_only=True)
class Limit:
    """A concurrency limit, rate limit or weight for a queue, tenant or handler; see `Client.put_limit`."""

    scope: LimitScope
    name: str
    # The maximum number of executions leased or running at once; 0 means no limit.
    concurrency: int
    # The maximum average number of executions leased per second; 0 means no limit.
    rate_per_s: float
    # The number of executions that may be leased at once after an idle period; 0 without a rate limit.
    burst: int
    # A tenant's weight in the fair shares of slot time; 0 for other scopes.
    weight: int
    # The number of executions that are currently leased or running; 0 for the default limit.
    leased: int
    # Set if the limit may not do what it seems to, and says what to do.
    warning: str = ""
    # Whether this is the default limit, whose concurrency and rate each named tenant gets unless it sets its own.
    is_default: bool = False
    # Whether the limit has a circuit breaker, and how many circuits that has open now.
    circuit_breaker: bool = False
    open_circuits: int = 0
    # For the handler "*" with a circuit breaker: the handlers whose breaker is open, at most 1,000.
    open_handlers: tuple[str, ...] = ()
    # Whether failures never pace the handler, and eject none of its workers.
    ignore_streaks: bool = False
