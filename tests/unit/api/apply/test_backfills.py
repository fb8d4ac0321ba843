"""Applies, commands by name and `why` all treat a running backfill as pending work of its job."""

from dataclasses import replace
from datetime import date
from typing import Any

import pytest

from raftsched.client import BulkKind, Client, JobSpec, JobState, JobStateForbids, Node, WorkflowSpec
from raftsched.internal.v1 import command_pb2
from tests.unit.api.apply.support import MINUTE, START, differences, downstream, etl, lease, outcomes, run_all
from tests.unit.api.bulk.bulk_leader import Leader
from tests.unit.api.support import Api

YEARLY = JobSpec("a", name="a", cron="@yearly")
UPSTREAM = JobSpec("up", name="up", cron="@yearly")
YEAR = 365 * 24 * 60 * MINUTE


async def begin(sdk: Client, priority: int = 0) -> None:
    """Gives job 1 a backfill of three runs."""
    await sdk.create_backfill(1, START - 3 * YEAR, START, priority=priority)


def flow(root: str, last: str) -> WorkflowSpec:
    return WorkflowSpec("w", [Node(root, YEARLY), Node(last, JobSpec(last), depends_on=[root])])


def handlers_run(api: Api) -> list[str]:
    ran = []
    for _ in range(6):
        api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))
        ran += run_all(api, 2)
    return [handler for handler, _ in ran]


@pytest.mark.parametrize("priority", [0, 3])
async def test_a_backfill_follows_an_update_but_keeps_its_priority(api: Api, sdk: Client, priority: int) -> None:
    await outcomes(sdk, [YEARLY])
    await begin(sdk, priority)
    await outcomes(sdk, [replace(YEARLY, handler="new", priority=8, concurrency_key="db")])
    assert handlers_run(api) == ["new"] * 3
    settings = api.core.machine.profile(api.core.machine.view().state().profiles)
    assert (settings.handler, settings.priority, settings.concurrency_key) == ("new", priority, "db")


@pytest.mark.parametrize("key", ["a", 1])
async def test_a_cancel_ends_the_backfill_of_a_replaced_job(api: Api, sdk: Client, key: int | str) -> None:
    await outcomes(sdk, [YEARLY, UPSTREAM])
    await begin(sdk)
    await outcomes(sdk, [downstream("a", "up"), UPSTREAM])
    preview = await sdk.preview_bulk_action(BulkKind.CANCEL_JOBS, handler="a")
    assert sorted(preview.example_ids) == [1, 3]
    await sdk.cancel(key)
    assert handlers_run(api) == []
    assert (await sdk.get_backfill(1)).state == "CANCELLED"


@pytest.mark.parametrize("pauses_first", [False, True])
@pytest.mark.parametrize(
    ("old", "new", "kind", "name"),
    [
        ([YEARLY, UPSTREAM], [downstream("a", "up"), UPSTREAM], "", "a"),
        ([flow("a", "b")], [flow("a", "c")], "", "a"),
        ([flow("a", "b")], [flow("a", "c")], "_workflow", "w"),
        ([flow("a", "b")], [flow("renamed", "b")], "_workflow", "w"),
    ],
)
async def test_a_pause_suspends_the_backfill_of_a_replaced_job(
    api: Api, sdk: Client, old: list[Any], new: list[Any], kind: str, name: str, pauses_first: bool
) -> None:
    await outcomes(sdk, old)
    await begin(sdk)
    if pauses_first:
        await getattr(sdk, f"pause{kind}")(name)
    await outcomes(sdk, new)
    if not pauses_first:
        await getattr(sdk, f"pause{kind}")(name)
    assert handlers_run(api) == []
    await getattr(sdk, f"resume{kind}")(name)
    assert handlers_run(api).count("a") == 3
    assert (await sdk.get(1)).state == "CANCELLED"


async def test_why_names_the_backfill_that_has_a_pending_run(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [YEARLY])
    await begin(sdk)
    pending = await sdk.explain("a", when=date(START.year - 1, 1, 1))
    assert (pending.reason, pending.command) == ("CATCHING_UP", "raftsched backfill get 1")
    assert (await sdk.explain("a", when=date(START.year - 1, 1, 2))).reason == "NOT_CREATED_YET"
    assert "CATCHING_UP" in [one.reason for one in (await sdk.explain("a")).also]
    handlers_run(api)
    assert (await sdk.explain("a", when=date(START.year - 1, 1, 1))).reason == "SUCCEEDED"


