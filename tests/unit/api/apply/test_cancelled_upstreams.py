"""Downstream jobs are notified of a cancelled upstream's ticks in order, and no run waits for it afterwards."""

import pytest

from raftsched.client import Client, DependencyRule, JobNotFound, JobSpec, Node, OverlapPolicy
from tests.unit.api.apply.support import downstream, lease, outcomes, run_all
from tests.unit.api.support import Api

ALL_DONE = DependencyRule.ALL_DONE
ROOT = JobSpec("root", cron="* * * * *", overlap=OverlapPolicy.ALLOW)


async def test_a_downstream_is_notified_of_the_oldest_cancelled_tick_first(api: Api, sdk: Client) -> None:
    step = Node("step", JobSpec("step", overlap=OverlapPolicy.QUEUE), depends_on=["root"], rule=ALL_DONE)
    await sdk.create_workflow([Node("root", ROOT), step])
    for _ in range(2):
        api.core.now_ms += 60_000
        api.core.fire()
    await sdk.cancel(1)
    assert run_all(api) == [("step", 60), ("step", 120)]


async def test_a_join_does_not_wait_for_a_paused_step_below_a_cancelled_step(api: Api, sdk: Client) -> None:
    upper = Node("upper", JobSpec("upper"), depends_on=["root"])
    lower = Node("lower", JobSpec("lower"), depends_on=["upper"])
    join = Node("join", JobSpec("join"), depends_on=["root", "lower"], rule=ALL_DONE)
    await sdk.create_workflow([Node("root", ROOT), upper, lower, join])
    for job in (2, 3):
        await sdk.pause(job)
    api.core.succeed(lease(api, 60))
    assert run_all(api) == []
    await sdk.cancel(2)
    assert run_all(api) == [("join", 60)]


async def test_a_cancelled_workflow_propagates_its_oldest_tick_first(api: Api, sdk: Client) -> None:
    workflow = await sdk.create_workflow([Node("root", ROOT)])
    await sdk.create_spec(downstream("after", 1, rule=ALL_DONE, overlap=OverlapPolicy.REPLACE))
    for _ in range(2):
        api.core.now_ms += 60_000
        api.core.fire()
    await sdk.cancel_workflow(workflow.id)
    assert run_all(api) == [("after", 120)]


async def test_a_pruned_job_that_still_runs_propagates_its_oldest_tick_first(api: Api, sdk: Client) -> None:
    await sdk.create_spec(ROOT)
    await outcomes(sdk, [downstream("upper", 1, queue="slow")])
    await sdk.create_spec(downstream("lower", 2, rule=ALL_DONE, overlap=OverlapPolicy.QUEUE))
    for _ in range(3):
        run_all(api, 60)
    api.core.lease(api.core.open_session(queues=("slow",)), ("slow",), limit=1)
    await outcomes(sdk, [])
    assert run_all(api) == [("lower", 120), ("lower", 180)]


async def test_a_deleted_upstream_is_matched_only_by_its_own_name(sdk: Client) -> None:
    await sdk.create("a", name="a", cron="* * * * *")
    await sdk.ensure_job(downstream("b", "a"))
    await sdk.delete("a")
    assert (await sdk.ensure_job(downstream("b", "a"))).outcome == "UNCHANGED"
    with pytest.raises(JobNotFound, match="no job named 'other'"):
        await sdk.ensure_job(downstream("b", "other"))
