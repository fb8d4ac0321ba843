"""Lets calls take a name wherever they take an id. A string is always a name, even if it consists of digits."""

import copy
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, TypeVar

from raftsched.client.calls.part import Change, ClientPart, Page
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.fields import assign, build
from raftsched.client.transport.stubs import Method, Response
from raftsched.v1 import backfill_pb2, execution_pb2, job_pb2

OfJob = TypeVar(
    "OfJob",
    backfill_pb2.ListBackfillsRequest,
    execution_pb2.ListExecutionsRequest,
    execution_pb2.ListOccurrencesRequest,
    execution_pb2.ListSkippedOccurrencesRequest,
)


def key_fields(key: int | str, namespace: str, prefix: str = "") -> dict[str, Any]:
    """Returns the `id` or `name` field that identifies a job or workflow in a request, as keyword arguments."""
    if isinstance(key, str):
        return {f"{prefix}name": build(job_pb2.JobName, namespace=namespace, name=key)}
    return {f"{prefix}id": key}


async def id_of(client: ClientPart, job: int | str, *, linearizable: bool, namespace: str = "") -> int:
    """Returns the job's id, looking it up if `job` is a name. Raises JobNotFound for an unknown name."""
    if not isinstance(job, str):
        return job
    key = key_fields(job, namespace or client.namespace)
    request = build(job_pb2.GetJobRequest, **key, read=ClientRpc(client).read_options(linearizable))
    response = await ClientRpc(client).call(lambda stubs: stubs.jobs.GetJob, request)
    return response.job.id


async def change_job(
    client: ClientPart,
    job: int | str,
    send: Callable[[Change], Awaitable[Response]],
    request: Change,
    id_path: str = "id",
) -> Response:
    """Sets the job's id or name in a mutating request, and sends it. `id_path` locates the id field in the request."""
    parent, _, id_field = id_path.rpartition(".")
    if isinstance(job, str):
        name = build(job_pb2.JobName, namespace=client.namespace, name=job)
        getattr(request, "job_name" if parent else "name").CopyFrom(name)
    else:
        id_message: Any = getattr(request, parent) if parent else request
        assign(id_message, id_field, job, id_path)
    return await send(request)


def pages_with_predecessors(
    client: ClientPart, job: int | str, method: Method[OfJob, Page], request: OfJob, linearizable: bool
) -> AsyncIterator[Page]:
    """Yields the pages of a listing for a job id or a name.

    A name also covers the earlier jobs of that name that `apply` has replaced or pruned.
    """

    async def by_name() -> AsyncIterator[Page]:
        named = copy.deepcopy(request)
        if isinstance(named, execution_pb2.ListExecutionsRequest):
            # Look the name up first, so that an unknown name raises JobNotFound. The filter alone would not raise that
            # error.
            await id_of(client, job, linearizable=linearizable)
            named.filter.CopyFrom(build(execution_pb2.ExecutionFilter, namespace=client.namespace, job_name=job))
        else:
            named.job_name.CopyFrom(build(job_pb2.JobName, namespace=client.namespace, name=job))
        async for page in ClientRpc(client).pages(method, named, linearizable):
            yield page

    if isinstance(job, str):
        return by_name()
    assign(request, "job_id", job)
    return ClientRpc(client).pages(method, request, linearizable)
