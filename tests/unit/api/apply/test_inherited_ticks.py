"""A successor runs no tick that one of its predecessors has run."""

from dataclasses import replace

import pytest

from raftsched.client import (
    CatchUpPolicy,
    Client,
    DependencyRule,
    JobSpec,
    JobStateForbids,
    Node,
    OverlapPolicy,
    WorkflowSpec,
)
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from raftsched.state.rules.firing import backfill_slices
from tests.unit.api.apply.support import MINUTE, START, downstream, expire, handlers_in, lease, outcomes, run_all
from tests.unit.api.support import Api

LOAD, CLEAN, REPORT = (JobSpec(name, name=name, cron="* * * * *") for name in ("load", "clean", "report"))
AFTER_LOAD, AFTER_CLEAN = downstream("report", "load"), downstream("report", "clean")


def lease_each(api: Api, after_s: int = 0) -> dict[str, Leased]:
    leased = lease(api, after_s)
    each = zip(leased.executions, handlers_in(leased), strict=True)
    return {handler: replace(leased, executions=[execution]) for execution, handler in each}


def reports(api: Api, after_s: int = 0) -> list[int]:
    return [time_s for handler, time_s in run_all(api, after_s) if handler == "report"]


def after_ticks(api: Api) -> list[tuple[str, int]]:
    ran = []
    for _ in range(20):
        api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))
        ran += run_all(api, 1)
    return ran


def backfilled(api: Api) -> list[int]:
    return [time_s for handler, time_s in after_ticks(api) if handler == "report"]


def flow(last: str, root: JobSpec = REPORT) -> WorkflowSpec:
    return WorkflowSpec("w", [Node("report", root), Node(last, JobSpec(last), depends_on=["report"])])


@pytest.mark.parametrize("has_finished", [False, True])
@pytest.mark.parametrize("between", [[], [replace(AFTER_LOAD, rule=DependencyRule.ALL_DONE)]], ids=["once", "twice"])
@pytest.mark.parametrize("old", [AFTER_LOAD, REPORT], ids=["downstream", "scheduled"])
async def test_a_new_upstream_does_not_repeat_a_tick(
    api: Api, sdk: Client, old: JobSpec, between: list[JobSpec], has_finished: bool
) -> None:
    await outcomes(sdk, [LOAD, CLEAN, old])
    running = lease_each(api, 60)
    api.core.succeed(running["load"])
    running |= lease_each(api)
    if has_finished:
        api.core.succeed(running["report"])
    for report in (*between, AFTER_CLEAN):
        assert (await outcomes(sdk, [LOAD, CLEAN, report]))["report"] == "REPLACED"
    api.core.succeed(running["clean"])
    if not has_finished:
        api.core.succeed(running["report"])
    assert reports(api) == []
    assert reports(api, 60) == [120]


async def test_successes_that_are_reported_together_do_not_repeat_a_tick(api: Api, sdk: Client) -> None:
    others = [LOAD, CLEAN, other := replace(CLEAN, handler="other", name="other"), downstream("mail", other.handler)]
    await outcomes(sdk, [*others, AFTER_LOAD])
    running = lease_each(api, 60)
    api.core.succeed(running["load"])
    assert reports(api) == [60]
    await outcomes(sdk, [*others, AFTER_CLEAN])
    api.core.succeed(replace(running["clean"], executions=[*running["clean"].executions, *running["other"].executions]))
    assert run_all(api) == [("mail", 60)]


async def test_a_successor_runs_an_earlier_tick_that_its_predecessor_has_not(api: Api, sdk: Client) -> None:
    slow = replace(CLEAN, overlap=OverlapPolicy.ALLOW)
    await outcomes(sdk, [LOAD, slow, AFTER_LOAD])
    running = lease_each(api, 60)
    api.core.fail(running["load"])
    assert reports(api, 60) == [120]
    await outcomes(sdk, [LOAD, slow, AFTER_CLEAN])
    api.core.succeed(running["clean"])
    assert reports(api) == [60]


@pytest.mark.parametrize("expires_first", [False, True])
@pytest.mark.parametrize("old", [AFTER_LOAD, REPORT], ids=["downstream", "scheduled"])
async def test_retention_does_not_make_a_successor_repeat_a_tick(
    api: Api, sdk: Client, old: JobSpec, expires_first: bool
) -> None:
    load, clean, old = (replace(one, max_runs=1) if one.cron else one for one in (LOAD, CLEAN, old))
    await outcomes(sdk, [load, clean, old])
    await sdk.pause("clean")
    assert reports(api, 60) == [60]
    if expires_first:
        expire(api)
    await outcomes(sdk, [load, clean, AFTER_CLEAN])
    expire(api)
    await sdk.resume("clean")
    run_all(api)
    await sdk.create_backfill("clean", START + MINUTE, START + 2 * MINUTE)
    assert [one for one in after_ticks(api) if one[1] == 60] == [("clean", 60)]


