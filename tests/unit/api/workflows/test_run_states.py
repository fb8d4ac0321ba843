"""A run is SUCCEEDED only if every step succeeded, ends when no step can start, and can be paused at any time."""

from dataclasses import replace
from typing import Any

import pytest

from raftsched.client import (
    BulkKind,
    CatchUpPolicy,
    Client,
    DependencyRule,
    EventType,
    JobSpec,
    Node,
    OverlapPolicy,
    Retention,
    WorkflowSpec,
)
from raftsched.client.errors import WorkflowNotFound
from raftsched.internal.v1 import command_pb2
from raftsched.store import id_columns, keys
from raftsched.store.records import feed_rows
from raftsched.v1 import event_pb2
from tests.unit.api.apply.support import MINUTE, START, etl, expire, lease, run_all
from tests.unit.api.bulk.bulk_leader import Leader
from tests.unit.api.support import Api

EACH_MINUTE = [{"cron": "* * * * *"}, {"every": MINUTE}]


def step(name: str, *after: str, rule: str = "ALL_SUCCESS", **settings: Any) -> Node:
    chosen = DependencyRule(rule) if after else DependencyRule.UNSPECIFIED
    return Node(name, JobSpec(name, **settings), depends_on=after, rule=chosen)


async def create(sdk: Client, *steps: Node) -> None:
    await sdk.ensure_workflow(WorkflowSpec("etl", steps))


async def run(sdk: Client, minute: int | None = None) -> str:
    """Returns the state of a run and the states of its steps."""
    found = await sdk.workflow_run("etl", None if minute is None else START + minute * MINUTE, linearizable=True)
    return f"{found.state}: {' '.join(node.state for node in found.nodes)}"


async def backfill(api: Api, sdk: Client, job: int, minute: int) -> None:
    await sdk.create_backfill(job, START + minute * MINUTE, START + (minute + 1) * MINUTE)
    for _step in ("search", "fire"):
        api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))


def job_events(api: Api, job: int) -> list[EventType]:
    view = api.core.machine.view()
    blocks = [block for _, row in view.cursor(view.tables.feed) for block in feed_rows.sections_of(row)]
    names = [
        event_pb2.EventType.Name(one.type) for one in blocks if keys.pack_id(job) in id_columns.split_ids(one.jobs)
    ]
    return [EventType(name.removeprefix("EVENT_TYPE_")) for name in names if "_JOB_" in name]


async def test_a_run_without_its_last_steps_is_skipped(api: Api, sdk: Client) -> None:
    await create(sdk, step("a", every=MINUTE), step("b", "a", overlap=OverlapPolicy.SKIP), step("c", "b"))
    api.core.succeed(lease(api, 60))
    lease(api)
    run_all(api, 60)
    assert await run(sdk) == "SKIPPED: SUCCEEDED SKIPPED UPSTREAM_FAILED"


@pytest.mark.parametrize("root", [{"every": MINUTE}, {"delay": MINUTE}])
@pytest.mark.parametrize(("failing", "state"), [("", "SUCCEEDED"), ("a", "NO_RECORD")])
async def test_retention_turns_no_failure_into_a_success(
    api: Api, sdk: Client, root: dict[str, Any], failing: str, state: str
) -> None:
    rule, kept = "ALL_DONE" if failing else "ALL_SUCCESS", Retention(max_age=1_000 * MINUTE)
    await create(sdk, step("r", retention=kept, **root), step("a", "r"), step("b", "a", rule=rule, retention=kept))
    run_all(api, 60, failing=[failing])
    if failing:
        await sdk.discard([2])
    expire(api)
    assert await run(sdk) == f"{state}: SUCCEEDED NO_RECORD SUCCEEDED"


