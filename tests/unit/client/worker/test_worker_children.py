"""A real worker with one slot reports a wait, whatever kind of handler has waited and however it then ends."""

import asyncio
import logging

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from raftsched.client import Client, Context, JobFailed, RetryPolicy, Waiting, Worker, tracing
from raftsched.client.tracing.otel_spans import Spans
from tests.unit.client.worker.waiting_tasks import blocking, day, in_a_group, returns_early, sleeps_and_gives_up, stages
from tests.waiting import DEADLINE_S, eventually


async def run_parents(node: str, queue: str, endings: dict[str, list[str]]) -> None:
    app = Worker([node], queues=[queue], concurrency=1)
    app.task(day.__wrapped__)
    app.task(name="thread")(blocking)
    app.task(name="process", process=True)(blocking)
    app.task(name="async")(in_a_group)
    async with Client([node]) as client:
        jobs = [
            await client.create(kind, payload={"ending": ending}, queue=queue)
            for kind in endings
            for ending in endings[kind]
        ]
        serving = asyncio.create_task(app.serve())
        try:
            for job in jobs:
                assert await client.wait_value(job, timeout=DEADLINE_S) == 6
                execution = await anext(client.executions(job.id))
                assert (execution.attempt, execution.lost_leases, execution.children.total) == (1, 0, 2)
        finally:
            app.stop()
            await serving


@pytest.mark.suite("long")
async def test_a_handler_cannot_swallow_its_wait(node: str, caplog: pytest.LogCaptureFixture) -> None:
    endings = ["raise", "return", "error", "spawn", "cancel"]
    await run_parents(node, "swallowed", {"thread": endings, "process": [*endings, "exit"], "async": endings[:2]})
    assert not [one for one in caplog.records if one.levelno > logging.INFO and "handler failed" in one.getMessage()]


async def test_children_join_the_trace_and_a_wait_is_no_error(node: str, monkeypatch: pytest.MonkeyPatch) -> None:
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer", provider.get_tracer)
    monkeypatch.setattr(tracing, "spans", Spans(exports=False))
    await run_parents(node, "traced", {"thread": ["error"], "process": ["return"], "async": ["raise"]})
    spans = exporter.get_finished_spans()
    assert all(span.status.is_ok for span in spans)
    suspended = [span.context.span_id for span in spans if span.events]
    assert sorted(span.parent.span_id for span in spans if span.name == f"run {day.name}") == sorted(suspended * 2)


async def test_a_wait_during_a_drain_stays_a_wait(node: str) -> None:
    app = Worker([node], queues=["drained"])

    @app.handler("drained")
    async def drained(context: Context) -> None:
        app.stop()
        await eventually(lambda: bool(context.draining), "the worker drains")
        await context.await_(signal="go")

    async with Client([node]) as client:
        job = await client.create("drained", queue="drained")
        await app.serve()
        execution = await anext(client.executions(job.id, linearizable=True))
        assert execution.waiting == Waiting(signal="go", returned=False)


@pytest.mark.parametrize("process", [False, True])
async def test_a_worker_follows_the_journal(node: str, caplog: pytest.LogCaptureFixture, process: bool) -> None:
    app = Worker([node], queues=[f"journal-{process:d}"], concurrency=1)
    task = app.task(process=process, retry=RetryPolicy(max_attempts=2, initial_backoff=0.001))
    async with Client([node]) as client:
        staged, early = await client.create_many([task(one).prepare().spec for one in (stages, returns_early)])
        serving = asyncio.create_task(app.serve())
        try:
            await client.wait_value(staged, timeout=DEADLINE_S)
            with pytest.raises(JobFailed, match="returned without reaching the step 'a'"):
                await client.wait_value(early, timeout=DEADLINE_S)
        finally:
            app.stop()
            await serving
    # The second stage has failed in a run that began as the last attempt.
    assert [one.job for one in caplog.records if one.levelno == logging.ERROR] == [early]


async def test_a_handler_in_a_process_sleeps_and_retries_a_step(node: str) -> None:
    app = Worker([node], queues=["sleeping"], concurrency=1)
    task = app.task(process=True)(sleeps_and_gives_up)
    async with Client([node]) as client:
        (job,) = await client.create_many([task.prepare().spec])
        serving = asyncio.create_task(app.serve())
        try:
            with pytest.raises(JobFailed, match=r"ValueError.*allows no further try"):
                await client.wait_value(job, timeout=DEADLINE_S)
        finally:
            app.stop()
            await serving
        execution = await anext(client.executions(job))
        assert [entry.outcome async for entry in client.journal(execution.id)] == ["DONE", "FAILED"] * 2


async def test_a_worker_sees_the_timeouts_of_a_handler(node: str) -> None:
    app = Worker([node], queues=["limited"])

    @app.handler("limited")
    async def limited(context: Context) -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(2):
                await context.with_retry(RetryPolicy(initial_backoff=3600)).astep("parse", int, "x")
        async with asyncio.timeout(3600):
            await context.await_(signal="go")

    async with Client([node]) as client:
        job = await client.create("limited", queue="limited")
        serving = asyncio.create_task(app.serve())
        try:
            with pytest.raises(JobFailed, match="would never fire"):
                await client.wait_value(job, timeout=DEADLINE_S)
        finally:
            app.stop()
            await serving
