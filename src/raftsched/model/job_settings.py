"""The table of job settings, in which each setting is declared once.

Nodes use a setting's row to validate, store, return and compare it. The row also generates the command-line option, the
key in job files and their schema, and a line in `job get` and in the dashboard. The setting's type comes from the SDK's
JobSpec.
"""

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field
from enum import Enum, StrEnum, auto

from raftsched.model import limits


class JobKind(Enum):
    """The way in which a job comes due."""

    ONE_OFF = auto()
    RECURRING = auto()
    DEPENDENT = auto()


class Topic(StrEnum):
    """A heading in the help of `job create`."""

    SCHEDULE = "Schedule"
    PAYLOAD = "Payload"
    FAILURES = "Retries and failures"
    QUEUEING = "Order in the queue"
    OCCURRENCES = "Overlapping and missed runs"
    JOB_KEYS = "Job keys (unique and debounced jobs)"
    DEPENDENCIES = "Dependencies"
    CONCURRENCY = "Concurrency keys (limits that jobs share)"
    RETENTION = "Retention"


@dataclass(frozen=True, slots=True)
class Setting:
    """Maps a field of Job to a field of the profile: the stored record of settings that many jobs share."""

    # The path in raftsched.v1.Job and in JobSpec.
    name: str
    # The field of internal.v1.Profile. A duration's field ends in _ms.
    stored: str
    # The heading in the help. Without a topic, no option, key or output line is generated for the setting.
    topic: Topic | None = None
    help: str = ""
    _: KW_ONLY
    # The minimum and maximum of the value, or of a text's length. If they are given, nodes check them without any code
    # specific to the setting.
    bounds: tuple[int, int] | None = None
    # The kinds of job that must not have the setting, each with its description for the error message.
    not_for: Mapping[JobKind, str] = field(default_factory=dict)
    # The minimum and maximum that the command line accepts in options and files, before it calls a node.
    written: tuple[int, int | None] = (0, None)
    # If the value 0 selects the setting's default: a description of that default, shown to a user who writes 0.
    zero: str = ""
    # The option with its placeholder, and the label in `job get`. Empty if they are derived from the name.
    option: str = ""
    label: str = ""


_ONE_OFFS = {JobKind.ONE_OFF: "a job with run_at, which has one occurrence"}
_DEPENDENTS = {JobKind.DEPENDENT: "a job that waits for others"}
_UNSCHEDULED = _ONE_OFFS | _DEPENDENTS