async def test_a_failed_workflow_does_not_read_cancelled_after_retention(api: Api, sdk: Client) -> None:
    await create(sdk, step("a"), step("b", "a", retention=Retention(max_age=1_000 * MINUTE)))
    run_all(api, failing=["a"])
    await sdk.discard([1])
    expire(api)
    assert (await run(sdk), (await sdk.get_workflow("etl")).state) == (
        "SKIPPED: NO_RECORD UPSTREAM_FAILED",
        "COMPLETED",
    )
    api.core.now_ms += 1_000 * 60_000
    expire(api)
    with pytest.raises(WorkflowNotFound):
        await run(sdk)


@pytest.mark.parametrize("root", EACH_MINUTE)
@pytest.mark.parametrize("via", ["long", "middle"])
async def test_an_all_done_step_runs_when_one_root_skips_the_tick(
    api: Api, sdk: Client, root: dict[str, Any], via: str
) -> None:
    roots = step("quick", **root), step("long", **root)
    await create(sdk, *roots, step("middle", "long"), step("clean", "quick", via, rule="ALL_DONE"))
    api.core.succeed(replace(lease(api, 60), executions=[1]))
    for seconds in (120, 180, 240):
        assert run_all(api, 60) == [("quick", seconds), ("clean", seconds)]
    assert await run(sdk, 3) == "SKIPPED: SUCCEEDED SKIPPED NO_RECORD SUCCEEDED"
    assert await run(sdk, 1) == "RUNNING: SUCCEEDED RUNNING WAITING WAITING"


@pytest.mark.parametrize("root", EACH_MINUTE)
@pytest.mark.parametrize("via", ["held", "middle"])
async def test_a_skip_that_is_recorded_later_ends_the_runs(
    api: Api, sdk: Client, root: dict[str, Any], via: str
) -> None:
    joins = step("clean", "a", via, rule="ALL_DONE"), step("publish", "a", via)
    await create(sdk, step("a", **root), step("held", **root), step("middle", "held"), *joins)
    await sdk.pause(2)
    assert [run_all(api, 60) for _ in range(4)] == [[("a", 60 * minute)] for minute in range(1, 5)]
    assert await run(sdk, 2) == "PAUSED: SUCCEEDED PAUSED WAITING WAITING WAITING"
    await sdk.resume(2)
    ran = run_all(api)
    assert [seconds for name, seconds in ran if name == "clean"] == [60, 120, 180, 240]
    assert [seconds for name, seconds in ran if name == "publish"] == [240]
    assert await run(sdk, 2) == "SKIPPED: SUCCEEDED SKIPPED NO_RECORD SUCCEEDED UPSTREAM_FAILED"

    await backfill(api, sdk, 2, minute=2)
    assert sorted(run_all(api)) == [("held", 120), ("middle", 120), ("publish", 120)]
    assert await run(sdk, 2) == "SUCCEEDED: " + " ".join(["SUCCEEDED"] * 5)


async def test_skipped_ticks_begin_no_run_and_wait_for_the_backfills_of_all_roots(api: Api, sdk: Client) -> None:
    await create(sdk, step("a", every=MINUTE), step("b", every=MINUTE), step("clean", "a", "b", rule="ALL_DONE"))
    assert run_all(api, 180) == [("a", 180), ("b", 180), ("clean", 180)]
    for job, ran in ((1, [("a", 60)]), (2, [("b", 60), ("clean", 60)])):
        await backfill(api, sdk, job, minute=1)
        assert run_all(api) == ran


async def test_a_run_of_only_one_root_ends(api: Api, sdk: Client) -> None:
    await create(sdk, step("a", every=MINUTE), step("b", every=MINUTE), step("join", "a", "b"))
    await sdk.trigger(1)
    assert await run(sdk) == "RUNNING: PENDING NO_RECORD WAITING"
    run_all(api)
    assert await run(sdk) == "SKIPPED: SUCCEEDED NO_RECORD UPSTREAM_FAILED"


async def test_a_cancelled_step_shows_in_later_runs(api: Api, sdk: Client) -> None:
    await create(sdk, step("a", every=MINUTE), step("b", "a"))
    await sdk.cancel(2)
    run_all(api, 60)
    assert await run(sdk) == "CANCELLED: SUCCEEDED CANCELLED"


