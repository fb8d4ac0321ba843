"""Describes a job that has been removed, in the response to a repeated request."""

from raftsched.model.errors import JobNotFound
from raftsched.store.environment import View
from raftsched.store.records import tombstones
from raftsched.v1 import job_pb2


def removed_job(view: View, job_id: int) -> job_pb2.Job:
    """Returns what is still known. Unless the job has a tombstone, that is only its id."""
    if (found := tombstones.find(view, tombstones.JOB, job_id)) is None:
        return job_pb2.Job(id=job_id)
    return job_pb2.Job(id=job_id, namespace=found.namespace, handler=found.handler, state=job_pb2.JOB_STATE_SUCCEEDED)


def removed_success(view: View, job_id: int) -> job_pb2.Job:
    """Like `removed_job`, but raises JobNotFound for a job without a tombstone."""
    if not (job := removed_job(view, job_id)).state:
        raise JobNotFound(job_id=str(job_id))
    return job
