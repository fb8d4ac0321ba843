"""Apply: many resources at once, their owners, and pruning."""

import asyncio
from dataclasses import replace
from datetime import date, timedelta
from typing import Any

import pytest

from raftsched.client import (
    Calendar,
    Client,
    InvalidField,
    JobNotFound,
    JobSpec,
    LimitScope,
    LimitSpec,
    Node,
    OwnedByOther,
    RaftschedError,
    WorkflowSpec,
)
from raftsched.client.calls import ensure_calls
from tests.unit.api.apply.support import (
    MINUTE,
    START,
    declared_rows,
    differences,
    etl,
    expire,
    lease,
    outcomes,
    run_all,
)
from tests.unit.api.support import Api

HOLIDAYS = Calendar("holidays", [START.date()])
LIMIT = LimitSpec(LimitScope.HANDLER, "mail/send", rate_per_s=5)
JOB = JobSpec("h", name="n", cron="0 23 * * *", calendars=["holidays"])
SHOP = [JOB, etl(), HOLIDAYS, LIMIT]


async def test_an_application_is_created_kept_and_pruned(api: Api, sdk: Client) -> None:
    for resources, outcome in ((SHOP, "CREATED"), (SHOP, "UNCHANGED"), ([], "PRUNED")):
        for dry_run in (True, False):
            submitted = api.core.submitted
            results = await sdk.apply(resources, application="shop", prune=True, dry_run=dry_run)
            assert [one.outcome for one in results] == [outcome] * 4
            # Besides its changes, an apply records its answer.
            assert api.core.submitted - submitted == (0 if dry_run else 1 if outcome == "UNCHANGED" else 5)
        if resources:
            assert (await sdk.get_by_name("n")).next_run_time.date() == START.date() + timedelta(days=1)
    assert [job.state async for job in sdk.list()] == ["CANCELLED"] * 4
    assert [one async for one in sdk.limits()] == [one async for one in sdk.calendars()] == []
    expire(api)
    assert declared_rows(api) == 0


async def test_calendars_and_limits_report_their_differences(sdk: Client) -> None:
    await sdk.apply([HOLIDAYS, LIMIT])
    calendar = await sdk.ensure_calendar(Calendar("holidays", [date(2030, 1, 1), START.date()]))
    assert differences(calendar) == {"dates": ("(1 unchanged)", "2030-01-01, (1 unchanged)")}
    assert differences(await sdk.ensure_limit(replace(LIMIT, burst=5, concurrency=2))) == {"concurrency": ("", "2")}
    assert [one.concurrency async for one in sdk.limits()] == [2]


@pytest.mark.parametrize(
    ("wrong", "field"),
    [
        (JOB, "jobs[1].name"),
        (JobSpec("h", name="x", cron="0 0 30 2 *"), "jobs[1].cron.expression"),
        (JobSpec("h", name="x", namespace="other"), "jobs[1].namespace"),
        (JobSpec("h", name="x", depends_on=[99]), "jobs[1].dependencies.job_ids[0]"),
        (replace(JOB, name="x", calendars=["none"]), "jobs[1].cron.calendars[0].calendar"),
        (WorkflowSpec("w", [Node("a", JobSpec("h", name="n"))]), "workflows[1].nodes[0].job.name"),
        (LimitSpec(LimitScope.QUEUE, "q"), "limits[1]"),
    ],
)
async def test_one_invalid_resource_prevents_all_changes(api: Api, sdk: Client, wrong: Any, field: str) -> None:
    with pytest.raises(RaftschedError) as caught:
        await sdk.apply([*SHOP, wrong])
    # A missing job may appear later, so that refusal is recorded.
    assert (caught.value.field, api.core.submitted) == (field, isinstance(caught.value, JobNotFound))
    assert declared_rows(api) == 0


