"""Turns the specs of create_many into requests. The settings that specs share are converted once."""

import dataclasses
from collections.abc import Hashable
from operator import attrgetter

from raftsched.client.errors import InvalidField
from raftsched.client.messages import convert
from raftsched.client.messages.convert_schedules import set_one_off
from raftsched.client.values import JobSpec
from raftsched.v1 import job_pb2

# The most jobs of one BatchCreateJobs; see job.proto.
BATCH_JOBS = 10_000
# Kept below gRPC's default message limit of 4 MiB, so that any node takes it.
BATCH_BYTES = 3 * 1024 * 1024
# Room for a job's tag and length in the request.
_FRAME_BYTES = 8
_MOST_KINDS = 10_000

_OWN = ("name", "payload", "labels", "run_at", "delay")
_shared_values = attrgetter(*(field.name for field in dataclasses.fields(JobSpec) if field.name not in _OWN))


class Batcher:
    """Fills one request after another. Every release cuts batches at the same specs, so a repeated call matches."""

    def __init__(self, namespace: str) -> None:
        self.batch = job_pb2.BatchCreateJobsRequest()
        self._namespace = namespace
        self._jobs = self.batch.jobs
        self._size_bytes = 0
        self._specs = 0
        # The first spec of each kind, as its `run_at`, its `delay`, and its message without name, payload and labels.
        self._kinds: dict[Hashable, tuple[object, object, bytes]] = {}

    def add(self, spec: JobSpec) -> job_pb2.BatchCreateJobsRequest | None:
        """Returns the full batch if this spec begins a new one. Raises InvalidField."""
        job = self._jobs.add()
        try:
            self._fill(job, spec)
        except InvalidField as error:
            error.field = f"jobs[{self._specs}].{error.field}"
            raise
        self._specs += 1
        job_bytes = job.ByteSize() + _FRAME_BYTES
        if not self._size_bytes or (len(self._jobs) <= BATCH_JOBS and self._size_bytes + job_bytes <= BATCH_BYTES):
            self._size_bytes += job_bytes
            return None
        full, self.batch = self.batch, job_pb2.BatchCreateJobsRequest(jobs=[job])
        del full.jobs[-1]
        self._jobs, self._size_bytes = self.batch.jobs, job_bytes
        return full

    def _fill(self, job: job_pb2.Job, spec: JobSpec) -> None:
        # Datetimes that differ only in their fold are equal, though they may be an hour apart.
        folds = getattr(spec.start, "fold", 0), getattr(spec.end, "fold", 0)
        kind = _shared_values(spec), folds, spec.run_at is None, spec.delay is None
        try:
            known = self._kinds.get(kind)
        except TypeError:
            # A list cannot be a key, and may have changed since the last spec.
            convert.set_shared_parts(job, spec, self._namespace)
        else:
            if known is None:
                convert.set_shared_parts(job, spec, self._namespace)
                if len(self._kinds) == _MOST_KINDS:
                    self._kinds.clear()
                self._kinds[kind] = spec.run_at, spec.delay, job.SerializeToString()
            else:
                run_at, delay, shared = known
                job.MergeFromString(shared)
                if spec.run_at is not run_at or spec.delay is not delay:
                    set_one_off(job, spec)
        convert.set_own_parts(job, spec)
