"""Client methods that register jobs, singly or in batches."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial
from time import monotonic
from types import TracebackType
from typing import Any, NamedTuple, Self

from raftsched.client.attempt import current
from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import RaftschedError
from raftsched.client.messages import convert
from raftsched.client.messages.batches import Batcher
from raftsched.client.messages.fields import counted_from, within
from raftsched.client.messages.task_payloads import RetrySource, retry_source_of
from raftsched.client.transport import blocking, request_ids
from raftsched.client.transport.busy_loop import second_try
from raftsched.client.transport.creates import create_or_repeat
from raftsched.client.types.policies import IfRunning, IfRunningChoice, IfWaiting, IfWaitingChoice
from raftsched.client.types.schedules import CalendarUse, FoldPolicy, GapPolicy
from raftsched.client.types.values import (
    CatchUpPolicy,
    DependencyRule,
    JitterMode,
    Job,
    JobHandle,
    JobSpec,
    OverlapPolicy,
    Retention,
    RetryPolicy,
)
from raftsched.v1 import job_pb2

# While `create_many` reads specs, it yields to the event loop at this interval.
_YIELD_INTERVAL_S = 0.001
# A request passes through several tasks before it is sent. It gets this many turns of the event loop at once, because
# the cluster would otherwise idle for one interval at each.
_TURNS_TO_SEND = 8


class CreateCalls(ClientPart):
    """The job creation methods of Client."""

    async def create(
        self,
        handler: str,
        *,
        run_at: datetime | None = None,
        delay: timedelta | float | None = None,
        cron: str | None = None,
        time_zone: str = "",
        every: timedelta | float | None = None,
        start: datetime | timedelta | float | None = None,
        end: datetime | timedelta | float | None = None,
        more_crons: Sequence[str] = (),
        exclude: Sequence[str] = (),
        gap: GapPolicy = GapPolicy.UNSPECIFIED,
        fold: FoldPolicy = FoldPolicy.UNSPECIFIED,
        calendars: Sequence[CalendarUse | str] = (),
        depends_on: Sequence[int | str | JobHandle] = (),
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
        run_timeout: timedelta | float | None = None,
        overlap: OverlapPolicy = OverlapPolicy.UNSPECIFIED,
        catch_up: CatchUpPolicy = CatchUpPolicy.UNSPECIFIED,
        jitter: timedelta | float | None = None,
        pause_after_failures: int = 0,
        concurrency_key: str = "",
        concurrency_limit: int = 0,
        concurrency_rate_per_s: float = 0.0,
        overlap_limit: int = 0,
        catch_up_window: timedelta | float | None = None,
        catch_up_limit: int = 0,
        catch_up_interval: timedelta | float | None = None,
        max_runs: int = 0,
        start_deadline: timedelta | float | None = None,
        retention: Retention | None = None,
        jitter_mode: JitterMode = JitterMode.UNSPECIFIED,
        key: str | None = None,
        if_waiting: IfWaitingChoice = IfWaiting.UNSPECIFIED,
        if_running: IfRunningChoice = IfRunning.UNSPECIFIED,
        max_delay: timedelta | float | None = None,
        at_most_once: bool = False,
        at_most_once_grace: timedelta | float | None = None,
        fifo: bool = False,
        request_id: str | None = None,
    ) -> Job:
        """Registers one job. When this returns, the job is on the disks of a quorum.

        `create("mail.send")` runs the job now, and adding `delay=timedelta(hours=1)` runs it an hour later. JobSpec
        explains every argument and its default, except `request_id`; see `help(JobSpec)`.

        `request_id` makes the call safe to repeat. The same id with the same arguments returns the same job, with
        `existed` set. With other arguments it raises IdempotencyConflict. By default each call registers a new job.

        With a `key`, the call may return an earlier job with that key instead, with `merged` set.

        Raises InvalidField, NameTaken, and DisksNearlyFull while the nodes lack the disk space for new jobs.
        """
        # All other arguments are the fields of JobSpec.
        fields = {**locals(), "labels": labels or {}}
        del fields["self"], fields["request_id"]
        return await self.create_spec(JobSpec(**fields), request_id=request_id)

    async def create_spec(self, spec: JobSpec, *, request_id: str | None = None) -> Job:
        """Registers the job that `spec` defines, like `create`."""
        with within("job"):
            job = convert.job_message(spec, self.namespace)
        current.note_send(spec.handler, request_id)
        request = job_pb2.CreateJobRequest(job=job, request_id=self._request_id(request_id))
        response = await create_or_repeat(self, self._create, request, [retry_source_of(spec.payload)])
        request_ids.succeeded(request.request_id)
        return convert.job_value(response.job, existed=response.existed, merged=response.merged)

    async def create_many(self, specs: Iterable[JobSpec], *, request_id: str | None = None) -> Sequence[int]:
        """Registers many jobs, and returns their ids in the same order.

        The jobs are sent in batches of up to 10,000, with up to 2,000 different keys, and each batch is atomic. The
        next batch is read from `specs` while the cluster stores the previous one. A spec that is merged by its `key`
        gets the id of the job that does its work.

        If a batch is rejected, the index in the error's `field` refers to the whole of `specs`, and its `created_ids`
        holds the jobs of the earlier batches. Repeat the call with the same specs and `request_id` to register only the
        missing jobs.
        """
        yield_at_s = 0.0
        with BatchSender(self, request_id) as sender:
            try:
                for spec in specs:
                    if full := sender.add(spec):
                        await sender.send(full)
                    if monotonic() > yield_at_s:
                        await blocking.sleep(0)
                        yield_at_s = monotonic() + _YIELD_INTERVAL_S
            except Exception:
                await sender.wait()
                raise
            await sender.send(sender.batcher.batch)
            return await sender.wait()


class _Sent(NamedTuple):
    batch: job_pb2.BatchCreateJobsRequest
    call: asyncio.Task[None]
    time_s: float


class BatchSender:
    """Sends the batches of one `create_many` call.

    Only one batch is in flight, so none is sent after a rejected one.
    """

    def __init__(self, client: ClientPart, request_id: str | None) -> None:
        self._client = client
        self._key = client._request_id(request_id)
        self._ids: list[int] = []
        self.batcher = Batcher(client.namespace)
        # Where the retry policy of each job comes from. It stays empty if no other call can have this request id.
        self._retry_sources: list[RetrySource] = []
        self._may_be_repeat = request_id is not None
        self._batches = 0
        self._in_flight: _Sent | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Adds the ids created so far to an error, and cancels a batch that is still in flight.

        Any thread may call it.
        """
        (request_ids.succeeded if error is None and self._ids else request_ids.keep)(self._key)
        if isinstance(error, RaftschedError):
            error.created_ids = tuple(self._ids)
            error.request_id = self._key
        if (sent := self._in_flight) is not None:
            # If the loop is closed, all its tasks have already finished.
            with suppress(RuntimeError):
                sent.call.get_loop().call_soon_threadsafe(sent.call.cancel)

    def add(self, spec: JobSpec) -> job_pb2.BatchCreateJobsRequest | None:
        """Works like `Batcher.add`."""
        full = self.batcher.add(spec)
        if self._may_be_repeat:
            self._retry_sources.append(retry_source_of(spec.payload))
        return full

    async def send(self, batch: job_pb2.BatchCreateJobsRequest) -> None:
        """Waits for the previous batch, and starts this one. Without an event loop, it also waits for this one."""
        await self.wait()
        if batch.jobs:
            current.note_send(batch.jobs[0].handler, self._key if self._may_be_repeat else None)
            batch.request_id = f"{self._key}/{self._batches}"
            self._batches += 1
            if blocking.is_active():
                await self._create(batch)
            else:
                self._in_flight = _Sent(batch, asyncio.create_task(self._create(batch)), monotonic())
                for _ in range(_TURNS_TO_SEND):
                    await asyncio.sleep(0)

    async def wait(self) -> list[int]:
        """Waits for the batch in flight, and returns the ids of all jobs so far. Raises that batch's error."""
        sent, self._in_flight = self._in_flight, None
        if sent is not None:
            # A slow `specs` iterator may have blocked the event loop until the call timed out. That is not the
            # cluster's fault, so the batch gets one more try.
            was_blocked = monotonic() - sent.time_s > self._client._timeout_s / 2
            try:
                await sent.call
            except RaftschedError as error:
                if not (was_blocked and error.retryable):
                    raise
                await second_try(partial(self._create, sent.batch), error)
        return self._ids

    async def _create(self, batch: job_pb2.BatchCreateJobsRequest) -> None:
        call = partial(self._client._mutate, lambda stubs: stubs.jobs.BatchCreateJobs)
        sources = self._retry_sources[len(self._ids) : len(self._ids) + len(batch.jobs)]
        with counted_from(len(self._ids)):
            self._ids += (await create_or_repeat(self._client, call, batch, sources)).job_ids
