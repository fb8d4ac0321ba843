"""Measures job creation: the latency of one create, and the throughput of concurrent callers and of batches.

    python -m bench.create [--creates 2000] [--callers 64] [--seconds 10] [--batch-jobs 500000] [--nodes 3]

A create returns when a quorum has the job on disk. The exit code is 1 if a target under `aims` was missed.

Output fields:
* one_client_ms: the latency of one CreateJob call at a time, at the leader and at a follower, which forwards it.
* callers: coroutines that share one SDK client. Each creates one job after another, and the client batches their
  concurrent requests.
* connections: the same number of callers, each with a separate connection, spread over the nodes.
* batch: jobs that are created in batches, as in bench.hot_bucket.
"""

import argparse
import asyncio
import json
import sys
import tempfile
import time
import uuid
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import grpc

from bench import hot_bucket
from bench.latency import create_latencies_ms, job_due_at
from bench.support.hot_jobs import create_jobs
from bench.support.machine import describe_run
from bench.support.measure import percentiles_ms, take_snapshot, used_between
from raftsched.client import Client
from raftsched.v1 import job_pb2, job_pb2_grpc
from tests.cluster.harness import Cluster
from tests.cluster.processes import now_ms

RESULTS = Path(__file__).parent / "results"

WARM_UP = 100
LATER_MS = 30 * 86_400_000

SINGLE_P50_AIM_MS = 3.0
SINGLE_P99_AIM_MS = 15.0
CALLERS_AIM_PER_S = 3_000
BATCH_AIM_PER_S = 50_000


async def many_callers(addresses: Sequence[str], callers: int, seconds: float) -> list[float]:
    """Runs concurrent callers that share one SDK client and create jobs in a loop. Returns each latency in ms."""
    durations: list[float] = []
    later = datetime.now(UTC) + timedelta(milliseconds=LATER_MS)

    async def caller(client: Client, end_s: float) -> None:
        while (began := time.perf_counter()) < end_s:
            await client.create("noop", run_at=later)
            durations.append((time.perf_counter() - began) * 1_000)

    async with Client(addresses) as client:
        end_s = time.perf_counter() + seconds
        await asyncio.gather(*(caller(client, end_s) for _ in range(callers)))
    return durations


async def many_connections(addresses: Sequence[str], connections: int, seconds: float) -> list[float]:
    """Like `many_callers`, but each caller has a separate connection, as clients in separate processes would."""
    durations: list[float] = []
    job = job_due_at(now_ms() + LATER_MS)

    async def connection(address: str, end_s: float) -> None:
        options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
        async with grpc.aio.insecure_channel(address, options) as channel:
            jobs = job_pb2_grpc.JobServiceStub(channel)
            while (began := time.perf_counter()) < end_s:
                request = job_pb2.CreateJobRequest(job=job, request_id=uuid.uuid4().hex)
                await jobs.CreateJob(request, timeout=10)
                durations.append((time.perf_counter() - began) * 1_000)

    end_s = time.perf_counter() + seconds
    await asyncio.gather(*(connection(addresses[number % len(addresses)], end_s) for number in range(connections)))
    return durations


def batch_create(cluster: Cluster, jobs: int, creators: int) -> dict[str, Any]:
    """Creates one-off jobs that are due in a month, in batches through all nodes. Returns the rate and CPU cost."""
    plain = hot_bucket.parse([f"--jobs={jobs}", f"--creators={creators}"])
    before = take_snapshot(cluster)
    _, seconds = create_jobs(cluster, plain, now_ms() + LATER_MS)
    used = used_between(before, take_snapshot(cluster))
    return {
        "jobs": jobs,
        "creators": creators,
        "per_s": round(jobs / seconds),
        "cpu_us_per_job": {name: round(reading.cpu_s / jobs * 1e6, 2) for name, reading in used.items()},
    }


def run(arguments: argparse.Namespace, directory: Path) -> dict[str, Any]:
    cluster = Cluster(directory / "cluster", nodes=arguments.nodes, session_ttl_ms=10_000)
    try:
        cluster.start()
        leader = cluster.leader()
        follower = next((number for number in cluster.nodes if number != leader), leader)
        single = {}
        for name, number in (("at_leader", leader), ("at_follower", follower)):
            create_latencies_ms(cluster.node(number), WARM_UP)
            single[name] = percentiles_ms(create_latencies_ms(cluster.node(number), arguments.creates))
        addresses = list(cluster.addresses.values())
        many = {
            name: asyncio.run(create(addresses, arguments.callers, arguments.seconds))
            for name, create in (("callers", many_callers), ("connections", many_connections))
        }
        batch = batch_create(cluster, arguments.batch_jobs, arguments.creators)
        cluster.wait_equal_digests()
    finally:
        cluster.close()
    return {
        "nodes": arguments.nodes,
        "one_client_ms": single,
        **{
            name: {
                "number": arguments.callers,
                "per_s": round(len(durations) / arguments.seconds),
                "create_ms": percentiles_ms(durations),
            }
            for name, durations in many.items()
        },
        "batch": batch,
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--creates", type=int, default=2_000, help="single creates to time at each of two nodes")
    parser.add_argument("--callers", type=int, default=64, help="concurrent callers, in both concurrent phases (64)")
    parser.add_argument("--seconds", type=float, default=10.0, help="length of each concurrent phase (10)")
    parser.add_argument("--batch-jobs", type=int, default=500_000)
    parser.add_argument("--creators", type=int, default=3, help="concurrent batch creates (3)")
    parser.add_argument("--nodes", type=int, default=3, choices=(1, 3, 5))
    parser.add_argument("--data", type=Path, help="parent directory for the nodes' data (a temporary directory)")
    parser.add_argument("--out", type=Path, default=RESULTS, help="directory for the JSON result (bench/results)")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="raftsched-create-", dir=arguments.data) as directory:
        result = run(arguments, Path(directory))
    single = result["one_client_ms"]["at_leader"]
    document = {
        "benchmark": "create",
        **describe_run(arguments.data),
        **result,
        "aims": {
            "one_client_p50_ms": SINGLE_P50_AIM_MS,
            "one_client_p99_ms": SINGLE_P99_AIM_MS,
            "callers_per_s": CALLERS_AIM_PER_S,
            "batch_per_s": BATCH_AIM_PER_S,
        },
        "aims_met": single["p50"] <= SINGLE_P50_AIM_MS
        and single["p99"] <= SINGLE_P99_AIM_MS
        and result["callers"]["per_s"] >= CALLERS_AIM_PER_S
        and result["batch"]["per_s"] >= BATCH_AIM_PER_S,
    }
    arguments.out.mkdir(parents=True, exist_ok=True)
    text = json.dumps(document, indent=2)
    (arguments.out / "create.json").write_text(text + "\n")
    print(text)
    return 0 if document["aims_met"] else 1


if __name__ == "__main__":
    sys.exit(main())
