"""The health report, job lists and `hosts` agree on which runs count against a job."""

from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from raftsched.cli.hosts.statuses import RECENT_RUNS, HostStatus, Status, host_statuses
from raftsched.client import Client, ExecutionNotFound, IfRunning, OverlapPolicy, RetryPolicy
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model import levels
from raftsched.state.queries.failing import failing_jobs
from raftsched.state.queries.replaced_runs import busy_jobs
from raftsched.state.results import Leased
from raftsched.state.rules.executions import standings
from raftsched.store.meta.meta_keys import META_UNJUDGED
from tests.unit.api.harness import Harness
from tests.unit.api.support import running_api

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


async def test_a_backfill_hides_no_failure(harness: Harness) -> None:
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


async def test_a_failure_counts_after_its_run_is_removed(harness: Harness) -> None:
    await hourly(harness)
    harness.core.fail(harness.lease_after(hours=1))
    tick = harness.now
    await harness.client.discard([1])
    await expire(harness, 1)
    found = await line(harness)
    assert (found.status, found.execution_id, found.scheduled_for) == (Status.FAILED, 1, tick)
    running = start_next(harness)
    assert (await line(harness)).status is Status.FAILED
    harness.core.succeed(running)
    assert await judged(harness) == (Status.SUCCEEDED, False)


async def test_a_recovery_outlasts_its_success_and_a_later_backfill(harness: Harness) -> None:
    job = await hourly(harness)
    harness.core.fail(harness.lease_after(hours=1))
    harness.core.succeed(harness.lease_after(hours=1))
    await expire(harness, 2)
    assert await judged(harness) == (Status.SUCCEEDED, False)
    await harness.client.create_backfill(job, harness.now - 9 * HOUR, harness.now - 7 * HOUR)
    assert await judged(harness) == (Status.SUCCEEDED, False)
    await harness.client.replay([1])
    harness.core.fail(harness.lease_after(seconds=1))
    assert await judged(harness) == (Status.SUCCEEDED, False)


async def test_a_removed_replay_of_an_older_tick_hides_no_failure(harness: Harness) -> None:
    await hourly(harness)
    for _ in range(2):
        harness.core.fail(harness.lease_after(hours=1))
    await harness.client.replay([1])
    harness.core.succeed(harness.lease_after(seconds=1))
    await expire(harness, 3)
    assert await judged(harness) == (Status.FAILED, True)
    await harness.client.replay([2])
    harness.core.succeed(harness.lease_after(seconds=1))
    assert await judged(harness) == (Status.SUCCEEDED, False)


async def test_a_failed_backfill_counts_unless_a_later_tick_has_succeeded(harness: Harness) -> None:
    job = await hourly(harness)
    await backfill(harness, job, "f")
    running = start_next(harness)
    assert await judged(harness) == (Status.FAILED, True)
    harness.core.succeed(running)
    await backfill(harness, job, "f")
    assert await judged(harness) == (Status.SUCCEEDED, False)


@pytest.mark.parametrize("scanned", [2, 1_000])
async def test_jobs_keep_their_standings_when_the_level_rises(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, scanned: int
) -> None:
    monkeypatch.setattr(standings, "SCANNED_AT_ONCE", scanned)
    async with running_api(tmp_path, level=levels.LOWEST) as api, Client([api.address]) as client:
        harness = Harness(client, api.core)

        async def verdicts() -> tuple[dict[str, bool], set[str]]:
            jobs = {job.name: bool(job.unsuccessful_run) async for job in client.list(recent_runs=1, linearizable=True)}
            return jobs, {summary.split()[2] for summary in await failing(harness)}

        outcomes = {"failing": "sff", "recovered": "ffs", "retrying": "ssr", "fine": "sss"}
        for name in outcomes:
            await harness.create(name=name, queue=name, cron="@hourly", retry=RetryPolicy(max_attempts=2))
        await harness.create(name="replaced", queue="replaced", cron="@hourly", overlap=OverlapPolicy.REPLACE)
        for at in range(3):
            harness.fire_after(hours=1)
            session = api.core.open_session(queues=(*outcomes, "replaced"))
            for name, letters in outcomes.items():
                leased = api.core.lease(session, (name,))
                if letters[at] == "s":
                    api.core.succeed(leased)
                else:
                    api.core.fail(leased, permanent=letters[at] == "f")
            api.core.started(api.core.lease(session, ("replaced",)))
            api.core.close_session(session)
        names = {"failing", "retrying", "replaced"}
        expected = {name: name in names for name in (*outcomes, "replaced")}, names
        assert await verdicts() == expected
        api.core.apply(Command(set_level={"level": levels.STORED_STANDINGS}))
        while api.core.machine.view().get(api.core.machine.view().tables.meta, META_UNJUDGED):
            assert await verdicts() == expected
            api.core.apply(Command(reclaim={"limit": 1}))
        await expire(harness, 12)
        assert await verdicts() == expected


async def test_cancelled_runs_make_up_for_nothing_even_when_removed(harness: Harness) -> None:
    await hourly(harness)
    harness.core.fail(harness.lease_after(hours=1))
    for execution in range(2, 14):
        harness.fire_after(hours=1)
        await harness.client.cancel_execution(execution)
    assert await judged(harness) == (Status.CANCELLED, True)
    await expire(harness, 13)
    running = start_next(harness)
    assert await judged(harness) == (Status.CANCELLED, True)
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


async def test_a_slow_failure_is_found_behind_any_number_of_successes(harness: Harness) -> None:
    await hourly(harness, overlap=OverlapPolicy.ALLOW)
    slow = harness.lease_after(hours=1)
    for _ in range(8):
        harness.core.succeed(harness.lease_after(hours=1))
    harness.advance(seconds=1)
    harness.core.fail(slow)
    assert await judged(harness) == (Status.FAILED, True)
    harness.core.succeed(harness.lease_after(hours=1))
    assert await judged(harness) == (Status.SUCCEEDED, False)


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
    await expire(harness, 2)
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
