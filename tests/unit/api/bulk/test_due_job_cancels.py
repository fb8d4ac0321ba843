"""A bulk cancel of executions also cancels the matching jobs that are due but have not fired."""

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from raftsched.api.bulk import service
from raftsched.client import BulkKind, CatchUpPolicy, ExecutionState, InvalidField, JitterMode, JobSpec, OverlapPolicy
from raftsched.model.jitter import job_jitter_ms
from raftsched.state.queries import backlogs
from tests.unit.api.bulk.bulk_leader import Leader
from tests.unit.api.harness import Harness
from tests.unit.api.support import Api

CANCEL = BulkKind.CANCEL_EXECUTIONS
MINUTE = timedelta(minutes=1)


@pytest.mark.parametrize("max_rows", [1, 40_000])
@pytest.mark.parametrize("fired", [0, 120])
async def test_a_queue_is_emptied_while_jobs_keep_firing(
    api: Api, harness: Harness, monkeypatch: pytest.MonkeyPatch, max_rows: int, fired: int
) -> None:
    monkeypatch.setattr(backlogs, "MAX_RANGES", max_rows)
    monkeypatch.setattr(service, "PREVIEW_SLICES", 2)
    monkeypatch.setattr(service, "SLICE_COST", 100)
    client = harness.client
    await client.create_many([JobSpec("h", queue="mail"), JobSpec("h", queue="mail"), JobSpec("h")] * 200)
    later = await harness.create(queue="mail", delay=MINUTE)
    api.core.fire(limit=fired)
    preview = await client.preview_bulk_action(CANCEL, queue="mail")
    harness.advance(minutes=1)
    new = await harness.create(queue="mail")
    action = await client.create_bulk_action(CANCEL, queue="mail", preview=preview)
    while Leader(api).poll():
        api.core.fire(limit=50)
    api.core.fire()
    action = await client.get_bulk_action(action.id, linearizable=True)
    assert (action.state, preview.count, action.changed) == ("DONE", 400, 400)
    assert sorted(api.core.lease(api.core.open_session(queues=("mail",)), ("mail",)).jobs) == [later, new]
    assert (await client.get_queue("default")).ready == 200


@pytest.mark.parametrize(
    ("where", "left"),
    [
        ({"all": True}, []),
        ({"handler": "a", "state": ExecutionState.PENDING}, [2]),
        ({"job": 2}, [1]),
        ({"labels": {"team": "x"}}, [2]),
        ({"state": ExecutionState.RUNNING}, [1, 2]),
        ({"error_contains": "boom"}, [1, 2]),
    ],
)
async def test_the_filter_applies_to_due_jobs(
    api: Api, harness: Harness, where: dict[str, Any], left: list[int]
) -> None:
    await harness.client.create_many([JobSpec("a", labels={"team": "x"}), JobSpec("b")])
    await harness.client.create_bulk_action(CANCEL, **where)
    while Leader(api).poll():
        pass
    assert list(harness.lease_after().jobs) == left


async def test_a_recurring_job_loses_its_due_ticks_and_keeps_the_later_ones(api: Api, harness: Harness) -> None:
    job = await harness.create(every=MINUTE, catch_up=CatchUpPolicy.ALL, overlap=OverlapPolicy.ALLOW)
    harness.advance(minutes=3)
    await harness.client.create_bulk_action(CANCEL, all=True)
    while Leader(api).poll():
        pass
    assert list(harness.lease_after(minutes=1).jobs) == [job]
    assert api.core.machine.counters.executions == 4


async def test_the_due_jobs_of_a_preview_are_valid_only_for_a_cancel_of_executions(harness: Harness) -> None:
    await harness.create()
    preview = await harness.client.preview_bulk_action(CANCEL, all=True)
    with pytest.raises(InvalidField, match="only for CANCEL_EXECUTIONS"):
        await harness.client.create_bulk_action(BulkKind.DELETE_JOBS, all=True, preview=preview)
    with pytest.raises(InvalidField, match="preview"):
        await harness.client.create_bulk_action(CANCEL, all=True, preview=replace(preview, due_jobs="08011063"))


@pytest.mark.parametrize(("taken", "left"), [(0, [1, 2]), (1, [2]), (2, [])])
async def test_an_action_takes_only_the_due_jobs_of_its_own_preview(
    api: Api, harness: Harness, taken: int, left: list[int]
) -> None:
    previews = [await harness.client.preview_bulk_action(CANCEL, all=True)]
    for _ in range(2):
        await harness.create()
        previews.append(await harness.client.preview_bulk_action(CANCEL, all=True))
    await harness.client.create_bulk_action(CANCEL, all=True, preview=previews[taken])
    while Leader(api).poll():
        pass
    assert sorted(harness.lease_after().jobs) == left


@pytest.mark.parametrize("fires_after_count", [False, True])
@pytest.mark.parametrize("seconds", [50, 70])
async def test_a_job_is_due_by_its_jitter(api: Api, harness: Harness, seconds: int, fires_after_count: bool) -> None:
    spec = JobSpec("h", cron="1 * * * *", jitter=MINUTE / 2, jitter_mode=JitterMode.AROUND)
    await harness.client.create_many([spec] * 20)
    later = [job for job in range(1, 21) if 60_000 + job_jitter_ms(job, 30_000, 30_000) > seconds * 1000]
    harness.advance(seconds=seconds)
    preview = await harness.client.preview_bulk_action(CANCEL, all=True)
    assert 0 < preview.count == 20 - len(later) < 20
    if fires_after_count:
        harness.fire_after(minutes=1)
    await harness.client.create_bulk_action(CANCEL, all=True, preview=preview)
    while Leader(api).poll():
        pass
    assert sorted(harness.lease_after(minutes=1).jobs) == later


@pytest.mark.parametrize("fired", ["in time", "after the count", "never"])
@pytest.mark.parametrize(("bound", "left"), [("since", [1]), ("until", [2, 3])])
async def test_a_time_bound_applies_to_due_jobs(
    api: Api, harness: Harness, fired: str, bound: str, left: list[int]
) -> None:
    start = harness.now
    for run_at in (start, start + 2 * MINUTE, start - MINUTE):
        await harness.create(run_at=run_at)
        if fired == "in time":
            api.core.fire()
        harness.advance(minutes=2)
    where: dict[str, Any] = {bound: start + MINUTE}
    preview = await harness.client.preview_bulk_action(CANCEL, **where)
    if fired == "after the count":
        api.core.fire()
    await harness.client.create_bulk_action(CANCEL, preview=preview, **where)
    while Leader(api).poll():
        pass
    assert (preview.count, sorted(harness.lease_after().jobs)) == (3 - len(left), left)


async def test_a_recurring_job_keeps_its_due_ticks_at_or_after_until(api: Api, harness: Harness) -> None:
    job = await harness.create(every=MINUTE, catch_up=CatchUpPolicy.ALL, overlap=OverlapPolicy.ALLOW)
    harness.advance(minutes=3)
    action = await harness.client.create_bulk_action(CANCEL, until=harness.now)
    while Leader(api).poll():
        pass
    assert (await harness.client.get_bulk_action(action.id, linearizable=True)).changed == 2
    assert list(harness.lease_after().jobs) == [job]
