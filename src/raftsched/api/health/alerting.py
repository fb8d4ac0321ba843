"""Finds the health problems that come from alerting: cluster alarms, open alerts, and failing alert channels.

An *alarm* is a condition of the cluster, such as a full disk, for which an alert is raised without any rule. All other
alerts are raised by a user's rule. An alert is *open* until its condition ends, and a *channel* is a webhook URL or
e-mail address that alerts are sent to. `verdict.py` puts these problems into the health report.
"""

from collections.abc import Sequence
from itertools import islice, takewhile

from raftsched.api.explain.context import command_with_name
from raftsched.api.health.problems import first_few, problem
from raftsched.model.alert_words import add_text
from raftsched.model.alerts import ms_of
from raftsched.model.phrases import sentence
from raftsched.state.queries.alerts import channel_health
from raftsched.store.environment import View
from raftsched.store.records import alert_rows
from raftsched.v1 import alert_pb2, cluster_pb2
from raftsched.v1.alert_pb2 import Alert
from raftsched.v1.cluster_pb2 import HealthProblem

MAX_ALERTS = 2_000
_FIX_CHANNEL = "Fix the receiver or the channel's address, then send a test."
_CHANNEL_TEXTS: dict[int, tuple[str, str]] = {
    alert_pb2.CHANNEL_STATE_FAILING: ("is failing, so its receiver may miss alerts", _FIX_CHANNEL),
    alert_pb2.CHANNEL_STATE_THROTTLED: (
        "is throttled by its receiver, so alerts arrive late",
        "Check the receiver's limits.",
    ),
    alert_pb2.CHANNEL_STATE_STOPPED: ("is stopped, so its receiver gets no alerts", _FIX_CHANNEL),
}
# For each kind of alarm in the node's status, the kind of stored alert that reports the same condition.
_ALERT_OF_ALARM: dict[int, int] = {
    cluster_pb2.ALARM_KIND_DEAD_LETTERS: alert_pb2.ALERT_KIND_TOO_MANY_DEAD_LETTERS,
    cluster_pb2.ALARM_KIND_DISK: alert_pb2.ALERT_KIND_DISK_FULL,
    cluster_pb2.ALARM_KIND_NO_NEW_WORK: alert_pb2.ALERT_KIND_NO_NEW_WORK,
    cluster_pb2.ALARM_KIND_NODE_BEHIND: alert_pb2.ALERT_KIND_NODE_BEHIND,
    cluster_pb2.ALARM_KIND_CLOCK: alert_pb2.ALERT_KIND_CLOCK,
}
_ALERT_OF_PROBLEM: dict[int, int] = {
    cluster_pb2.HEALTH_PROBLEM_KIND_DISK_FILLING: alert_pb2.ALERT_KIND_DISK_FILLING,
    cluster_pb2.HEALTH_PROBLEM_KIND_SIZE_BUDGET: alert_pb2.ALERT_KIND_SIZE_BUDGET,
}


def open_alarms(view: View) -> list[Alert]:
    """Returns the open alerts about cluster alarms.

    Their keys sort before those of the alerts that rules raise, so the scan stops at the first alert of a rule.
    """
    found = (Alert.FromString(value) for _, value in alert_rows.scan(view, alert_rows.OPEN))
    return [add_text(alert) for alert in takewhile(lambda alert: not alert.rule, found)]


