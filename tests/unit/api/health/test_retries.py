"""Health names the job that waits as a Celery task's retry, and never the job that the retry has left behind."""

from datetime import timedelta

import pytest

from raftsched.client import HealthProblem, Verdict
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model.celery_tasks import ID_LABEL, retry_message, revoke_key
from raftsched.state.queries import failing, handovers
from raftsched.state.results import Leased
from tests.unit.api.harness import Harness

MINUTE = timedelta(minutes=1)


async def send(harness: Harness, task_id: str = "t-1", **settings: object) -> int:
    return await harness.create(labels={ID_LABEL: task_id}, **settings)


def hand_over(harness: Harness, leased: Leased, delay_ms: int, retry: int = 0) -> None:
    """Without `retry`, this is the report of a requeue, or of a worker that does not name the job."""
    (execution,), token = leased.executions, leased.token
    if retry:
        note = {"token": token, "execution_id": execution, "progress": {"sequence": 1, "message": retry_message(retry)}}
        harness.core.apply(Command(keep_notes={"notes": [note]}))
    failure = command_pb2.FailedExecution(token=token, execution=execution, error="the bank is down")
    failure.permanent, failure.cancels, failure.retry_after_ms = True, True, delay_ms
    harness.core.apply(Command(fail={"failures": [failure]}))


