"""With `stop_on_lapse=False`, a running handler outlasts an outage of the cluster that is longer than a session."""

import asyncio
from pathlib import Path

import pytest

from raftsched.client import Client, Context, Worker
from tests.cluster.harness import SESSION_TTL_MS, Cluster
from tests.unit.client.scripted_cluster import serving
from tests.waiting import eventually, sleep_while

DEFAULT_TTL_MS = 10_000
# The number of nodes, how many of them fail, whether the leader is among those, and whether they are frozen or killed.
OUTAGES = {
    "only-node-killed": (1, 1, True, False),
    "only-node-frozen": (1, 1, True, True),
    "all-killed": (3, 3, True, False),
    "all-frozen": (3, 3, True, True),
    "followers-killed": (3, 2, False, False),
    "followers-frozen": (3, 2, False, True),
    "leader-and-follower-killed": (3, 2, True, False),
}


def interrupt(cluster: Cluster, outage: str, seconds: float) -> None:
    _, count, hits_leader, is_frozen = OUTAGES[outage]
    leader = cluster.leader()
    numbers = sorted(cluster.nodes, key=lambda number: (number == leader) != hits_leader)[:count]
    for number in numbers:
        (cluster.nodes[number].freeze if is_frozen else cluster.nodes[number].kill)()
    sleep_while("the cluster is unavailable", seconds)
    for number in numbers:
        (cluster.nodes[number].thaw if is_frozen else cluster.nodes[number].start)()
    cluster.wait_serving()


@pytest.mark.parametrize(
    ("outage", "ttl_ms", "seconds"),
    [
        ("only-node-frozen", SESSION_TTL_MS, 4),
        *(pytest.param(outage, DEFAULT_TTL_MS, 15, marks=pytest.mark.soak) for outage in OUTAGES),
        *(pytest.param(outage, DEFAULT_TTL_MS, 150, marks=pytest.mark.soak) for outage in ("all-killed", "all-frozen")),
    ],
)
async def test_running_handlers_are_neither_restarted_nor_failed(
    tmp_path: Path, outage: str, ttl_ms: int, seconds: float
) -> None:
    contexts: list[Context] = []
    gates = {b"during": asyncio.Event(), b"after": asyncio.Event()}

    async def wait(context: Context, payload: bytes) -> bool:
        contexts.append(context)
        await gates[payload].wait()
        return await context.aclaim_start() if payload == b"after" else True

    with Cluster(tmp_path, nodes=OUTAGES[outage][0], session_ttl_ms=ttl_ms).running() as cluster:
        addresses = list(cluster.addresses.values())
        busy, idle = (Worker(addresses, name=name, stop_on_lapse=False) for name in ("busy", "idle"))
        for worker in (busy, idle):
            worker.fallback(wait)
        async with Client(addresses) as client, serving(busy):
            jobs = [await client.create("wait", payload=payload) for payload in gates]
            await eventually(lambda: len(contexts) == 2)
            async with serving(idle):
                await eventually(lambda: asyncio.to_thread(lambda: len(cluster.worker_names()) == 2))
                asyncio.get_running_loop().call_later(seconds - 1, gates[b"during"].set)
                await asyncio.to_thread(interrupt, cluster, outage, seconds)
                # The idle worker can only run this job once it has renewed its session, or opened a new one.
                busy.reconfigure(concurrency=0)
                await client.wait_result((await client.create("wait", payload=b"during")).id)
                gates[b"after"].set()
                assert [await client.wait_value(job.id) for job in jobs] == [True, True]
                assert [one.stop_reason for one in contexts] == [None, None, None]
                for context in contexts[:2]:
                    execution = await client.get_execution(context.execution_id)
                    assert (execution.attempt, execution.lost_leases, execution.worker) == (1, 0, "busy")
