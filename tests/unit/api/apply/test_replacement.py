"""Replacing and pruning start no extra runs, drop no pending work silently, and keep the old jobs accessible."""

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from raftsched.client import (
    BulkKind,
    CatchUpPolicy,
    Client,
    DependencyRule,
    JobRunning,
    JobSpec,
    JobStateForbids,
    Node,
    OverlapPolicy,
    WorkflowNotFound,
    WorkflowSpec,
)
from raftsched.internal.v1 import command_pb2
from tests.unit.api.apply.support import (
    MINUTE,
    START,
    declared_rows,
    downstream,
    etl,
    expire,
    lease,
    outcomes,
    run_all,
)
from tests.unit.api.support import Api

A, A2 = (JobSpec(name, name=name, cron="* * * * *") for name in ("a", "a2"))
LATER = JobSpec("later", name="later", delay=90 * MINUTE)
INDEX = Node("index", JobSpec("index"), depends_on=["mail"])
ALL_DONE = DependencyRule.ALL_DONE


async def skips(sdk: Client, job: int | str) -> list[tuple[str, int]]:
    return [(one.skipped, one.count) async for one in sdk.occurrences(job) if one.skipped]


@pytest.mark.parametrize("upstream", [LATER, WorkflowSpec("flow", [Node("root", LATER)])])
async def test_a_prune_starts_no_pruned_downstream(api: Api, sdk: Client, upstream: Any) -> None:
    await outcomes(sdk, [upstream, downstream("m", "later", rule=ALL_DONE), downstream("z", "m", rule=ALL_DONE)])
    await outcomes(sdk, [])
    assert api.core.machine.counters.executions == 0


async def test_a_replacement_starts_no_downstream_that_retires_with_it(api: Api, sdk: Client) -> None:
    kept, other = downstream("kept", "b", rule=ALL_DONE), replace(LATER, name="other")
    await outcomes(sdk, [LATER, other, downstream("b", "later"), kept, downstream("pruned", "b", rule=ALL_DONE)])
    await outcomes(sdk, [LATER, other, downstream("b", "other"), kept])
    assert api.core.machine.counters.executions == 0
    assert [handler for handler, _ in run_all(api, 5_400)] == ["later", "later", "b", "kept"]


@pytest.mark.parametrize("upstream", [A, JobSpec("a", name="a", delay=MINUTE)])
@pytest.mark.parametrize(("priority", "outcome"), [(0, "UNCHANGED"), (1, "UPDATED")])
async def test_an_apply_lifts_the_suppression_that_an_interrupted_apply_left(
    api: Api, sdk: Client, upstream: JobSpec, priority: int, outcome: str
) -> None:
    suppressed = downstream("b", "a", rule=ALL_DONE, priority=0)
    await outcomes(sdk, [upstream, suppressed])
    await sdk.create("outside", depends_on=["b"])
    api.core.apply(command_pb2.Command(suppress_jobs=command_pb2.SuppressJobs(jobs=[2])))
    assert run_all(api, 60, failing={"a"}) == [("a", 60)]
    assert (await outcomes(sdk, [upstream, replace(suppressed, priority=priority)]))["b"] == outcome
    assert run_all(api) == [("b", 60), ("outside", 60)]


@pytest.mark.parametrize("is_workflow", [False, True])
async def test_a_prune_skips_the_occurrences_that_have_not_begun(api: Api, sdk: Client, is_workflow: bool) -> None:
    spec = replace(A, overlap=OverlapPolicy.QUEUE)
    await outcomes(sdk, [WorkflowSpec("w", [Node("root", spec)]) if is_workflow else spec])
    leased = lease(api, 60)
    lease(api, 60)
    api.core.now_ms += 60_000
    await outcomes(sdk, [])
    for refused in (sdk.trigger("a"), sdk.update("a", cron="*/2 * * * *")):
        with pytest.raises(JobStateForbids, match="replaced or pruned"):
            await refused
    api.core.succeed(leased)
    assert run_all(api, 60) == []
    assert ((await sdk.get("a")).state, await skips(sdk, "a")) == ("CANCELLED", [("CANCELLED", 2)])


