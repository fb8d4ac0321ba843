"""Further failures of a crontab line repeat its open alert. tests/reference/test_hosts.py checks the times."""

import json
from pathlib import Path

import pytest

from raftsched.model import alerts
from raftsched.model.failure_groups import SILENT_EXIT
from raftsched.v1.alert_pb2 import ALERT_KIND_DEAD_LETTER
from tests.unit.state.support.alerts import alert_events, put_rule
from tests.unit.state.support.machines import MINUTE_MS, Node
from tests.unit.state.support.sealed import SealedNode

HOUR_MS = 60 * MINUTE_MS
HEADING, CUT_HEADING = "exit status 1, output:\n", "exit status 1, the end of its output:\n"
LEFTOVER = f"{HEADING}run-parts: leftover exited with return code 1"


def add_line(node: Node, command: str, *, is_imported: bool = True) -> None:
    node.do(put_rule(ALERT_KIND_DEAD_LETTER))
    payload, labels = json.dumps({"command": command}).encode(), {"crontab.source": "root"} if is_imported else {}
    node.create(every_ms=HOUR_MS, handler="shell.run", labels=labels, payloads=[payload])


def messages(node: Node, *errors: str) -> list[int]:
    """Fails all lines once an hour. Returns the number of messages for each of these runs."""
    session, counts = node.open_session(ttl_ms=24 * HOUR_MS), []
    for error in errors:
        before = len(alert_events(node))
        node.fire()
        leased = node.lease(session)
        node.fail(leased.token, leased.executions, permanent=True, error=error)
        counts.append(len(alert_events(node)) - before)
        node.advance(HOUR_MS)
    return counts


def test_a_new_line_is_found_anywhere_in_a_long_output(node: Node) -> None:
    add_line(node, "run-parts daily")
    long = LEFTOVER + "\ncopying the next directory of the server" * 60
    assert messages(node, long, long, *[f"{long}\ncp: Datei fehlt"] * 2, long) == [1, 0, 1, 0, 0]


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (f"{HEADING}Mon Jan  4 02:00:01 UTC 2027 error: down", f"{HEADING}Tue Feb 16 02:00:13 UTC 2027 error: down"),
        (f"{HEADING}2027-01-04T02:00:01Z dump[99]: failed", f"{HEADING}2027-01-05T02:00:07Z dump[12345]: failed"),
        (f"{HEADING}cannot open /tmp/tmp.aXbYcZ", f"{HEADING}cannot open /tmp/tmp.QrStUv"),
        (f"{HEADING}dump: error: down", f"{CUT_HEADING}mp: error: down\ndump: error: down"),
        (
            f"{HEADING}dump[9]: error: the server has closed the connection without any expl…",
            f"{HEADING}dump[12345]: error: the server has closed the connection without any …",
        ),
    ],
)
def test_changed_values_and_cuts_make_no_new_line(node: Node, first: str, second: str) -> None:
    add_line(node, "dump")
    assert messages(node, first, second, first) == [1, 0, 0]


@pytest.mark.parametrize(
    ("command", "repeats"),
    [("test -e a && b", 0), ("[ -e a ] && b", 0), ("test-backup", 1), ("sh backup", 1), ("test -e a && b 2>log", 1)],
)
def test_only_a_guard_stays_quiet_after_20_hours(node: Node, command: str, repeats: int) -> None:
    add_line(node, command)
    assert messages(node, *[SILENT_EXIT] * 22) == [1, *[0] * 19, repeats, 0]


def test_errors_that_alternate_are_each_sent_once(node: Node) -> None:
    add_line(node, "curl")
    errors = [f"{HEADING}curl: (22) The requested URL returned error: {status}" for status in (502, 503)]
    assert messages(node, *errors * 3) == [1, 1, 0, 0, 0, 0]


def test_alarming_lines_have_an_allowance_of_their_own(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alerts, "ALARMING_REPEATS_PER_DAY", 6)
    add_line(node, "sync")
    errors = [f"{HEADING}ERROR: could not sync customer {name}" for name in "stuvwxyz"]
    assert messages(node, *errors, LEFTOVER) == [*[1] * 7, 0, 1]


def test_a_second_similar_line_is_new(node: Node) -> None:
    add_line(node, "dump")
    old, new = (f'error: database "{name}" does not exist\n' for name in ("old", "ledger"))
    assert messages(node, *[HEADING + old] * 2, *[HEADING + old + new] * 2) == [1, 0, 1, 0]


def test_a_muted_rule_still_repeats_its_open_alerts(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alerts, "OPEN_PER_RULE", 1)
    add_line(node, "test -e a && b")
    node.create(every_ms=HOUR_MS, handler="shell.run")
    assert messages(node, SILENT_EXIT, LEFTOVER) == [2, 1]


def test_the_alert_of_another_job_is_not_repeated(node: Node) -> None:
    add_line(node, "dump", is_imported=False)
    assert messages(node, LEFTOVER, f"{HEADING}error: disk full") == [1, 0]


@pytest.mark.parametrize("error", [SILENT_EXIT, LEFTOVER])
def test_an_alert_that_an_earlier_release_never_repeated_is_repeated_by_the_next_failure(
    tmp_path: Path, error: str
) -> None:
    add_line(old := SealedNode(tmp_path, 7), "sh backup")
    assert messages(old, *[error] * 22) == [1, *[0] * 21]
    with old.converted() as node:
        assert messages(node, error, error) == [1, 0]


def test_lines_that_exit_in_silence_leave_room_for_a_broken_backup(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alerts, "OPEN_FOR_SILENT", 2)
    for number in range(4):
        add_line(node, f"grep -q primary /etc/role && work {number}")
    # Two lines and the summary are reported first, and the other two lines once they fail with an error.
    assert messages(node, SILENT_EXIT, SILENT_EXIT, f"{HEADING}tar: no space left") == [3, 0, 4]
