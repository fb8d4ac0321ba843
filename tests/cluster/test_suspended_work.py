"""Accepted work that would fill the disks waits, loses no attempt, and resumes when there is space."""

import asyncio
import os
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager
from pathlib import Path

import pytest

from raftsched.client import Client, Context, ExplainReason, JobFailed, JobSpec, RetryPolicy, Worker
from raftsched.store.files.disk_space import allocate
from tests.cluster.disks import FILLER, Disk, require_disks
from tests.cluster.harness import Cluster, Machine
from tests.waiting import eventually

DISK_MEBIBYTES = 120
# What the filler leaves free at first: a little more than the reserve. The work of each test needs more than this.
FREE_MEBIBYTES = 38
JOBS = 40
ONE_ATTEMPT = RetryPolicy(max_attempts=1)


@contextmanager
def small_cluster(directory: Path, nodes: int, filled: int) -> Iterator[tuple[Cluster, list[Disk]]]:
    """Runs nodes with default settings. The first `filled` disks have a filler."""
    require_disks()
    with ExitStack() as stack:
        paths = [directory / f"disk-{number}" for number in range(nodes)]
        disks = [stack.enter_context(closing(Disk(path, mebibytes=DISK_MEBIBYTES))) for path in paths]
        for disk in disks[:filled]:
            usage = os.statvfs(disk.path)
            allocate(disk.path / FILLER, usage.f_bavail * usage.f_frsize - (FREE_MEBIBYTES << 20))
        machines = {number: Machine(data_dir=disk.path / "data") for number, disk in enumerate(disks, 1)}
        cluster = Cluster(directory / "cluster", nodes=nodes, machines=machines, session_ttl_ms=30_000)
        yield stack.enter_context(cluster.running()), disks


@asynccontextmanager
async def working(cluster: Cluster, runs: Counter[str], concurrency: int = 100) -> AsyncIterator[Client]:
    addresses = [*cluster.addresses.values()]
    worker = Worker(addresses, concurrency=concurrency)
    all_are_leased = asyncio.Event()

    @worker.handler("result")
    async def result(context: Context) -> bytes:
        runs[f"job {context.job_id}"] += 1
        if len(runs) == JOBS:
            all_are_leased.set()
        await all_are_leased.wait()
        return os.urandom(1 << 20)

    @worker.handler("steps")
    async def steps(context: Context) -> None:
        async def step(number: int) -> str:
            runs[f"step {context.job_id}/{number}"] += 1
            return os.urandom(30_000).hex()

        for number in range(16):
            await context.astep(f"step {number}", step, number)

    @worker.handler("sends")
    async def sends(context: Context) -> None:
        runs[f"job {context.job_id}"] += 1
        await client.create("unserved", payload=bytes(1 << 20), request_id=f"of {context.job_id}")

    async with Client(addresses) as client:
        serving = asyncio.create_task(worker.serve())
        try:
            yield client
        finally:
            serving.cancel()
            await asyncio.wait([serving])


async def wait_for_successes(client: Client, jobs: Sequence[int]) -> None:
    for job in jobs:
        await client.wait_result(job, 120)


def is_said_by_all(cluster: Cluster, words: str) -> bool:
    for node in cluster.nodes.values():
        node.require_alive()
    return all(any(words in alarm.message for alarm in one.alarms) for one in cluster.statuses().values())


@pytest.mark.parametrize(
    ("nodes", "handler"),
    [(1, "result"), *(pytest.param(*one, marks=pytest.mark.soak) for one in [(3, "result"), (1, "steps")])],
)
async def test_work_that_would_fill_the_disks_waits_and_then_runs_once(
    tmp_path: Path, nodes: int, handler: str
) -> None:
    runs = Counter[str]()
    with small_cluster(tmp_path, nodes, filled=nodes) as (cluster, disks):
        async with working(cluster, runs) as client:
            jobs = await client.create_many([JobSpec(handler, retry=ONE_ATTEMPT)] * JOBS)
            await eventually(lambda: is_said_by_all(cluster, "jobs wait until"), "work is suspended", every_s=0.5)

            async def is_explained() -> bool:
                why = await client.explain_queue("default")
                return why.reason is ExplainReason.DISKS_FULL and "existing jobs wait" in why.summary

            await eventually(is_explained)
            for disk in disks:
                disk.free_space()
            await wait_for_successes(client, jobs)
        for node in cluster.nodes.values():
            node.require_alive()
    assert set(runs.values()) == {1}


@pytest.mark.soak
async def test_a_handler_whose_send_is_refused_keeps_to_its_attempts(tmp_path: Path) -> None:
    runs = Counter[str]()
    with small_cluster(tmp_path, 1, filled=1) as (cluster, _):
        async with working(cluster, runs, concurrency=1) as client:
            jobs = await client.create_many([JobSpec("sends", retry=ONE_ATTEMPT)] * JOBS)
            with pytest.raises(JobFailed, match="Registered jobs continue to run"):
                await wait_for_successes(client, jobs)
    assert set(runs.values()) == {1}


@pytest.mark.soak
async def test_one_small_disk_suspends_nothing(tmp_path: Path) -> None:
    with small_cluster(tmp_path, 3, filled=1) as (cluster, disks):
        async with working(cluster, Counter()) as client:
            await wait_for_successes(client, await client.create_many([JobSpec("result")] * JOBS))
        # The jobs do not fit on that disk, so its node may have stopped. With room, it must catch up.
        cluster.nodes[1].kill()
        disks[0].free_space()
        cluster.nodes[1].start()
