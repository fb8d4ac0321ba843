"""Builds the BatchCreateJobs requests of `create_many`, and the pages of a spawn.

This is the fast path beside `convert.job_message`, and must produce the same messages. It converts each distinct
schedule and each distinct set of settings only once.
"""

import dataclasses
from collections.abc import Callable, Hashable
from functools import partial
from operator import attrgetter

from raftsched.client.errors import InvalidField
from raftsched.client.messages import convert
from raftsched.client.messages.convert_schedules import SCHEDULE_FIELDS, set_one_off, set_schedule
from raftsched.client.messages.fields import assign
from raftsched.client.values import JobSpec
from raftsched.v1 import job_pb2

# The maximum number of jobs, and of different job keys, in one BatchCreateJobs; see job.proto.
BATCH_JOBS = 10_000
BATCH_KEYS = 2_000
# This stays below gRPC's default message limit of 4 MiB, so that any node accepts the request.
BATCH_BYTES = 3 * 1024 * 1024
# The allowance for each job's protobuf tag and length prefix.
_FRAME_BYTES = 8
_MAX_CACHED_PARTS = 50_000

# These settings often differ from job to job, so they are set individually instead of being part of the cache key.
_PER_JOB_SETTINGS = ("tenant", "concurrency_key")
_NO_SETTINGS = ("name", "key", "payload", "labels", *_PER_JOB_SETTINGS, *SCHEDULE_FIELDS)
_setting_values = attrgetter(*(field.name for field in dataclasses.fields(JobSpec) if field.name not in _NO_SETTINGS))
_schedule_values = attrgetter(*(name for name in SCHEDULE_FIELDS if name not in ("run_at", "delay")))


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
        self._settings = _PartCache(partial(_set_common_settings, namespace=namespace))
        self._schedules = _PartCache(partial(set_schedule, is_needed=True))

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

    def _fill(self, job: job_pb2.Job, spec: JobSpec) -> None:
        # `datetime.fold`, which says whether a repeated local time is the first or the second, is part of the cache
        # key. Datetimes that differ only in it compare equal, but are an hour apart.
        folds = getattr(spec.start, "fold", 0), getattr(spec.end, "fold", 0)
        schedule = _schedule_values(spec), folds, spec.run_at is None, spec.delay is None
        settings = self._settings.of(_setting_values(spec), spec)[2]
        run_at, delay, when = self._schedules.of(schedule, spec)
        job.MergeFromString(settings + when)
        if spec.run_at is not run_at or spec.delay is not delay:
            set_one_off(job, spec)
        if spec.tenant:
            assign(job, "tenant", spec.tenant)
        if spec.concurrency_key:
            assign(job, "concurrency_key", spec.concurrency_key)
        convert.set_per_job_fields(job, spec)


def _set_common_settings(job: job_pb2.Job, spec: JobSpec, namespace: str) -> None:
    convert.set_settings(job, spec, namespace)
    for name in _PER_JOB_SETTINGS:
        job.ClearField(name)


class _PartCache:
    """A cache of serialized partial Job messages.

    A *part* is either a job's schedule or its shared settings, and `fill` sets that part's fields from a spec.
    """

    def __init__(self, fill: Callable[[job_pb2.Job, JobSpec], None]) -> None:
        self._fill = fill
        self._known: dict[Hashable, tuple[object, object, bytes]] = {}

    def of(self, key: Hashable, spec: JobSpec) -> tuple[object, object, bytes]:
        """Returns `run_at` and `delay` of the first spec with this key, and that spec's serialized part.

        The key omits the values of these two, so the caller must set them again if its spec has other values.
        """
        try:
            return self._known[key]
        except KeyError:
            is_key = True
        except TypeError:
            # The key contains a list, which is unhashable and may have changed since the last spec, so skip the cache.
            is_key = False
        self._fill(job := job_pb2.Job(), spec)
        part = spec.run_at, spec.delay, job.SerializeToString()
        if is_key:
            if len(self._known) == _MAX_CACHED_PARTS:
                self._known.clear()
            self._known[key] = part
        return part
