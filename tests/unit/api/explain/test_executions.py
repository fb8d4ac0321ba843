"""Provokes each reason for which an execution waits or has ended, and asks about its job, itself and its queue."""

from datetime import timedelta

import pytest

from raftsched.client import Explanation, LimitScope
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.command_pb2 import Command
from tests.unit.api.explain.support import checked, why
from tests.unit.api.harness import Desk


async def waits(desk: Desk, job: int, reasons: str, *words: str) -> Explanation:
    answer = await why(desk, job, reasons, *words)
    assert answer.remedy
    assert await desk.client.explain_execution(answer.execution_id) == answer
    assert (await desk.client.explain_queue("default")).reason == answer.reason
    return answer


def open_with(desk: Desk, handler: str) -> int:
    session = desk.core.open_session()
    desk.core.apply(Command(name_handlers=command_pb2.NameHandlers(session=session, handlers=[handler])))
    return session


async def test_each_remedy_leads_to_the_next_reason(desk: Desk) -> None:
    job = await desk.ready(name="report")
    await desk.client.pause_queue("default", note="migration")
    await waits(desk, job, "QUEUE_PAUSED NO_WORKER", "job 1 (report)", "by ann (stated)", '"migration"')
    await desk.client.resume_queue("default")
    await waits(desk, job, "NO_WORKER", "the queue default")
    open_with(desk, "other")
    await waits(desk, job, "NO_HANDLER", "the handler h")
    session = open_with(desk, "h")
    desk.core.apply(Command(renew={"sessions": [{"session": session, "draining": True}], "grant_timeout_ms": 5_000}))
    await waits(desk, job, "WORKERS_DRAINING")
    open_with(desk, "h")
    await waits(desk, job, "WORKERS_BUSY", "3 workers", "1 ready")
    leased = desk.lease_after()
    desk.core.started(leased)
    desk.advance(seconds=5)
    await why(desk, "report", "RUNNING", "running on the worker w-1 for 5s")
    checked(await desk.client.explain_queue("default"), "RUNNING")
    desk.core.succeed(leased)
    await why(desk, job, "SUCCEEDED", "17:00:05 JST", time_zone="Asia/Tokyo")
    checked(await desk.client.explain_queue("default"), "IDLE")


@pytest.mark.parametrize(("scope", "name"), [("queue", "default"), ("tenant", "acme"), ("handler", "h")])
async def test_a_full_limit_names_the_executions_that_fill_it(desk: Desk, scope: str, name: str) -> None:
    await desk.client.put_limit(LimitScope(scope.upper()), name, concurrency=2)
    await desk.ready("bystander", queue="other")
    *holders, job = [await desk.ready(tenant="acme", name=one) for one in "abc"]
    queues = ("other", "default")
    desk.core.lease(desk.core.open_session(queues=queues), queues)
    answer = await waits(desk, job, "LIMIT_FULL", f"{scope} {name} is full: 2 of 2, held by job 2 (a) and job 3 (b).")
    assert answer.blocking_job_ids == answer.blocking_execution_ids == tuple(holders)


async def test_a_rate_limit_throttles_until_it_refills(desk: Desk) -> None:
    await desk.client.put_limit(LimitScope.HANDLER, "h", rate_per_s=0.5)
    _, job = await desk.ready(), await desk.ready()
    desk.lease_after()
    await waits(desk, job, "RATE_LIMITED", "0.5 a second")
    desk.advance(seconds=2)
    await waits(desk, job, "WORKERS_BUSY")


async def test_a_taken_key_names_the_execution_that_uses_it(desk: Desk) -> None:
    _, job = [await desk.ready(concurrency_key="db", concurrency_limit=1) for _ in range(2)]
    desk.lease_after()
    answer = await waits(desk, job, "CONCURRENCY_KEY_TAKEN", "key db", "held by job 1")
    assert answer.command == "raftsched why --execution 1"


async def test_higher_priorities_count_only_if_they_compete(desk: Desk) -> None:
    job = await desk.ready()
    open_with(desk, "h")
    await desk.ready("unserved", priority=9)
    await waits(desk, job, "WORKERS_BUSY")
    for priority in (1, 5, 5, 0):
        await desk.ready(priority=priority)
    await waits(desk, job, "HIGHER_PRIORITY_FIRST", "behind 3 executions")
    checked(await desk.client.explain_queue("default"), "HIGHER_PRIORITY_FIRST NO_HANDLER")


async def test_an_execution_whose_workers_died_is_suspected(desk: Desk) -> None:
    job = await desk.ready()
    for _ in range(2):
        desk.lease_after()
        desk.advance(seconds=11)
        desk.core.apply(Command(tick={"limit": 100}))
    desk.core.open_session()
    await waits(desk, job, "SUSPECTED", "2 workers died")


async def test_a_failure_shows_its_error_and_the_next_step(desk: Desk) -> None:
    job, error = await desk.ready(), "OSError: no route\n  File x.py"
    for fields, reason in (({"snooze": True}, "SNOOZED"), ({}, "BACKOFF"), ({"permanent": True}, "FAILED")):
        token, wait_ms = desk.lease_after(seconds=3).token, 0 if reason == "FAILED" else 3_000
        failure = {"token": token, "execution": 1, "error": error, "error_classes": ["OSError"], **fields}
        desk.core.apply(Command(fail={"failures": [{**failure, "retry_after_ms": wait_ms}]}))
        answer = await why(desk, job, reason)
        assert answer.until == (desk.now + timedelta(seconds=3) if wait_ms else None)
        assert (answer.command == "raftsched execution retry 1") == bool(wait_ms)
    assert answer.summary.endswith("after 2 attempts: OSError: no route.")
    assert (answer.error, answer.error_class) == (error, "OSError")
    assert answer.command == "raftsched dead-letter replay --like 1"
    await desk.client.replay([1])
    assert (await desk.client.explain_execution(1)).remedy == "It was replayed as execution 2."
    await desk.client.cancel_execution(2)
    await why(desk, job, "CANCELLED", "Execution 2")


async def test_a_missed_start_deadline_is_no_plain_cancellation(desk: Desk) -> None:
    job = await desk.ready(start_deadline=timedelta(seconds=5))
    desk.lease_after(seconds=6)
    await why(desk, job, "START_DEADLINE")
    checked(await desk.client.explain_execution(1), "START_DEADLINE", "5s")


async def fire_mixed(desk: Desk, handler: str, priority: int) -> None:
    for number in range(20):
        await desk.create(handler, tenant=f"tenant-{number}", priority=priority)
    desk.core.fire()


async def test_higher_priorities_count_in_every_mixed_run(desk: Desk) -> None:
    job = await desk.ready()
    open_with(desk, "h")
    for handler in ("unserved", "h", "h"):
        await fire_mixed(desk, handler, 5)
    await waits(desk, job, "HIGHER_PRIORITY_FIRST", "behind 40 executions")


async def test_a_queue_shows_the_obstacle_of_a_later_mixed_run(desk: Desk) -> None:
    open_with(desk, "h")
    for handler in ("h", "unserved"):
        await fire_mixed(desk, handler, 0)
    checked(await desk.client.explain_queue("default"), "WORKERS_BUSY NO_HANDLER")