@pytest.mark.parametrize("root", [{"every": MINUTE}, {"delay": MINUTE}])
@pytest.mark.parametrize("whole", [True, False])
async def test_a_pause_also_applies_to_a_step_that_a_replay_revives(
    api: Api, sdk: Client, root: dict[str, Any], whole: bool
) -> None:
    await sdk.ensure_workflow(etl(**root))
    run_all(api, 60, failing=["extract"])
    await (sdk.pause_workflow("etl") if whole else sdk.pause(2))
    assert await run(sdk) == "FAILED: FAILED UPSTREAM_FAILED SUCCEEDED"
    await sdk.replay([1])
    assert run_all(api) == [("extract", 60)]
    assert await run(sdk) == "PAUSED: SUCCEEDED PAUSED SUCCEEDED"
    await sdk.resume_workflow("etl")
    assert run_all(api) == [("load", 60)]


async def test_a_resumed_job_is_upstream_failed_again_also_for_a_new_downstream(api: Api, sdk: Client) -> None:
    await sdk.ensure_workflow(etl(delay=MINUTE))
    run_all(api, 60, failing=["extract"])
    await sdk.pause(2)
    downstream = await sdk.create("h", depends_on=[2])
    await sdk.resume(2)
    assert [(await sdk.get(job, linearizable=True)).state for job in (2, downstream.id)] == ["UPSTREAM_FAILED"] * 2


async def test_the_feed_shows_that_a_job_is_revived(api: Api, sdk: Client) -> None:
    await create(sdk, step("a"), step("b", delay=60 * MINUTE), step("join", "a", "b"))
    run_all(api, failing=["a"])
    await sdk.replay([1])
    run_all(api)
    assert job_events(api, 3) == ["JOB_CREATED", "JOB_UPSTREAM_FAILED", "JOB_BLOCKED"]


@pytest.mark.parametrize("way", ["filter", "cancel", "prune"])
async def test_other_ways_to_pause_or_end_a_job_work_while_it_is_upstream_failed(
    api: Api, sdk: Client, way: str
) -> None:
    first = JobSpec("a", name="a")
    await sdk.apply([first, JobSpec("b", name="b", depends_on=["a"])], application="shop")
    run_all(api, failing=["a"])
    await sdk.replay([1])
    replayed = lease(api)
    if way == "filter":
        await sdk.create_bulk_action(BulkKind.PAUSE_JOBS, handler="b")
        assert Leader(api).poll()
    elif way == "cancel":
        await sdk.cancel("b")
    else:
        await sdk.apply([first], application="shop", prune=True)
    api.core.succeed(replayed)
    assert run_all(api) == []


async def test_a_join_is_notified_of_a_skip_whose_retention_is_short(api: Api, sdk: Client) -> None:
    brief = step("brief", every=MINUTE, retention=Retention(max_age=MINUTE))
    slow = step("slow", every=MINUTE, overlap=OverlapPolicy.ALLOW)
    await create(sdk, brief, slow, step("join", "brief", "slow", rule="ALL_DONE"))
    first, second = lease(api, 60), lease(api, 60)
    api.core.succeed(first)
    await sdk.pause_workflow("etl")
    expire(api)
    api.core.succeed(second)
    await sdk.resume(3)
    assert ("join", 120) in run_all(api)


async def test_a_new_downstream_is_notified_of_a_failure_that_was_paused(api: Api, sdk: Client) -> None:
    await create(sdk, step("a"), step("b", "a"))
    run_all(api, failing=["a"])
    await sdk.pause_workflow("etl")
    await sdk.create("report", depends_on=[2], rule=DependencyRule.ALL_DONE)
    assert run_all(api) == [("report", 0)]