async def test_a_name_lists_the_backfills_of_replaced_jobs_too(sdk: Client) -> None:
    await outcomes(sdk, [flow("a", "b")])
    await begin(sdk)
    await outcomes(sdk, [flow("a", "c")])
    await sdk.create_backfill("a", START - 5 * YEAR, START - 4 * YEAR)
    assert [one.job_id async for one in sdk.backfills("a", page_size=1)] == [3, 1]
    assert [one.job_id async for one in sdk.backfills(3)] == [3]


async def test_a_workflow_pause_suspends_the_backfill_of_a_completed_root(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [etl(cron="* * * * *", max_runs=1)])
    run_all(api, 60)
    await sdk.create_backfill(1, START - 3 * MINUTE, START - 1.5 * MINUTE)
    await sdk.pause_workflow("etl")
    assert ((await sdk.get(1)).state, handlers_run(api)) == ("COMPLETED", [])
    await sdk.resume_workflow("etl")
    assert handlers_run(api) == ["extract", "load", "mail"] * 2


@pytest.mark.parametrize("way", ["job", "filter", "workflow"])
async def test_a_pause_suspends_the_backfill_of_a_completed_job(api: Api, sdk: Client, way: str) -> None:
    async def change(verb: str) -> None:
        if way == "filter":
            await sdk.create_bulk_action(BulkKind(f"{verb.upper()}_JOBS"), state=JobState.COMPLETED)
            assert Leader(api).poll()
        else:
            await getattr(sdk, verb if way == "job" else f"{verb}_workflow")(1)

    await outcomes(sdk, [WorkflowSpec("w", [Node("a", JobSpec("a", cron="* * * * *", max_runs=1))])])
    run_all(api, 60)
    await sdk.create_backfill(1, START - 3 * MINUTE, START - 1.5 * MINUTE)
    await change("pause")
    assert ((await sdk.get(1)).state, handlers_run(api)) == ("COMPLETED", [])
    assert "raftsched job resume 1" in [one.command for one in (await sdk.explain(1)).also]
    await change("resume")
    assert handlers_run(api) == ["a"] * 2
    with pytest.raises(JobStateForbids):
        await sdk.pause(1)


async def test_the_pause_of_a_replaced_job_ends_with_its_backfill(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [YEARLY, UPSTREAM])
    await begin(sdk)
    await outcomes(sdk, [downstream("a", "up"), UPSTREAM])
    await sdk.pause(1)
    assert handlers_run(api) == []
    await sdk.cancel_backfill(1)
    assert (await sdk.get(1)).state == "CANCELLED"
    assert (await sdk.preview_bulk_action(BulkKind.RESUME_JOBS, all=True)).count == 0


@pytest.mark.parametrize("end", ["prune", "prune during a run", "cancel"])
async def test_why_advises_no_backfill_or_trigger_of_a_job_that_has_ended(api: Api, sdk: Client, end: str) -> None:
    async def remedies() -> list[str]:
        days = (None, date(START.year - 1, 1, 1), date(START.year - 1, 1, 2), date(START.year + 1, 1, 1))
        explanations = [await sdk.explain(1, when=day) for day in days]
        found = [one.remedy for explanation in explanations for one in (explanation, *explanation.also)]
        return [remedy for remedy in found if "backfill" in remedy or "trigger" in remedy]

    await outcomes(sdk, [YEARLY])
    assert await remedies()
    if end == "prune during a run":
        await sdk.trigger(1)
        lease(api)
    await sdk.pause(1)
    api.core.now_ms += 365 * 86_400_000
    await (sdk.cancel(1) if end == "cancel" else outcomes(sdk, []))
    assert await remedies() == []


@pytest.mark.parametrize(("call", "name"), [("cancel", "a"), ("cancel_workflow", "w")])
async def test_a_cancel_ends_a_backfill_without_waiting_for_its_next_step(sdk: Client, call: str, name: str) -> None:
    await outcomes(sdk, [flow("a", "b")])
    await begin(sdk)
    await getattr(sdk, call)(name)
    assert (await sdk.get_backfill(1)).state == "CANCELLED"


@pytest.mark.parametrize("way", ["apply", "update"])
async def test_a_job_that_becomes_a_one_off_runs_once(api: Api, sdk: Client, way: str) -> None:
    await outcomes(sdk, [YEARLY])
    await begin(sdk)
    if way == "apply":
        result = await sdk.ensure_job(JobSpec("a", name="a", run_at=START))
        assert differences(result)["backfill"] == ("1", "cancelled")
    else:
        await sdk.update("a", run_at=START)
    assert handlers_run(api) == ["a"]
    assert (await sdk.get_backfill(1)).state == "CANCELLED"
