"""The cluster's health report, through the client."""

from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from raftsched.api.health import verdict
from raftsched.api.health.nodes import node_problems
from raftsched.client import Client, HealthProblem, JobSpec, Node, RetryPolicy, Verdict, WorkflowSpec
from raftsched.dispatch.cluster_view import DiskView, PeerView
from raftsched.internal.v1 import alerting_pb2, command_pb2
from raftsched.internal.v1.command_pb2 import Command
from raftsched.state.queries import failing
from raftsched.state.results import SessionOpened
from raftsched.v1 import alert_pb2, cluster_pb2
from tests.unit.api.harness import Harness
from tests.unit.api.support import running_api

HOUR = timedelta(hours=1)


async def problems(harness: Harness, kind: str = "") -> list[HealthProblem]:
    health = await harness.client.health(linearizable=True)
    assert health.verdict == (Verdict.UNHEALTHY if health.problems else Verdict.HEALTHY)
    assert all(one.next_step for one in health.problems)
    return [one for one in health.problems if kind in ("", one.kind)]


async def summaries(harness: Harness, kind: str = "") -> list[str]:
    return [one.summary for one in await problems(harness, kind)]


async def test_work_that_succeeds_or_waits_for_a_free_worker_is_healthy(harness: Harness) -> None:
    await harness.create()
    harness.core.succeed(harness.lease_after(seconds=0))
    await harness.ready()
    await harness.create(queue="later", delay=HOUR)
    assert await problems(harness) == []


async def test_a_failing_step_is_named_with_its_first_failure_among_other_failures(harness: Harness) -> None:
    steps = [Node("fetch", JobSpec("etl", every=HOUR)), Node("prices", JobSpec("etl"), depends_on=["fetch"])]
    await harness.client.ensure_workflow(WorkflowSpec("daily-import", steps))
    failed_at = []
    for tick in range(4):
        harness.core.succeed(harness.lease_after(hours=1))
        second = harness.lease_after(seconds=0)
        (harness.core.fail if tick else harness.core.succeed)(second)
        failed_at.append(harness.now)
    for handler in "abcdef":
        await harness.client.create_many([JobSpec(handler)] * 5)
    harness.core.fail(harness.lease_after(seconds=1))

    ejection, step, alike, *_, rest, dead = await problems(harness)
    assert (ejection.kind, "probes of 6 handlers" in ejection.summary) == ("WORKER_PROBED", True)
    assert step.summary == "The step daily-import / prices has failed in 3 runs in a row."
    assert (step.since_time, step.may_be_older, step.error) == (failed_at[1], False, "no such host")
    assert (step.workflow_name, step.step, step.execution_id) == ("daily-import", "prices", second.executions[0])
    assert alike.summary == "5 jobs of the handler f have failed."
    assert rest.summary == "There are 3 more jobs or handlers that fail."
    assert dead.summary == "33 runs failed permanently, and are dead letters."


async def test_similar_recurring_jobs_are_reported_as_failing_since_an_early_run(harness: Harness) -> None:
    await harness.client.create_many([JobSpec("sync", every=HOUR)] * 4)
    failed_at = []
    for _ in range(3):
        harness.core.fail(harness.lease_after(hours=1))
        failed_at.append(harness.now)
    (alike,) = await problems(harness, "FAILING")
    assert alike.summary == "4 jobs of the handler sync have failed."
    assert (alike.since_time, alike.may_be_older) == (failed_at[0], True)


async def test_a_job_stops_failing_with_a_success_but_its_dead_letter_stays(harness: Harness) -> None:
    await harness.create(name="nightly", every=HOUR)
    dead = harness.lease_after(hours=1)
    harness.core.fail(dead)
    assert await summaries(harness, "FAILING") == ["The job nightly has failed."]
    harness.core.succeed(harness.lease_after(hours=1))
    assert await summaries(harness) == ["1 run failed permanently, and is a dead letter."]
    await harness.client.discard(list(dead.executions))
    assert await problems(harness) == []


async def test_the_replay_of_an_older_tick_does_not_hide_the_latest_failure(harness: Harness) -> None:
    await harness.create(name="nightly", every=HOUR)
    harness.core.fail(older := harness.lease_after(hours=1))
    harness.core.fail(harness.lease_after(hours=1))
    await harness.client.replay(list(older.executions))
    harness.core.succeed(harness.lease_after(seconds=1))
    assert len(await summaries(harness, "FAILING")) == 1


