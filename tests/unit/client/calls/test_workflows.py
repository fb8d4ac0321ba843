"""Workflows, dependencies and results, through the client and a worker, against a real node."""

import json
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from raftsched.client import (
    Client,
    Context,
    DependencyCycle,
    DependencyRule,
    ExecutionCause,
    InvalidField,
    Job,
    JobSpec,
    JobState,
    Node,
    NoResult,
    RetryPolicy,
    SyncClient,
    UnknownNode,
    Worker,
    WorkflowNotFound,
    current_context,
)
from raftsched.client.messages.results import MAX_RESULT_BYTES, MAX_SMALL_RESULT_BYTES
from raftsched.testing import LocalCluster
from tests.unit.client import handlers_for_processes
from tests.unit.client.scripted_cluster import ScriptedCluster, serving
from tests.unit.pages import ROOT, code_blocks
from tests.waiting import eventually

ONCE = RetryPolicy(max_attempts=1)
ENDED = (JobState.SUCCEEDED, JobState.DEAD_LETTER, JobState.UPSTREAM_FAILED, JobState.CANCELLED)


@asynccontextmanager
async def running(address: str, worker: Worker) -> AsyncIterator[Client]:
    async with Client([address]) as client, serving(worker):
        yield client


async def ended(client: Client, job_id: int) -> Job:
    async def at_its_end() -> Job | None:
        return job if (job := await client.get(job_id)).state in ENDED else None

    return await eventually(at_its_end, f"job {job_id} has ended")


async def result_of(client: Client, job_id: int) -> bytes:
    job = await ended(client, job_id)
    assert job.last_execution_id is not None
    return await client.get_result(job.last_execution_id)


def spec(handler: str, *, roots: bool = False, **fields: Any) -> JobSpec:
    return JobSpec(handler, run_at=datetime.now(UTC) if roots else None, retry=ONCE, **fields)


async def test_a_step_sees_the_outcome_of_every_upstream(node: str) -> None:
    worker = Worker([node], queues=["ends"])

    @worker.handler("step")
    async def step(context: Context, payload: bytes) -> Any:
        assert payload != b"fail"
        return [{one.node: one.state for one in context.all_upstreams}, [one.node for one in context.upstreams]]

    job = spec("step", queue="ends")
    nodes = [
        Node("good", job),
        Node("bad", spec("step", queue="ends", payload="fail")),
        Node("late", spec("step", queue="ends", delay=3_600)),
        Node("never", job, depends_on=["bad"]),
        Node("last", job, depends_on=["never", "good", "bad", "late"], rule=DependencyRule.ALL_DONE),
    ]
    async with running(node, worker) as client:
        jobs = (await client.create_workflow(nodes)).job_ids
        await client.cancel(jobs["late"])
        states, ran = json.loads(await result_of(client, jobs["last"]))
    assert states == {"good": "SUCCEEDED", "bad": "FAILED", "late": "SKIPPED", "never": "UPSTREAM_FAILED"}
    assert ran == ["good", "bad"]


@pytest.mark.suite("long")
async def test_results_are_passed_to_downstream_steps(node: str) -> None:
    worker = Worker([node], queues=["flow"], processes=1)
    seen: dict[str, Any] = {}

    @worker.handler("extract")
    async def extract(_context: Context, _payload: bytes) -> dict[str, int]:
        return {"rows": 3}

    @worker.handler("double")
    def double(context: Context, _payload: bytes) -> str:
        rows = json.loads(context.get_upstream_result("extract"))["rows"]
        return str(rows * 2)

    @worker.handler("sum")
    async def total(context: Context, _payload: bytes) -> bytes:
        seen["upstreams"] = [upstream.node for upstream in context.upstreams]
        by_job = context.upstreams[1].job_id
        parts = [await context.aget_upstream_result("double"), await context.aget_upstream_result(by_job)]
        return b"+".join(parts)

    worker.handler("process", process=True)(handlers_for_processes.return_upstreams)
    async with running(node, worker) as client:
        workflow = await client.create_workflow(
            [
                Node("sum", spec("sum", queue="flow"), depends_on=["double", "extract"]),
                Node("extract", spec("extract", roots=True, queue="flow")),
                Node("double", spec("double", queue="flow"), depends_on=["extract"]),
                Node("apart", spec("process", queue="flow"), depends_on=["double"]),
            ]
        )
        assert await result_of(client, workflow.job_ids["sum"]) == b'6+{"rows": 3}'
        assert seen["upstreams"] == ["double", "extract"]
        apart = json.loads(await result_of(client, workflow.job_ids["apart"]))
        assert apart["of"] == ["double"]
        assert apart["pid"] != os.getpid()
        nodes = [found async for found in client.workflow(workflow.id)]
        assert [found.name for found in nodes] == ["sum", "extract", "double", "apart"]
        assert nodes[0].depends_on == ("double", "extract")
        assert nodes[0].rule is DependencyRule.ALL_SUCCESS
        assert {found.job.state for found in nodes if found.job} == {JobState.SUCCEEDED}
        job = nodes[0].job
        assert job is not None
        assert (job.id, job.workflow_id) == (workflow.job_ids["sum"], workflow.id)
        assert job.depends_on == (workflow.job_ids["double"], workflow.job_ids["extract"])
        (execution,) = [found async for found in client.executions(job.id)]
        assert execution.cause is ExecutionCause.DEPENDENCY