@pytest.mark.parametrize(
    "spec",
    [
        A,
        JobSpec("a", name="a", delay=MINUTE),
        WorkflowSpec("a", [Node("root", A)]),
        WorkflowSpec("a", [Node("root", JobSpec("a", delay=MINUTE))]),
    ],
)
async def test_a_prune_cancels_an_execution_that_was_never_leased(api: Api, sdk: Client, spec: Any) -> None:
    await outcomes(sdk, [spec])
    api.core.now_ms += 60_000
    api.core.fire()
    await outcomes(sdk, [])
    assert run_all(api) == []
    assert await outcomes(sdk, [spec]) == {"a": "CREATED"}
    assert run_all(api, 60) == [("a", 120)]


@pytest.mark.parametrize("way", ["job", "create", "workflow", "replacement"])
@pytest.mark.parametrize(("overlap", "later"), [(OverlapPolicy.SKIP, []), (OverlapPolicy.QUEUE, [("a", 120)])])
async def test_the_overlap_policy_applies_between_a_predecessor_and_its_successor(
    api: Api, sdk: Client, way: str, overlap: OverlapPolicy, later: list[tuple[str, int]]
) -> None:
    job = replace(A, overlap=overlap)
    spec = job if way in ("job", "create") else WorkflowSpec("w", [Node("root", job)])
    await outcomes(sdk, [spec])
    leased = lease(api, 60)
    if way == "replacement":
        spec = WorkflowSpec("w", [Node("root", job), Node("b", JobSpec("b", queue="idle"), depends_on=["root"])])
    else:
        await outcomes(sdk, [])
    await (sdk.create_spec(job) if way == "create" else outcomes(sdk, [spec]))
    assert run_all(api, 60) == []
    api.core.succeed(leased)
    assert run_all(api) == later
    assert run_all(api, 60) == [("a", 180)]
    assert declared_rows(api) == {"create": 0, "job": 2}.get(way, 5)


@pytest.mark.parametrize("series", [{"cron": "* * * * *"}, {"every": MINUTE}])
@pytest.mark.parametrize(("policy", "ticks"), [("ALL", [60, 120, 180]), ("LATEST", [180]), ("NONE", [])])
async def test_a_replacement_catches_up_with_the_ticks_of_a_pause(
    api: Api, sdk: Client, series: dict[str, Any], policy: str, ticks: list[int]
) -> None:
    root = {**series, "catch_up": CatchUpPolicy[policy], "overlap": OverlapPolicy.ALLOW}
    await sdk.ensure_workflow(etl(**root))
    await sdk.pause_workflow("etl")
    api.core.now_ms += 190_000
    await sdk.ensure_workflow(etl(INDEX, replace(etl(**root).nodes[0], name="second"), **root))
    await sdk.resume_workflow("etl")
    ran = run_all(api) + run_all(api) + run_all(api)
    assert [tick for handler, tick in ran if handler == "index"] == ticks
    assert sorted(tick for handler, tick in ran if handler == "extract") == sorted(ticks * 2)
    assert await skips(sdk, 1) == []


async def test_a_paused_run_and_its_queue_resume_after_a_replacement(api: Api, sdk: Client) -> None:
    root = {"cron": "* * * * *", "overlap": OverlapPolicy.QUEUE}
    await sdk.ensure_workflow(etl(**root))
    leased = lease(api, 60)
    lease(api, 60)
    await sdk.pause_workflow("etl")
    await sdk.ensure_workflow(etl(INDEX, **root))
    api.core.succeed(leased)
    assert run_all(api) == []
    await sdk.resume_workflow("etl")
    old, new = [("load", 60), ("mail", 60)], [(name, 120) for name in ("extract", "load", "mail", "index")]
    assert sorted(run_all(api)) == sorted(old + new)
    assert (await sdk.get_workflow(1)).state == "CANCELLED"


@pytest.mark.parametrize(("specs", "runs"), [([etl(INDEX)], 2), ([], 0)])
async def test_a_backfill_survives_a_replacement_but_not_a_prune(api: Api, sdk: Client, specs: Any, runs: int) -> None:
    await outcomes(sdk, [etl()])
    await sdk.create_backfill(1, START - 3 * MINUTE, START - 1.5 * MINUTE)
    await outcomes(sdk, specs)
    ran = []
    for _ in range(5):
        api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))
        ran += run_all(api, 2)
    assert ([handler for handler, _ in ran].count("mail"), (await sdk.get(1)).state) == (runs, "CANCELLED")


