"""Builds the jobs of bench.hot_bucket, and creates millions of them through the API.

A few template batches are built once and sent repeatedly, each time with a new request id. This keeps the CPU and
memory use of the measuring process low, which matters because it shares the cores with the nodes.
"""

import argparse
import json
import random
import time
import uuid
from array import array
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from datetime import UTC, datetime

from raftsched.v1 import job_pb2
from tests.cluster.harness import Cluster
from tests.cluster.ledger import timestamp

BATCH = 5_000
# A request must stay below the server's size limit.
BATCH_BYTES = 8 << 20
QUEUED_BATCHES = 8


def hot_job(arguments: argparse.Namespace, due_ms: int, number: int) -> job_pb2.Job:
    """Builds job number `number`, which is due at `due_ms`. With --recurring, it then recurs every hour."""
    job = job_pb2.Job(handler="wait" if arguments.async_handler_ms else arguments.handler)
    job.priority = number % arguments.priorities
    job.payload = random.randbytes(arguments.payload_bytes)
    if arguments.tenants:
        job.tenant = f"tenant-{number % arguments.tenants}"
    if arguments.settings:
        job.labels.update(team="billing", customer=f"customer-{number}")
        job.payload = json.dumps({"invoice": number, "to": f"customer-{number}@example.com", "retry": True}).encode()
        job.content_type = "application/json"
        job.retry.max_attempts = 5
        job.run_timeout.FromSeconds(300)
    if arguments.handler == "failing":
        # The default backoff of one second would add idle time to the run.
        job.retry.initial_backoff.FromMilliseconds(100)
    if arguments.recurring:
        due = datetime.fromtimestamp(due_ms / 1_000, UTC)
        job.cron.expression = f"{due.second} {due.minute} * * * *"
    else:
        job.run_at.CopyFrom(timestamp(due_ms))
    return job


def batches(arguments: argparse.Namespace, due_ms: int) -> list[job_pb2.BatchCreateJobsRequest]:
    """Returns the template batches, to be sent round-robin. Together they contain every tenant at least once."""
    size = max(1, min(BATCH, BATCH_BYTES // (arguments.payload_bytes + 100)))
    count = max(1, -(-arguments.tenants // size))
    return [
        job_pb2.BatchCreateJobsRequest(
            jobs=[hot_job(arguments, due_ms, first * size + number) for number in range(size)]
        )
        for first in range(count)
    ]


def create_jobs(cluster: Cluster, arguments: argparse.Namespace, due_ms: int) -> tuple["array[int]", float]:
    """Creates all jobs, in batches through all nodes. Returns their ids and the elapsed seconds."""
    templates = batches(arguments, due_ms)

    def create(number: int, size: int) -> list[int]:
        request = job_pb2.BatchCreateJobsRequest(request_id=uuid.uuid4().hex)
        request.jobs.MergeFrom(templates[number % len(templates)].jobs[:size])
        return list(cluster.api.call(lambda node: node.jobs.BatchCreateJobs(request, timeout=60.0)).job_ids)

    job_ids: array[int] = array("Q")
    left, number = arguments.jobs, 0
    running: set[Future[list[int]]] = set()
    began = time.monotonic()
    with ThreadPoolExecutor(arguments.creators) as pool:
        while left or running:
            while left and len(running) < QUEUED_BATCHES:
                size = min(left, len(templates[number % len(templates)].jobs))
                running.add(pool.submit(create, number, size))
                left, number = left - size, number + 1
            done, running = wait(running, return_when=FIRST_COMPLETED)
            for batch in done:
                job_ids.extend(batch.result())
    return job_ids, time.monotonic() - began