def test_the_workflow_of_the_docs_runs() -> None:
    (example,) = [
        block for block in code_blocks(ROOT / "docs" / "workflows.md", "python") if "create_workflow" in block
    ]
    app = Worker()
    app.handler("mail.send")(lambda _context: None)
    names = {"Node": Node, "JobSpec": JobSpec, "DependencyRule": DependencyRule, "current_context": current_context}
    with LocalCluster(now=datetime(2027, 1, 15, tzinfo=UTC)) as cluster:
        exec(example, {**names, "__name__": "etl", "app": app})
        cluster.add_worker(app)
        extract, load, mail = cluster.advance(timedelta(days=1))
    assert (extract.time.hour, load.json(), mail.handler) == (1, "loaded orders.csv", "mail.send")


async def test_an_oversized_or_unserializable_result_fails_permanently(node: str) -> None:
    worker = Worker([node], queues=["large"])

    @worker.handler("large")
    async def large(_context: Context, payload: bytes) -> bytes:
        return bytes(int(payload))

    @worker.handler("strange")
    def strange(_context: Context, _payload: bytes) -> object:
        return object()

    async with running(node, worker) as client:
        fits = await client.create("large", run_at=datetime.now(UTC), queue="large", payload=str(MAX_RESULT_BYTES))
        over = await client.create("large", run_at=datetime.now(UTC), queue="large", payload=str(MAX_RESULT_BYTES + 1))
        other = await client.create("strange", run_at=datetime.now(UTC), queue="large")
        assert len(await result_of(client, fits.id)) == MAX_RESULT_BYTES
        for job, reported in (
            (over, "the handler returned 4,194,305 bytes; at most 4,194,304 are allowed: store it elsewhere"),
            (other, "the handler returned a value of type object that is not JSON"),
        ):
            dead = await ended(client, job.id)
            assert dead.state is JobState.DEAD_LETTER
            assert dead.last_execution_id is not None
            execution = await client.get_execution(dead.last_execution_id)
            assert reported in execution.error
            assert execution.attempt == 1
            with pytest.raises(NoResult):
                await client.get_result(dead.last_execution_id)


async def test_the_error_for_an_unknown_upstream_lists_the_known_ones(node: str) -> None:
    worker = Worker([node], queues=["asks"])

    @worker.handler("asks")
    async def asks(context: Context, payload: bytes) -> bytes:
        return await context.aget_upstream_result(payload.decode())

    async with running(node, worker) as client:
        alone = await client.create("asks", run_at=datetime.now(UTC), queue="asks", payload="extract", retry=ONCE)
        dead = await ended(client, alone.id)
        assert dead.last_execution_id is not None
        execution = await client.get_execution(dead.last_execution_id)
        assert "'extract' is not an upstream of this execution; it has: none" in execution.error


