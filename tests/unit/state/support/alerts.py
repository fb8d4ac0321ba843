"""Builds alerting commands, and reads the alert events from the change feed."""

from datetime import timedelta
from typing import Any

from raftsched.api.alerts.checks import checked_rule
from raftsched.internal.v1 import alerting_pb2
from raftsched.model import alerts
from raftsched.node.alerts.job_watch import JobWatch
from raftsched.state.queries.feed import FeedFilter, read_batch
from raftsched.v1 import alert_pb2, event_pb2
from tests.unit.state.support.machines import Node

THRESHOLD_MS = 5_000
_SIGNS = {event_pb2.EVENT_TYPE_ALERT_RAISED: "+", event_pb2.EVENT_TYPE_ALERT_RESOLVED: "-"}


def put_rule(kind: int, threshold_ms: int = THRESHOLD_MS, **settings: Any) -> alerting_pb2.PutAlertRule:
    if kind in (alert_pb2.ALERT_KIND_STARTS_LATE, *alerts.TIMED_KINDS):
        settings["threshold"] = timedelta(milliseconds=threshold_ms)
    rule = checked_rule(alert_pb2.AlertRule(**{"name": "r", "kind": kind, **settings}))
    return alerting_pb2.PutAlertRule(rule=rule.SerializeToString(deterministic=True))


def put_channel() -> alerting_pb2.PutAlertChannel:
    return alerting_pb2.PutAlertChannel(channel=alert_pb2.AlertChannel(name="ops", email="ops@example.com"))


def alert_events(node: Node) -> list[str]:
    """Returns all alert events so far. "+7" means that an alert for job 7 was raised, and "-7" that it was resolved."""
    events = read_batch(node.machine.view(), 0, FeedFilter(frozenset(_SIGNS))).events
    assert all(event.alert.message and event.alert.next_step for event in events)
    return [f"{_SIGNS[event.type]}{event.alert.job_id}" for event in events]


def fail_all(node: Node, session: int) -> None:
    node.fire()
    leased = node.lease(session)
    node.fail(leased.token, leased.executions, permanent=True)


def new_report(node: Node) -> alerting_pb2.ReportAlerts:
    return alerting_pb2.ReportAlerts(seen_index=node.machine.applied_index, seen_term=1)


def evaluate_alerts(node: Node, watch: JobWatch | None = None, after_ms: int = 0) -> list[str]:
    """Runs the leader's alert evaluation until it is idle, and returns all events. Without `watch`, as a new leader."""
    node.advance(after_ms)
    watch = watch or JobWatch(node.machine)
    for _ in range(200):
        report = new_report(node)
        if not watch.poll(node.now_ms, report):
            return alert_events(node)
        node.do(report)
    raise AssertionError("the alert evaluation never becomes idle")