@pytest.mark.parametrize("search_at_once", [1, 1_000])
@pytest.mark.parametrize(
    "versions",
    [[flow("a"), flow("b")], [flow("a"), flow("b"), flow("c")], [AFTER_LOAD, REPORT]],
    ids=["step", "twice", "downstream"],
)
async def test_a_backfill_omits_what_a_predecessor_has_run(
    api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch, versions: list[object], search_at_once: int
) -> None:
    monkeypatch.setattr(backfill_slices, "SEARCH_AT_ONCE", search_at_once)
    await outcomes(sdk, [LOAD, versions[0]])
    assert reports(api, 60) + reports(api, 60) == [60, 120]
    for version in versions[1:]:
        await outcomes(sdk, [LOAD, version])
    assert reports(api, 60) == [180]
    period = START - MINUTE, START + 3 * MINUTE
    preview = await sdk.preview_backfill("report", *period)
    assert (preview.total, preview.passed_over) == (4, 2)
    await sdk.create_backfill("report", *period)
    assert backfilled(api) == [-60, 0]


@pytest.mark.parametrize("expires_first", [False, True])
async def test_a_backfill_omits_what_a_predecessor_may_have_run(api: Api, sdk: Client, expires_first: bool) -> None:
    await outcomes(sdk, [flow("a", replace(REPORT, max_runs=1))])
    assert reports(api, 60) == [60]
    if expires_first:
        expire(api)
    await outcomes(sdk, [flow("b")])
    await sdk.pause("report")
    expire(api)
    await sdk.resume("report")
    run_all(api)
    period = START + MINUTE, START + 2 * MINUTE
    assert (await sdk.preview_backfill("report", *period)).passed_over == 1
    await sdk.create_backfill("report", *period)
    assert backfilled(api) == []


async def test_a_backfill_omits_the_overlap_queue_of_a_predecessor(api: Api, sdk: Client) -> None:
    queueing = replace(REPORT, overlap=OverlapPolicy.QUEUE)
    await outcomes(sdk, [flow("a", queueing)])
    first = lease(api, 60)
    lease(api, 60)
    await outcomes(sdk, [flow("b", queueing)])
    api.core.now_ms += 1_000
    await sdk.create_backfill("report", START + MINUTE, START + 2 * MINUTE + MINUTE / 60)
    api.core.succeed(first)
    assert backfilled(api) == [120]


async def test_a_backfill_is_refused_while_that_of_a_predecessor_runs_the_same_times(sdk: Client) -> None:
    await outcomes(sdk, [flow("a")])
    await sdk.create_backfill("report", START - 3 * MINUTE, START)
    await outcomes(sdk, [flow("b")])
    with pytest.raises(JobStateForbids, match="backfill 1 of the replaced job 1"):
        await sdk.create_backfill("report", START - 2 * MINUTE, START)


def reporting_after(root: JobSpec, *more: Node) -> WorkflowSpec:
    report = Node("report", JobSpec("report"), depends_on=[root.handler])
    return WorkflowSpec("w", [Node(root.handler, root), report, *more])


@pytest.mark.parametrize("is_running", [False, True])
async def test_the_backfill_of_a_new_root_repeats_no_tick_in_a_step(api: Api, sdk: Client, is_running: bool) -> None:
    await outcomes(sdk, [reporting_after(LOAD)])
    running = lease(api, 60)
    if not is_running:
        api.core.succeed(running)
        assert reports(api) == [60]
    await outcomes(sdk, [reporting_after(CLEAN)])
    if is_running:
        api.core.succeed(running)
        assert reports(api) == [60]
    assert reports(api, 60) == [120]
    await sdk.create_backfill("clean", START, START + 2 * MINUTE)
    assert after_ticks(api) == [("clean", 0), ("report", 0), ("clean", 60)]


async def test_a_step_runs_the_missed_ticks_of_a_deleted_workflow(api: Api, sdk: Client) -> None:
    load = replace(LOAD, catch_up=CatchUpPolicy.ALL)
    await outcomes(sdk, [reporting_after(load)])
    await sdk.pause("load")
    assert reports(api, 120) == []
    await outcomes(sdk, [reporting_after(load, Node("mail", JobSpec("mail"), depends_on=["report"]))])
    await sdk.delete_workflow(1)
    await sdk.resume("load")
    assert backfilled(api) == [60, 120]