async def test_the_dependency_rule_decides_whether_a_job_runs_after_an_upstream_failure(node: str) -> None:
    worker = Worker([node], queues=["rules"])

    @worker.handler("fail")
    async def fail(_context: Context, _payload: bytes) -> None:
        raise RuntimeError("no")

    @worker.handler("go")
    async def go(_context: Context, _payload: bytes) -> None:
        return None

    async with running(node, worker) as client:
        top = await client.create("fail", run_at=datetime.now(UTC) + timedelta(seconds=1), queue="rules", retry=ONCE)
        jobs = {
            rule: await client.create("go", depends_on=[top.id], rule=rule, queue="rules")
            for rule in (DependencyRule.ALL_SUCCESS, DependencyRule.ALL_DONE)
        }
        assert {job.state for job in jobs.values()} == {JobState.BLOCKED}
        assert (await ended(client, jobs[DependencyRule.ALL_DONE].id)).state is JobState.SUCCEEDED
        lost = await ended(client, jobs[DependencyRule.ALL_SUCCESS].id)
        assert (lost.state, lost.depends_on, lost.rule) == (
            JobState.UPSTREAM_FAILED,
            (top.id,),
            DependencyRule.ALL_SUCCESS,
        )


def test_a_script_creates_and_reads_workflows(node: str) -> None:
    later = datetime.now(UTC) + timedelta(hours=1)

    def nodes(*upstreams: Sequence[str]) -> list[Node]:
        return [
            Node(name, JobSpec("h", run_at=None if of_node else later), depends_on=of_node)
            for name, of_node in zip("abc", upstreams, strict=False)
        ]

    with SyncClient([node]) as client:
        created = client.create_workflow(nodes([], ["a"], ["a", "b"]), request_id="w1")
        assert list(created.job_ids) == ["a", "b", "c"]
        assert client.create_workflow(nodes([], ["a"], ["a", "b"]), request_id="w1").existed
        states = [found.job.state for found in client.workflow(created.id) if found.job]
        assert states == [JobState.SCHEDULED, JobState.BLOCKED, JobState.BLOCKED]
        with pytest.raises(DependencyCycle) as cycle:
            client.create_workflow(nodes([], ["c"], ["b"]))
        assert cycle.value.metadata["path"] == "b -> c -> b"
        with pytest.raises(UnknownNode) as unknown:
            client.create_workflow(nodes([], ["x"]))
        assert unknown.value.field == "nodes[1].depends_on[0]"
        with pytest.raises(WorkflowNotFound):
            list(client.workflow(created.id + 1))
        with pytest.raises(InvalidField, match="at most one of run_at, delay, cron, every and depends_on"):
            client.create("h", run_at=later, depends_on=[1])
        with pytest.raises(InvalidField, match="only a job with depends_on has a rule"):
            client.create("h", run_at=later, rule=DependencyRule.ALL_DONE)


async def test_an_ack_has_a_result_column_only_if_a_handler_returned_something() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses)

        @worker.handler("quiet")
        async def quiet(_context: Context, _payload: bytes) -> None:
            return None

        @worker.handler("some")
        async def some(context: Context, _payload: bytes) -> str | None:
            return f"r{context.execution_id}" if context.execution_id % 3 == 0 else None

        @worker.handler("much")
        async def much(_context: Context, _payload: bytes) -> bytes:
            return bytes(MAX_SMALL_RESULT_BYTES)

        async with serving(worker):
            without = cluster.add("quiet", 10)
            await cluster.until(lambda: cluster.states(without) == {"SUCCEEDED"})
            assert not any(lease.results for ack in cluster.all_messages("ack") for lease in ack.leases)
            entries = cluster.add("some", 100)
            await cluster.until(lambda: cluster.states(entries) == {"SUCCEEDED"})
            reported = {
                execution: result
                for ack in cluster.all_messages("ack")
                for lease in ack.leases
                if lease.results
                for execution, result in zip(lease.execution_ids, lease.results, strict=True)
            }
            assert {execution for execution, result in reported.items() if result} == {
                entry.id for entry in entries if entry.id % 3 == 0
            }
            assert all(result in (b"", f"r{execution}".encode()) for execution, result in reported.items())
            large = cluster.add("much", 100)
            await cluster.until(lambda: cluster.states(large) == {"SUCCEEDED"})
            sizes = [ack.ByteSize() for ack in cluster.all_messages("ack")]
            assert max(sizes) < 1.2 * 1024 * 1024
