"""Routes some creates, claims and completions through the bulk RPCs.

Each bulk request contains its item twice, to exercise deduplication within one request.
"""

import zlib
from collections.abc import Iterator
from typing import Any

from google.rpc import error_details_pb2

from raftsched.api.executions.dedup_service import DedupService
from raftsched.api.jobs.service import JobService
from raftsched.model.errors import RaftschedError
from raftsched.v1 import dedup_pb2, job_pb2
from tests.sim.world.calls import CallContext
from tests.sim.world.timeline import Violation


def goes_in_bulk(request: job_pb2.CreateJobRequest) -> bool:
    """Whether to use the bulk RPC. This is true for one request id in three, so a retry takes the same path."""
    return zlib.crc32(request.request_id.encode()) % 3 == 0


async def create_in_bulk(
    jobs: JobService, request: job_pb2.CreateJobRequest, context: CallContext
) -> job_pb2.CreateJobResponse:
    """Behaves like JobService.CreateJob, but sends the request twice in bulk. Both copies must yield the same job."""
    bulk = job_pb2.BulkCreateJobsRequest(requests=[request, request])
    first, second = (await jobs.BulkCreateJobs(bulk, context)).outcomes  # type: ignore[arg-type]
    if first.HasField("error"):
        raise _error_of(first.error)
    if second.HasField("created") and second.created.job.id != first.created.job.id:
        raise Violation(f"one request created the jobs {first.created.job.id} and {second.created.job.id}")
    return first.created


async def change_key(service: DedupService, request: Any, context: Any) -> Any:
    """Behaves like the Claim or Complete RPC, but sends every second request through BulkChangeKeys."""
    is_claim = isinstance(request, dedup_pb2.ClaimRequest)
    if zlib.crc32(request.SerializeToString()) % 2:
        return await (service.Claim(request, context) if is_claim else service.Complete(request, context))
    bulk = dedup_pb2.BulkChangeKeysRequest()
    (bulk.claims if is_claim else bulk.completions).extend([request, request])
    first, _ = (await service.BulkChangeKeys(bulk, context)).outcomes
    if first.HasField("error"):
        raise _error_of(first.error)
    return first.claim if is_claim else first.completion


def _error_of(refusal: job_pb2.CreateError) -> RaftschedError:
    """Converts the error of a bulk item to the exception that the single-item RPC would raise."""
    info, bad = error_details_pb2.ErrorInfo(), error_details_pb2.BadRequest()
    for detail in refusal.details:
        detail.Unpack(info)
        detail.Unpack(bad)
    kind = next(kind for kind in _kinds(RaftschedError) if kind.reason == info.reason)
    metadata: dict[str, Any] = dict(info.metadata)
    return kind(refusal.message, field=bad.field_violations[0].field if bad.field_violations else "", **metadata)


def _kinds(kind: type[RaftschedError]) -> Iterator[type[RaftschedError]]:
    yield kind
    for other in kind.__subclasses__():
        yield from _kinds(other)