def alarm_problems(
    node: int, status_alarms: Sequence[cluster_pb2.Alarm], recorded: Sequence[Alert], reported: Sequence[HealthProblem]
) -> list[HealthProblem]:
    """Returns a problem for each alarm, without duplicates.

    `status_alarms` are the alarms that this node detects now, and `recorded` is the result of `open_alarms`. An alarm
    is omitted if `reported`, the problems found so far, has a more detailed problem about its subject.
    """
    subjects = {(alert.kind, alert.node) for alert in recorded}
    of_nodes = (cluster_pb2.HEALTH_PROBLEM_KIND_NODE, cluster_pb2.HEALTH_PROBLEM_KIND_LINK)
    nodes = {one.node for one in reported if one.kind in of_nodes}
    unserved = (cluster_pb2.HEALTH_PROBLEM_KIND_NO_WORKER, cluster_pb2.HEALTH_PROBLEM_KIND_NO_HANDLER)
    queues = {one.queue for one in reported if one.kind in unserved and one.queue}
    kinds = {_ALERT_OF_PROBLEM.get(one.kind) for one in reported}
    alerts = []
    for alarm in status_alarms:
        kind, about = _ALERT_OF_ALARM[alarm.kind], node if alarm.kind == cluster_pb2.ALARM_KIND_DISK else 0
        if (kind, about) not in subjects:
            alerts.append(
                add_text(Alert(kind=alert_pb2.AlertKind.Name(kind), node=about, message=sentence(alarm.message)))
            )
        elif kind == alert_pb2.ALERT_KIND_NO_NEW_WORK:
            # Only the current message says whether work is suspended.
            next(alert for alert in recorded if alert.kind == kind).message = sentence(alarm.message)
    for alert in recorded:
        is_node_reported = alert.kind == alert_pb2.ALERT_KIND_NODE_DOWN and alert.node in nodes
        if not (is_node_reported or alert.queue in queues or alert.kind in kinds):
            alerts.append(alert)
    return first_few(alerts, lambda alert: _alert_problem("ALARM", alert), "alarms", "alert list")


def rule_problems(view: View) -> list[HealthProblem]:
    """Returns a problem for the newest open alert of each rule, newest first."""
    newest = (Alert.FromString(value) for _, value in islice(alert_rows.scan_back(view, alert_rows.OPEN), MAX_ALERTS))
    by_rule: dict[tuple[str, str], list[Alert]] = {}
    for alert in takewhile(lambda alert: alert.rule, newest):
        by_rule.setdefault((alert.namespace, alert.rule), []).append(alert)
    is_partial = sum(map(len, by_rule.values())) == MAX_ALERTS

    def describe(alerts: list[Alert]) -> HealthProblem:
        found = _alert_problem("ALERT", add_text(alerts[0]))
        if len(alerts) > 1:
            amount = f"{'at least ' if is_partial else ''}{len(alerts):,}"
            found.summary += f" The rule {alerts[0].rule} has {amount} open alerts."
        return found

    return first_few(list(by_rule.values()), describe, "rules with open alerts", "alert list")


def _alert_problem(kind: str, alert: Alert) -> HealthProblem:
    next_step, _, command = alert.next_step.partition(": raftsched ")
    return problem(
        kind,
        alert.message,
        sentence(next_step),
        command,
        since_ms=ms_of(alert.raise_time),
        severe=not alert.rule,
        node=alert.node,
        queue=alert.queue,
        job_id=alert.job_id,
        execution_id=alert.execution_id,
        error=alert.error,
    )


def channel_problems(view: View) -> list[HealthProblem]:
    names = [key.removeprefix(alert_rows.CHANNELS).decode() for key, _ in alert_rows.scan(view, alert_rows.CHANNELS)]
    failing = [found for name in names if (found := _channel_problem(view, name))]
    return first_few(failing, lambda found: found, "alert channels that fail", "alert channel list")


def _channel_problem(view: View, name: str) -> HealthProblem | None:
    health = channel_health(view, name)
    if not health.error:
        return None
    trouble, next_step = _CHANNEL_TEXTS.get(health.state, _CHANNEL_TEXTS[alert_pb2.CHANNEL_STATE_FAILING])
    return problem(
        "CHANNEL",
        f"The alert channel {name} {trouble}.",
        next_step,
        "alert channel list"
        if health.state == alert_pb2.CHANNEL_STATE_THROTTLED
        else command_with_name("alert channel test", name),
        since_ms=ms_of(health.since_time),
        may_be_older=not health.failures,
        channel=name,
        error=health.error,
    )
