"""Each breach of a rule raises one alert, which is resolved when the breach ends, despite restarts and late reports."""

from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import alerting_pb2, command_pb2
from raftsched.model import alerts
from raftsched.model.errors import ChannelInUse, ChannelNotFound, JobNotFound
from raftsched.model.limits import DAY_MS
from raftsched.node.alerts import job_watch
from raftsched.node.alerts.job_watch import JobWatch
from raftsched.node.alerts.summary_watch import SummaryWatch
from raftsched.state.memory import feed
from raftsched.store import keys
from raftsched.store.jobs import dormancy
from raftsched.store.records import alert_rows
from raftsched.v1 import execution_pb2, job_pb2
from raftsched.v1.alert_pb2 import (
    ALERT_KIND_DEAD_LETTER,
    ALERT_KIND_NEVER_STARTED,
    ALERT_KIND_REPEATED_FAILURES,
    ALERT_KIND_RUNS_TOO_LONG,
    ALERT_KIND_SILENT,
    ALERT_KIND_SKIPPED,
    ALERT_KIND_STARTS_LATE,
)
from tests.unit.state.support.alerts import (
    THRESHOLD_MS,
    alert_events,
    evaluate_alerts,
    fail_all,
    new_report,
    put_channel,
    put_rule,
)
from tests.unit.state.support.call_counts import calls_of
from tests.unit.state.support.machines import MINUTE_MS, Node, cancel_command, replayed
from tests.unit.state.support.retention import succeed_all
from tests.unit.state.support.updates import update

HOUR_MS = 60 * MINUTE_MS


@pytest.fixture
def session(node: Node) -> int:
    return node.open_session(ttl_ms=DAY_MS)


@pytest.mark.parametrize(
    ("wanted", "jobs"),
    [
        ({}, [1, 2, 3]),
        ({"job_id": 1}, [1]),
        ({"job_name": "b"}, [2]),
        ({"labels": {"team": "x"}}, [2, 3]),
        ({"labels": {"team": "x", "tier": "1"}}, [3]),
        ({"handler": "other", "queue": "default"}, [3]),
        ({"namespace": "elsewhere"}, []),
    ],
)
def test_a_rule_watches_the_jobs_that_match(node: Node, session: int, wanted: dict[str, Any], jobs: list[int]) -> None:
    node.create()
    node.create(names=["b"], labels={"team": "x"})
    node.create(labels={"team": "x", "tier": "1"}, handler="other")
    node.batch(put_rule(ALERT_KIND_DEAD_LETTER, **wanted), put_rule(ALERT_KIND_SILENT, name="silent", **wanted))
    fail_all(node, session)
    assert sorted(evaluate_alerts(node, after_ms=THRESHOLD_MS)) == sorted(f"+{job}" for job in jobs * 2)


@pytest.mark.parametrize(("kind", "needed"), [(ALERT_KIND_DEAD_LETTER, 1), (ALERT_KIND_REPEATED_FAILURES, 3)])
def test_failures_are_one_breach_until_a_success(
    node: Node, session: int, kind: int, needed: int, tmp_path: Path
) -> None:
    node.batch(put_channel(), put_rule(kind, channels=["ops"]))
    node.create(every_ms=MINUTE_MS)
    for before in ([], ["+1", "-1"]):
        for failures in range(1, 5):
            fail_all(node, session)
            assert alert_events(node) == before + ["+1"] * (failures >= needed)
            node.advance(MINUTE_MS)
            node.machine.commit()
            node.reopen()
        succeed_all(node, session)
        node.advance(MINUTE_MS)
    twin = replayed(node, tmp_path / "twin")
    assert twin.machine.digest == node.machine.digest
    twin.machine.close()


@pytest.mark.parametrize("ending", ["discard", "cancel", "delete", "leave", "delete rule", "change rule"])
def test_an_alert_ends_with_its_cause(node: Node, session: int, ending: str) -> None:
    node.do(put_rule(ALERT_KIND_DEAD_LETTER, handler="h"))
    node.create(every_ms=MINUTE_MS)
    fail_all(node, session)
    node.batch(put_channel(), put_rule(ALERT_KIND_DEAD_LETTER, handler="h", channels=["ops"]))
    assert alert_events(node) == ["+1"]
    commands = {
        "discard": command_pb2.DiscardDeadLetters(executions=keys.pack_id(1)),
        "cancel": cancel_command(1),
        "delete": command_pb2.DeleteJob(job=1),
        "leave": update(node, 1, handler="other"),
        "delete rule": alerting_pb2.DeleteAlertRule(namespace="default", name="r"),
        "change rule": put_rule(ALERT_KIND_SKIPPED),
    }
    node.do(commands[ending])
    assert alert_events(node) == ["+1", "-1"]


