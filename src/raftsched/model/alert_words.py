"""Generates the human-readable message and the suggested next step of an alert.

The text is added when an alert is read, and is not stored. So a release can reword it without changing replicated
state.
"""

import shlex

from raftsched.model.alerts import ms_of
from raftsched.model.durations import format_duration
from raftsched.v1 import alert_pb2, execution_pb2

_SEE_RUN = "Read its attempts: raftsched execution get {execution}"
_SEE_HISTORY = "See its history: raftsched job occurrences {job}"
_ASK_WHY = "Ask why: raftsched why {job}"
# For each kind of job alert: the rest of the message after the job's name, and the next step.
_JOB_ALERT_TEXTS: dict[int, tuple[str, str]] = {
    alert_pb2.ALERT_KIND_STARTS_LATE: ("started {duration} late", "Check the workers and limits: raftsched queue list"),
    alert_pb2.ALERT_KIND_NEVER_STARTED: ("has not started within {duration} of its time", _ASK_WHY),
    alert_pb2.ALERT_KIND_RUNS_TOO_LONG: (
        "has been running for more than {duration}",
        "Check its worker, or stop it: raftsched execution cancel {execution}",
    ),
    alert_pb2.ALERT_KIND_SILENT: ("has not succeeded within {duration} of its time", _ASK_WHY),
    alert_pb2.ALERT_KIND_REPEATED_FAILURES: ("has failed {failures} in a row", _SEE_RUN),
    alert_pb2.ALERT_KIND_DEAD_LETTER: (
        "has a dead letter",
        "Fix the cause, then run it again: raftsched dead-letter replay {execution}",
    ),
    alert_pb2.ALERT_KIND_SKIPPED: ("skipped an occurrence ({reason})", _SEE_HISTORY),
    alert_pb2.ALERT_KIND_STANDARD_ERROR: (
        "has written to standard error, although it has succeeded",
        "Read its output: raftsched execution get {execution}",
    ),
}
_END_REASONS: dict[int, str] = {
    alert_pb2.ALERT_END_JOB_SUCCEEDED: "A later run has succeeded, but dead letters still wait.",
    alert_pb2.ALERT_END_JOB_ENDED: "The alert ends because the job was cancelled, deleted or replaced.",
    alert_pb2.ALERT_END_UNWATCHED: "The alert ends because its rule was changed or deleted, or no longer matches.",
}
_FREE_DISK_SPACE = "Free disk space on all nodes, or delete jobs that are no longer needed."
_NEXT_STEPS_OF_ALARMS: dict[int, str] = {
    alert_pb2.ALERT_KIND_QUEUE_STALLED: "Ask why: raftsched why --queue {queue}",
    alert_pb2.ALERT_KIND_CERTIFICATE_EXPIRING: "Rotate the certificate; node {node} loads it without a restart.",
    alert_pb2.ALERT_KIND_CREDENTIAL_UNUSABLE: "Correct the file; node {node} tries it again without a restart.",
    alert_pb2.ALERT_KIND_GRANT_EXPIRING: (
        "Revoke it, or rotate it: raftsched token create {grant} --replace --overlap 1h --role ROLE"
    ),
    alert_pb2.ALERT_KIND_DISK_FILLING: "See when, and which retention would fit: raftsched cluster status",
    alert_pb2.ALERT_KIND_SIZE_BUDGET: "See what takes the space: raftsched cluster status",
    alert_pb2.ALERT_KIND_CIRCUIT_OPEN: "Fix the cause of the failures, and probes will close it: raftsched limit list",
    alert_pb2.ALERT_KIND_DISK_FULL: _FREE_DISK_SPACE,
    alert_pb2.ALERT_KIND_NO_NEW_WORK: _FREE_DISK_SPACE,
    alert_pb2.ALERT_KIND_TOO_MANY_DEAD_LETTERS: "Replay or discard them. List them first: raftsched dead-letter list",
    alert_pb2.ALERT_KIND_NODE_DOWN: (
        "Check node {node} and its network. Only if it is lost for good, remove it: raftsched cluster remove {node}"
    ),
    alert_pb2.ALERT_KIND_NODE_BEHIND: "Upgrade that node, or remove it.",
    alert_pb2.ALERT_KIND_CLOCK: "Check NTP on the nodes' machines.",
    alert_pb2.ALERT_KIND_NO_QUORUM: "Start the nodes that are down, and check the network between them.",
}


def add_text(alert: alert_pb2.Alert) -> alert_pb2.Alert:
    """Fills in the message and the next step of a stored alert, and returns it.

    A cluster alarm, which has no rule, is stored with its message and gets only the next step.
    """
    if not alert.rule and alert.kind != alert_pb2.ALERT_KIND_STANDARD_ERROR:
        step = _NEXT_STEPS_OF_ALARMS.get(alert.kind, "See the cluster's status: raftsched cluster status")
        alert.next_step = step.format(queue=shlex.quote(alert.queue), node=alert.node, grant=shlex.quote(alert.grant))
    elif not alert.job_id:
        alert.message = f"More jobs breach the rule {alert.rule} than can be reported one by one."
        listing = "dead-letter list" if alert.kind == alert_pb2.ALERT_KIND_DEAD_LETTER else "alert list"
        alert.next_step = f"Look for a common cause: raftsched {listing}"
    else:
        length_s = max(1, (ms_of(alert.raise_time) - ms_of(alert.since_time)) // 1000)
        facts = {
            "job": alert.job_id,
            "execution": alert.execution_id,
            "duration": format_duration(length_s * 1000),
            "failures": "1 attempt" if alert.failures == 1 else f"{alert.failures} attempts",
            "reason": execution_pb2.SkipReason.Name(alert.skip_reason).removeprefix("SKIP_REASON_").lower(),
        }
        breach, step = _JOB_ALERT_TEXTS[alert.kind]
        alert.message = f"{_subject(alert)} {breach.format_map(facts)}."
        alert.next_step = step.format_map(facts)
    if alert.end in _END_REASONS:
        alert.message += f" {_END_REASONS[alert.end]}"
    return alert


def _subject(alert: alert_pb2.Alert) -> str:
    if alert.step_name:
        return f"Step {alert.step_name} of the workflow {alert.workflow_name or alert.workflow_id}"
    return f"Job {alert.job_name or f'{alert.job_id} ({alert.handler})'}"
