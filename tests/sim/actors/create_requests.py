"""Draws the settings of simulated jobs, and builds the requests that create them."""

import random
from typing import Any
from zlib import crc32

from raftsched.v1 import job_pb2, workflow_pb2
from tests.sim.actors.change_calls import draw_jitter, set_schedule
from tests.sim.actors.handlers import FATAL, RUN_TIMEOUT_MS, max_attempts
from tests.sim.checks.ledger import JobRecord

# The second namespace.
SHOP = "shop"


def creation(records: list[JobRecord]) -> tuple[str, Any]:
    """Returns the method name and the request that create these jobs."""
    jobs = [job_of(record) for record in records]
    if records[0].is_node:
        nodes = [
            workflow_pb2.WorkflowNode(name=record.key, job=job, depends_on=record.upstreams, rule=record.rule)
            for record, job in zip(records, jobs, strict=True)
        ]
        return "workflow", workflow_pb2.CreateWorkflowRequest(nodes=nodes, request_id=records[0].request_id)
    if len(jobs) == 1:
        return "create", job_pb2.CreateJobRequest(job=jobs[0], request_id=records[0].request_id)
    return "batch", job_pb2.BatchCreateJobsRequest(jobs=jobs, request_id=records[0].request_id)


def draw_settings(record: JobRecord, rng: random.Random, *, has_fifo: bool) -> None:
    """Draws the settings that apply to both one-off and recurring jobs."""
    settings = record.settings
    settings.fifo = has_fifo and crc32(record.key.encode()) % 3 == 0
    if rng.random() < 0.3:
        settings.priority, settings.tenant = rng.randrange(10), rng.choice(("", "a", "b"))
    if rng.random() < 0.1:
        settings.concurrency_key, settings.concurrency_limit = rng.choice(("x", "y")), 2
        if settings.concurrency_key == "y":
            settings.concurrency_key, settings.concurrency_rate_per_s = "rated", 1.9
    if rng.random() < 0.15:
        settings.start_deadline.FromMilliseconds(rng.choice((5_000, 20_000)))
    if rng.random() < 0.1:
        settings.retention.max_age.FromMilliseconds(rng.choice((1_000, 20_000)))
    if rng.random() < 0.1:
        settings.retention.max_executions = rng.choice((1, 2, 8))
    draw_jitter(settings, rng, often=record.is_recurring)


def draw_namespace(records: list[JobRecord], rng: random.Random) -> None:
    """Moves half of all requests to the second namespace. Jobs with names or calendars stay in the default one."""
    if rng.random() < 0.5 and not any(one.name or (one.spec and one.spec.calendar_names) for one in records):
        for record in records:
            record.settings.namespace = SHOP


def job_of(record: JobRecord) -> job_pb2.Job:
    job = job_pb2.Job()
    job.CopyFrom(record.settings)
    job.handler, job.payload = record.handler, record.key.encode()
    if record.name:
        job.name = record.name
    job.retry.max_attempts = max_attempts(record.handler)
    job.retry.initial_backoff.FromMilliseconds(200)
    job.retry.max_backoff.FromMilliseconds(2_000)
    if record.handler == "timed":
        job.run_timeout.FromMilliseconds(RUN_TIMEOUT_MS)
    if record.upstream_ids:
        job.dependencies.job_ids.extend(record.upstream_ids)
        job.dependencies.rule = record.rule  # type: ignore[assignment]
    elif not record.upstreams:
        set_schedule(record, job)
    if record.handler == "fussy":
        job.retry.non_retryable_errors.append(FATAL)
    job.overlap, job.catch_up = record.overlap, record.catch_up
    return job
