"""A run that hangs while its job skips ticks is a problem. Slow jobs and waiting flows are none."""

from datetime import timedelta
from typing import Any

import pytest

from raftsched.client import CatchUpPolicy, HealthProblem, JobSpec, OverlapPolicy, Retention
from raftsched.internal.v1.command_pb2 import Command
from raftsched.state.results import Leased
from raftsched.store import arrays
from raftsched.store.queues import handler_history_rows as layout
from raftsched.store.queues.history_rows import bucket_of
from tests.unit.api.children.support import PART, Parent
from tests.unit.api.harness import Harness
from tests.unit.api.support import Api

MINUTE = timedelta(minutes=1)


async def hung(harness: Harness) -> list[HealthProblem]:
    return [one for one in (await harness.client.health(linearizable=True)).problems if one.kind == "HUNG_RUN"]


def lease(harness: Harness, queue: str = "default") -> Leased:
    """Leases to a worker whose session outlasts the test."""
    opened: Any = harness.core.apply(Command(open_session={"worker": "w", "queues": [queue], "ttl_ms": 86_400_000}))
    leased = harness.core.lease(opened.session, (queue,))
    assert leased.executions
    harness.core.started(leased)
    return leased


def start_next(harness: Harness) -> Leased:
    tick(harness)
    return lease(harness)


def tick(harness: Harness, times: int = 1) -> None:
    for _ in range(times):
        harness.fire_after(minutes=1)
        harness.core.apply(Command(reclaim={"limit": 100, "age_ms": 86_400_000}))


@pytest.mark.parametrize(
    "settings",
    [
        {"every": MINUTE},
        {"cron": "* * * * *"},
        {"every": MINUTE, "overlap": OverlapPolicy.ALLOW, "overlap_limit": 1},
        {"every": MINUTE, "retention": Retention(max_age=timedelta(seconds=1))},
    ],
)
async def test_a_hung_run_is_a_problem_from_the_third_skip_to_its_end(harness: Harness, settings: Any) -> None:
    job = await harness.create(name="backup", **settings)
    running, since = start_next(harness), harness.now
    for _ in range(3):
        assert await hung(harness) == []
        tick(harness)
        harness.core.now_ms += 2_000
        harness.core.apply(Command(reclaim={"limit": 100, "age_ms": 86_400_000}))
    (found,) = await hung(harness)
    assert found.summary == "The job backup has skipped at least 3 ticks in a row, because execution 1 seems to hang."
    assert (found.job_id, found.execution_id, found.since_time) == (job, 1, since)
    assert (await harness.client.health()).verdict == "UNHEALTHY"
    harness.core.succeed(running)
    assert await hung(harness) == []


@pytest.mark.parametrize("timing", [{"every": MINUTE}, {"cron": "* * * * *"}])
@pytest.mark.parametrize("policy", [{"overlap": OverlapPolicy.QUEUE}, {"catch_up": CatchUpPolicy.ALL}])
async def test_ticks_that_wait_for_a_hung_run_count_like_skips(harness: Harness, timing: Any, policy: Any) -> None:
    await harness.create(name="backup", **timing, **policy)
    harness.fire_after(minutes=5, seconds=2)
    running = lease(harness)
    for _ in range(3):
        assert await hung(harness) == []
        tick(harness)
    (found,) = await hung(harness)
    assert found.summary == "The job backup has not run at least 3 ticks in a row, because execution 1 seems to hang."
    harness.core.succeed(running)
    assert await hung(harness) == []


async def test_a_short_interval_gives_a_run_one_minute(harness: Harness) -> None:
    await harness.create(every=timedelta(seconds=1))
    harness.fire_after(seconds=1)
    lease(harness)
    for _ in range(59):
        harness.fire_after(seconds=1)
    assert await hung(harness) == []
    harness.fire_after(seconds=1)
    assert len(await hung(harness)) == 1


@pytest.mark.parametrize("retention", [None, Retention(max_age=timedelta(seconds=1))])
async def test_a_slow_job_is_a_problem_only_at_twice_its_usual_time(harness: Harness, retention: Retention) -> None:
    await harness.create(every=MINUTE, retention=retention)
    running, started_ms = start_next(harness), harness.core.now_ms
    tick(harness, 10)
    harness.core.succeed(running, started_ms)
    if retention:
        now_ms, field = layout.bucket_of(harness.core.now_ms), arrays.ints(layout.BOUNDS_MS).searchsorted(600_000)
        cells = layout.Cells(*(arrays.ints([one]) for one in (now_ms, field, 1)))
        timed = {"namespace": "default", "handler": "h", "base_ms": now_ms, "cells": layout.pack_cells(cells, now_ms)}
        harness.core.apply(Command(record_timings={"batch": 1, "bucket_ms": bucket_of(now_ms), "by_handler": [timed]}))
    else:
        harness.core.succeed(start_next(harness))
    start_next(harness)
    tick(harness, 20)
    assert await hung(harness) == []
    tick(harness, 4)
    assert len(await hung(harness)) == 1


async def test_a_run_that_reports_progress_does_not_hang(harness: Harness) -> None:
    await harness.create(every=MINUTE)
    running = start_next(harness)
    tick(harness, 10)
    note = {"token": running.token, "execution_id": 1, "progress": {"value": b"1", "sequence": 1}}
    harness.core.apply(Command(keep_notes={"notes": [note]}))
    tick(harness, 2)
    assert await hung(harness) == []
    tick(harness)
    assert len(await hung(harness)) == 1


async def test_a_flow_may_wait_but_its_child_may_not_hang(api: Api, harness: Harness) -> None:
    job = await harness.create(every=MINUTE)
    running = start_next(harness)
    parent = Parent(api, job, 1, running.token)
    await parent.spawn(PART)
    await parent.suspend()
    tick(harness, 10)
    child = lease(harness, "parts")
    tick(harness, 2)
    assert await hung(harness) == []
    tick(harness)
    assert [(one.job_id, one.execution_id) for one in await hung(harness)] == [(job, *child.executions)]


async def test_a_replaced_jobs_run_counts_for_its_successor(harness: Harness) -> None:
    await harness.client.ensure_job(JobSpec("h", name="backup", every=MINUTE))
    start_next(harness)
    dump = await harness.create(queue="dumps", every=MINUTE)
    await harness.client.ensure_job(JobSpec("h", name="backup", depends_on=[dump], overlap=OverlapPolicy.SKIP))
    for _ in range(3):
        tick(harness)
        harness.core.succeed(lease(harness, "dumps"))
    assert [(one.job_id, one.execution_id) for one in await hung(harness)] == [(dump + 1, 1)]
