"""Middleware wraps each attempt where its handler runs, and hooks run before and after all handlers."""

import asyncio
import json
from collections.abc import AsyncIterator
from typing import Any

import pytest

from raftsched.client import Context, InvalidField, Worker
from tests.unit.client.scripted_cluster import ScriptedCluster, serving
from tests.unit.client.tasks import shop


@pytest.fixture(autouse=True)
def _clear_trace() -> None:
    shop.trace.clear()


async def only_async(_context: Context) -> AsyncIterator[None]:
    await asyncio.sleep(0)
    shop.trace.append("async")
    yield


@pytest.mark.parametrize("mode", ["thread", "inline", "process", "async"])
async def test_middleware_runs_in_order_where_the_handler_does_and_sees_its_error(mode: str) -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, processes=1)
        worker.middleware(shop.outer)
        function = shop.return_trace_async if mode == "async" else shop.return_trace
        worker.handler("report", process=mode == "process", inline=mode == "inline")(function)
        worker.middleware(only_async)
        worker.middleware(shop.inner)
        worker.on_process_start(shop.record_process_start)
        async with serving(worker):
            for payload, state in ((b"key", "FAILED"), (b"", "SUCCEEDED")):
                entries = cluster.add("report", payload=payload)
                await cluster.until(lambda: cluster.states(entries) == {state})  # noqa: B023
    ((failure,),) = (message.failures for message in cluster.all_messages("fail"))
    assert failure.error.startswith("ValueError: report lacks 'key'")
    ((result,),) = (lease.results for message in cluster.all_messages("ack") for lease in message.leases)
    trace = ["outer at the same place", *["async"] * (mode == "async"), "inner at the same place"]
    assert json.loads(result) == ["prepared"] * (mode == "process") + trace * 2


async def test_a_process_hook_that_fails_fails_the_attempt() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses)
        worker.handler("report", process=True)(shop.return_trace)
        worker.on_process_start(shop.failing_hook)
        (entry,) = cluster.add("report")
        async with serving(worker):
            await cluster.until(lambda: entry.errors)
    assert entry.errors[0].startswith("OSError: no database")


async def test_hooks_run_before_the_first_handler_and_after_the_last(caplog: pytest.LogCaptureFixture) -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses)
        worker.on_start(lambda: shop.trace.append(f"start with {len(cluster.connections)} connections"))
        worker.on_stop(lambda: shop.trace.append("last stop"))
        worker.on_stop(shop.failing_hook)

        @worker.on_stop
        async def first_stop() -> None:
            shop.trace.append("first stop")

        @worker.handler("work")
        async def work(_context: Context) -> None:
            worker.stop()
            while "1 handler still runs" not in caplog.text:  # noqa: ASYNC110
                await asyncio.sleep(0)
            shop.trace.append("work")

        cluster.add("work")
        await worker.serve()
    assert shop.trace == ["start with 0 connections", "work", "first stop", "last stop"]
    assert "OSError: no database" in caplog.text


async def test_a_start_hook_that_fails_ends_the_worker() -> None:
    worker = Worker()
    worker.on_start(shop.failing_hook)
    worker.on_stop(shop.record_process_start)
    for _ in range(2):
        with pytest.raises(OSError, match="no database"):
            await worker.serve()
    assert not shop.trace


@pytest.mark.parametrize(
    ("method", "function"),
    [
        ("middleware", None),
        ("middleware", shop.return_trace),
        ("middleware", asyncio.sleep),
        ("on_start", shop.return_trace),
        ("on_stop", shop.outer),
        ("on_process_start", ScriptedCluster.__aenter__),
    ],
)
def test_a_function_of_the_wrong_form_is_refused(method: str, function: Any) -> None:
    with pytest.raises(InvalidField):
        getattr(Worker(), method)(function)


async def test_middleware_that_a_process_cannot_import_is_refused_at_the_start() -> None:
    worker = Worker()
    worker.handler("report", process=True)(shop.return_trace)
    worker.middleware(lambda _context: open(__file__))  # noqa: SIM115
    with pytest.raises(InvalidField, match="top level of a module"):
        await worker.serve()