def test_late_starts_are_one_breach_until_a_start_in_time(node: Node, session: int) -> None:
    node.do(put_rule(ALERT_KIND_STARTS_LATE))
    node.create(every_ms=MINUTE_MS)
    for late_ms, expected in ((THRESHOLD_MS, []), (THRESHOLD_MS + 1, ["+1"]), (30_000, ["+1"]), (0, ["+1", "-1"])):
        node.advance(late_ms)
        succeed_all(node, session)
        assert alert_events(node) == expected
        node.advance(MINUTE_MS - late_ms)


def test_jitter_retries_and_times_before_a_job_existed_are_not_late(node: Node, session: int) -> None:
    node.batch(put_rule(ALERT_KIND_STARTS_LATE), put_rule(ALERT_KIND_NEVER_STARTED, name="never"))
    node.create(due_ms=node.now_ms - DAY_MS, initial_backoff_ms=30_000)
    node.fire()
    node.fail(node.lease(session).token, [1])
    node.create(10, every_ms=HOUR_MS, jitter_ms=MINUTE_MS)
    for _ in range(20):
        assert evaluate_alerts(node, after_ms=4_000) == []
        succeed_all(node, session)


def test_only_skips_for_the_rules_reasons_count(node: Node, session: int) -> None:
    node.do(put_rule(ALERT_KIND_SKIPPED))
    node.do(put_rule(ALERT_KIND_SKIPPED, name="other", skip_reasons=[execution_pb2.SKIP_REASON_PAUSED]))
    leased = node.run(session, every_ms=MINUTE_MS)
    for _ in range(3):
        node.advance(MINUTE_MS)
        node.fire()
    node.ack(leased.token, [1])
    assert alert_events(node) == ["+1"]
    node.advance(MINUTE_MS)
    succeed_all(node, session)
    assert alert_events(node) == ["+1", "-1"]


def test_a_run_breaches_never_started_and_then_runs_too_long(node: Node, session: int) -> None:
    node.batch(put_rule(ALERT_KIND_NEVER_STARTED), put_rule(ALERT_KIND_RUNS_TOO_LONG, name="long"))
    watch = JobWatch(node.machine)
    evaluate_alerts(node, watch)
    node.create()
    node.fire()
    assert evaluate_alerts(node, watch, THRESHOLD_MS - 1) == []
    assert evaluate_alerts(node, watch, 1) == evaluate_alerts(node) == ["+1"]
    token = node.lease(session).token
    assert evaluate_alerts(node, watch, THRESHOLD_MS - 1) == ["+1", "-1"]
    assert evaluate_alerts(node, watch, 1) == evaluate_alerts(node, after_ms=-500) == ["+1", "-1", "+1"]
    node.ack(token, [1])
    assert evaluate_alerts(node, watch) == ["+1", "-1"] * 2


def test_a_long_run_is_found_behind_many_short_ones(node: Node, session: int) -> None:
    node.do(put_rule(ALERT_KIND_RUNS_TOO_LONG, 30_000))
    node.run(session, every_ms=1_000, overlap=job_pb2.OVERLAP_POLICY_ALLOW)
    watch = JobWatch(node.machine)
    for _ in range(40):
        evaluate_alerts(node, watch, 1_000)
        succeed_all(node, session)
    assert evaluate_alerts(node) == ["+1"]


@pytest.mark.parametrize("cause", ["no worker", "paused", "fails", "expires"])
def test_a_job_that_is_silent_all_night_raises_one_alert(node: Node, session: int, cause: str) -> None:
    node.do(put_rule(ALERT_KIND_SILENT, 2 * HOUR_MS))
    node.create(every_ms=HOUR_MS, start_deadline_ms=MINUTE_MS * (cause == "expires"))
    succeed_all(node, session)
    watch = JobWatch(node.machine)
    if cause == "paused":
        node.do(command_pb2.PauseJob(job=1))
    for hour in range(1, 9):
        node.advance(HOUR_MS)
        node.tick()
        node.fire()
        if cause == "fails":
            fail_all(node, session)
        assert evaluate_alerts(node, watch) == evaluate_alerts(node) == ["+1"] * (hour >= 3)
    node.do(command_pb2.ResumeJob(job=1))
    node.advance(HOUR_MS)
    node.tick()
    assert succeed_all(node, session)
    assert evaluate_alerts(node, watch) == ["+1", "-1"]


def test_a_stale_report_or_one_from_a_former_leader_raises_nothing(node: Node, session: int) -> None:
    node.do(put_rule(ALERT_KIND_NEVER_STARTED))
    node.create()
    report = new_report(node)
    JobWatch(node.machine).poll(node.now_ms + THRESHOLD_MS, report)
    node.batch(report, report)
    succeed_all(node, session)
    evaluate_alerts(node)
    node.do(report)
    report.seen_index, report.seen_term = node.machine.applied_index, 0
    node.do(report)
    assert alert_events(node) == ["+1", "-1"]