async def test_a_retry_is_a_problem_until_it_succeeds(harness: Harness) -> None:
    job = await harness.create(retry=RetryPolicy(max_attempts=3))
    harness.core.fail(harness.lease_after(seconds=0), permanent=False)
    (waiting,) = await problems(harness)
    assert (waiting.summary, waiting.severe) == (f"Job {job} (h) has failed, and is being retried.", False)
    again = harness.lease_after(minutes=5)
    assert await problems(harness) == [waiting]
    harness.core.succeed(again)
    assert await problems(harness) == []


async def test_an_old_one_off_is_only_a_dead_letter(harness: Harness) -> None:
    await harness.create()
    harness.core.fail(harness.lease_after(seconds=0))
    harness.advance(days=2)
    assert [one.kind for one in await problems(harness)] == ["DEAD_LETTERS"]


async def test_missing_workers_and_handlers_count_unless_the_queue_is_paused(harness: Harness) -> None:
    began = harness.now
    await harness.client.create_many([JobSpec("send"), *[JobSpec("digest")] * 30, JobSpec("h", queue="exports")])
    harness.fire_after(seconds=0)
    session = harness.core.open_session()
    harness.core.apply(Command(name_handlers=command_pb2.NameHandlers(session=session, handlers=["send"])))
    harness.advance(seconds=3)
    no_worker, no_handler = await problems(harness)
    assert no_worker.summary == "No worker serves the queue exports, which has 1 run waiting."
    assert no_worker.since_time == began
    assert no_handler.summary == "No worker of the queue default has the handler digest, which has 30 runs waiting."
    await harness.client.pause_queue("exports")
    harness.core.open_session()
    assert await problems(harness) == []


@pytest.mark.parametrize("settings", [{}, {"concurrency_key": "k"}])
async def test_workers_of_another_namespace_do_not_count(harness: Harness, settings: dict[str, Any]) -> None:
    def open_session(namespace: str, handler: str) -> None:
        opening = command_pb2.OpenSession(worker="w", queues=["default"], ttl_ms=60_000, namespace=namespace)
        opened = harness.core.apply(Command(open_session=opening))
        assert isinstance(opened, SessionOpened)
        harness.core.apply(Command(name_handlers=command_pb2.NameHandlers(session=opened.session, handlers=[handler])))

    open_session("bank", "send")
    await harness.create(handler="send", namespace="bank", **settings)
    job = await harness.create(handler="send", namespace="shop", **settings)
    await harness.create(handler="digest", namespace="shop", **settings)
    harness.fire_after(seconds=0)
    lack = "worker of the queue default serves the namespace shop"
    assert (
        await summaries(harness) == await summaries(harness, "NO_WORKER") == [f"No {lack}, which has 2 runs waiting."]
    )
    assert lack in (await harness.client.explain(job)).summary
    assert (await harness.client.get(job)).wait_reason == f"no {lack}"
    open_session("shop", "digest")
    assert await summaries(harness) == [
        "No worker of the queue default with the handler send serves the namespace shop, which has 1 run waiting."
    ]
    [problem] = await problems(harness)
    assert "`--namespace shop`" in problem.next_step
    assert "`--namespace shop`" in (await harness.client.explain(job)).remedy
    open_session("", "send")
    assert await problems(harness) == []


async def test_a_channel_fails_until_a_message_gets_through(harness: Harness) -> None:
    channel = alert_pb2.AlertChannel(name="ops", email="ops@example.com")
    harness.core.apply(Command(put_alert_channel=alerting_pb2.PutAlertChannel(channel=channel)))
    for number in range(1, 31):
        harness.core.apply(
            Command(test_alert_channel=alerting_pb2.TestAlertChannel(name="ops", message_id=f"m{number}"))
        )
    assert await problems(harness) == []

    def attempt(number: int, error: str) -> None:
        record = alerting_pb2.RecordDelivery(
            channel="ops", number=1, message_id="m1", attempt=number, error=error, retry_after_ms=1_000
        )
        harness.core.apply(Command(record_delivery=record))
        harness.advance(seconds=1)

    began = harness.now
    attempt(1, "refused")
    attempt(2, "HTTP 500")
    (problem,) = await problems(harness)
    assert (problem.kind, problem.channel, problem.error, problem.since_time) == ("CHANNEL", "ops", "HTTP 500", began)
    attempt(3, "")
    assert await problems(harness) == []