@pytest.mark.parametrize("overlap", [OverlapPolicy.SKIP, OverlapPolicy.QUEUE])
@pytest.mark.parametrize(("late_s", "ran"), [(0, [("a", 120)]), (2, [])])
async def test_a_tick_that_is_on_time_at_a_resume_is_not_missed(
    api: Api, sdk: Client, overlap: OverlapPolicy, late_s: int, ran: list[tuple[str, int]]
) -> None:
    await create(sdk, step("a", every=MINUTE, overlap=overlap, catch_up=CatchUpPolicy.NONE))
    await sdk.pause_workflow("etl")
    assert run_all(api, 120 + late_s) == []
    await sdk.resume_workflow("etl")
    assert run_all(api) == ran


async def test_a_join_waits_for_all_steps_of_a_cancelled_roots_last_run(api: Api, sdk: Client) -> None:
    join = step("join", "a", "b", rule="ALL_DONE")
    await create(sdk, step("root", every=MINUTE), join, step("a", "root"), step("b", "a"))
    api.core.succeed(lease(api, 60))
    await sdk.cancel(1)
    assert run_all(api) == [("a", 60), ("b", 60), ("join", 60)]


@pytest.mark.parametrize("page_size", [1, 2, 100])
async def test_a_backfill_of_the_first_skipped_tick_gives_the_state_of_that_run(
    api: Api, sdk: Client, page_size: int
) -> None:
    await create(sdk, step("a", every=MINUTE), step("b", "a"))
    run_all(api, 240)
    for minute, failing in ((1, ["a"]), (2, [])):
        await backfill(api, sdk, 1, minute)
        run_all(api, failing=failing)
    assert await run(sdk, 1) == "FAILED: FAILED UPSTREAM_FAILED"
    history = [one.state async for one in sdk.workflow_runs("etl", page_size=page_size)]
    assert history == ["SUCCEEDED", "SUCCEEDED", "FAILED"]


async def test_a_run_stays_unfinished_while_its_tick_is_pending_in_the_backfill_of_a_root(
    api: Api, sdk: Client
) -> None:
    await create(sdk, step("a", every=MINUTE), step("b", every=MINUTE), step("join", "a", "b"))
    run_all(api, 180)
    await backfill(api, sdk, 1, minute=2)
    run_all(api)
    owing = await sdk.create_backfill(2, START + 2 * MINUTE, START + 3 * MINUTE)
    assert await run(sdk, 2) == "RUNNING: SUCCEEDED WAITING WAITING"
    assert (await sdk.explain(3, when=START + 2 * MINUTE)).reason == "UPSTREAM_UNFINISHED"
    await sdk.cancel_backfill(owing.id)
    assert await run(sdk, 2) == "SKIPPED: SUCCEEDED SKIPPED UPSTREAM_FAILED"


@pytest.mark.parametrize("state", ["RUNNING", "FAILED"])
async def test_a_run_outlasts_the_record_of_its_root(api: Api, sdk: Client, state: str) -> None:
    await create(sdk, step("a", cron="0 0 1 1 *"), step("b", "a"), step("c", "b"))
    time = await sdk.trigger_workflow("etl")
    for _step in "ab":
        api.core.succeed(lease(api))
    leased = lease(api)
    if state == "FAILED":
        api.core.fail(leased)
    expire(api)
    found = await sdk.workflow_run("etl", time, linearizable=True)
    assert [node.state for node in found.nodes] == ["NO_RECORD", "SUCCEEDED", state]
    assert [(one.scheduled_for, one.state) async for one in sdk.workflow_runs("etl")] == [(time, state)]


@pytest.mark.parametrize("root", [{"every": MINUTE}, {"delay": MINUTE}])
async def test_a_missed_start_deadline_is_a_skip(api: Api, sdk: Client, root: dict[str, Any]) -> None:
    await create(sdk, step("a", start_deadline=MINUTE / 6, **root), step("b", "a"))
    api.core.now_ms += 60_000
    api.core.fire()
    api.core.now_ms += 20_000
    api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))
    assert await run(sdk) == "SKIPPED: SKIPPED UPSTREAM_FAILED"
    assert (await sdk.get_workflow("etl")).state != "CANCELLED"
