"""Behind nginx and HAProxy, senders and workers get past a node that is cut off from its peers or hangs."""

import asyncio
from contextlib import ExitStack
from itertools import product
from pathlib import Path

import pytest

from raftsched.client import Client, Worker
from raftsched.client.transport import failover
from tests.balancers import BALANCERS, balancer
from tests.cluster.harness import Cluster
from tests.unit.client.scripted_cluster import serving
from tests.waiting import DEADLINE_S, eventually


async def use(address: str, how: str, fault: asyncio.Barrier) -> list[int]:
    """Creates a job before the fault and three during it, and returns their ids."""
    task = Worker([address], send_timeout=DEADLINE_S).task(name="nothing")(lambda: None)
    async with Client([address], timeout_s=DEADLINE_S) as client:

        async def create() -> int:
            if how == "Client":
                return (await client.create("nothing")).id
            return (await (task.asend() if how == "asend" else asyncio.to_thread(task.send))).job_id

        first = await create()
        await fault.wait()
        await fault.wait()
        return [first, *[await create() for _ in range(3)]]


async def work(address: str, direct: str, fault: asyncio.Barrier) -> list[int]:
    """Runs a job before the fault and one during it, and returns their ids."""
    queue, ran = f"q{address.rpartition(':')[2]}", set()
    worker = Worker([address], queues=[queue])
    worker.handler("note")(lambda context: ran.add(context.job_id))
    async with Client([direct], timeout_s=DEADLINE_S) as client, serving(worker):
        await client.wait_result(await client.create("note", queue=queue), DEADLINE_S)
        await fault.wait()
        await fault.wait()
        await client.create("note", queue=queue)
        await eventually(lambda: len(ran) == 2)
    return [*ran]


@pytest.mark.parametrize("kind", ["cut off", pytest.param("hung", marks=pytest.mark.soak)])
async def test_one_bad_node_fails_no_send_and_stops_no_worker(tmp_path: Path, monkeypatch, kind: str) -> None:
    monkeypatch.setattr(failover, "_FIRST_ATTEMPT_S", 1.0)
    with Cluster(tmp_path / "cluster", breakable_links=True).running() as cluster, ExitStack() as stack:
        leader = cluster.leader()
        bad, good = cluster.nodes.keys() - {leader}
        nodes = [cluster.addresses[number] for number in (bad, good, leader)]
        cases = [*product(BALANCERS, ["Client", "send", "asend", "worker"])]
        # Everybody waits here twice: before the fault begins, and after it has begun.
        fault = asyncio.Barrier(len(cases) + 1)
        async with asyncio.TaskGroup() as group:
            users = []
            for program, how in cases:
                # Each case has its own balancer, which picks the bad node first.
                address = stack.enter_context(balancer(program, nodes))
                user = work(address, nodes[-1], fault) if how == "worker" else use(address, how, fault)
                users.append(group.create_task(user))
            await fault.wait()
            if kind == "hung":
                cluster.nodes[bad].freeze()
                stack.callback(cluster.nodes[bad].thaw)
            else:
                cluster.links.isolate(bad)
                stack.callback(cluster.links.heal_all)
            await fault.wait()
        async with Client(nodes[1:]) as client:
            stored = [job.id async for job in client.list(linearizable=True)]
        assert sorted(job_id for user in users for job_id in user.result()) == sorted(stored)
