"""The overlap policy applies across a job and its predecessors, whichever of them has the queue or the backfill."""

from dataclasses import replace

import pytest

from raftsched.client import Client, Explanation, JobSpec, Node, OverlapPolicy, WorkflowSpec
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from raftsched.state.rules.dependencies import work_queue
from tests.unit.api.apply.support import MINUTE, START, lease, outcomes, received, run_all
from tests.unit.api.support import Api

EXCLUSIVE_POLICIES = [OverlapPolicy.SKIP, OverlapPolicy.QUEUE, OverlapPolicy.REPLACE]


def flow(last: str, policy: OverlapPolicy) -> list[WorkflowSpec]:
    """Returns a workflow that is replaced whenever its last step differs. That step's queue has no workers."""
    root = JobSpec("a", name="a", cron="* * * * *", overlap=policy)
    return [WorkflowSpec("w", [Node("a", root), Node(last, JobSpec(last, queue="idle"), depends_on=["a"])])]


def step_backfills(api: Api) -> Leased:
    """Leases the runs that backfills start within two seconds."""
    api.core.now_ms += 2_000
    for _ in range(2):
        api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))
    return lease(api)


@pytest.mark.parametrize("last_steps", ["b", "bc"])
async def test_replace_skips_the_queued_ticks_of_predecessors(api: Api, sdk: Client, last_steps: str) -> None:
    for last in last_steps:
        await outcomes(sdk, flow(last, OverlapPolicy.QUEUE))
        for _ in range(2):
            api.core.now_ms += 60_000
            api.core.fire()
    await outcomes(sdk, flow("z", OverlapPolicy.REPLACE))
    assert run_all(api, 60) == [("a", 60 + 120 * len(last_steps))]
    skipped = [one async for one in sdk.occurrences("a") if one.skipped == "OVERLAP"]
    assert sum(one.count for one in skipped) == 2 * len(last_steps) - 1


@pytest.mark.parametrize("policy", EXCLUSIVE_POLICIES)
async def test_a_backfill_waits_for_the_run_of_a_predecessor(api: Api, sdk: Client, policy: OverlapPolicy) -> None:
    await outcomes(sdk, flow("b", policy))
    running = lease(api, 60)
    await outcomes(sdk, flow("c", policy))
    backfill = await sdk.create_backfill("a", START - MINUTE, START)
    assert not step_backfills(api).executions
    assert (await sdk.get_backfill(backfill.id)).state == "RUNNING"
    api.core.succeed(running)
    assert len(step_backfills(api).executions) == 1


@pytest.mark.parametrize("policy", [*EXCLUSIVE_POLICIES, OverlapPolicy.ALLOW])
async def test_the_backfill_of_a_predecessor_obeys_the_policy_of_its_successor(
    api: Api, sdk: Client, policy: OverlapPolicy
) -> None:
    await outcomes(sdk, flow("b", OverlapPolicy.SKIP))
    await sdk.create_backfill("a", START - MINUTE, START)
    await outcomes(sdk, flow("c", policy))
    await sdk.trigger("a")
    running = lease(api)
    beside = len(step_backfills(api).executions)
    api.core.succeed(running)
    assert (beside, len(step_backfills(api).executions)) == ((1, 0) if policy == OverlapPolicy.ALLOW else (0, 1))


async def test_a_queued_trigger_keeps_its_content_type_in_the_successors_queue(api: Api, sdk: Client) -> None:
    await outcomes(sdk, flow("b", OverlapPolicy.QUEUE))
    running = lease(api, 60)
    await sdk.trigger("a", payload="<a/>", content_type="text/xml")
    await sdk.pause("a")
    await outcomes(sdk, flow("c", OverlapPolicy.QUEUE))
    api.core.succeed(running)
    await sdk.resume("a")
    assert received(api) == (b"<a/>", "text/xml")


