"""Delivers the rows whose job may be a dead letter. Such a job counts as finished, but a replay runs it again."""

import contextlib
from typing import TYPE_CHECKING

from raftsched.client.errors import JobNotFound, JobStateForbids, UnknownName
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.tasks.cancels import CancelById, CancelByKey, deliver_deferred
from raftsched.client.tasks.signals import Lookup, find_jobs
from raftsched.client.types.values import JobState
from raftsched.v1 import job_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client

_IS_DEAD = (
    "The job {} is a dead letter, which a cancel does not end, so a replay would run it. Discard the dead letter and"
    " this row, or retry this row after the replay."
)


async def deliver_cancel(cancel: CancelByKey | CancelById, client: "Client") -> None:
    """Raises JobStateForbids for a dead letter."""
    if isinstance(cancel, CancelByKey):
        # The check comes first, because even a cancel that finds no job uses up the request id that a retry needs.
        if not await cancel.rehearse(client) and (job_id := await _dead_letter_of(cancel.request, client)):
            raise JobStateForbids(_IS_DEAD.format(job_id))
        await cancel.deliver(client)
    elif not await deliver_deferred(cancel, client) and await _is_dead(cancel.job_id, client):
        raise JobStateForbids(_IS_DEAD.format(cancel.job_id))


async def find_receivers(handler: str, lookup: Lookup, client: "Client") -> list[int]:
    """Like `find_jobs`, but a key without an unfinished job stands for its newest dead letter."""
    try:
        return await find_jobs(handler, lookup, client)
    except JobNotFound:
        if isinstance(lookup, job_pb2.CancelJobsByKeyRequest) and (job_id := await _dead_letter_of(lookup, client)):
            return [job_id]
        raise


async def _is_dead(job_id: int, client: "Client") -> bool:
    try:
        return (await client.get(job_id, linearizable=True)).state is JobState.DEAD_LETTER
    except JobNotFound:
        return False


async def _dead_letter_of(key: job_pb2.CancelJobsByKeyRequest, client: "Client") -> int:
    """Returns the id of the key's newest dead letter, or 0."""
    wanted = job_pb2.JobFilter(
        namespace=key.namespace, handler=key.handler, key=key.key, state=job_pb2.JOB_STATE_DEAD_LETTER
    )
    request = job_pb2.ListJobsRequest(filter=wanted, order=job_pb2.JOB_ORDER_NEWEST)
    with contextlib.suppress(UnknownName):  # No job has ever had the handler or the namespace.
        async for page in ClientRpc(client).pages(lambda stubs: stubs.jobs.ListJobs, request, linearizable=True):
            for job in page.jobs:
                if key.tenant in ("", job.tenant):
                    return job.id
    return 0