async def test_a_rule_shows_its_newest_alert_and_their_number(harness: Harness) -> None:
    rule = alert_pb2.AlertRule(namespace="default", name="dead", kind=alert_pb2.ALERT_KIND_DEAD_LETTER)
    harness.core.apply(Command(put_alert_rule=alerting_pb2.PutAlertRule(rule=rule.SerializeToString())))
    for name in ("first", "second"):
        await harness.create(name=name)
        harness.core.fail(harness.lease_after(seconds=1))
    (summary,) = await summaries(harness, "ALERT")
    assert "second" in summary
    assert summary.endswith("The rule dead has 2 open alerts.")


async def test_an_alarm_is_named_once(harness: Harness) -> None:
    await harness.create(delay=HOUR)
    harness.core.full_disk = DiskView(available_bytes=1 << 20, reserve_bytes=1 << 30)
    assert (await summaries(harness))[0].startswith("The disk of node 1 has 1 MiB available")
    alarm = alert_pb2.Alert(kind=alert_pb2.ALERT_KIND_DISK_FULL, node=1, message="Recorded.")
    report = alerting_pb2.ReportAlerts(seen_index=harness.core.machine.applied_index, seen_term=1, raised=[alarm])
    harness.core.apply(Command(report_alerts=report))
    assert await summaries(harness) == ["Recorded."]


async def test_an_expiring_token_is_announced_but_is_no_problem(harness: Harness) -> None:
    await harness.create(delay=HOUR)
    alarm = alert_pb2.Alert(kind=alert_pb2.ALERT_KIND_GRANT_EXPIRING, grant="ci", message="It expires.")
    report = alerting_pb2.ReportAlerts(seen_index=harness.core.machine.applied_index, seen_term=1, raised=[alarm])
    harness.core.apply(Command(report_alerts=report))
    assert await problems(harness) == []
    assert "the expiry of 1 grant" in (await harness.client.health(linearizable=True)).summary


async def test_a_node_that_is_not_serving_reports_only_node_problems(harness: Harness) -> None:
    await harness.ready()
    harness.core.health = cluster_pb2.NODE_HEALTH_DIVERGED
    assert await summaries(harness) == ["Node 1 has corrupt data."]


async def test_disconnected_silent_or_lagging_members_are_problems(harness: Harness) -> None:
    well = PeerView(2, "b:1", connected=True, match_index=0, health=cluster_pb2.NODE_HEALTH_SERVING)
    peers = (
        well,
        replace(well, node_id=3, health=0),
        replace(well, node_id=4, connected=False),
        replace(well, node_id=5, is_silent=True),
        replace(well, node_id=6, health=cluster_pb2.NODE_HEALTH_BEHIND),
    )
    found = node_problems(replace(await harness.core.status(), peers=peers))
    assert [(one.node, one.severe) for one in found] == [(4, True), (5, True), (6, False)]


async def test_a_search_that_stops_early_says_so(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failing, "MAX_FOUND", 5)
    monkeypatch.setattr(failing, "MAX_STREAK_LINKS", 2)
    await harness.client.create_many([JobSpec("many")] * 20)
    harness.core.fail(harness.lease_after(seconds=0))
    assert await summaries(harness, "FAILING") == ["At least 5 jobs of the handler many have failed."]
    await harness.create(name="hourly", every=HOUR)
    for _ in range(3):
        harness.core.fail(harness.lease_after(hours=1))
    hourly = (await problems(harness))[0]
    assert (hourly.summary, hourly.may_be_older) == ("The job hourly has failed in at least 2 runs in a row.", True)


async def test_an_expensive_verdict_is_cached(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(verdict, "COSTLY_WORK", -1)
    assert await problems(harness) == []
    await harness.ready()
    harness.core.machine.commit()
    assert (await harness.client.health()).verdict == Verdict.HEALTHY
    harness.advance(milliseconds=verdict.REUSED_MS)
    assert (await harness.client.health()).verdict == Verdict.UNHEALTHY


async def test_many_successes_hide_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failing, "MAX_WORK", 50)
    async with running_api(tmp_path) as api, Client([api.address]) as client:
        harness = Harness(client, api.core)
        # Together they fill several of a scan's widest reads.
        for _ in range(3):
            await client.create_many([JobSpec("h", run_at=harness.now)] * 900)
            api.core.succeed(harness.lease_after(seconds=0))
        assert (await client.health(linearizable=True)).verdict == Verdict.HEALTHY
        await harness.create(run_at=harness.now)
        api.core.fail(harness.lease_after(seconds=0))
        assert [one.kind for one in await problems(harness)] == ["FAILING", "DEAD_LETTERS"]