async def test_a_new_root_gets_no_payload_that_a_trigger_gave_to_another(api: Api, sdk: Client) -> None:
    (old,) = flow("b", OverlapPolicy.QUEUE)
    await outcomes(sdk, [old])
    running = lease(api, 60)
    await sdk.trigger("a", payload="for a")
    await sdk.pause_workflow("w")
    added = Node("z", JobSpec("z", cron="* * * * *", overlap=OverlapPolicy.QUEUE))
    await outcomes(sdk, [WorkflowSpec("w", [*old.nodes, added])])
    api.core.succeed(running)
    await sdk.resume_workflow("w")
    assert [handler for handler, _ in run_all(api)] == ["a"]


async def test_a_trigger_during_a_pause_waits_behind_the_queue_of_a_predecessor(api: Api, sdk: Client) -> None:
    await outcomes(sdk, flow("b", OverlapPolicy.QUEUE))
    running, _ = lease(api, 60), lease(api, 60)
    await outcomes(sdk, flow("c", OverlapPolicy.QUEUE))
    await sdk.pause("a")
    api.core.succeed(running)
    api.core.now_ms += 5_000
    await sdk.trigger("a")
    await sdk.resume("a")
    running = lease(api)
    assert running.jobs == (1,)
    api.core.succeed(running)
    assert run_all(api) == [("a", 125)]


def minutely(name: str) -> JobSpec:
    return JobSpec(name, name=name, cron="* * * * *", overlap=OverlapPolicy.QUEUE)


def alone(workflow: str, job: str) -> WorkflowSpec:
    return WorkflowSpec(workflow, [Node("root", minutely(job))])


@pytest.mark.parametrize("successors", [[alone("w", "a")], [alone("w", "a"), alone("w", "c")], [minutely("a")]])
@pytest.mark.parametrize("rest", [[], [JobSpec("b", name="b", cron="@yearly")]])
async def test_a_prune_starts_no_tick_that_waits_behind_another_pruned_workflow(
    api: Api, sdk: Client, successors: list[WorkflowSpec | JobSpec], rest: list[JobSpec]
) -> None:
    await outcomes(sdk, [alone("v", "a")])
    for successor in successors:
        api.core.now_ms += 60_000
        api.core.fire()
        await outcomes(sdk, [alone("v", "b"), successor])
    api.core.now_ms += 60_000
    api.core.fire()
    await outcomes(sdk, rest)
    assert [one.job_id async for one in sdk.find_executions(handler="a")] == [1]
    assert run_all(api) == []


def two_roots(last: str, policy: OverlapPolicy) -> list[WorkflowSpec]:
    roots = [Node(name, replace(minutely(name), overlap=policy)) for name in "ab"]
    return [WorkflowSpec("w", [*roots, Node(last, JobSpec(last), depends_on=["a", "b"])])]


@pytest.mark.parametrize("policy", [*EXCLUSIVE_POLICIES, OverlapPolicy.ALLOW])
@pytest.mark.parametrize("successor", ["workflow", "jobs"])
@pytest.mark.parametrize("paused", ["", "a"])
async def test_the_backfills_of_a_predecessor_and_its_successor_both_finish(
    api: Api, sdk: Client, policy: OverlapPolicy, successor: str, paused: str
) -> None:
    singles = [alone("w", "z"), *(replace(minutely(name), overlap=policy) for name in "ab")]
    backfills = []
    for resources in (two_roots("c", policy), two_roots("d", policy) if successor == "workflow" else singles):
        await outcomes(sdk, resources)
        # A successor's backfill is refused for times that its predecessor's has yet to run.
        end = START - len(backfills) * MINUTE
        backfills += [await sdk.create_backfill(name, end - 2 * MINUTE, end) for name in "ab"]
    if paused:
        await sdk.pause(paused)
    for step in range(8):
        if paused and step == 3:
            await sdk.resume(paused)
        api.core.succeed(step_backfills(api))
    api.core.machine.commit()
    assert [(await sdk.get_backfill(one.id)).state for one in backfills] == ["DONE"] * 4


