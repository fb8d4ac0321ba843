"""`event_age` limits the change feed and the resolved alerts by age. Without it, only their sizes are limited."""

import pytest

from raftsched.internal.v1 import alerting_pb2
from raftsched.model.errors import FeedPositionLost, InvalidField
from raftsched.model.limits import HOUR_MS, YEAR_MS
from raftsched.model.retention import RetentionSettings
from raftsched.state.queries.feed import rows_after
from raftsched.store.records import alert_rows
from raftsched.store.records.feed_rows import FeedHead
from raftsched.v1 import alert_pb2
from tests.unit.state.support.machines import Node


def raise_and_resolve(node: Node, alert_id: int) -> None:
    alarm = alert_pb2.Alert(kind=alert_pb2.ALERT_KIND_QUEUE_STALLED, queue="mail")
    node.do(
        alerting_pb2.ReportAlerts(
            seen_index=node.machine.applied_index, seen_term=node.machine.applied_term, raised=[alarm]
        )
    )
    node.do(
        alerting_pb2.ReportAlerts(
            seen_index=node.machine.applied_index, seen_term=node.machine.applied_term, resolved=[alert_id]
        )
    )


def resolved(node: Node) -> list[int]:
    return [alert_pb2.Alert.FromString(row).id for _, row in alert_rows.scan(node.machine.view(), alert_rows.RESOLVED)]


def test_events_and_resolved_alerts_go_at_their_age(node: Node) -> None:
    raise_and_resolve(node, 1)
    position = node.machine.applied_index
    node.now_ms += HOUR_MS - 1
    raise_and_resolve(node, 2)
    assert not node.machine.reclaim_is_due(RetentionSettings(event_age_ms=HOUR_MS), node.now_ms)
    node.now_ms += 1
    assert node.reclaim_all(1, event_age_ms=HOUR_MS) == 3
    assert resolved(node) == [2]
    assert len([*rows_after(node.machine.view(), position)]) == 2
    with pytest.raises(FeedPositionLost):
        next(rows_after(node.machine.view(), position - 1))


def test_both_logs_continue_after_running_empty(node: Node) -> None:
    raise_and_resolve(node, 1)
    position = node.machine.applied_index
    node.now_ms += HOUR_MS
    node.reclaim_all(event_age_ms=HOUR_MS)
    assert FeedHead.read(node.machine.view()) == (position, 0)
    raise_and_resolve(node, 2)
    assert resolved(node) == [2]
    assert len([*rows_after(node.machine.view(), position)]) == 2


def test_there_is_no_age_limit_by_default(node: Node) -> None:
    raise_and_resolve(node, 1)
    assert not node.machine.reclaim_is_due(RetentionSettings(), node.now_ms + YEAR_MS)


def test_an_age_below_an_hour_is_refused() -> None:
    with pytest.raises(InvalidField, match="1 hour"):
        RetentionSettings(event_age_ms=HOUR_MS - 1)
