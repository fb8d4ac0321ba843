"""Commands, prunes, searches and retention still reach the replaced jobs and workflows of a name."""

from dataclasses import replace
from typing import Any

import pytest

from raftsched.client import (
    BulkKind,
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
from tests.unit.api.apply.support import (
    MINUTE,
    START,
    declared_rows,
    differences,
    downstream,
    etl,
    expire,
    lease,
    outcomes,
    run_all,
)
from tests.unit.api.support import Api

A = JobSpec("a", name="a", cron="* * * * *")
INDEX = Node("index", JobSpec("index"), depends_on=["mail"])
ALL_DONE = DependencyRule.ALL_DONE


def flow(*more: Node) -> WorkflowSpec:
    """Returns a workflow whose steps have job names."""
    return WorkflowSpec("w", [Node("a", A), Node("b", JobSpec("b", name="b"), depends_on=["a"]), *more])


WIDER = flow(Node("c", JobSpec("c"), depends_on=["b"]))


@pytest.mark.parametrize(("kind", "key"), [("_workflow", "w"), ("_workflow", 3), ("", "b"), ("", 4)])
@pytest.mark.parametrize("pauses_first", [False, True])
async def test_pause_and_resume_reach_the_run_of_a_replaced_workflow(
    api: Api, sdk: Client, kind: str, key: int | str, pauses_first: bool
) -> None:
    await outcomes(sdk, [flow()])
    leased = lease(api, 60)
    if pauses_first:
        await getattr(sdk, f"pause{kind}")("w" if kind else "b")
    await outcomes(sdk, [WIDER])
    if not pauses_first:
        await getattr(sdk, f"pause{kind}")(key)
    api.core.succeed(leased)
    assert run_all(api) == []
    await getattr(sdk, f"resume{kind}")(key)
    assert run_all(api) == [("b", 60)]
    assert (await sdk.get_workflow(1)).state == "CANCELLED"


@pytest.mark.parametrize(
    "specs", [([flow()], [WIDER]), ([A, downstream("b", "a")], [A, downstream("b", "a", rule=ALL_DONE)])]
)
@pytest.mark.parametrize(("action", "ran"), [("cancel", []), ("delete", []), ("retry", [("b", 60)])])
async def test_a_name_reaches_the_retry_of_a_replaced_job_or_step(
    api: Api, sdk: Client, specs: Any, action: str, ran: list[tuple[str, int]]
) -> None:
    await outcomes(sdk, specs[0])
    api.core.succeed(lease(api, 60))
    api.core.fail(lease(api), permanent=False)
    await outcomes(sdk, specs[1])
    assert [one.job_id async for one in sdk.find_executions(job="b")] == [2]
    await getattr(sdk, action)("b")
    assert run_all(api) == ran
    assert (await sdk.get(2)).state == "CANCELLED"


@pytest.mark.parametrize("pending", ["backfill", "queue", "pause"])
async def test_a_prune_stops_the_replaced_workflow_too(api: Api, sdk: Client, pending: str) -> None:
    root = {"cron": "* * * * *", "overlap": OverlapPolicy.QUEUE}
    await outcomes(sdk, [etl(**root)])
    leased = lease(api, 60)
    if pending == "backfill":
        await sdk.create_backfill(1, START - 3 * MINUTE, START - MINUTE)
    elif pending == "queue":
        lease(api, 60)
    else:
        await sdk.pause(2)
    for specs in ([etl(INDEX, **root)], []):
        await outcomes(sdk, specs)
    api.core.succeed(leased)
    ran = []
    for _ in range(3):
        api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))
        ran += run_all(api, 2)
    assert ran == ([] if pending == "pause" else [("load", 60), ("mail", 60)])
    assert (await sdk.get_workflow(1)).state == "CANCELLED"
    expire(api)
    assert declared_rows(api) == 0


