"""The callers of bench.create_shapes. They use only the API of 0.1.0, so every release's interpreter can run them.

python -m bench.support.create_loads LOAD JOBS LEADER FOLLOWER ...
"""

import asyncio
import json
import sys
import time
import uuid
from collections.abc import Sequence
from contextlib import AsyncExitStack
from datetime import UTC, datetime, timedelta
from statistics import median
from typing import Any

import grpc

from raftsched.client import Client, JobSpec
from raftsched.v1 import job_pb2, job_pb2_grpc

LATER = datetime.now(UTC) + timedelta(days=30)
CONNECTIONS = 64
BATCH = 5_000
_OPTIONS = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]


async def one_client(addresses: Sequence[str], jobs: int) -> float:
    """The median time of a create at the leader, in ms."""
    job, times_ms = job_pb2.Job(handler="noop", run_at=LATER), []
    with grpc.insecure_channel(addresses[0], _OPTIONS) as channel:
        create = job_pb2_grpc.JobServiceStub(channel).CreateJob
        for _ in range(jobs):
            request = job_pb2.CreateJobRequest(job=job, request_id=uuid.uuid4().hex)
            began_s = time.perf_counter()
            create(request, timeout=10)
            times_ms.append((time.perf_counter() - began_s) * 1_000)
    return median(times_ms)


async def connections(addresses: Sequence[str], jobs: int) -> float:
    """Single creates a second."""
    request = job_pb2.CreateJobRequest(job=job_pb2.Job(handler="noop", run_at=LATER))
    spread = [addresses[number % len(addresses)] for number in range(CONNECTIONS)]
    return await _calls_per_s(spread, "CreateJob", request, jobs)


async def batches(addresses: Sequence[str], jobs: int) -> float:
    """Jobs a second, in ready messages with labels and a payload, from one caller at each node."""
    request = job_pb2.BatchCreateJobsRequest()
    for number in range(BATCH):
        payload = json.dumps({"invoice": number, "to": f"customer-{number}@example.com", "retry": True}).encode()
        request.jobs.add(handler="noop", run_at=LATER, labels=_labels(number), payload=payload)
    return BATCH * await _calls_per_s(addresses, "BatchCreateJobs", request, -(-jobs // BATCH))


async def create_many(addresses: Sequence[str], jobs: int) -> float:
    """Jobs a second, from specs with names and labels. The time includes making the specs."""
    specs = (JobSpec("noop", run_at=LATER, name=f"invoice-{n}", labels=_labels(n)) for n in range(jobs))
    async with Client(addresses) as client:
        began_s = time.perf_counter()
        created = await client.create_many(specs)
        return len(created) / (time.perf_counter() - began_s)


def _labels(number: int) -> dict[str, str]:
    return {"team": "billing", "customer": f"customer-{number}"}


async def _calls_per_s(addresses: Sequence[str], method: str, template: Any, calls: int) -> float:
    """Each address gets a connection, which makes one call after another."""
    left = iter(range(calls))

    async def caller(channel: grpc.aio.Channel) -> None:
        call = getattr(job_pb2_grpc.JobServiceStub(channel), method)
        request = template.FromString(template.SerializeToString())
        for _ in left:
            request.request_id = uuid.uuid4().hex
            await call(request, timeout=10)

    async with AsyncExitStack() as stack:
        channels = [await stack.enter_async_context(grpc.aio.insecure_channel(one, _OPTIONS)) for one in addresses]
        await asyncio.gather(*(channel.channel_ready() for channel in channels))
        began_s = time.perf_counter()
        await asyncio.gather(*map(caller, channels))
        return calls / (time.perf_counter() - began_s)


LOADS = {load.__name__: load for load in (one_client, connections, batches, create_many)}


def main() -> None:
    load, jobs, *addresses = sys.argv[1:]
    began_s = time.process_time()
    figure = asyncio.run(LOADS[load](addresses, int(jobs)))
    print(figure, time.process_time() - began_s)


if __name__ == "__main__":
    main()
