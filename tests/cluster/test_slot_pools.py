"""Real workers lease no more process handlers than they have processes, and use their other slots."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack
from datetime import timedelta
from functools import partial
from pathlib import Path

from raftsched.client import Client, Context, JobSpec, Worker
from tests.cluster.harness import Cluster
from tests.unit.client.handlers_for_processes import write_pid_and_hang
from tests.unit.client.scripted_cluster import serving
from tests.waiting import eventually


async def test_each_worker_gets_what_its_slots_and_processes_can_run(tmp_path: Path) -> None:
    started: Counter[str] = Counter()

    async def hold(name: str, _context: Context, _payload: bytes) -> None:
        started[name] += 1
        await asyncio.Event().wait()

    with Cluster(tmp_path, nodes=1, session_ttl_ms=10_000).running() as cluster:
        addresses = list(cluster.addresses.values())
        async with Client(addresses) as client, AsyncExitStack() as workers:
            for name in "ab":
                worker = Worker(addresses, name=name, concurrency=4, processes=1, grace=timedelta(0))
                worker.handler("hang", process=True)(write_pid_and_hang)
                worker.handler("hold")(partial(hold, name))
                await workers.enter_async_context(serving(worker))
            (pids := tmp_path / "pids").mkdir()
            await client.create_many([JobSpec("hang", payload=bytes(pids))] * 10)
            await eventually(lambda: len([*pids.iterdir()]) == 2)
            assert (await client.get_queue("default")).ready == 8
            await client.create_many([JobSpec("hold")] * 10)
            await eventually(lambda: started == {"a": 3, "b": 3})
            assert (await client.get_queue("default")).ready == 8 + 4