# fmt: off
SETTINGS = (
    Setting("namespace", "namespace"),
    Setting("handler", "handler"),
    Setting("content_type", "content_type"),
    Setting("queue", "queue", Topic.QUEUEING,
            "Queue from which workers take the job.  [default: default]"),
    Setting("priority", "priority", Topic.QUEUEING,
            "Higher priorities start first. Lower ones still share a tenth of the time that workers spend on the "
            "queue.  [default: 0]",
            bounds=(0, limits.PRIORITY_MAX), written=(0, limits.PRIORITY_MAX)),
    Setting("tenant", "tenant", Topic.QUEUEING,
            "Owner of the job, such as a customer. Tenants with the same priority share the workers' time fairly.",
            bounds=(0, limits.TENANT_MAX_LENGTH)),
    Setting("fifo", "fifo", Topic.QUEUEING,
            "Start the tenant's --fifo jobs of this queue and priority in the order in which they are due, instead of "
            "sharing the workers' time among their handlers."),
    Setting("jitter", "jitter_ms", Topic.SCHEDULE,
            "Spread out jobs that are due together: delay each run by a fixed fraction of this duration.",
            bounds=(0, limits.JITTER_MAX_MS), not_for=_DEPENDENTS),
    Setting("jitter_mode", "jitter_around", Topic.SCHEDULE,
            "Start runs only late (after), or early too (around).  [default: after]",
            not_for=_DEPENDENTS),
    Setting("retry.max_attempts", "max_attempts", Topic.FAILURES,
            "Attempts, including the first. If all fail, the run is kept as a dead letter, which you can replay.  "
            "[default: 10, over about 45 minutes; 3 with frequent ticks, a short --start-deadline or a backoff option; "
            "1 for shell.run and with --at-most-once]",
            written=(1, None)),
    Setting("retry.initial_backoff", "initial_backoff_ms", Topic.FAILURES,
            "Delay before the second attempt.  [default: 2s; 1s with attempts or a backoff of your own]"),
    Setting("retry.max_backoff", "max_backoff_ms", Topic.FAILURES,
            "Longest delay between attempts.  [default: 10m; with attempts or a backoff of your own 1h, or "
            "--initial-backoff if longer]"),
    Setting("retry.multiplier", "multiplier", Topic.FAILURES,
            "Factor by which an exponential delay grows with each attempt.  "
            "[default: 4; 2 with attempts or a backoff of your own]",
            option="--backoff-multiplier", written=(1, None)),
    Setting("retry.jitter", "backoff_jitter", Topic.FAILURES,
            "Fraction by which each delay varies, 0 to 1.  [default: 0.25; 0 with attempts or a backoff of your own]",
            option="--backoff-jitter"),
    Setting("retry.backoff", "backoff", Topic.FAILURES,
            "How the delay between attempts grows.  [default: exponential]"),
    Setting("retry.max_elapsed", "max_elapsed_ms", Topic.FAILURES,
            "Stop retrying this long after the first attempt.  [default: no limit]"),
    Setting("retry.non_retryable_errors", "non_retryable_errors", Topic.FAILURES,
            "Classes of errors that are not retried.",
            option="--no-retry-on CLASS", label="not retried"),
    Setting("run_timeout", "run_timeout_ms", Topic.FAILURES,
            "Fail an attempt that runs longer than this.  [default: no limit]",
            bounds=(1, limits.RUN_TIMEOUT_MAX_MS)),
    Setting("at_most_once", "at_most_once", Topic.FAILURES,
            "Never start an attempt twice. A run continues through an outage, and is a dead letter if its worker dies. "
            "A run has one attempt, unless --max-attempts gives more."),
    Setting("at_most_once_grace", "at_most_once_grace_ms", Topic.FAILURES,
            "Longest outage through which a run with --at-most-once continues.  [default: 1h]",
            bounds=(limits.SECOND_MS, limits.AT_MOST_ONCE_GRACE_MAX_MS)),
    Setting("overlap", "overlap", Topic.OCCURRENCES,
            "The action to take if a run is due while an earlier one is unfinished.  [default: skip]",
            not_for=_ONE_OFFS),
    Setting("overlap_limit", "overlap_limit", Topic.OCCURRENCES,
            "Most runs that may wait with --overlap queue (0: 100), or be unfinished with allow (0: no limit).",
            bounds=(1, limits.OVERLAP_LIMIT_MAX), not_for=_ONE_OFFS,
            zero="100 waiting ticks with queue, and no limit with allow; the policy skip lets none overlap"),
    Setting("catch_up", "catch_up", Topic.OCCURRENCES,
            "The missed runs to make up, for example after an outage.  [default: latest]",
            not_for=_UNSCHEDULED, label="catch-up"),
    Setting("catch_up_window", "catch_up_window_ms", Topic.OCCURRENCES,
            "Skip missed runs that are older than this.  [default: no limit]",
            bounds=(limits.MISSED_AFTER_MS, limits.CATCH_UP_WINDOW_MAX_MS), not_for=_UNSCHEDULED,
            label="catch-up window"),
    Setting("catch_up_limit", "catch_up_limit", Topic.OCCURRENCES,
            "Number of latest missed runs that --catch-up all makes up (0: 10,000).",
            bounds=(1, limits.CATCH_UP_MAX), not_for=_UNSCHEDULED, label="catch-up limit",
            zero="up to 10,000 missed ticks; the policy none skips missed ticks"),
    Setting("catch_up_interval", "catch_up_interval_ms", Topic.OCCURRENCES,
            "Time between the runs of --catch-up all; must be shorter than --every.",
            bounds=(limits.SECOND_MS, limits.CATCH_UP_INTERVAL_MAX_MS), not_for=_UNSCHEDULED,
            label="catch-up interval"),
    Setting("max_runs", "max_runs", Topic.SCHEDULE,
            "End a recurring job after this many runs (0: never).",
            bounds=(0, 2**32 - 1), not_for=_UNSCHEDULED, zero="no limit; pause a job to stop its runs"),
    Setting("start_deadline", "start_deadline_ms", Topic.SCHEDULE,
            "Skip a run that has not started this long after its scheduled time.",
            bounds=(limits.SECOND_MS, limits.START_DEADLINE_MAX_MS), not_for=_DEPENDENTS),
    Setting("retention.max_age", "retention_age_ms", Topic.RETENTION,
            "Time to keep finished executions.  [default: the cluster's]",
            option="--keep-for", label="kept for"),
    Setting("retention.max_executions", "retention_executions", Topic.RETENTION,
            "Number of finished executions to keep (0: the cluster's default).",
            option="--keep-last", label="kept executions",
            zero="the cluster's default; the fewest executions that a job can keep is 1"),
    Setting("pause_after_failures", "pause_after_failures", Topic.FAILURES,
            "Pause the job after this many dead letters in a row (0: never).",
            bounds=(0, limits.PAUSE_AFTER_FAILURES_MAX), not_for={JobKind.ONE_OFF: "a job that runs once"}),
    Setting("concurrency_key", "concurrency_key", Topic.CONCURRENCY,
            "Jobs with the same key share one --concurrency-limit.",
            option="--concurrency-key KEY", written=(1, None)),
    Setting("concurrency_limit", "concurrency_limit", Topic.CONCURRENCY,
            "Most jobs with this --concurrency-key that run at the same time.  [default: 1]",
            written=(1, None)),
    Setting("concurrency_rate_per_s", "concurrency_rate", Topic.CONCURRENCY,
            "Most attempts with this --concurrency-key that start per second, on average.  [default: no limit]",
            zero="no limit"),
    Setting("dependencies.rule", "dependency_rule"),
    # The key itself is stored with the job, so that jobs with different keys share a profile.
    Setting("key", "has_key"),
)
# fmt: on
