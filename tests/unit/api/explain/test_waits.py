"""Explanations of parents, children and waits."""

from datetime import timedelta

from raftsched.client import JobSpec, Node
from raftsched.v1 import execution_pb2, job_pb2, workflow_pb2
from tests.unit.api.children.support import PART, Parent, start
from tests.unit.api.explain.support import why
from tests.unit.api.harness import Harness
from tests.unit.api.support import Api


async def test_jobs_executions_and_why_show_the_tree(api: Api, harness: Harness) -> None:
    parent = await start(api, harness.client)
    children = await parent.spawn(*[PART] * 4)
    await parent.suspend()
    api.core.fire()
    session = api.core.open_session(queues=("parts",))
    api.core.succeed(api.core.lease(session, ("parts",), 1))
    api.core.fail(failed := api.core.lease(session, ("parts",), 1))
    found = await why(harness, parent.job, "WAITS_FOR_CHILDREN", "waits for 2 of 4 children; 1 failed.")
    assert ([*found.blocking_job_ids], found.until) == (children[2:], None)
    own, child = [
        (await api.executions.GetExecution(execution_pb2.GetExecutionRequest(id=execution))).execution
        for execution in (parent.execution, *failed.executions)
    ]
    own_job, child_job = [(await api.jobs.GetJob(job_pb2.GetJobRequest(id=one.job_id))).job for one in (own, child)]
    assert own.children == own_job.children == job_pb2.ChildCounts(total=4, unfinished=2, succeeded=1, failed=1)
    assert own.wait_reason == own_job.wait_reason == "waits for 2 of 4 children; 1 failed"
    assert child.parent == child_job.parent == job_pb2.Parent(job_id=parent.job, execution_id=parent.execution)
    assert [own.HasField(field) for field in ("waiting", "retry_time", "parent")] == [True, False, False]


async def test_why_leads_from_a_cancelled_child_to_its_parent(api: Api, harness: Harness) -> None:
    parent = await start(api, harness.client)
    dead, *children = await parent.spawn({"handler": "h"}, PART, {**PART, "delay": {"seconds": 60}})
    harness.core.fail(harness.lease_after())
    await parent.call("CancelChildren", spawn=1)
    assert "dead-letter discard" in (await why(harness, dead, "FAILED")).command
    for child in children:
        assert (await why(harness, child, "CANCELLED")).command == f"raftsched why --execution {parent.execution}"


async def test_the_advised_replay_leaves_out_a_cancelled_tree(api: Api, harness: Harness) -> None:
    parent = await start(api, harness.client)
    await parent.spawn({"handler": "h"})
    other = await harness.client.create_spec(JobSpec("h", delay=timedelta()))
    harness.core.fail(harness.lease_after())
    await parent.call("CancelChildren", spawn=1)
    assert f"--job {other.id}" in (await why(harness, other.id, "FAILED")).command


async def test_a_step_that_waits_is_running_and_fails_with_its_child(api: Api, harness: Harness) -> None:
    workflow = await harness.client.create_workflow([Node("step", JobSpec("h"))])
    leased = harness.lease_after()
    await Parent(api, workflow.id, leased.executions[0], leased.token).spawn({"handler": "h"})
    api.core.succeed(leased)
    await why(harness, workflow.id, "WAITS_FOR_CHILDREN", "has returned, and waits for 1 of 1 child.")
    run = await api.workflows.GetWorkflowRun(workflow_pb2.GetWorkflowRunRequest(id=workflow.id))
    assert [node.state for node in run.nodes] == [workflow_pb2.RUN_STATE_RUNNING]
    api.core.fail(harness.lease_after())
    assert "tree" in (await why(harness, workflow.id, "FAILED")).command


async def test_a_wait_for_a_signal_shows_its_name_and_timeout(api: Api, harness: Harness) -> None:
    parent = await start(api, harness.client)
    await parent.suspend(signal="paid", timeout={"seconds": 60})
    await why(harness, parent.job, "WAITS_FOR_SIGNAL", '"paid"', "times out", "in 1m")


async def test_why_follows_a_job_behind_its_key(api: Api, harness: Harness) -> None:
    first = await harness.create(key="k")
    leased = harness.lease_after()
    second = await harness.create(key="k", delay=5)
    await why(harness, second, "NOT_DUE WAITS_FOR_KEY")
    harness.advance(seconds=5)
    await why(harness, second, "WAITS_FOR_KEY FIRE_BACKLOG")
    await harness.ready(key="k")
    found = await why(harness, second, "WAITS_FOR_KEY MERGED")
    assert [*found.blocking_job_ids] == [first]
    assert 'stands for 2 sends with the key "k"' in found.also[0].summary
    (run,) = (await api.executions.ListExecutions(execution_pb2.ListExecutionsRequest(job_id=second))).executions
    assert run.wait_reason == f"waits for the end of job {first}, which has the same key"
    assert not run.HasField("retry_time")
    harness.core.fail(leased)
    assert "dead-letter discard" in (await why(harness, first, "FAILED")).command
    await why(harness, second, "FIRE_BACKLOG MERGED")
    await harness.create(key="k", delay=5)
    await why(harness, second, "NOT_DUE MERGED", "a newer send")
    harness.core.succeed(harness.lease_after(seconds=5))
    outdated = await why(harness, first, "FAILED")
    assert "dead-letter discard" in outdated.command
    assert f"job {second} is a newer job" in outdated.remedy.lower()


async def test_why_names_a_cancelled_handler_that_holds_a_key(harness: Harness) -> None:
    await harness.create(key="k", concurrency_key="c")
    (stopping,) = harness.lease_after().executions
    newer, other = await harness.ready(key="k", if_running="replace"), await harness.ready(concurrency_key="c")
    await why(harness, newer, "WAITS_FOR_KEY", f"cancelled handler of execution {stopping}")
    await why(harness, other, "CONCURRENCY_KEY_TAKEN", f"cancelled handler of execution {stopping}")
