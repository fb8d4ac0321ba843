"""A worker's concurrency and queues change while it serves, and its running handlers continue."""

import asyncio
import threading
from typing import Any

import pytest

from raftsched.client import Client, Context, InvalidField, Worker
from raftsched.client.worker import app
from raftsched.inputs import validate
from raftsched.model import limits
from tests.unit.client.scripted_cluster import ScriptedCluster, serving
from tests.waiting import DEADLINE_S, eventually


class Gated:
    """A handler that records its context, and returns when the test releases a permit."""

    def __init__(self, worker: Worker, *, in_thread: bool = False) -> None:
        self.contexts: list[Context] = []
        self.permits = threading.Semaphore(0)

        def blocking(context: Context) -> None:
            self.contexts.append(context)
            assert self.permits.acquire(timeout=DEADLINE_S)

        async def awaiting(context: Context) -> None:
            self.contexts.append(context)
            await eventually(lambda: self.permits.acquire(blocking=False))

        worker.handler("wait")(blocking if in_thread else awaiting)


def unused_credit(cluster: ScriptedCluster) -> int:
    return sum(connection.unused_credit for connection in cluster.connections)


@pytest.mark.parametrize("in_thread", [False, True])
async def test_the_concurrency_bounds_the_handlers_that_start_after_a_change(in_thread: bool) -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, concurrency=1)
        gated = Gated(worker, in_thread=in_thread)
        async with serving(worker):
            await cluster.until(lambda: cluster.connections)
            cluster.nodes[0].idle = True
            entries = cluster.add("wait", 6)
            cluster.lease_to(cluster.connections[0], entries)
            await cluster.until(lambda: len(gated.contexts) == 1)
            await asyncio.to_thread(worker.reconfigure, concurrency=4)
            await cluster.until(lambda: len(gated.contexts) == 4)
            worker.reconfigure(concurrency=2)
            for succeeded, started in ((1, 4), (2, 4), (3, 5)):
                gated.permits.release()
                await cluster.until(lambda count=succeeded: worker.stats.confirmed == count)  # type: ignore[misc]
                await cluster.until(lambda count=started: len(gated.contexts) >= count)  # type: ignore[misc]
                assert len(gated.contexts) == started
            gated.permits.release(3)
            await cluster.until(lambda: cluster.states(entries) == {"SUCCEEDED"})
        assert cluster.nodes[0].streams == 1


async def test_the_credit_follows_the_concurrency_without_a_reconnect() -> None:
    async with ScriptedCluster(3) as cluster:
        worker = Worker(cluster.addresses, concurrency=10)
        async with serving(worker):
            for concurrency in (10, 6, 50, 1, 0, 3):
                worker.reconfigure(concurrency=concurrency)
                await cluster.until(lambda count=concurrency: unused_credit(cluster) == count)  # type: ignore[misc]
                await cluster.until(lambda: len(cluster.connections) == 3)
        assert [node.streams for node in cluster.nodes] == [1, 1, 1]


async def test_a_paused_worker_finishes_its_handlers_and_releases_all_other_work() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses)
        gated = Gated(worker)
        worker.reconfigure(concurrency=0)
        async with serving(worker):
            running, waiting, late = entries = cluster.add("wait", 3)
            await cluster.until(lambda: cluster.held_tokens is not None)
            assert cluster.states(entries) == {"PENDING"}
            cluster.nodes[0].idle = True
            worker.reconfigure(concurrency=1)
            cluster.lease_to(cluster.connections[0], [running, waiting])
            await cluster.until(lambda: gated.contexts)
            worker.reconfigure(concurrency=0)
            cluster.lease_to(cluster.connections[0], [late])
            await cluster.until(lambda: cluster.released == [waiting.id, late.id])
            gated.permits.release(3)
            await cluster.until(lambda: running.state == "SUCCEEDED")
            assert (unused_credit(cluster), len(gated.contexts)) == (0, 1)
            cluster.nodes[0].idle = False
            worker.reconfigure(concurrency=1)
            await cluster.until(lambda: cluster.states(entries) == {"SUCCEEDED"})


async def test_the_cluster_serves_and_shows_a_workers_current_queues(node: str) -> None:
    worker = Worker([node], queues=["old"])
    gated = Gated(worker)
    async with Client([node]) as client, serving(worker):
        first, second = [await client.create("wait", queue=queue) for queue in ("old", "new")]
        await eventually(lambda: gated.contexts)
        (before,) = [one async for one in client.workers(linearizable=True)]
        await asyncio.to_thread(worker.reconfigure, queues=["new", "other"])
        await eventually(lambda: len(gated.contexts) == 2)
        (after,) = [one async for one in client.workers(linearizable=True)]
        assert (after.session, after.queues) == (before.session, ("new", "other"))
        assert [(await client.get_queue(name)).workers for name in ("old", "new")] == [0, 1]
        await client.create("wait", queue="old")
        gated.permits.release(3)
        for job in (first, second, await client.create("wait", queue="other")):
            await client.wait_result(job.id)
    assert [(one.queue, one.stop_reason) for one in gated.contexts] == [("old", None), ("new", None), ("other", None)]


@pytest.mark.parametrize(
    ("field", "value"),
    [
        *(("concurrency", value) for value in (-1, 1.5, True, "2")),
        *(("queues", value) for value in ([], "default", ["No Such"], [""], [7], 7, list(map(str, range(65))))),
    ],
)
def test_an_invalid_value_changes_nothing(field: str, value: Any) -> None:
    worker = Worker(["127.0.0.1:1"])
    settings: dict[str, Any] = {"queues": ["valid"], "concurrency": 1, field: value}
    with pytest.raises(InvalidField) as refused:
        worker.reconfigure(**settings)
    assert (refused.value.field, worker.queues, worker.concurrency) == (field, ("default",), 100)


def test_the_worker_checks_queues_as_a_node_does() -> None:
    assert (app._QUEUE, app._MAX_QUEUES) == (validate._QUEUE, limits.SESSION_QUEUES_MAX)