async def test_a_run_that_ends_during_a_resume_unblocks_the_queue_of_its_successor(
    api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Guards against a deadlock: the old backfill waits for space in that queue, and the queue for the old workflow."""
    await outcomes(sdk, flow("b", OverlapPolicy.SKIP))
    backfill = await sdk.create_backfill("a", START - 2 * MINUTE, START)
    running = step_backfills(api)
    await outcomes(sdk, [WorkflowSpec("w", [Node("a", replace(minutely("a"), overlap_limit=1))])])
    await sdk.trigger("a")
    with monkeypatch.context() as patch:
        patch.setattr(work_queue, "MAX_UNITS", 0)
        resume = command_pb2.ChangeWorkflow(workflow={"id": 3}, action=command_pb2.WORKFLOW_ACTION_RESUME)
        api.core.apply(command_pb2.Command(change_workflow=resume))
        api.core.succeed(running)
    for job in (3, 1):
        running = step_backfills(api)
        assert running.jobs == (job,)
        api.core.succeed(running)
    api.core.machine.commit()
    assert (await sdk.get_backfill(backfill.id)).state == "DONE"


async def about_backfill(sdk: Client, job: int | str) -> Explanation:
    explanation = await sdk.explain(job)
    (found,) = [one for one in (explanation, *explanation.also) if one.summary.startswith("Backfill")]
    return found


@pytest.mark.parametrize("policy", EXCLUSIVE_POLICIES)
async def test_why_names_the_same_named_job_whose_run_a_backfill_waits_for(
    api: Api, sdk: Client, policy: OverlapPolicy
) -> None:
    await outcomes(sdk, flow("b", policy))
    await sdk.create_backfill("a", START - 2 * MINUTE, START)
    running = step_backfills(api)
    await outcomes(sdk, flow("c", policy))
    await sdk.create_backfill("a", START - 4 * MINUTE, START - 2 * MINUTE)
    found = await about_backfill(sdk, 3)
    assert (found.reason, found.command) == ("OVERLAP", "raftsched why --execution 1")
    assert "job 1 (a)" in found.summary
    api.core.succeed(running)
    assert (await about_backfill(sdk, 3)).reason == "CATCHING_UP"
    await sdk.cancel_backfill(2)
    run = await sdk.trigger("a")
    for job in (1, "a"):
        found = await about_backfill(sdk, job)
        assert (found.reason, found.command) == ("OVERLAP", f"raftsched why --execution {run.execution_id}")


async def test_why_names_the_paused_successor_that_a_backfill_waits_for(api: Api, sdk: Client) -> None:
    await outcomes(sdk, flow("b", OverlapPolicy.SKIP))
    await sdk.create_backfill("a", START - MINUTE, START)
    await sdk.pause("a")
    await outcomes(sdk, flow("c", OverlapPolicy.SKIP))
    found = await about_backfill(sdk, 1)
    assert (found.reason, found.command) == ("JOB_PAUSED", "raftsched job resume 3")
    await sdk.resume(3)
    assert step_backfills(api).jobs == (1,)


async def test_a_successor_waits_for_the_stopping_handler_of_a_cancelled_predecessor(api: Api, sdk: Client) -> None:
    await outcomes(sdk, flow("b", OverlapPolicy.REPLACE))
    running = lease(api, 60)
    await outcomes(sdk, flow("c", OverlapPolicy.REPLACE))
    for _ in range(2):
        assert not lease(api, 60).executions
        await api.core.apply_nothing()
    assert (await sdk.get(running.jobs[0])).state == "CANCELLED"
    api.core.succeed(running)
    assert run_all(api) == [("a", 180)]


async def test_the_replay_of_a_predecessor_waits_for_the_run_of_its_successor(api: Api, sdk: Client) -> None:
    await outcomes(sdk, flow("b", OverlapPolicy.SKIP))
    api.core.fail(dead := lease(api, 60))
    # The predecessor keeps retiring, because its last step finds no worker.
    run_all(api, 60)
    await outcomes(sdk, flow("c", OverlapPolicy.SKIP))
    running = lease(api, 60)
    await sdk.replay(dead.executions)
    assert not lease(api).executions
    api.core.succeed(running)
    assert run_all(api) == [("a", 60)]