async def test_a_prune_keeps_resources_that_the_application_does_not_own(api: Api, sdk: Client) -> None:
    specs = [JobSpec("h", name=name, every=MINUTE) for name in ("deleted", "cancelled", "renamed", "moved")]
    await sdk.apply([*specs, HOLIDAYS, LIMIT], application="shop")
    await sdk.delete(1)
    await sdk.cancel(2)
    await sdk.update(3, name="mine")
    await sdk.create_many(specs[:3])
    with pytest.raises(OwnedByOther, match="'shop'"):
        await sdk.apply(specs[3:], application="billing")
    await sdk.apply(specs[3:], application="billing", take_over=True)
    await sdk.delete_calendar("holidays")
    await sdk.put_calendar(HOLIDAYS)
    await sdk.delete_limit(LIMIT.scope, LIMIT.name)
    await sdk.put_limit(LIMIT.scope, LIMIT.name, concurrency=1)
    async with Client([api.address], "staging") as staging:
        await staging.apply(specs, application="shop")
    assert [one.id for one in await sdk.apply([], application="shop", prune=True)] == [2]
    assert len(run_all(api, 60)) == 9
    with pytest.raises(InvalidField, match="only an application"):
        await sdk.apply([], prune=True)


async def test_a_pruned_job_finishes_its_run(api: Api, sdk: Client) -> None:
    (job,) = await sdk.apply([JobSpec("h", name="n", every=MINUTE)], application="shop")
    leased = lease(api, 60)
    await sdk.apply([], application="shop", prune=True)
    api.core.succeed(leased)
    assert run_all(api, 60) == []
    assert (await sdk.get_execution(leased.executions[0])).state == "SUCCEEDED"
    assert ((await sdk.get(job.id)).state, declared_rows(api)) == ("CANCELLED", 0)


async def test_a_calendar_in_use_is_not_pruned(sdk: Client) -> None:
    await sdk.apply([HOLIDAYS], application="shop")
    await sdk.create_spec(JOB)
    with pytest.raises(InvalidField, match="would be pruned"):
        await sdk.apply([JOB], application="shop", prune=True)
    for dry_run in (True, False):
        assert await outcomes(sdk, [], dry_run=dry_run) == {HOLIDAYS.name: "IN_USE"}


@pytest.mark.parametrize("left", [[], [replace(JOB, calendars=())]])
async def test_a_dry_run_prunes_a_calendar_that_its_jobs_stop_using(sdk: Client, left: list[JobSpec]) -> None:
    await outcomes(sdk, [HOLIDAYS, JOB])
    for dry_run in (True, False):
        assert (await outcomes(sdk, left, dry_run=dry_run))[HOLIDAYS.name] == "PRUNED"


async def test_a_large_application_is_applied_in_batches(sdk: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ensure_calls, "SLICE", 60)
    await sdk.apply([LIMIT], application="shop")
    resources, seen = [*(replace(JOB, name=f"n{number}") for number in range(130)), HOLIDAYS], []
    results = await sdk.apply(resources, application="shop", prune=True, progress=lambda *counts: seen.append(counts))
    assert seen == [(60, 131), (120, 131), (131, 131)]
    assert [(one.outcome, one.id) for one in results] == [*(("CREATED", job) for job in range(131)), ("PRUNED", 0)]


@pytest.mark.suite("long")
async def test_an_apply_takes_up_to_16_mib(sdk: Client) -> None:
    jobs = [JobSpec("h", cron="0 2 * * *", name=f"n{number}", payload=bytes(200_000)) for number in range(90)]
    assert [one.outcome for one in await sdk.apply(jobs[:80])] == ["CREATED"] * 80
    with pytest.raises(InvalidField, match="at most 16777216"):
        await sdk.apply(jobs)


async def test_twenty_replicas_apply_at_once(sdk: Client) -> None:
    responses = await asyncio.gather(*(sdk.apply(SHOP, application="shop", prune=True) for _ in range(20)))
    assert sum(one.changed for results in responses for one in results) == 4
    assert len([job async for job in sdk.list()]) == 4
