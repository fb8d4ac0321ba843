"""Produces each reason for which an execution waits or has ended, and checks `why` for it, its job and its queue."""

from datetime import timedelta

import pytest

from raftsched.client import Explanation, LimitScope
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.command_pb2 import Command
from tests.unit.api.explain.support import checked, why
from tests.unit.api.harness import Harness


async def waits(harness: Harness, job: int, reasons: str, *words: str) -> Explanation:
    explanation = await why(harness, job, reasons, *words)
    assert explanation.remedy
    assert await harness.client.explain_execution(explanation.execution_id) == explanation
    assert (await harness.client.explain_queue("default")).reason == explanation.reason
    return explanation


def open_with(harness: Harness, handler: str) -> int:
    session = harness.core.open_session()
    harness.core.apply(Command(name_handlers=command_pb2.NameHandlers(session=session, handlers=[handler])))
    return session


async def test_each_remedy_leads_to_the_next_reason(harness: Harness) -> None:
    job = await harness.ready(name="report")
    await harness.client.pause_queue("default", note="migration")
    await waits(harness, job, "QUEUE_PAUSED NO_WORKER", "job 1 (report)", "by ann (stated)", '"migration"')
    await harness.client.resume_queue("default")
    await waits(harness, job, "NO_WORKER", "the queue default")
    open_with(harness, "other")
    await waits(harness, job, "NO_HANDLER", "the handler h")
    session = open_with(harness, "h")
    harness.core.apply(Command(renew={"sessions": [{"session": session, "draining": True}], "grant_timeout_ms": 5_000}))
    await waits(harness, job, "WORKERS_DRAINING")
    open_with(harness, "h")
    await waits(harness, job, "WORKERS_BUSY", "3 workers", "1 ready")
    leased = harness.lease_after()
    harness.core.started(leased)
    harness.advance(seconds=5)
    await why(harness, "report", "RUNNING", "running on the worker w-1 for 5s")
    checked(await harness.client.explain_queue("default"), "RUNNING")
    harness.core.succeed(leased)
    await why(harness, job, "SUCCEEDED", "17:00:05 JST", time_zone="Asia/Tokyo")
    checked(await harness.client.explain_queue("default"), "IDLE")


@pytest.mark.parametrize(("scope", "name"), [("queue", "default"), ("tenant", "acme"), ("handler", "h")])
async def test_a_full_limit_names_the_executions_that_fill_it(harness: Harness, scope: str, name: str) -> None:
    await harness.client.put_limit(LimitScope(scope.upper()), name, concurrency=2)
    await harness.ready("bystander", queue="other")
    *blockers, job = [await harness.ready(tenant="acme", name=one) for one in "abc"]
    queues = ("other", "default")
    harness.core.lease(harness.core.open_session(queues=queues), queues)
    explanation = await waits(
        harness, job, "LIMIT_FULL", f"{scope} {name} is full: 2 of 2, held by job 2 (a) and job 3 (b)."
    )
    assert explanation.blocking_job_ids == explanation.blocking_execution_ids == tuple(blockers)


async def test_a_rate_limit_throttles_until_it_refills(harness: Harness) -> None:
    await harness.client.put_limit(LimitScope.HANDLER, "h", rate_per_s=0.5)
    _, job = await harness.ready(), await harness.ready()
    harness.lease_after()
    await waits(harness, job, "RATE_LIMITED", "0.5 a second")
    harness.advance(seconds=2)
    await waits(harness, job, "WORKERS_BUSY")


@pytest.mark.parametrize("weighted", ["acme", "globex"])
async def test_the_default_limit_and_the_rate_of_a_key_are_named(harness: Harness, weighted: str) -> None:
    await harness.client.put_limit(LimitScope.TENANT, weighted, weight=2)
    await harness.client.put_limit(LimitScope.TENANT, "*", rate_per_s=0.5)
    _, of_tenant = [await harness.ready(tenant="acme") for _ in range(2)]
    _, of_key = [await harness.ready(concurrency_key="db", concurrency_limit=9, concurrency_rate_per_s=1) for _ in "ab"]
    harness.lease_after()
    await waits(harness, of_tenant, "RATE_LIMITED", "tenant acme (by the default limit)", "0.5 a second")
    await waits(harness, of_key, "RATE_LIMITED", "key db", "1 a second")
    harness.advance(seconds=2)
    for job in (of_tenant, of_key):
        await waits(harness, job, "WORKERS_BUSY")


