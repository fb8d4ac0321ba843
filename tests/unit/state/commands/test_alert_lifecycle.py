"""An alert stays open as long as its cause persists, covers jobs that never get an execution, and names the step."""

import pytest

from raftsched.internal.v1 import alerting_pb2, command_pb2
from raftsched.model import alerts
from raftsched.model.alert_words import add_text
from raftsched.model.limits import DAY_MS
from raftsched.node.alerts import summary_watch
from raftsched.node.alerts.job_watch import JobWatch
from raftsched.node.alerts.summary_watch import SummaryWatch
from raftsched.state.queries import overdue
from raftsched.state.rules.alerts import immediate
from raftsched.store import id_columns
from raftsched.store.records import alert_rows
from raftsched.v1 import job_pb2
from raftsched.v1.alert_pb2 import (
    ALERT_KIND_DEAD_LETTER,
    ALERT_KIND_NEVER_STARTED,
    ALERT_KIND_REPEATED_FAILURES,
    ALERT_KIND_SILENT,
    Alert,
)
from tests.unit.state.support.alerts import THRESHOLD_MS, alert_events, evaluate_alerts, fail_all, put_rule
from tests.unit.state.support.graphs import Graph
from tests.unit.state.support.machines import MINUTE_MS, Node, cancel_command
from tests.unit.state.support.retention import succeed_all

OVERDUE_KINDS = [ALERT_KIND_SILENT, ALERT_KIND_NEVER_STARTED]
CHAIN: list[list[int]] = [[], [0], [1]]


@pytest.fixture
def session(node: Node) -> int:
    return node.open_session(ttl_ms=DAY_MS)


def make_dead_letters(node: Node, session: int, count: int) -> None:
    node.create(every_ms=MINUTE_MS)
    for _ in range(count):
        fail_all(node, session)
        node.advance(MINUTE_MS)


def discard(node: Node, *executions: int) -> None:
    node.do(command_pb2.DiscardDeadLetters(executions=id_columns.pack_ids(executions)))


def last_message(node: Node) -> str:
    _, value = next(alert_rows.scan_back(node.machine.view(), alert_rows.RESOLVED))
    return add_text(Alert.FromString(value)).message


@pytest.mark.parametrize("order", [(1, 2, 3), (3, 2, 1), (1, 3, 2)])
def test_an_alert_names_a_waiting_dead_letter_until_none_is_left(
    node: Node, session: int, order: tuple[int, ...]
) -> None:
    node.do(put_rule(ALERT_KIND_DEAD_LETTER))
    make_dead_letters(node, session, 3)
    for done, execution in enumerate(order[:-1], 1):
        discard(node, execution)
        node.machine.commit()
        node.reopen()
        assert alert_events(node) == ["+1"]
        assert node.machine.alerts.open[1].execution_id in order[done:]
    discard(node, order[-1])
    assert alert_events(node) == ["+1", "-1"]


def test_dead_letters_are_found_beyond_the_reach_of_one_search(
    node: Node, session: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(immediate, "MAX_EXAMINED", 3)
    node.do(put_rule(ALERT_KIND_DEAD_LETTER))
    make_dead_letters(node, session, 9)
    for batch in ([1], [9, 8], [7, 6], [5, 4], [3]):
        discard(node, *batch)
    assert (alert_events(node), node.machine.alerts.open[1].execution_id) == (["+1"], 2)


def test_only_a_new_successful_run_resolves_an_alert_with_dead_letters_left(node: Node, session: int) -> None:
    node.do(put_rule(ALERT_KIND_DEAD_LETTER))
    make_dead_letters(node, session, 2)
    node.do(command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids([1])))
    replay = node.lease(session)
    node.ack(replay.token, replay.executions)
    assert alert_events(node) == ["+1"]
    succeed_all(node, session)
    assert last_message(node).endswith("but dead letters still wait.")
    node.advance(MINUTE_MS)
    fail_all(node, session)
    discard(node, node.job(1).last_execution)
    assert alert_events(node) == ["+1", "-1"] * 2


