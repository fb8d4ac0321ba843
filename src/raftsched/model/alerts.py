"""The bounds on alerts, and the validation of alert rules that the API and the state machine share."""

import re
from typing import NamedTuple

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.v1 import alert_pb2, execution_pb2

RULES_MAX = 10_000
CHANNELS_MAX = 1_000
RULE_CHANNELS_MAX = 10
THRESHOLD_MIN_MS = 1_000
THRESHOLD_MAX_MS = 366 * limits.DAY_MS
FAILURES_DEFAULT = 3
FAILURES_MAX = 100
ERROR_MAX_LENGTH = 300
# These three limits bound the alerts that a rule raises per WINDOW_MS, the open alerts of a rule, and all open alerts.
# Beyond any of them, one summary alert covers the rule's remaining jobs. One command may resolve all open alerts of a
# rule, so OPEN_PER_RULE also bounds the work of that command.
RAISED_PER_WINDOW = 100
OPEN_PER_RULE = 200
# From this many open alerts on, the summary covers minor failures (failure_groups.py), so they cannot mute a rule.
OPEN_FOR_MINOR = RAISED_PER_WINDOW // 2
# The same for the other silent exits of crontab lines, since `grep -q … && work` may be idle too.
OPEN_FOR_SILENT = OPEN_PER_RULE * 3 // 4
OPEN_IN_ALL = 20_000
WINDOW_MS = 60_000
# While this many alerts STANDARD_ERROR are open, no further one is raised.
WARNINGS_MAX = 5_000
# How often new lines of text may repeat a command's open alert: ordinary lines, and lines that sound like an error.
REPEATS_PER_DAY = 5
ALARMING_REPEATS_PER_DAY = 24
# An open alert remembers so many of the lines that it has sent.
SENT_LINES_KEPT = 256
# A crontab line is no longer slow once it has started so many runs since its last skipped tick.
RUNS_WITHOUT_SKIP = 10
# After this long, any bad run repeats the alert. That is under a day, so that each run of a nightly job does, even if
# it ends earlier than the night before.
REMINDER_MS = 20 * 60 * 60 * 1000
RESOLVED_KEPT = 10_000
DELIVERIES_KEPT = 5_000
ATTEMPTS_KEPT = 5

RAISED, RESOLVED, TEST = "alert.raised", "alert.resolved", "test"

# A command causes the conditions of these kinds of rule, so the state machine raises their alerts while it applies the
# command.
IMMEDIATE_KINDS = (
    alert_pb2.ALERT_KIND_STARTS_LATE,
    alert_pb2.ALERT_KIND_REPEATED_FAILURES,
    alert_pb2.ALERT_KIND_DEAD_LETTER,
    alert_pb2.ALERT_KIND_SKIPPED,
)
FAILURE_KINDS = (alert_pb2.ALERT_KIND_REPEATED_FAILURES, alert_pb2.ALERT_KIND_DEAD_LETTER)
# The passing of time causes the conditions of these kinds of rule, so the leader must scan for them.
TIMED_KINDS = (alert_pb2.ALERT_KIND_NEVER_STARTED, alert_pb2.ALERT_KIND_RUNS_TOO_LONG, alert_pb2.ALERT_KIND_SILENT)
# The skip reasons that a rule of the kind SKIPPED watches by default.
UNWANTED_SKIPS = (
    execution_pb2.SKIP_REASON_OVERLAP,
    execution_pb2.SKIP_REASON_CATCH_UP,
    execution_pb2.SKIP_REASON_START_DEADLINE,
    execution_pb2.SKIP_REASON_UPSTREAM,
)

_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}")


class Subject(NamedTuple):
    """Identifies what an alert is about: a rule and a job, or a node, queue or grant for a cluster alarm.

    Each subject has at most one open alert.
    """

    kind: int
    namespace: str = ""
    # The name of the rule, or the grant of the alarm GRANT_EXPIRING, or the circuit of CIRCUIT_OPEN.
    rule: str = ""
    job: int = 0
    node: int = 0
    queue: str = ""


def subject_of(alert: alert_pb2.Alert) -> Subject:
    if alert.rule or alert.kind == alert_pb2.ALERT_KIND_STANDARD_ERROR:
        return Subject(alert.kind, alert.namespace, alert.rule, alert.job_id)
    return Subject(alert.kind, rule=alert.grant or alert.circuit, node=alert.node, queue=alert.queue)


def to_timestamp(time_ms: int) -> Timestamp:
    return Timestamp(seconds=time_ms // 1000, nanos=time_ms % 1000 * 1_000_000)


def ms_of(value: Timestamp | Duration) -> int:
    """Converts to milliseconds.

    Unlike protobuf's ToMilliseconds, it accepts out-of-range values, so a malformed command cannot make the state
    machine raise.
    """
    return value.seconds * 1000 + value.nanos // 1_000_000


def kind_name(kind: int) -> str:
    return alert_pb2.AlertKind.Name(kind).removeprefix("ALERT_KIND_")


def check_name(name: str, field: str) -> None:
    """Raises InvalidField unless `name` is a valid name for a rule or a channel."""
    if not _NAME.fullmatch(name):
        raise InvalidField(
            "must be 1–128 letters, digits, underscores, dots and hyphens, and not begin with a dot or hyphen",
            field=field,
        )


def check_rule(rule: alert_pb2.AlertRule) -> None:
    """Raises InvalidField for a rule whose settings do not fit its kind."""
    if not 0 < len(rule.namespace) <= limits.NAMESPACE_MAX_LENGTH:
        raise InvalidField(f"must be 1–{limits.NAMESPACE_MAX_LENGTH} characters", field="rule.namespace")
    check_name(rule.name, "rule.name")
    kinds = sorted((*IMMEDIATE_KINDS, *TIMED_KINDS))
    if rule.kind not in kinds:
        raise InvalidField(f"must be one of {', '.join(map(kind_name, kinds))}", field="rule.kind")
    for field, is_set, kinds_with_field in (
        ("threshold", rule.HasField("threshold"), (alert_pb2.ALERT_KIND_STARTS_LATE, *TIMED_KINDS)),
        ("failures", bool(rule.failures), (alert_pb2.ALERT_KIND_REPEATED_FAILURES,)),
        ("skip_reasons", bool(rule.skip_reasons), (alert_pb2.ALERT_KIND_SKIPPED,)),
    ):
        if is_set != (rule.kind in kinds_with_field):
            problem = "must be left out of" if is_set else "is required for"
            raise InvalidField(f"{problem} a rule of the kind {kind_name(rule.kind)}", field=f"rule.{field}")
    if rule.HasField("threshold") and not THRESHOLD_MIN_MS <= ms_of(rule.threshold) <= THRESHOLD_MAX_MS:
        raise InvalidField("must be 1 second to 366 days", field="rule.threshold")
    if rule.failures > FAILURES_MAX:
        raise InvalidField(f"must be 1–{FAILURES_MAX}", field="rule.failures")
    if rule.job_id and rule.job_name:
        raise InvalidField("cannot be given together with job_id", field="rule.job_name")
    if len(rule.channels) > RULE_CHANNELS_MAX:
        raise InvalidField(f"at most {RULE_CHANNELS_MAX} are allowed", field="rule.channels")
    for channel in rule.channels:
        check_name(channel, "rule.channels")