@pytest.mark.parametrize("root", [{"cron": "* * * * *", "overlap": OverlapPolicy.ALLOW}, {"delay": MINUTE}])
@pytest.mark.parametrize("begun", ["", "leased", "succeeded"])
async def test_a_pruned_workflow_with_two_roots_finishes_only_a_run_that_has_begun(
    api: Api, sdk: Client, root: dict[str, Any], begun: str
) -> None:
    roots = [Node(name, JobSpec(name, **root)) for name in ("r", "s")]
    await outcomes(sdk, [WorkflowSpec("w", [*roots, Node("j", JobSpec("j"), depends_on=["r", "s"], rule=ALL_DONE)])])
    api.core.now_ms += 60_000
    api.core.fire()
    leased = api.core.lease(api.core.open_session(), limit=1) if begun else None
    if leased and begun == "succeeded":
        api.core.succeed(leased)
    api.core.now_ms += 60_000
    api.core.fire()
    await outcomes(sdk, [])
    if leased and begun == "leased":
        api.core.succeed(leased)
    ran = run_all(api)
    assert len(ran) == (2 if begun else 0)
    assert all(time_s == 60 for _, time_s in ran if "cron" in root)
    assert (await sdk.get_workflow(1)).last_run.state == ("SUCCEEDED" if begun and "delay" in root else "CANCELLED")


async def test_the_last_result_of_a_replaced_job_is_kept_for_the_new_downstream(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [A, downstream("b", "a"), downstream("c", "b")])
    api.core.succeed(lease(api, 60))
    leased = lease(api)
    await outcomes(sdk, [A, downstream("b", "a", rule=ALL_DONE), downstream("c", "b")])
    for name in ("a", "c"):
        await sdk.pause(name)
    api.core.succeed(leased)
    expire(api)
    assert (await sdk.get_execution(leased.executions[0])).state == "SUCCEEDED"
    await sdk.resume("c")
    assert run_all(api) == [("c", 60)]
    for _ in range(2):
        expire(api)
    assert [one async for one in sdk.find_executions(handler="b")] == []


async def test_a_name_finds_the_history_of_its_replaced_and_pruned_jobs(api: Api, sdk: Client) -> None:
    await sdk.create("b", name="b")
    run_all(api)
    await sdk.delete("b")
    for specs in ([A, downstream("b", "a")], [A, downstream("b", "a", rule=ALL_DONE)], [A], [A, downstream("b", "a")]):
        await outcomes(sdk, specs)
        run_all(api, 60, failing={"b"})
    assert [one.job_id async for one in sdk.find_executions(job="b", page_size=1)] == [5, 4, 3]
    assert [one.execution.job_id async for one in sdk.dead_letters(job="b")] == [3, 4, 5]


@pytest.mark.parametrize("way", ["job", "update", "replacement", "renamed root"])
@pytest.mark.parametrize(
    ("cron", "policy", "is_lost"),
    [("*/2 * * * *", "ALL", True), ("*/2 * * * *", "NONE", False), ("* * * * *", "ALL", False)],
)
async def test_an_apply_says_that_a_new_schedule_drops_the_ticks_of_a_pause(
    api: Api, sdk: Client, way: str, cron: str, policy: str, is_lost: bool
) -> None:
    old = replace(A, catch_up=CatchUpPolicy[policy])
    new = replace(old, cron=cron)
    await outcomes(sdk, [old if way == "job" else WorkflowSpec("w", [Node("a", old)])])
    await sdk.pause("a")
    api.core.now_ms += 190_000
    nodes = [Node("z" if way == "renamed root" else "a", new)]
    nodes += [Node("b", JobSpec("b"), depends_on=["a"])] if way == "replacement" else []
    (result,) = await sdk.apply([new if way == "job" else WorkflowSpec("w", nodes)], application="shop")
    assert differences(result).get("missed_ticks") == (("since 2027-01-15T08:01:00Z", "skipped") if is_lost else None)


async def test_why_does_not_wait_for_a_root_that_was_not_triggered(api: Api, sdk: Client) -> None:
    roots = [Node(name, JobSpec(name, cron="* * * * *")) for name in ("r", "s")]
    later = [Node("m", JobSpec("m"), depends_on=["s"]), Node("j", JobSpec("j"), depends_on=["r", "m"])]
    await sdk.create_workflow([*roots, *later])
    await sdk.trigger(1)
    run_all(api)
    explanation = await sdk.explain(4)
    assert (explanation.reason, explanation.blocking_job_ids) == ("UPSTREAM_FAILED", (2,))
    assert "job 2 (workflow 1 / s) has no run at that time" in explanation.summary
    api.core.now_ms += 60_000
    api.core.fire()
    worker = api.core.open_session()
    api.core.succeed(api.core.lease(worker, limit=1))
    api.core.machine.commit()
    assert "no run" not in (await sdk.explain(4)).summary
    run_all(api)
    explanation = await sdk.explain(4)
    assert explanation.reason == "UPSTREAM_UNFINISHED"
    assert "the run of" not in explanation.summary