async def test_a_taken_key_names_the_execution_that_uses_it(harness: Harness) -> None:
    _, job = [await harness.ready(concurrency_key="db", concurrency_limit=1) for _ in range(2)]
    harness.lease_after()
    explanation = await waits(harness, job, "CONCURRENCY_KEY_TAKEN", "key db", "held by job 1")
    assert explanation.command == "raftsched why --execution 1"


async def test_higher_priorities_count_only_if_they_compete(harness: Harness) -> None:
    job = await harness.ready()
    open_with(harness, "h")
    await harness.ready("unserved", priority=9)
    await waits(harness, job, "WORKERS_BUSY")
    for priority in (1, 5, 5, 0):
        await harness.ready(priority=priority)
    await waits(harness, job, "HIGHER_PRIORITY_FIRST", "behind 3 executions")
    checked(await harness.client.explain_queue("default"), "HIGHER_PRIORITY_FIRST NO_HANDLER")


async def test_an_execution_whose_workers_died_is_suspected(harness: Harness) -> None:
    job = await harness.ready()
    for _ in range(2):
        harness.lease_after()
        harness.advance(seconds=11)
        harness.core.apply(Command(tick={"limit": 100}))
    harness.core.open_session()
    await waits(harness, job, "SUSPECTED", "2 workers died")


@pytest.mark.parametrize(
    ("error", "error_class", "summary", "command"),
    [
        ("snoozed for 0:00:03", "", "snoozed by its handler, and", "retry"),
        ("the export is not ready", "", "snoozed by its handler (the export is not ready), and", "retry"),
        ("this worker's code lacks the patch 'vat'", "raftsched.UnknownPatch", "lacks the patch 'vat'", "get"),
    ],
)
async def test_a_snooze_shows_its_reason(
    harness: Harness, error: str, error_class: str, summary: str, command: str
) -> None:
    job = await harness.ready()
    failure = {"token": harness.lease_after().token, "execution": 1, "snooze": True, "retry_after_ms": 3_000}
    failure |= {"error": error, "error_classes": [error_class] if error_class else []}
    harness.core.apply(Command(fail={"failures": [failure]}))
    explanation = await why(harness, job, "SNOOZED", summary)
    assert explanation.command == f"raftsched execution {command} 1"


async def test_a_failure_shows_its_error_and_the_next_step(harness: Harness) -> None:
    job, error = await harness.ready(), "OSError: no route\n  File x.py"
    for fields, reason in (({"snooze": True}, "SNOOZED"), ({}, "BACKOFF"), ({"permanent": True}, "FAILED")):
        token, wait_ms = harness.lease_after(seconds=3).token, 0 if reason == "FAILED" else 3_000
        failure = {"token": token, "execution": 1, "error": error, "error_classes": ["OSError"], **fields}
        harness.core.apply(Command(fail={"failures": [{**failure, "retry_after_ms": wait_ms}]}))
        explanation = await why(harness, job, reason)
        assert explanation.until == (harness.now + timedelta(seconds=3) if wait_ms else None)
        assert (explanation.command == "raftsched execution retry 1") == bool(wait_ms)
    assert explanation.summary.endswith("after 2 attempts: OSError: no route.")
    assert (explanation.error, explanation.error_class) == (error, "OSError")
    assert explanation.command == "raftsched dead-letter replay --like 1"
    await harness.client.replay([1])
    assert (await harness.client.explain_execution(1)).remedy == "It was replayed as execution 2."
    await harness.client.cancel_execution(2)
    await why(harness, job, "CANCELLED", "Execution 2")


async def test_a_missed_start_deadline_is_no_plain_cancellation(harness: Harness) -> None:
    job = await harness.ready(start_deadline=timedelta(seconds=5))
    harness.lease_after(seconds=6)
    await why(harness, job, "START_DEADLINE")
    checked(await harness.client.explain_execution(1), "START_DEADLINE", "5s")


async def fire_mixed(harness: Harness, handler: str, priority: int) -> None:
    for number in range(20):
        await harness.create(handler, tenant=f"tenant-{number}", priority=priority)
    harness.core.fire()


async def test_higher_priorities_count_in_every_mixed_run(harness: Harness) -> None:
    job = await harness.ready()
    open_with(harness, "h")
    for handler in ("unserved", "h", "h"):
        await fire_mixed(harness, handler, 5)
    await waits(harness, job, "HIGHER_PRIORITY_FIRST", "behind 40 executions")


async def test_a_queue_shows_the_obstacle_of_a_later_mixed_run(harness: Harness) -> None:
    open_with(harness, "h")
    for handler in ("h", "unserved"):
        await fire_mixed(harness, handler, 0)
    checked(await harness.client.explain_queue("default"), "WORKERS_BUSY NO_HANDLER")
