"""Plain functions that follow each other in one runner behave like those that have a runner to themselves."""

import asyncio
import contextvars
import gc
import json
import random
import weakref
from typing import Any, NoReturn
from unittest import mock

import pytest

from raftsched.client import Context, Worker, current_context, enable_tracing, tracing
from raftsched.client.messages.lease_block import Block
from raftsched.client.spans import Spans
from raftsched.v1 import worker_pb2
from tests.unit.client.scripted_cluster import ScriptedCluster, serving

variable = contextvars.ContextVar("variable", default="clean")


@pytest.mark.parametrize("concurrency", [1, 7])
async def test_each_of_many_mixed_executions_runs_once_in_a_clean_context_and_gets_its_own_outcome(
    concurrency: int,
) -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, concurrency=concurrency)
        seen: list[tuple[int, int, str]] = []

        def in_thread(context: Context, _payload: bytes) -> object:
            seen.append((context.execution_id, current_context().execution_id, variable.get()))
            variable.set("used")
            match context.handler:
                case "raises":
                    raise ValueError(context.execution_id)
                case "unfit":
                    return {object()}
                case "reports":
                    context.progress(1)
            return context.execution_id

        async def on_loop(context: Context, payload: bytes) -> object:
            return in_thread(context, payload)

        names = ("returns", "raises", "unfit", "reports")
        for name in names:
            worker.handler(name)(in_thread)
        worker.handler("awaits")(on_loop)
        drawn = random.Random(1).choices([*names, "awaits"], [20, 1, 1, 1, 1], k=1_000)
        entries = [entry for name in drawn for entry in cluster.add(name, 1)]
        async with serving(worker):
            await cluster.until(lambda: worker.stats.confirmed >= len(entries))
        assert set(seen) == {(entry.id, entry.id, "clean") for entry in entries}
        acked = [
            pair
            for ack in cluster.all_messages("ack")
            for lease in ack.leases
            for pair in zip(lease.execution_ids, map(int, lease.results), strict=True)
        ]
        failing = {entry.id for entry, name in zip(entries, drawn, strict=True) if name in ("raises", "unfit")}
        assert sorted(acked) == [(entry.id, entry.id) for entry in entries if entry.id not in failing]
        assert {one.execution_id for fail in cluster.all_messages("fail") for one in fail.failures} == failing


@pytest.mark.parametrize("error", [ValueError, StopIteration, GeneratorExit, asyncio.CancelledError, SystemExit])
async def test_a_result_whose_encoding_raises_fails_its_execution_and_is_freed_at_once(
    error: type[BaseException], caplog: pytest.LogCaptureFixture
) -> None:
    # pytest would keep the errors that are logged.
    caplog.set_level("CRITICAL", "raftsched")

    class Unreadable(dict[str, int]):
        def items(self) -> NoReturn:
            raise error

    results: list[weakref.ref[Any]] = []

    def returns(_context: Context, _payload: bytes) -> Unreadable:
        results.append(weakref.ref(result := Unreadable(a=1)))
        return result

    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, concurrency=1)
        worker.handler("returns")(returns)
        entries = cluster.add("returns", 30)
        gc.disable()
        try:
            async with serving(worker):
                await cluster.until(lambda: all(entry.errors for entry in entries))
            assert not any(result() for result in results[:-1])
        finally:
            gc.enable()


async def test_tracing_that_is_switched_on_during_a_series_covers_the_next_attempt(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(tracing, "spans", None)
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, concurrency=1)
        worker.handler("plain")(lambda _context, _payload: None)
        worker.handler("switches")(lambda _context, _payload: enable_tracing())
        with mock.patch.object(Spans, "attempt", autospec=True, side_effect=Spans.attempt) as attempt:
            async with serving(worker):
                await cluster.until(lambda: cluster.connections)
                cluster.nodes[0].idle = True
                entries = [*cluster.add("switches"), *cluster.add("plain", 5)]
                cluster.lease_to(cluster.connections[0], entries)
                cluster.nodes[0].idle = False
                await cluster.until(lambda: cluster.states(entries) == {"SUCCEEDED"})
        assert attempt.call_count == 5


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32-be"])
@pytest.mark.parametrize("text", ['{"é": [1, NaN]}', " 12 ", "1", "[]\r\n", "", "1 2", '{"a": 1} x'])
def test_a_payload_is_read_as_json_loads_reads_it(text: str, encoding: str) -> None:
    payload = text.encode(encoding)
    context = Context(Block(worker_pb2.LeaseBatch(execution_ids=[1], payloads=[payload]), received_ms=0), 0, 0)
    try:
        expected = json.loads(payload)
    except ValueError as error:
        with pytest.raises(type(error)):
            context.json()
    else:
        assert repr(context.json()) == repr(expected)