@pytest.mark.parametrize("root", [{"cron": "* * * * *"}, {"delay": MINUTE}])
@pytest.mark.parametrize("replays_first", [False, True])
async def test_a_pruned_workflow_drops_a_replay_only_with_the_waiting_ticks(
    api: Api, sdk: Client, root: dict[str, Any], replays_first: bool
) -> None:
    await outcomes(sdk, [etl(**root)])
    api.core.fail(lease(api, 60))
    mail = lease(api)
    if replays_first:
        await sdk.replay([1])
    await outcomes(sdk, [])
    if not replays_first:
        await sdk.replay([1])
    api.core.succeed(mail)
    is_dropped = replays_first and "cron" in root
    assert [handler for handler, _ in run_all(api)] == ([] if is_dropped else ["extract", "load"])


async def test_a_root_that_replaces_a_cancelled_root_begins_with_the_next_tick(api: Api, sdk: Client) -> None:
    roots = [Node(name, JobSpec(name, every=MINUTE, start=START, catch_up=CatchUpPolicy.ALL)) for name in ("r", "s")]
    workflow = WorkflowSpec("w", [*roots, Node("j", JobSpec("j"), depends_on=["r", "s"])])
    await outcomes(sdk, [workflow])
    run_all(api, 60)
    await sdk.pause(1)
    await sdk.cancel(2)
    api.core.now_ms += 70_000
    assert await outcomes(sdk, [workflow]) == {"w": "REPLACED"}
    await sdk.resume_workflow("w")
    assert run_all(api) == [("r", 120)]


async def test_a_success_in_a_batch_counts_for_the_successor_of_its_job(api: Api, sdk: Client) -> None:
    x = JobSpec("x", name="x", cron="* * * * *")
    await outcomes(sdk, [A, x, downstream("y", "x")])
    await sdk.create_spec(JobSpec("outside", depends_on=["a"]))
    leased = lease(api, 60)
    await outcomes(sdk, [x, downstream("y", "x"), downstream("a", "y"), downstream("b", "a")])
    await sdk.pause("a")
    api.core.succeed(leased)
    assert sorted(run_all(api)) == [("b", 60), ("outside", 60), ("y", 60)]


@pytest.mark.parametrize("ends_first", [False, True])
async def test_a_last_run_counts_for_the_current_job_after_an_intermediate_successor_is_gone(
    api: Api, sdk: Client, ends_first: bool
) -> None:
    await outcomes(sdk, [A, downstream("b", "a"), downstream("c", "b")])
    api.core.succeed(lease(api, 60))
    leased = lease(api)
    for rule in (ALL_DONE, DependencyRule.NONE_FAILED):
        await outcomes(sdk, [A, downstream("b", "a", rule=rule), downstream("c", "b")])
    for name in ("a", "c"):
        await sdk.pause(name)
    if ends_first:
        api.core.succeed(leased)
    await sdk.delete(4)
    if not ends_first:
        api.core.succeed(leased)
    expire(api)
    await sdk.resume("c")
    assert run_all(api) == [("c", 60)]
    assert (await sdk.get_execution(leased.executions[0])).state == "SUCCEEDED"


async def test_a_last_run_counts_for_a_successor_that_is_pruned(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [A, downstream("b", "a"), downstream("c", "b")])
    api.core.succeed(lease(api, 60))
    leased = lease(api)
    await outcomes(sdk, [A, downstream("b", "a", rule=ALL_DONE)])
    await sdk.create_spec(downstream("outside", "b"))
    await outcomes(sdk, [A])
    api.core.succeed(leased)
    assert run_all(api) == [("outside", 60)]


async def test_a_pruned_one_off_workflow_finishes_a_run_that_a_later_step_has_begun(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [etl(delay=MINUTE)])
    await sdk.cancel(2)
    mail = lease(api)
    api.core.now_ms += 60_000
    api.core.fire()
    await outcomes(sdk, [])
    api.core.succeed(mail)
    assert run_all(api) == [("extract", 60)]


async def queue_in_three_generations(api: Api, sdk: Client) -> None:
    """Replaces a workflow twice.

    The first workflow's tick waits for a worker, and both successors' ticks wait behind it.
    """
    root = Node("a", replace(A, overlap=OverlapPolicy.QUEUE))
    for count in range(3):
        steps = [Node(f"s{at}", JobSpec("s"), depends_on=["a"]) for at in range(count)]
        await outcomes(sdk, [WorkflowSpec("w", [root, *steps])])
        api.core.now_ms += 60_000
        api.core.fire()


