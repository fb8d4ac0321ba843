"""The health report, job lists and `hosts` agree on which runs count against a job."""

from datetime import timedelta
from typing import Any

import pytest

from raftsched.cli.hosts.statuses import RECENT_RUNS, HostStatus, Status, host_statuses
from raftsched.client import ExecutionNotFound, IfRunning, OverlapPolicy, RetryPolicy
from raftsched.internal.v1.command_pb2 import Command
from raftsched.state.queries import unsuccessful_runs
from raftsched.state.queries.failing import failing_jobs
from raftsched.state.queries.replaced_runs import busy_jobs
from raftsched.state.results import Leased
from tests.unit.api.harness import Harness

HOUR = timedelta(hours=1)


async def line(harness: Harness) -> HostStatus:
    jobs = [job async for job in harness.client.list(recurring=True, recent_runs=RECENT_RUNS, linearizable=True)]
    (status,) = host_statuses(jobs, {}, {})
    return status


async def failing(harness: Harness) -> list[str]:
    return [one.summary for one in (await harness.client.health(linearizable=True)).problems if one.kind == "FAILING"]


async def judged(harness: Harness) -> tuple[Status, bool]:
    return (await line(harness)).status, bool(await failing(harness))


async def hourly(harness: Harness, **settings: Any) -> int:
    return await harness.create(name="sync", cron="@hourly", **settings)


def start_next(harness: Harness) -> Leased:
    leased = harness.lease_after(hours=1)
    harness.core.started(leased)
    return leased


async def backfill(harness: Harness, job: int, outcomes: str) -> None:
    """Backfills a tick of last year for each letter. Those with "f" fail."""
    harness.advance(seconds=1)
    start = harness.now - timedelta(days=365)
    await harness.client.create_backfill(job, start, start + len(outcomes) * HOUR)
    left = list(outcomes)
    for _ in range(len(outcomes) + 5):
        harness.advance(seconds=1)
        harness.core.apply(Command(tick={"limit": 100}))
        if (leased := harness.lease_after(seconds=0)).executions:
            (harness.core.fail if left.pop(0) == "f" else harness.core.succeed)(leased)
    assert not left


async def expire(harness: Harness, removed: int) -> None:
    harness.advance(minutes=1)
    for _ in range(5):
        harness.core.apply(Command(reclaim={"limit": 1_000, "age_ms": 1_000}))
    with pytest.raises(ExecutionNotFound):
        await harness.client.get_execution(removed, linearizable=True)


@pytest.mark.parametrize("links", [5, unsuccessful_runs.MAX_LINKS])
async def test_a_backfill_hides_no_failure(harness: Harness, monkeypatch: pytest.MonkeyPatch, links: int) -> None:
    monkeypatch.setattr(unsuccessful_runs, "MAX_LINKS", links)
    job = await hourly(harness)
    harness.core.fail(today := harness.lease_after(hours=1))
    tick = harness.now
    await backfill(harness, job, "sf" + "s" * 12)
    found = await line(harness)
    assert (found.status, found.detail, found.scheduled_for) == (Status.FAILED, "no such host", tick)
    assert (found.execution_id, len(await failing(harness))) == (today.executions[0], 1)
    harness.core.succeed(harness.lease_after(hours=1))
    assert await judged(harness) == (Status.SUCCEEDED, False)


async def test_a_backfill_revives_no_failure(harness: Harness) -> None:
    job = await hourly(harness)
    harness.core.fail(harness.lease_after(hours=1))
    harness.core.succeed(harness.lease_after(hours=1))
    await backfill(harness, job, "s" * 221)
    assert await judged(harness) == (Status.SUCCEEDED, False)


@pytest.mark.parametrize(("cancels", "status"), [(False, Status.SUCCEEDED), (True, Status.UNKNOWN)])
async def test_beyond_the_bound_only_a_clean_history_is_a_success(
    harness: Harness, monkeypatch: pytest.MonkeyPatch, cancels: bool, status: Status
) -> None:
    monkeypatch.setattr(unsuccessful_runs, "MAX_LINKS", 5)
    job = await hourly(harness)
    if cancels:
        harness.fire_after(hours=1)
        await harness.client.cancel_execution(1)
    await backfill(harness, job, "s" * 8)
    found = await line(harness)
    assert (found.status, found.is_problem) == (status, cancels)


async def test_a_search_that_stops_early_is_no_success(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unsuccessful_runs, "MAX_LINKS", 5)
    monkeypatch.setattr(unsuccessful_runs, "MAX_SEARCH_WORK", 0)
    job = await hourly(harness)
    harness.core.fail(harness.lease_after(hours=1))
    await backfill(harness, job, "s" * 8)
    assert await judged(harness) == (Status.UNKNOWN, True)


async def test_cancelled_runs_make_up_for_nothing_even_when_removed(harness: Harness) -> None:
    await hourly(harness)
    harness.core.fail(harness.lease_after(hours=1))
    for execution in range(2, 14):
        harness.fire_after(hours=1)
        await harness.client.cancel_execution(execution)
    assert await judged(harness) == (Status.CANCELLED, True)
    await expire(harness, 13)
    running = start_next(harness)
    assert await judged(harness) == (Status.FAILED, True)
    harness.core.succeed(running)
    await expire(harness, 14)
    start_next(harness)
    assert await judged(harness) == (Status.RUNNING, False)


