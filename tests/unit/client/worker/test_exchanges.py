"""Exchanges stay within their limits, and their pace loses no outcome. The conformance suite covers the other rules."""

import asyncio
import time
from collections import deque

import pytest

from raftsched.client import Client, Context, RetryPolicy, Worker
from raftsched.client.worker.exchanges import FULL_EXCHANGE, Pace, take_exchange
from raftsched.v1 import worker_pb2
from tests.unit.client.scripted_cluster import ScriptedCluster, serving
from tests.waiting import DEADLINE_S

HOUR_MS = 3_600_000


@pytest.mark.parametrize(("size_bytes", "counts"), [(1, [1_000, 1]), (50_000, [2, 1]), (200_000, [1, 1])])
def test_a_long_queue_is_split_into_exchanges_in_order(size_bytes: int, counts: list[int]) -> None:
    notes = [worker_pb2.Note(output="x" * size_bytes)]
    parts = [worker_pb2.WorkerMessage(ack=worker_pb2.Ack(sequence=n, notes=notes)) for n in range(sum(counts))]
    queue = deque(("ack", part.SerializeToString()) for part in parts)
    exchanges = [worker_pb2.WorkerMessage.FromString(take_exchange(queue)).exchange.messages for _ in counts]
    assert [len(exchange) for exchange in exchanges] == counts
    assert [part for exchange in exchanges for part in exchange] == parts


async def test_results_that_wait_for_the_pace_leave_once_they_fill_an_exchange() -> None:
    async with ScriptedCluster(ttl_ms=4 * HOUR_MS, heartbeat_ms=HOUR_MS) as cluster:
        (node,) = cluster.nodes
        node.idle, node.interval_ms = True, HOUR_MS
        worker = Worker(cluster.addresses, prefetch_limit=100)
        worker.handler("quick", inline=True)(lambda _context: None)
        async with serving(worker):
            await cluster.until(lambda: node.messages("credit"))
            entries = cluster.add("quick", FULL_EXCHANGE)
            cluster.lease_to(cluster.connections[0], entries[:-1])
            await cluster.until(lambda: worker._link.session.ack_buffer.is_ready)
            cluster.lease_to(cluster.connections[0], entries[-1:])
            await cluster.until(lambda: cluster.states(entries) == {"SUCCEEDED"})
            assert len(node.messages("ack")) == 1


@pytest.mark.soak
async def test_a_real_node_keeps_an_outcome_from_just_before_the_run_timeout(
    node: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An overloaded machine would delay the handler past its timeout, so this is a soak test."""
    worker = Worker([node])

    @worker.handler("close")
    async def close(context: Context) -> int:
        monkeypatch.setattr(Pace, "due_s", lambda *_, **__: time.monotonic() + DEADLINE_S)
        await asyncio.sleep(0.4)
        return context.attempt

    async with Client([node]) as client:
        job = await client.create("close", run_timeout=0.5, retry=RetryPolicy(max_attempts=2))
        async with serving(worker):
            assert await client.wait_result(job, DEADLINE_S) == b"1"
