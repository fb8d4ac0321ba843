"""The large results that 0.4.0 has stored survive kills during their migration."""

import asyncio
import random

import lmdb
import pytest

from raftsched.client import Client, JobSpec
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import FOURTH
from tests.waiting import until

pytestmark = [pytest.mark.cluster, pytest.mark.soak]

SIZES = (20, 300, 2_100, 50_000, 64_000)
# The earlier release's own worker, because today's refuses its nodes.
WORKER = f"""
import random, sys
from raftsched.client import Worker

app = Worker([sys.argv[1]], name="old", concurrency=50)

@app.handler("sized")
async def sized(_context, payload):
    return random.Random(int(payload)).randbytes({SIZES}[int(payload) % 5])

app.run()
"""


def result_of(number: int) -> bytes:
    return random.Random(number).randbytes(SIZES[number % 5])


async def run_jobs(address: str) -> list[int]:
    async with Client([address]) as client:
        jobs = list(await client.create_many([JobSpec("sized", payload=b"%d" % number) for number in range(3_000)]))
    await check_results(address, jobs)
    return jobs


async def check_results(address: str, jobs: list[int]) -> None:
    async with Client([address]) as client:
        for number, job in enumerate(jobs):
            assert await client.wait_result(job, 60) == result_of(number)


def block_bytes(cluster: MixedCluster) -> int:
    with lmdb.Environment(str(cluster.data_dir(1) / "state"), readonly=True, max_dbs=1) as environment:
        table = environment.open_db(b"execution_blocks", create=False)
        with environment.begin() as txn:
            found = txn.stat(table)
    return found["psize"] * (found["leaf_pages"] + found["overflow_pages"])


@pytest.mark.parametrize("release", [FOURTH], ids=str)
@pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)
def test_large_results_survive_kills_during_their_migration(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(old)
    worker = cluster.start_worker_program("old", [old, "-c", WORKER, cluster.addresses[1]])
    jobs = asyncio.run(run_jobs(cluster.addresses[1]))
    assert worker.terminate() == 0
    until(lambda: block_bytes(cluster) > 69_000_000, "the results are committed")
    state = cluster.data_dir(1) / "state" / "data.mdb"
    file_bytes = state.stat().st_size
    for left_bytes in (60_000_000, 40_000_000, 20_000_000, 500_000):
        cluster.replace(1, NEW, kill=True)
        until(lambda most=left_bytes: block_bytes(cluster) < most, "the migration has advanced")
    asyncio.run(check_results(cluster.addresses[1], jobs))
    assert state.stat().st_size < 1.5 * file_bytes
