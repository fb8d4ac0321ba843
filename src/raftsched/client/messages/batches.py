"""Builds the BatchCreateJobs requests of `create_many`, and the pages of a spawn."""

from collections.abc import Hashable

from raftsched.client.errors import InvalidField
from raftsched.client.messages import convert
from raftsched.client.types.values import JobSpec
from raftsched.v1 import job_pb2

# The maximum number of jobs, and of different job keys, in one BatchCreateJobs; see job.proto.
BATCH_JOBS = 10_000
BATCH_KEYS = 2_000
# This stays below gRPC's default message limit of 4 MiB, so that any node accepts the request.
BATCH_BYTES = 3 * 1024 * 1024
# The allowance for each job's protobuf tag and length prefix.
_FRAME_BYTES = 8


class Batcher:
    """Splits a stream of specs into requests. `batch` is the request that is being filled.

    Every release of the SDK must split the same specs into the same batches. Otherwise a call that is repeated with the
    same request_id after an upgrade would send different batches, and fail with an idempotency conflict.
    """

    def __init__(self, namespace: str, *, max_jobs: int = 0, max_bytes: int = 0) -> None:
        self._max_jobs, self._max_bytes = max_jobs or BATCH_JOBS, max_bytes or BATCH_BYTES
        self.batch = job_pb2.BatchCreateJobsRequest()
        self._jobs = self.batch.jobs
        self._size_bytes = 0
        self._specs = 0
        self._keys: set[Hashable] = set()
        self._fill = convert.JobEncoder(namespace).fill

    def add(self, spec: JobSpec) -> job_pb2.BatchCreateJobsRequest | None:
        """Adds a spec. If it starts a new batch, returns the previous, full batch. Raises InvalidField."""
        job = self._jobs.add()
        try:
            self._fill(job, spec)
        except InvalidField as error:
            error.field = f"jobs[{self._specs}].{error.field}"
            raise
        self._specs += 1
        job_bytes = job.ByteSize() + _FRAME_BYTES
        if key := spec.key and (spec.namespace, spec.handler, spec.key):
            self._keys.add(key)
        if not self._size_bytes or (
            len(self._jobs) <= self._max_jobs
            and self._size_bytes + job_bytes <= self._max_bytes
            and len(self._keys) <= BATCH_KEYS
        ):
            self._size_bytes += job_bytes
            return None
        full, self.batch = self.batch, job_pb2.BatchCreateJobsRequest(jobs=[job])
        del full.jobs[-1]
        self._jobs, self._size_bytes = self.batch.jobs, job_bytes
        self._keys = {key} if key else set()
        return full