async def test_a_replaced_workflow_runs_the_tick_that_waits_behind_a_predecessor(api: Api, sdk: Client) -> None:
    await queue_in_three_generations(api, sdk)
    assert (await sdk.preview_bulk_action(BulkKind.CANCEL_JOBS, handler="a")).count == 3
    assert [time_s for handler, time_s in run_all(api) if handler == "a"] == [60, 120, 180]
    assert (await sdk.get_workflow(2)).state == "CANCELLED"


@pytest.mark.parametrize("way", ["cancel", "delete", "prune"])
async def test_ending_a_job_by_name_starts_no_tick_that_waits_behind_a_predecessor(
    api: Api, sdk: Client, way: str
) -> None:
    await queue_in_three_generations(api, sdk)
    await (outcomes(sdk, []) if way == "prune" else getattr(sdk, way)("a"))
    api.core.machine.commit()
    assert [(one.job_id, one.state) async for one in sdk.find_executions()] == [(1, "CANCELLED")]
    assert run_all(api) == []


async def test_a_pruned_one_off_workflow_finishes_a_run_whose_replay_waits(api: Api, sdk: Client) -> None:
    roots = [Node("r", JobSpec("r")), Node("s", JobSpec("s", delay=MINUTE))]
    await outcomes(sdk, [WorkflowSpec("w", roots)])
    api.core.fail(lease(api))
    await sdk.replay([1])
    expire(api)
    api.core.fire()
    await outcomes(sdk, [])
    api.core.succeed(api.core.lease(api.core.open_session(), limit=1))
    assert len(run_all(api)) == 1


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_neither_a_successor_nor_its_downstream_repeats_a_tick(api: Api, sdk: Client, is_cancelled: bool) -> None:
    slow, other = replace(A, name="slow", queue="slow"), replace(A, name="other", handler="other")
    join = downstream("c", "a", "other", rule=ALL_DONE)
    await outcomes(sdk, [A, slow, other, join])
    leased = lease(api, 60)
    await outcomes(sdk, [downstream("a", "slow"), slow, other, join])
    api.core.succeed(leased)
    assert run_all(api) == [("c", 60)]
    if is_cancelled:
        await sdk.cancel("other")
    api.core.succeed(api.core.lease(api.core.open_session(queues=("slow",)), ("slow",)))
    assert run_all(api) == []


@pytest.mark.parametrize(("is_begun", "ran"), [(False, []), (True, ["load", "mail"])])
async def test_a_prune_finishes_the_run_of_a_replaced_one_off_workflow_only_if_it_has_begun(
    api: Api, sdk: Client, is_begun: bool, ran: list[str]
) -> None:
    await outcomes(sdk, [etl(delay=MINUTE)])
    api.core.now_ms += 60_000
    api.core.fire()
    leased = lease(api) if is_begun else None
    for specs in ([etl()], []):
        await outcomes(sdk, specs)
    if leased:
        api.core.succeed(leased)
    assert [handler for handler, _ in run_all(api)] == ran
    expire(api)
    assert declared_rows(api) == 0


@pytest.mark.parametrize(("kind", "key"), [("_workflow", "etl"), ("_workflow", 1), ("", 2)])
async def test_a_pause_of_an_adopted_workflow_reaches_the_run_of_a_younger_one(
    api: Api, sdk: Client, kind: str, key: int | str
) -> None:
    older = etl(cron="0 0 1 1 *")
    await sdk.create_workflow(older.nodes)
    await outcomes(sdk, [etl()])
    leased = lease(api, 60)
    for specs in ([], [replace(older, adopt_id=1)]):
        await outcomes(sdk, specs)
    await getattr(sdk, f"pause{kind}")(key)
    api.core.succeed(leased)
    assert run_all(api) == []


async def test_the_id_of_a_predecessor_does_not_reach_an_adopted_workflow(api: Api, sdk: Client) -> None:
    await sdk.create_workflow(etl().nodes)
    await outcomes(sdk, [etl(cron="0 0 1 1 *")])
    for specs in ([], [replace(etl(), adopt_id=1)]):
        await outcomes(sdk, specs)
    leased = lease(api, 60)
    await outcomes(sdk, [])
    with pytest.raises(JobStateForbids):
        await sdk.pause_workflow(4)
    api.core.succeed(leased)
    assert run_all(api) == [("load", 60), ("mail", 60)]
    expire(api)
    assert declared_rows(api) == 0
