"""Sends creates, and recognizes the repeats of a request that differ from it only harmlessly."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TypeVar, cast

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import IdempotencyConflict
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.task_payloads import RetrySource, attached_rules, has_rules
from raftsched.client.transport.default_repeats import repeat_with_other_defaults
from raftsched.client.transport.repeats import first_id_of_repeat
from raftsched.client.transport.stubs import Response
from raftsched.v1 import job_pb2, workflow_pb2

_Create = job_pb2.CreateJobRequest | job_pb2.BatchCreateJobsRequest | workflow_pb2.CreateWorkflowRequest
Create = TypeVar("Create", bound=_Create)


async def create_or_repeat(
    client: ClientPart,
    send: Callable[[Create], Awaitable[Response]],
    request: Create,
    sources: Sequence[RetrySource] = (),
) -> Response:
    """Sends a request that creates a job, a batch or a workflow.

    A node refuses a request id that is reused for a different request. But two sends of a task may differ harmlessly,
    as in the order of a set. So if the refused request is a single send of a task, `repeats.py` checks whether it
    repeats the first request. If it does, the first request's job is returned. Any other request may differ from the
    first in the default retry policy, if `sources` says where the policy of each job comes from.
    """
    if not (isinstance(request, job_pb2.CreateJobRequest) and has_rules(request.job)):
        try:
            return await send(request)
        except IdempotencyConflict as conflict:
            return await create_with_other_defaults(client, conflict, send, request, sources)
    bare = without_rules(request)
    try:
        return await send(cast("Create", bare))
    except IdempotencyConflict as conflict:
        read, rules = partial(stored_job, client), attached_rules(request.job)
        if (job_id := await first_id_of_repeat(read, send, bare, [rules], conflict)) is None:
            return await create_with_other_defaults(client, conflict, send, cast("Create", bare), [rules.retry_source])
    return cast("Response", job_pb2.CreateJobResponse(job=await read(job_id), existed=True))


async def create_with_other_defaults(
    client: ClientPart,
    conflict: IdempotencyConflict,
    send: Callable[[Create], Awaitable[Response]],
    request: Create,
    sources: Sequence[RetrySource],
) -> Response:
    """Applies `repeat_with_other_defaults` to a create that has met `conflict`."""

    async def read(at: int) -> job_pb2.Job:
        # Sends with job keys may have joined older jobs, so that only the first id is known.
        is_keyed = any(job.key for job in _jobs(request))
        return await stored_job(client, int(conflict.metadata["first_job_id"]) + (0 if is_keyed else at))

    return await repeat_with_other_defaults(conflict, send, request, jobs_of=_jobs, sources=sources, read=read)


def without_rules(request: job_pb2.CreateJobRequest) -> job_pb2.CreateJobRequest:
    """Returns a copy without the task's RepeatRules.

    These rules say in what two sends with one request id may differ. Inside the client, they travel in the job's field
    `wait_reason`. Nodes have no use for them.
    """
    bare = job_pb2.CreateJobRequest(job=request.job, request_id=request.request_id)
    bare.job.ClearField("wait_reason")
    return bare


async def stored_job(client: ClientPart, job_id: int) -> job_pb2.Job:
    """Reads the job linearizably. Raises JobNotFound."""
    request = job_pb2.GetJobRequest(id=job_id, read=ClientRpc(client).read_options(True))
    response = await ClientRpc(client).call(lambda stubs: stubs.jobs.GetJob, request)
    return response.job


def _jobs(request: _Create) -> Sequence[job_pb2.Job]:
    if isinstance(request, workflow_pb2.CreateWorkflowRequest):
        return [node.job for node in request.nodes]
    return request.jobs if isinstance(request, job_pb2.BatchCreateJobsRequest) else [request.job]