@pytest.mark.parametrize(
    ("module", "bound"), [(job_watch, "MAX_TIMERS"), (job_watch, "MAX_CHANGED"), (feed, "KEEP_BYTES")]
)
def test_the_evaluation_finds_all_jobs_even_when_its_cache_is_full(
    node: Node, monkeypatch: pytest.MonkeyPatch, module: object, bound: str
) -> None:
    monkeypatch.setattr(module, bound, 3)
    node.do(put_rule(ALERT_KIND_NEVER_STARTED))
    watch = JobWatch(node.machine)
    evaluate_alerts(node, watch)
    node.create(20)
    for _ in range(10):
        node.advance(1_000)
        watch.poll(node.now_ms, report := new_report(node))
        node.do(report)
    assert len(node.machine.alerts.open) == 20


def test_a_flood_of_breaches_becomes_one_summary_at_a_bounded_cost(node: Node, session: int) -> None:
    node.create(4_000)
    node.fire(4_000)
    node.advance(MINUTE_MS)
    unwatched = calls_of(lambda: node.lease(session))
    node.do(put_rule(ALERT_KIND_STARTS_LATE))
    first = node.lease(session)
    assert calls_of(lambda: node.lease(session)) < unwatched + 500, "far less than a call for each of 1,000"
    assert alert_events(node)[alerts.RAISED_PER_WINDOW :] == ["+0"]
    book, later_ms = node.machine.alerts, node.now_ms + 2 * alerts.WINDOW_MS
    summaries = SummaryWatch(node.machine)
    assert not list(summaries.ended(later_ms))
    node.ack(first.token, first.executions)
    assert not list(summaries.ended(later_ms - 1))
    assert list(summaries.ended(later_ms)) == list(book.open) == [alerts.RAISED_PER_WINDOW + 1]


def test_a_flood_of_timed_breaches_is_found_in_steps_and_capped(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alerts, "OPEN_PER_RULE", 150)
    node.do(put_rule(ALERT_KIND_SILENT))
    node.create(2_000)
    assert calls_of(lambda: JobWatch(node.machine).poll(node.now_ms + DAY_MS, new_report(node))) < 10_000
    watch = JobWatch(node.machine)
    assert [len(evaluate_alerts(node, watch, MINUTE_MS)) for _ in range(3)] == [101, 150, 150]


def test_delivery_histories_are_bounded_and_deleted_with_their_channel(
    node: Node, session: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(alerts, "RESOLVED_KEPT", 3)
    monkeypatch.setattr(alerts, "DELIVERIES_KEPT", 4)

    def kept() -> list[int]:
        prefixes = (alert_rows.RESOLVED, alert_rows.DELIVERIES, alert_rows.DELIVERY_QUEUE)
        return [len(list(alert_rows.scan(node.machine.view(), prefix))) for prefix in prefixes]

    rule = put_rule(ALERT_KIND_DEAD_LETTER, channels=["ops"])
    node.refused(ChannelNotFound, rule)
    node.refused(JobNotFound, put_rule(ALERT_KIND_DEAD_LETTER, job_id=9))
    node.batch(put_channel(), rule)
    node.refused(ChannelInUse, alerting_pb2.DeleteAlertChannel(name="ops"))
    node.create(10)
    fail_all(node, session)
    node.do(alerting_pb2.DeleteAlertRule(namespace="default", name="r"))
    assert kept() == [3, 4, 4]
    node.do(alerting_pb2.DeleteAlertChannel(name="ops"))
    assert kept() == [3, 0, 0]


def test_a_profile_may_be_swept_in_the_entry_of_its_last_lease(node: Node, session: int) -> None:
    node.do(put_rule(ALERT_KIND_STARTS_LATE))
    deleted, late = node.create(2, tenants=("a", "b"))
    node.fire()
    node.advance(MINUTE_MS)
    node.batch(
        command_pb2.Lease(session=session, queues=["default"], limit=2),
        command_pb2.CloseSession(session=session),
        command_pb2.DeleteJob(job=deleted),
        command_pb2.Sweep(limit=1_000),
    )
    assert len(node.table("profiles")) == 1
    assert alert_events(node) == [f"+{late}"]


def test_a_dormant_schedule_has_never_started_until_it_is_paused_by_hand(node: Node) -> None:
    (job,) = node.create(due_ms=node.now_ms + MINUTE_MS, every_ms=HOUR_MS)
    node.do(put_rule(ALERT_KIND_NEVER_STARTED))
    node.do(command_pb2.PauseJob(job=job, note=dormancy.NOTE))
    assert evaluate_alerts(node, watch := JobWatch(node.machine)) == []
    assert evaluate_alerts(node, watch, MINUTE_MS + THRESHOLD_MS) == [f"+{job}"]
    node.do(command_pb2.PauseJob(job=job))
    assert evaluate_alerts(node, watch) == [f"+{job}", f"-{job}"]
