"""Serializes jobs for programs that store a job before they register it, such as the transactional outbox.

Every later release can read these bytes.
"""

from collections.abc import Sequence

from google.protobuf.message import DecodeError

from raftsched.client.calls.coalescing import Pending
from raftsched.client.calls.create_together import ScopedKey, create_together, scoped_key
from raftsched.client.errors import InvalidField, RaftschedError
from raftsched.client.internal.blocking_rpc import BlockingRpc
from raftsched.client.messages import convert
from raftsched.client.messages.task_payloads import attach_rules
from raftsched.client.sync import SyncClient
from raftsched.client.types.values import Job, JobSpec
from raftsched.v1 import job_pb2


def job_bytes(spec: JobSpec, namespace: str) -> bytes:
    """Returns the spec as a serialized job.proto Job. `namespace` is the default namespace. Raises InvalidField."""
    return attach_rules(convert.job_message(spec, namespace), spec.payload).SerializeToString()


def unregistered_job(job: bytes) -> Job:
    """Decodes the result of `job_bytes`. The returned job has no id and no state."""
    message = job_pb2.Job.FromString(job)
    # In a stored job this field has a task's rules for repeats; see messages/task_payloads.py.
    message.ClearField("wait_reason")
    return convert.job_value(message)


def stored_message(job: bytes) -> job_pb2.Job:
    """Parses the result of `job_bytes`, and tolerates bytes that are not a job."""
    message: job_pb2.Job = _creation("", job).request.job
    return message


def stored_key(job: bytes) -> ScopedKey | None:
    return scoped_key(stored_message(job))


def create_each(client: SyncClient, requests: Sequence[tuple[str, bytes]]) -> list[RaftschedError | None]:
    """Registers each (request id, job) pair. Returns each job's error, or None if it was registered."""
    creations = [_creation(*request) for request in requests]
    outage: RaftschedError | None = None
    try:
        BlockingRpc(client).run(lambda inner: create_together(inner, [one for one in creations if not one.is_final]))
    except RaftschedError as error:
        outage = error
    return [None if one.response is not None else one.error or outage for one in creations]


def _creation(request_id: str, job: bytes) -> Pending:
    try:
        return Pending(job_pb2.CreateJobRequest(request_id=request_id, job=job_pb2.Job.FromString(job)))
    except DecodeError:
        creation = Pending(job_pb2.CreateJobRequest(request_id=request_id))
        creation.fail(InvalidField("these bytes are not a job", field="job"))
        return creation
