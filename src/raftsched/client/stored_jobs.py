"""Serializes jobs for programs that store a job before they register it, such as the transactional outbox.

Every later release can read these bytes.
"""

import asyncio
from collections.abc import Sequence

from google.protobuf.message import DecodeError

from raftsched.client.async_client import Client
from raftsched.client.errors import InvalidField, RaftschedError
from raftsched.client.messages import convert
from raftsched.client.messages.task_payloads import attach_rules
from raftsched.client.sync import SyncClient
from raftsched.client.transport.delays import create_on_any_release
from raftsched.client.values import Job, JobSpec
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


def create_each(client: SyncClient, requests: Sequence[tuple[str, bytes]]) -> list[RaftschedError | None]:
    """Registers each (request id, job) pair concurrently. Returns each job's error, or None if it was registered."""

    async def create_all(calls: Client) -> list[RaftschedError | None]:
        return await asyncio.gather(*(_create(calls, *request) for request in requests))

    return client._run(create_all(client._client))


async def _create(client: Client, request_id: str, job: bytes) -> RaftschedError | None:
    try:
        request = job_pb2.CreateJobRequest(job=job_pb2.Job.FromString(job), request_id=request_id)
        await create_on_any_release(client, client._create, request)
    except DecodeError:
        return InvalidField("these bytes are not a job", field="job")
    except RaftschedError as error:
        return error
    return None