async def test_a_removed_backfill_makes_up_for_nothing(harness: Harness) -> None:
    job = await hourly(harness)
    harness.core.fail(harness.lease_after(hours=1))
    await backfill(harness, job, "sss")
    await expire(harness, 4)
    assert await judged(harness) == (Status.FAILED, True)


@pytest.mark.parametrize("links", [5, unsuccessful_runs.MAX_LINKS])
async def test_a_slow_failure_is_found_behind_any_number_of_successes(
    harness: Harness, monkeypatch: pytest.MonkeyPatch, links: int
) -> None:
    monkeypatch.setattr(unsuccessful_runs, "MAX_LINKS", links)
    await hourly(harness, overlap=OverlapPolicy.ALLOW)
    slow = harness.lease_after(hours=1)
    for _ in range(8):
        harness.core.succeed(harness.lease_after(hours=1))
    harness.advance(seconds=1)
    harness.core.fail(slow)
    assert await judged(harness) == (Status.FAILED, True)
    harness.core.succeed(harness.lease_after(hours=1))
    assert await judged(harness) == (Status.SUCCEEDED, False)


async def test_a_healthy_overlapping_job_is_judged_by_its_last_success_alone(harness: Harness) -> None:
    job = await hourly(harness, overlap=OverlapPolicy.ALLOW)
    harness.core.fail(harness.lease_after(hours=1))
    for _ in range(20):
        harness.core.succeed(harness.lease_after(hours=1))
    histories = []

    class Observed(unsuccessful_runs.History):
        def __init__(self, *arguments: Any) -> None:
            super().__init__(*arguments)
            histories.append(self)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(unsuccessful_runs, "History", Observed)
        found = await line(harness)
    assert (found.job_id, found.status, [one.links_read for one in histories]) == (job, Status.SUCCEEDED, [1])


async def replace_after(harness: Harness, *, fails: bool = False) -> Leased:
    """Lets the next tick replace the current run, whose worker then leaves, and starts the new run."""
    harness.fire_after(hours=1)
    for session in list(harness.core.machine.sessions):
        harness.core.close_session(session)
    leased = harness.lease_after(seconds=0)
    assert leased.executions
    harness.core.started(leased)
    if fails:
        harness.core.fail(leased, permanent=False)
    return leased


@pytest.mark.parametrize("fails", [False, True])
async def test_runs_that_keep_being_replaced_are_failing_until_one_finishes(harness: Harness, fails: bool) -> None:
    retry = RetryPolicy(max_attempts=5, initial_backoff=5 * HOUR, max_backoff=5 * HOUR)
    await hourly(harness, overlap=OverlapPolicy.REPLACE, retry=retry)
    await replace_after(harness, fails=fails)
    await replace_after(harness)
    assert await failing(harness) == []
    third = await replace_after(harness)
    assert await failing(harness) == ["The job sync had at least 2 runs in a row replaced before they finished."]
    harness.core.succeed(third)
    assert await failing(harness) == []
    await replace_after(harness)
    await replace_after(harness)
    assert await failing(harness) == []


@pytest.mark.parametrize("overlap", [OverlapPolicy.QUEUE, OverlapPolicy.REPLACE])
async def test_many_busy_jobs_leave_the_search_partial_only_if_they_replace_their_runs(
    harness: Harness, monkeypatch: pytest.MonkeyPatch, overlap: OverlapPolicy
) -> None:
    monkeypatch.setattr("raftsched.state.queries.failing.MAX_FOUND", 2)
    for _ in range(3):
        await harness.create(cron="@hourly", overlap=overlap)
    start_next(harness)
    view = harness.core.machine.view()
    assert len([*busy_jobs(view)]) == 3
    assert failing_jobs(view, harness.core.machine.now_ms).is_partial == (overlap is OverlapPolicy.REPLACE)


async def test_runs_that_never_start_are_failing_after_ten(harness: Harness) -> None:
    await hourly(harness, overlap=OverlapPolicy.REPLACE)
    for _ in range(10):
        harness.fire_after(hours=1)
    assert await failing(harness) == []
    harness.fire_after(hours=1)
    assert await failing(harness) == ["The job sync had at least 10 runs in a row replaced before they finished."]


async def test_runs_that_a_person_cancels_are_not_failing(harness: Harness) -> None:
    await hourly(harness, overlap=OverlapPolicy.REPLACE)
    for _ in range(3):
        running = await replace_after(harness)
        await harness.client.cancel_execution(running.executions[0])
        harness.core.fail(running)
    await replace_after(harness)
    assert await failing(harness) == []


async def test_a_debounce_by_job_key_is_not_failing(harness: Harness) -> None:
    for _ in range(4):
        await harness.create(key="index", if_running=IfRunning.REPLACE)
        await replace_after(harness)
    assert await failing(harness) == []