def test_repeated_failures_outlast_the_discarding_of_one_run(node: Node, session: int) -> None:
    node.do(put_rule(ALERT_KIND_REPEATED_FAILURES, failures=2))
    node.create(every_ms=MINUTE_MS, max_runs=2)
    for _ in range(2):
        fail_all(node, session)
        node.advance(MINUTE_MS)
    discard(node, 2)
    assert alert_events(node) == ["+1"]
    discard(node, 1)
    assert alert_events(node) == ["+1", "-1"]


def test_an_alert_that_ends_without_a_recovery_gives_the_reason(node: Node, session: int) -> None:
    node.do(put_rule(ALERT_KIND_DEAD_LETTER))
    node.create(2, every_ms=MINUTE_MS)
    fail_all(node, session)
    node.do(cancel_command(1))
    assert "cancelled" in last_message(node)
    node.do(alerting_pb2.DeleteAlertRule(namespace="default", name="r"))
    assert "its rule was changed or deleted" in last_message(node)


def test_a_summary_stays_open_for_the_dead_letters_that_it_covers(
    node: Node, session: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(alerts, "RAISED_PER_WINDOW", 2)
    monkeypatch.setattr(summary_watch, "DEAD_LETTERS_PER_CHECK", 2)
    node.do(put_rule(ALERT_KIND_DEAD_LETTER, handler="h"))
    node.create(5, handler="unwatched")
    node.create(4)
    fail_all(node, session)
    alerted = [alert.execution_id for alert in node.machine.alerts.open.values() if alert.job_id]
    not_alerted = [number for job in range(6, 10) if (number := node.job(job).last_execution) not in alerted]
    discard(node, *alerted, not_alerted[0])
    watch, later_ms = SummaryWatch(node.machine), node.now_ms + DAY_MS
    assert not [number for _ in range(5) for number in watch.ended(later_ms)]
    discard(node, not_alerted[1])
    assert {number for _ in range(5) for number in watch.ended(later_ms)} == {3}


def test_an_alert_names_the_step_and_its_workflow(node: Node) -> None:
    graph = Graph(node)
    node.do(put_rule(ALERT_KIND_DEAD_LETTER))
    graph.create([[]], names=["prices"])
    graph.finish(1, fail=True)
    (alert,) = (Alert.FromString(one.SerializeToString()) for one in node.machine.alerts.open.values())
    assert add_text(alert).message == "Step prices of the workflow 1 has a dead letter."
    alert.workflow_name = "daily-import"
    assert add_text(alert).message == "Step prices of the workflow daily-import has a dead letter."


@pytest.mark.parametrize("kind", OVERDUE_KINDS)
@pytest.mark.parametrize("every_ms", [0, MINUTE_MS])
@pytest.mark.parametrize("stuck", [1, 2])
def test_a_last_step_is_overdue_until_it_runs(node: Node, kind: int, every_ms: int, stuck: int) -> None:
    graph = Graph(node)
    graph.create(CHAIN, names=["a", "b", "c"], every_ms=every_ms)
    node.do(put_rule(kind, job_id=3))
    watch = JobWatch(node.machine)
    node.fire()
    if stuck == 2:
        graph.finish(1)
    assert evaluate_alerts(node, watch, THRESHOLD_MS - 1) == []
    assert evaluate_alerts(node, watch, 1) == ["+3"]
    for job in range(stuck, 3):
        graph.take()
        assert evaluate_alerts(node) == ["+3"]
        graph.finish(job)
        assert evaluate_alerts(node, watch) == evaluate_alerts(node) == ["+3"]
    graph.finish(3)
    assert evaluate_alerts(node, watch) == evaluate_alerts(node, after_ms=THRESHOLD_MS) == ["+3", "-3"]


@pytest.mark.parametrize("kind", OVERDUE_KINDS)
@pytest.mark.parametrize("every_ms", [0, MINUTE_MS])
def test_a_step_behind_a_failed_step_is_overdue(node: Node, kind: int, every_ms: int) -> None:
    graph = Graph(node)
    graph.create(CHAIN, every_ms=every_ms)
    node.do(put_rule(kind, job_id=3))
    graph.finish(1, fail=True)
    graph.drain()
    assert evaluate_alerts(node, after_ms=THRESHOLD_MS) == ["+3"]


@pytest.mark.parametrize("every_ms", [0, MINUTE_MS])
def test_a_workflow_that_runs_on_time_raises_nothing(node: Node, every_ms: int) -> None:
    graph = Graph(node)
    graph.create(CHAIN, every_ms=every_ms, due_ms=node.now_ms + MINUTE_MS)
    node.batch(put_rule(ALERT_KIND_SILENT), put_rule(ALERT_KIND_NEVER_STARTED, name="never"))
    watch = JobWatch(node.machine)
    for _ in range(6):
        assert evaluate_alerts(node, watch, MINUTE_MS // 2) == []
        graph.run_all()
    assert graph.fired(3)


def test_a_step_behind_a_long_run_is_silent_but_not_late(node: Node) -> None:
    graph = Graph(node)
    graph.create(CHAIN, every_ms=MINUTE_MS)
    graph.take()
    node.do(put_rule(ALERT_KIND_NEVER_STARTED))
    assert evaluate_alerts(node, after_ms=THRESHOLD_MS) == []
    node.do(put_rule(ALERT_KIND_SILENT, job_id=3))
    assert evaluate_alerts(node) == ["+3"]


def test_a_step_is_silent_behind_a_paused_root_beyond_the_ancestor_limit(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(overdue, "MAX_ANCESTORS", 1)
    Graph(node).create(CHAIN, names=["a", "b", "c"], every_ms=MINUTE_MS)
    node.batch(command_pb2.PauseJob(job=1), put_rule(ALERT_KIND_SILENT, job_id=3))
    assert evaluate_alerts(node, after_ms=THRESHOLD_MS) == ["+3"]


def test_a_trigger_of_the_root_is_noticed_without_a_change_of_the_step(node: Node) -> None:
    Graph(node).create(CHAIN, every_ms=DAY_MS, due_ms=node.now_ms + DAY_MS)
    node.do(put_rule(ALERT_KIND_SILENT, job_id=3))
    watch = JobWatch(node.machine)
    evaluate_alerts(node, watch)
    node.do(command_pb2.TriggerJob(job=1))
    assert evaluate_alerts(node, watch, THRESHOLD_MS) == ["+3"]


@pytest.mark.parametrize("kind", OVERDUE_KINDS)
@pytest.mark.parametrize("every_ms", [0, MINUTE_MS])
def test_a_missed_start_deadline_does_not_resolve_the_alert(node: Node, session: int, kind: int, every_ms: int) -> None:
    node.do(put_rule(kind))
    node.create(every_ms=every_ms, start_deadline_ms=2 * THRESHOLD_MS)
    node.fire()
    assert evaluate_alerts(node, after_ms=THRESHOLD_MS) == ["+1"]
    node.advance(THRESHOLD_MS)
    node.tick()
    assert node.skipped(1)
    assert evaluate_alerts(node) == ["+1"]
    node.advance(1_000)
    node.do(command_pb2.TriggerJob(job=1))
    succeed_all(node, session)
    assert evaluate_alerts(node) == ["+1", "-1"]


def test_an_occurrence_in_the_overlap_queue_has_never_started(node: Node, session: int) -> None:
    node.do(put_rule(ALERT_KIND_NEVER_STARTED))
    node.run(session, every_ms=MINUTE_MS, overlap=job_pb2.OVERLAP_POLICY_QUEUE, overlap_limit=5)
    node.advance(MINUTE_MS)
    node.fire()
    assert evaluate_alerts(node, after_ms=THRESHOLD_MS) == ["+1"]