async def retry(harness: Harness, *, delay: timedelta = MINUTE, is_named: bool = True, **settings: object) -> int:
    """Runs the task that is due, lets it fail, and returns the job of its retry."""
    leased = harness.lease_after(seconds=0)
    job = await send(harness, delay=delay, **settings)
    hand_over(harness, leased, max(1, delay // timedelta(milliseconds=1)), job if is_named else 0)
    return job


async def problems(harness: Harness, kind: str = "") -> list[HealthProblem]:
    health = await harness.client.health(linearizable=True)
    assert health.verdict == (Verdict.UNHEALTHY if health.problems else Verdict.HEALTHY)
    return [one for one in health.problems if kind in ("", one.kind)]


async def named(harness: Harness) -> list[int]:
    return [one.job_id for one in await problems(harness, "FAILING")]


@pytest.mark.parametrize("delay", [MINUTE, timedelta(0)], ids=str)
async def test_the_retry_is_named_until_it_succeeds(harness: Harness, delay: timedelta) -> None:
    await send(harness)
    job = await retry(harness, delay=delay)
    (waiting,) = await problems(harness, "FAILING")
    assert waiting.summary == f"Job {job} (h) is the retry of a task that has failed."
    assert (waiting.job_id, waiting.command, waiting.severe) == (job, f"raftsched why {job}", False)
    assert waiting.error == "the bank is down"
    assert not waiting.execution_id
    harness.fire_after(minutes=1)
    assert await named(harness) == [job]
    running = harness.lease_after(seconds=0)
    assert await named(harness) == [job]
    harness.core.succeed(running)
    assert await problems(harness) == []


async def test_only_the_last_of_several_retries_is_named_and_then_its_dead_letter(harness: Harness) -> None:
    await send(harness)
    for _ in range(3):
        job = await retry(harness)
        assert await named(harness) == [job]
        harness.advance(minutes=1)
    harness.core.fail(dead := harness.lease_after(seconds=0))
    (problem,) = await problems(harness, "FAILING")
    assert (problem.job_id, problem.execution_id, problem.severe) == (job, dead.executions[0], True)
    await harness.client.replay(list(dead.executions))
    assert await named(harness) == []


@pytest.mark.parametrize("is_named", [True, False], ids=["named", "not named"])
@pytest.mark.parametrize("end", ["cancel", "delete", "revoke", "run early"])
async def test_the_problem_ends_with_the_retry(harness: Harness, end: str, is_named: bool) -> None:
    await send(harness)
    job = await retry(harness, is_named=is_named)
    await send(harness, "another task", delay=MINUTE)
    assert await named(harness) == [job]
    if end == "revoke":
        await harness.client.put_keys({revoke_key("t-1"): b"%d" % harness.now.timestamp()}, keep=600)
    elif end == "run early":
        await harness.client.update(job, run_at=harness.now)
        harness.core.succeed(harness.lease_after(seconds=0))
    else:
        await getattr(harness.client, end)(job)
    assert await problems(harness) == []


async def test_a_revoke_that_workers_have_forgotten_ends_no_problem(harness: Harness) -> None:
    await harness.client.put_keys({revoke_key("t-1"): b"%d" % harness.now.timestamp()}, keep=86_400)
    harness.advance(hours=4)
    await send(harness)
    job = await retry(harness)
    assert await named(harness) == [job]


async def test_a_cancel_of_the_earlier_job_hides_nothing(harness: Harness) -> None:
    first = await send(harness)
    job = await retry(harness, queue="slow")
    for _ in range(2):
        explanation = await harness.client.explain_execution(1)
        assert f"has sent the retry as job {job}: the bank is down" in explanation.summary
        assert explanation.command == f"raftsched why {job}"
        assert [(one.job_id, one.queue) for one in await problems(harness, "FAILING")] == [(job, "slow")]
        await harness.client.cancel(first)


@pytest.mark.parametrize("is_retry", [True, False])
async def test_a_requeue_neither_begins_nor_ends_a_problem(harness: Harness, is_retry: bool) -> None:
    job = await send(harness)
    if is_retry:
        job = await retry(harness, delay=timedelta(0))
    for _ in range(2):
        leased = harness.lease_after(seconds=1)
        await harness.client.trigger(job, ignore_overlap=True)
        hand_over(harness, leased, 1)
        assert await named(harness) == [job] * is_retry


async def test_a_worker_cannot_name_a_job_of_another_namespace(harness: Harness) -> None:
    await send(harness)
    leased = harness.lease_after(seconds=0)
    hand_over(harness, leased, 60_000, await send(harness, delay=MINUTE, namespace="other"))
    assert await problems(harness) == []


async def test_the_verdict_is_unknown_if_an_old_workers_retry_is_not_found(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handovers, "MAX_SEARCH_WORK", 1)
    await send(harness)
    await retry(harness, is_named=False)
    await send(harness, "another task", delay=MINUTE)
    assert (await harness.client.health(linearizable=True)).verdict == Verdict.UNKNOWN


async def retry_and_succeed(harness: Harness, times: int) -> None:
    for _ in range(times):
        await send(harness, "another task")
        await retry(harness, delay=timedelta(0))
        harness.core.succeed(harness.lease_after(seconds=1))


async def test_a_long_retry_is_named_behind_many_newer_ones(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failing, "_MAX_CANCELLED", 2)
    await send(harness)
    job = await retry(harness, delay=timedelta(0))
    harness.lease_after(seconds=1)
    await retry_and_succeed(harness, 5)
    assert await named(harness) == [job]
    monkeypatch.setattr(failing, "MAX_FOUND", 2)
    assert (await harness.client.health(linearizable=True)).verdict == Verdict.UNKNOWN


async def test_many_retries_that_have_ended_leave_the_verdict_healthy(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(failing, "_MAX_CANCELLED", 2)
    monkeypatch.setattr(failing, "MAX_FOUND", 2)
    await retry_and_succeed(harness, 5)
    assert await problems(harness) == []
    harness.advance(minutes=2)
    await send(harness)
    harness.lease_after(seconds=0)
    assert await problems(harness) == []


@pytest.mark.parametrize("newer", [0, 5])
async def test_a_paused_retry_is_named_only_after_its_resume(
    harness: Harness, monkeypatch: pytest.MonkeyPatch, newer: int
) -> None:
    monkeypatch.setattr(failing, "_MAX_CANCELLED", 2)
    await send(harness)
    job = await retry(harness)
    await harness.client.pause(job)
    harness.fire_after(minutes=2)
    await retry_and_succeed(harness, newer)
    assert await problems(harness) == []
    await harness.client.resume(job)
    harness.fire_after(seconds=1)
    assert await named(harness) == [job]
