"""The client's calls that register jobs."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from functools import partial
from types import TracebackType
from typing import Any, Self

from raftsched.client import convert
from raftsched.client.delays import create_on_any_release
from raftsched.client.errors import RaftschedError
from raftsched.client.fields import counted_from, within
from raftsched.client.part import ClientPart
from raftsched.client.schedules import CalendarUse, FoldPolicy, GapPolicy
from raftsched.client.values import (
    CatchUpPolicy,
    DependencyRule,
    JitterMode,
    Job,
    JobSpec,
    OverlapPolicy,
    Retention,
    RetryPolicy,
)
from raftsched.v1 import job_pb2

# What one BatchCreateJobs takes; see job.proto.
BATCH_JOBS = 10_000
# Kept below gRPC's default message limit of 4 MiB, so that any node takes it.
BATCH_BYTES = 3 * 1024 * 1024


class CreateCalls(ClientPart):
    """A part of Client."""

    async def create(
        self,
        handler: str,
        *,
        run_at: datetime | None = None,
        delay: timedelta | float | None = None,
        cron: str | None = None,
        time_zone: str = "",
        every: timedelta | None = None,
        start: datetime | timedelta | None = None,
        end: datetime | timedelta | None = None,
        more_crons: Sequence[str] = (),
        exclude: Sequence[str] = (),
        gap: GapPolicy = GapPolicy.UNSPECIFIED,
        fold: FoldPolicy = FoldPolicy.UNSPECIFIED,
        calendars: Sequence[CalendarUse | str] = (),
        depends_on: Sequence[int | str] = (),
        rule: DependencyRule = DependencyRule.UNSPECIFIED,
        payload: Any = None,
        content_type: str = "",
        namespace: str = "",
        name: str | None = None,
        queue: str = "",
        priority: int = 0,
        tenant: str = "",
        labels: Mapping[str, str] | None = None,
        retry: RetryPolicy | None = None,
        run_timeout: timedelta | None = None,
        overlap: OverlapPolicy = OverlapPolicy.UNSPECIFIED,
        catch_up: CatchUpPolicy = CatchUpPolicy.UNSPECIFIED,
        jitter: timedelta | None = None,
        pause_after_failures: int = 0,
        concurrency_key: str = "",
        concurrency_limit: int = 0,
        overlap_limit: int = 0,
        catch_up_window: timedelta | None = None,
        catch_up_limit: int = 0,
        catch_up_interval: timedelta | None = None,
        max_runs: int = 0,
        start_deadline: timedelta | None = None,
        retention: Retention | None = None,
        jitter_mode: JitterMode = JitterMode.UNSPECIFIED,
        request_id: str | None = None,
    ) -> Job:
        """Registers one job, which is on a quorum's disks when this returns.

        `create("mail.send")` runs the job now, and `delay=timedelta(hours=1)` an hour later. `help(JobSpec)` explains
        every argument and its default, apart from `request_id`.

        `request_id` makes the call safe to repeat. The same id with the same arguments returns the same job, with
        `existed` set. With other arguments it raises IdempotencyConflict. By default each call registers a new job.

        Raises InvalidField, NameTaken, and DisksNearlyFull until somebody makes room for new jobs.
        """
        # All other arguments are the fields of JobSpec.
        fields = {**locals(), "labels": labels or {}}
        del fields["self"], fields["request_id"]
        return await self.create_spec(JobSpec(**fields), request_id=request_id)

    async def create_spec(self, spec: JobSpec, *, request_id: str | None = None) -> Job:
        """Registers one job; as create."""
        with within("job"):
            job = convert.job_message(spec, self.namespace)
        request = job_pb2.CreateJobRequest(job=job, request_id=convert.request_id(request_id))
        answer: job_pb2.CreateJobResponse = await create_on_any_release(self, self._create, request)
        return convert.job_value(answer.job, existed=answer.existed)

    async def create_many(self, specs: Iterable[JobSpec], *, request_id: str | None = None) -> Sequence[int]:
        """Registers many jobs and returns their ids in the same order.

        The jobs go in batches of up to 10,000, each all or none. If a batch is refused, the error's `field` counts from
        the first spec, and its `created_ids` holds the jobs of earlier batches. Repeat the whole call with the same
        specs and `request_id` to register only the missing jobs.
        """
        with ManyCreated(self, request_id) as created:
            for batch in batches(specs, self.namespace):
                await created.add(batch)
        return created.ids


class ManyCreated:
    """What create_many has registered so far. An error that leaves the `with` tells of it: specs are looked at batch by
    batch, so that a bad one may turn up when others are registered."""

    def __init__(self, client: ClientPart, request_id: str | None) -> None:
        self.ids: list[int] = []
        self._client = client
        self._key = convert.request_id(request_id)
        self._batches = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if isinstance(error, RaftschedError):
            error.created_ids = tuple(self.ids)
            error.request_id = self._key

    async def add(self, jobs: Sequence[job_pb2.Job]) -> None:
        """Registers the next batch."""
        request = job_pb2.BatchCreateJobsRequest(jobs=jobs, request_id=f"{self._key}/{self._batches}")
        with counted_from(len(self.ids)):
            answer: job_pb2.BatchCreateJobsResponse = await create_on_any_release(
                self._client, partial(self._client._mutate, lambda stubs: stubs.jobs.BatchCreateJobs), request
            )
        self._batches += 1
        self.ids.extend(answer.job_ids)


def batches(specs: Iterable[JobSpec], namespace: str) -> Iterator[list[job_pb2.Job]]:
    """The specs as messages, as many at a time as one request takes. Raises InvalidField."""
    batch: list[job_pb2.Job] = []
    size = 0
    for number, spec in enumerate(specs):
        with within(f"jobs[{number}]"):
            job = convert.job_message(spec, namespace)
        # Eight bytes for the field's tag and length.
        job_bytes = job.ByteSize() + 8
        if batch and (len(batch) == BATCH_JOBS or size + job_bytes > BATCH_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(job)
        size += job_bytes
    if batch:
        yield batch
