"""Lets calls take a name wherever they take an id. A string is always a name, even if it consists of digits."""

import copy
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, TypeVar

from raftsched.client.calls.part import Change, ClientPart, Page
from raftsched.client.errors import NodeTooOld
from raftsched.client.messages.fields import assign, build
from raftsched.client.transport.delays import rest_of_timeout
from raftsched.client.transport.stubs import Answer, Method
from raftsched.v1 import backfill_pb2, execution_pb2, job_pb2

OfJob = TypeVar(
    "OfJob",
    backfill_pb2.ListBackfillsRequest,
    execution_pb2.ListExecutionsRequest,
    execution_pb2.ListOccurrencesRequest,
    execution_pb2.ListSkippedOccurrencesRequest,
)


def key_fields(key: int | str, namespace: str, prefix: str = "") -> dict[str, Any]:
    """The field `id` or `name` of a request about a job or a workflow."""
    if isinstance(key, str):
        return {f"{prefix}name": build(job_pb2.JobName, namespace=namespace, name=key)}
    return {f"{prefix}id": key}


async def id_of(client: ClientPart, job: int | str, *, linearizable: bool, namespace: str = "") -> int:
    """Raises JobNotFound for an unknown name."""
    if not isinstance(job, str):
        return job
    key = key_fields(job, namespace or client.namespace)
    request = build(job_pb2.GetJobRequest, **key, read=client._read(linearizable))
    answer = await client._call(lambda stubs: stubs.jobs.GetJob, request)
    return answer.job.id


async def change_job(
    client: ClientPart,
    job: int | str,
    send: Callable[[Change], Awaitable[Answer]],
    request: Change,
    id_path: str = "id",
) -> Answer:
    """Puts the job into the request and sends it. Below level 2, the client looks a name up itself."""
    parent, _, id_field = id_path.rpartition(".")
    holder: Any = getattr(request, parent) if parent else request
    if not isinstance(job, str):
        assign(holder, id_field, job, id_path)
        return await send(request)
    began_s, name_field = time.monotonic(), "job_name" if parent else "name"
    getattr(request, name_field).CopyFrom(build(job_pb2.JobName, namespace=client.namespace, name=job))
    try:
        return await send(request)
    except NodeTooOld:
        request.ClearField(name_field)
    async with rest_of_timeout(client, began_s, request.request_id):
        setattr(holder, id_field, await id_of(client, job, linearizable=True))
        return await send(request)


def _pages_of_job(
    client: ClientPart, job: int | str, method: Method[OfJob, Page], request: OfJob, linearizable: bool
) -> AsyncIterator[Page]:
    """A name is looked up once, so that all pages are about one job."""

    async def by_name() -> AsyncIterator[Page]:
        request.job_id = await id_of(client, job, linearizable=linearizable)
        async for page in client._pages(method, request, linearizable):
            yield page

    if isinstance(job, str):
        return by_name()
    assign(request, "job_id", job)
    return client._pages(method, request, linearizable)


def pages_of_holders(
    client: ClientPart, job: int | str, method: Method[OfJob, Page], request: OfJob, linearizable: bool
) -> AsyncIterator[Page]:
    """Works like _pages_of_job, but sends a name as it is, which then covers the jobs that have had it."""

    async def by_name() -> AsyncIterator[Page]:
        named = copy.deepcopy(request)
        if isinstance(named, execution_pb2.ListExecutionsRequest):
            # A filter has other errors for an unknown name.
            await id_of(client, job, linearizable=linearizable)
            named.filter.CopyFrom(build(execution_pb2.ExecutionFilter, namespace=client.namespace, job_name=job))
        else:
            named.job_name.CopyFrom(build(job_pb2.JobName, namespace=client.namespace, name=job))
        try:
            async for page in client._pages(method, named, linearizable):
                yield page
        except NodeTooOld:
            if named.page_token:
                raise
            async for page in _pages_of_job(client, job, method, request, linearizable):
                yield page

    return by_name() if isinstance(job, str) else _pages_of_job(client, job, method, request, linearizable)
