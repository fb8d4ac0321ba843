"""A command that succeeds but writes to standard error has one alert, until it runs cleanly."""

import json

import pytest

from raftsched.internal.v1 import alerting_pb2, command_pb2
from raftsched.model import alerts
from raftsched.model.failure_groups import SILENT_EXIT
from raftsched.state.results import Leased
from raftsched.store.records import alert_rows
from raftsched.v1 import alert_pb2, worker_pb2
from tests.unit.state.support.alerts import alert_events, put_rule
from tests.unit.state.support.machines import MINUTE_MS, Node

CHATTER = "[Warning] Using a password on the command line interface can be insecure."
DUMP_FAILED = "pg_dump: error: connection to server failed"


def warn(node: Node, leased: Leased, warning: str) -> None:
    note = worker_pb2.Note(token=leased.token, execution_id=leased.executions[0], warning=warning)
    node.do(command_pb2.KeepNotes(notes=[note]))


def run_next(node: Node, session: int, warning: str = "") -> Leased:
    node.fire()
    warn(node, leased := node.lease(session), warning)
    node.ack(leased.token, leased.executions)
    node.advance(MINUTE_MS)
    return leased


def line(node: Node, handler: str = "shell.run") -> int:
    node.create(every_ms=MINUTE_MS, handler=handler, names=["db1/dump"])
    return node.open_session(ttl_ms=60 * MINUTE_MS)


def test_a_line_has_one_alert_until_it_runs_cleanly(node: Node) -> None:
    channel = alert_pb2.AlertChannel(name="ops", email="ops@example.com", cluster_alarms=True)
    session = line(node)
    first = run_next(node, session, f"{DUMP_FAILED} 17")
    node.do(alerting_pb2.PutAlertChannel(channel=channel))
    node.drop_memory()
    latest = run_next(node, session, f"{DUMP_FAILED} 18")
    warn(node, first, "a late copy")
    (alert,) = node.machine.alerts.open.values()
    assert (alert.job_name, alert.execution_id, alert.error[-2:]) == ("db1/dump", latest.executions[0], "18")
    assert len([*alert_rows.scan(node.machine.view(), alert_rows.deliveries_of("ops"))]) == 1
    run_next(node, session)
    warn(node, latest, "a late copy")
    assert alert_events(node) == ["+1", "-1"]
    node.check()


@pytest.mark.parametrize("error", [DUMP_FAILED, "Killed", "pg_dump: Fehler: keine Verbindung"])
def test_an_error_after_chatter_is_sent_once_more(node: Node, error: str) -> None:
    session = line(node)
    for text in (f"{CHATTER}\ntook 12 s", f"{CHATTER}\ntook 7 s", *[f"{CHATTER}\n{error}"] * 2, CHATTER, ""):
        run_next(node, session, text)
    assert alert_events(node) == ["+1", "+1", "-1"]


def test_varying_chatter_has_an_allowance_and_hides_no_error(node: Node) -> None:
    session, repeats = line(node), 5
    for text in ["done, 0 errors", "+ curl --fail", "failed=0", *"uvwxyz"]:
        run_next(node, session, text)
    assert alert_events(node) == ["+1"] * (1 + repeats)
    for _ in range(2):
        run_next(node, session, f"{DUMP_FAILED}\ndone, 0 errors")
    assert alert_events(node) == ["+1"] * (2 + repeats)
    run_next(node, session)
    assert not [*alert_rows.scan(node.machine.view(), alert_rows.ALLOWANCE)]


@pytest.mark.parametrize("kind", alerts.FAILURE_KINDS)
def test_idle_lines_neither_fill_a_rule_nor_hide_their_own_failure(node: Node, kind: alert_pb2.AlertKind) -> None:
    def fail_all(errors: dict[int, str]) -> list[str]:
        before = len(alert_events(node))
        node.fire()
        leased = node.lease(session)
        for execution, job in zip(leased.executions, leased.jobs, strict=True):
            node.fail(leased.token, [execution], permanent=True, error=errors.get(job, SILENT_EXIT))
        node.advance(MINUTE_MS)
        return alert_events(node)[before:]

    node.do(put_rule(kind, **{"failures": 1} if kind == alert_pb2.ALERT_KIND_REPEATED_FAILURES else {}))
    for command in ["test -e flag && work"] * 52 + ["work 2>/dev/null"]:
        payload = json.dumps({"command": command}).encode()
        node.create(every_ms=MINUTE_MS, handler="shell.run", labels={"crontab.source": "root"}, payloads=[payload])
    session, full = node.open_session(ttl_ms=60 * MINUTE_MS), "exit status 1, output:\nNo space left on device"
    # The summary alert, which has no job, stands for the lines 51 and 52.
    assert fail_all({}) == [f"+{job}" for job in (*range(1, 51), 0, 53)]
    assert fail_all({1: full, 52: full}) == ["+1", "+52"]
    assert fail_all({1: full}) == []


def test_the_alert_outlasts_a_failure_and_ends_with_its_job(node: Node) -> None:
    run_next(node, session := line(node), DUMP_FAILED)
    node.fire()
    failing = node.lease(session)
    node.fail(failing.token, failing.executions, permanent=True)
    assert alert_events(node) == ["+1"]
    node.do(command_pb2.CancelJob(job=1))
    assert alert_events(node) == ["+1", "-1"]


def test_only_a_shell_job_can_raise_it(node: Node) -> None:
    run_next(node, line(node, "mail.send"), DUMP_FAILED)
    assert alert_events(node) == []