async def test_a_policy_that_a_successor_gets_later_counts_the_old_run(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [A])
    lease(api, 60)
    for specs in ([], [replace(A, overlap=OverlapPolicy.ALLOW)], [A]):
        await outcomes(sdk, specs)
    assert run_all(api, 60) == []


@pytest.mark.parametrize("before", [[downstream("c", "b")], []])
async def test_a_new_downstream_is_notified_of_the_last_run_of_a_replaced_job(
    api: Api, sdk: Client, before: Any
) -> None:
    await outcomes(sdk, [A, downstream("b", "a"), *before])
    api.core.succeed(lease(api, 60))
    leased = lease(api)
    await outcomes(sdk, [A, downstream("b", "a", rule=ALL_DONE), downstream("c", "b")])
    api.core.succeed(leased)
    assert run_all(api) == [("c", 60)]


@pytest.mark.parametrize(("upstreams", "ran"), [(["a"], [("b", 60)]), (["a", "a2"], [])])
async def test_the_instances_of_a_paused_downstream_run_or_are_recorded(
    api: Api, sdk: Client, upstreams: list[str], ran: list[tuple[str, int]]
) -> None:
    await outcomes(sdk, [A, A2, downstream("b", "a")])
    await sdk.pause("b")
    run_all(api, 60)
    await outcomes(sdk, [A, A2, downstream("b", *upstreams, rule=ALL_DONE)])
    await sdk.resume("b")
    assert (run_all(api), await skips(sdk, 3)) == (ran, [] if ran else [("UPDATED", 1)])


async def test_a_successor_runs_an_instance_that_a_replay_has_revived(api: Api, sdk: Client) -> None:
    last = downstream("c", "b", rule=ALL_DONE)
    await outcomes(sdk, [A, downstream("b", "a"), last])
    api.core.fail(failed := lease(api, 60))
    assert run_all(api) == [("c", 60)]
    await sdk.pause("b")
    await sdk.replay(failed.executions)
    assert run_all(api) == [("a", 60)]
    await outcomes(sdk, [A, downstream("b", "a", rule=ALL_DONE), last])
    await sdk.resume("b")
    # The last job has already run this tick.
    assert run_all(api) == [("b", 60)]


@pytest.mark.parametrize("specs", [[etl(INDEX)], []])
@pytest.mark.parametrize("action", ["cancel", "delete", "pause"])
async def test_a_name_reaches_the_run_of_an_earlier_workflow(api: Api, sdk: Client, specs: Any, action: str) -> None:
    await outcomes(sdk, [etl()])
    leased = lease(api, 60)
    await outcomes(sdk, specs)
    await getattr(sdk, f"{action}_workflow")("etl")
    api.core.succeed(leased)
    assert run_all(api) == []


@pytest.mark.parametrize("action", ["cancel", "delete"])
async def test_a_name_reaches_the_retries_of_an_earlier_job(api: Api, sdk: Client, action: str) -> None:
    await outcomes(sdk, [A])
    leased = lease(api, 60)
    api.core.started(leased)
    for specs in ([], [A]):
        await outcomes(sdk, specs)
    with pytest.raises((JobRunning, JobStateForbids), match="running"):
        await getattr(sdk, action)("a")
    api.core.fail(leased, permanent=False)
    await getattr(sdk, action)("a")
    assert run_all(api, 600) == []


async def test_a_pruned_workflow_finishes_only_the_run_that_has_begun(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [etl(cron="* * * * *", overlap=OverlapPolicy.ALLOW)])
    leased = lease(api, 60)
    api.core.now_ms += 60_000
    api.core.fire()
    await outcomes(sdk, [])
    assert run_all(api) == []
    api.core.succeed(leased)
    assert run_all(api) == [("load", 60), ("mail", 60)]


async def test_a_filter_by_name_takes_the_executions_of_an_earlier_job(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [A])
    api.core.fail(lease(api, 60), permanent=False)
    for specs in ([], [A, A2]):
        await outcomes(sdk, specs)
    assert [one.job_id async for one in sdk.find_executions(job="a")] == [1]
    api.core.now_ms += 60_000
    api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=1)))
    # The retry, and the due tick of the new job.
    assert (await sdk.preview_bulk_action(BulkKind.CANCEL_EXECUTIONS, job="a")).count == 2


async def test_a_name_finds_pruned_history_until_retention(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [A, etl()])
    run_all(api, 60)
    await outcomes(sdk, [])
    assert (await sdk.explain("a")).reason == "CANCELLED"
    assert len([one async for one in sdk.occurrences("a")]) == len([run async for run in sdk.workflow_runs("etl")]) == 1
    expire(api)
    with pytest.raises(WorkflowNotFound):
        await sdk.get_workflow("etl")
    assert declared_rows(api) == 0


async def test_the_audit_trail_of_a_name_covers_its_predecessors(api: Api, sdk: Client) -> None:
    await sdk.create_spec(A)
    await sdk.pause("a")
    await sdk.cancel("a")
    expire(api)
    for specs in ([A], [], [A]):
        await outcomes(sdk, specs)
    actions = [record.action.removeprefix("job.") async for record in sdk.audit("a", page_size=2)]
    assert actions == ["create", "prune", "create", "cancel", "pause", "create"]


async def test_a_queue_waits_only_for_the_old_step_of_its_name(api: Api, sdk: Client) -> None:
    idle = Node("idle", JobSpec("idle", queue="idle"), depends_on=["root"])
    root = Node("root", replace(A, overlap=OverlapPolicy.QUEUE))
    await outcomes(sdk, [WorkflowSpec("w", [idle, root])])
    api.core.succeed(lease(api, 60))
    leased = lease(api, 60)
    await outcomes(sdk, [WorkflowSpec("w", [root])])
    assert run_all(api, 60) == []
    api.core.succeed(leased)
    assert run_all(api) == [("a", 180)]


async def test_a_pruned_root_that_will_never_run_cannot_be_rescheduled(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [WorkflowSpec("w", [Node("now", JobSpec("now")), Node("later", LATER)])])
    lease(api)
    await outcomes(sdk, [])
    with pytest.raises(JobStateForbids, match="replaced or pruned"):
        await sdk.reschedule(2, run_at=START + MINUTE)


async def test_a_successor_continues_a_paced_catch_up(api: Api, sdk: Client) -> None:
    paced = {"cron": "* * * * *", "catch_up": CatchUpPolicy.ALL, "catch_up_interval": timedelta(seconds=5)}
    await outcomes(sdk, [etl(**paced)])
    assert run_all(api, 240) == [("extract", 60), ("load", 60), ("mail", 60)]
    await outcomes(sdk, [etl(Node("audit", JobSpec("audit"), depends_on=["mail"]), **paced)])
    assert run_all(api, 4) == []
    for tick_s in (120, 180, 240):
        assert run_all(api, 5) == [(step, tick_s) for step in ("extract", "load", "mail", "audit")]


async def test_a_pruned_one_off_that_was_due_is_not_recorded_as_paused(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [JobSpec("a", name="a", delay=MINUTE)])
    api.core.now_ms += 70_000
    await outcomes(sdk, [])
    assert [one.skipped async for one in sdk.occurrences("a")] == ["CANCELLED"]


async def test_the_last_run_of_a_step_without_a_job_name_starts_the_new_downstream(api: Api, sdk: Client) -> None:
    root = Node("root", JobSpec("a", cron="* * * * *"))
    await outcomes(sdk, [WorkflowSpec("w", [root])])
    leased = lease(api, 60)
    await outcomes(sdk, [WorkflowSpec("w", [root, Node("b", JobSpec("b"), depends_on=["root"])])])
    await outcomes(sdk, [WorkflowSpec("w", [Node("root", A)]), downstream("outside", "a")])
    run_all(api)
    # The deletion of the second root must link the first to the third.
    await sdk.delete(2)
    api.core.succeed(leased)
    assert run_all(api) == [("outside", 60)]
