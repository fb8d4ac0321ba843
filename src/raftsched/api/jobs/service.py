"""JobService: creates, reads, lists and cancels jobs, and previews schedules.

There are three ways to create jobs. CreateJob creates one. BatchCreateJobs creates many atomically, under one request
id. BulkCreateJobs carries many independent CreateJob requests, each with its own outcome. The methods that change an
existing job are in `lifecycle.py`.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from time import monotonic

from raftsched.api.access.key_scope import allowed_queues
from raftsched.api.calls.errors import outcome_error
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.interceptor import log_refusal
from raftsched.api.calls.level_wait import require_level
from raftsched.api.calls.request_ids import key_of, once
from raftsched.api.calls.unknown_fields import refuse_own_unknown_fields
from raftsched.api.calls.validate import check_id, timestamp_ms
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.convert import job_difference
from raftsched.api.jobs.create_batcher import CreateBatcher, create_each, read_created
from raftsched.api.jobs.creation import THREAD_FROM_JOBS, convert_request, creation_command, is_plain
from raftsched.api.jobs.equivalent_retries import describes_jobs
from raftsched.api.jobs.job_keys import batch_cost, cancel_command
from raftsched.api.jobs.lifecycle import JobLifecycle, require_job, single_job_field
from raftsched.api.jobs.listing import JobListing
from raftsched.api.jobs.messages import counts_message, job_message
from raftsched.api.jobs.names import checked_name, id_of, resolve_job, resolve_upstreams
from raftsched.api.jobs.shielded_tasks import DROP_TIMEOUT_S, ShieldedTasks
from raftsched.api.schedules.preview import DEFAULT_TICKS, MAX_TICKS, preview_new
from raftsched.api.schedules.recurrence import calendars_for, has_exclusions, no_calendar, uses_calendars
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import (
    IdempotencyConflict,
    InvalidField,
    JobNotFound,
    JobRunning,
    NodeTooOld,
    RaftschedError,
)
from raftsched.model.limits import BATCH_MAX_JOBS, BULK_MAX_REQUESTS
from raftsched.state.queries.children import counts_of
from raftsched.state.queries.jobs import JobRecord, get_job
from raftsched.state.queries.pending_replays import awaits_replay
from raftsched.state.queries.wait_reasons import job_wait_reason
from raftsched.state.results import CancelNeedsWorker, JobsCancelled, JobsCreated, KeyConflict, Rejected
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs import predecessors
from raftsched.v1 import job_pb2, job_pb2_grpc

_BULK_METHOD = "/raftsched.v1.JobService/BulkCreateJobs"
# BulkCreateJobs yields to the event loop after this many requests, which take a millisecond or two.
_BULK_YIELD_EVERY = 50
# How many times a cancel asks workers to drop the same execution. Once one worker has dropped it, it may be leased to
# another before the cancel is applied.
CANCEL_ROUNDS = 4


class JobService(JobLifecycle, job_pb2_grpc.JobServiceServicer):
    """The gRPC servicer for jobs. `wall_ms` is the clock that defines "now" in requests."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._core = gate.core
        self._wall_ms = wall_ms
        self._cancelling = ShieldedTasks()
        self._batcher = CreateBatcher(gate)

    async def CreateJob(self, request: job_pb2.CreateJobRequest, context: RpcContext) -> job_pb2.CreateJobResponse:
        if not request.HasField("job"):
            raise InvalidField("A job is required.", field="job")
        try:
            created, job = await self._create(request, [request.job], context)
        except RaftschedError as error:
            error.field = single_job_field(error.field)
            raise
        return self._created_response(created, job)

    async def BulkCreateJobs(
        self, request: job_pb2.BulkCreateJobsRequest, context: RpcContext
    ) -> job_pb2.BulkCreateJobsResponse:
        refuse_own_unknown_fields(request)
        if not request.requests:
            raise InvalidField("At least one request is required.", field="requests")
        if len(request.requests) > BULK_MAX_REQUESTS:
            raise InvalidField(
                f"At most {BULK_MAX_REQUESTS:,} requests at once.", field="requests", limit=str(BULK_MAX_REQUESTS)
            )
        began_s = monotonic()
        outcomes = await self._create_together(request.requests, context)
        others = [number for number in range(len(request.requests)) if number not in outcomes]
        calls = [self._create_alone(request.requests[number], context) for number in others]
        outcomes.update(zip(others, await asyncio.gather(*calls), strict=True))
        for response in outcomes.values():
            if isinstance(response, RaftschedError):
                log_refusal(context, _BULK_METHOD, began_s, response)
        return job_pb2.BulkCreateJobsResponse(outcomes=[_outcome(outcomes[number]) for number in range(len(outcomes))])

    async def BatchCreateJobs(
        self, request: job_pb2.BatchCreateJobsRequest, context: RpcContext
    ) -> job_pb2.BatchCreateJobsResponse:
        if not request.jobs:
            raise InvalidField("At least one job is required.", field="jobs")
        if len(request.jobs) > BATCH_MAX_JOBS:
            raise InvalidField(f"At most {BATCH_MAX_JOBS:,} jobs at once.", field="jobs", limit=str(BATCH_MAX_JOBS))
        created, _ = await self._create(request, request.jobs, context)
        return job_pb2.BatchCreateJobsResponse(
            job_ids=created.job_ids, existed=created.existed, merged=created.merged, index=self._gate.response_index
        )

    async def GetJob(self, request: job_pb2.GetJobRequest, context: RpcContext) -> job_pb2.GetJobResponse:
        key = request.WhichOneof("key")
        if key is None:
            raise InvalidField("An id or a name is required.", field="id")
        if key == "id":
            check_id(request.id)
        else:
            checked_name(request.name, "name")
        await self._gate.wait_readable(request.read, context)
        with self._core.store.read() as view:
            record = _look_up(view, request)
            job = job_message(record)
            job.wait_reason = job_wait_reason(view, self._core.machine.worker_groups_of, record)
            job.awaits_replay = awaits_replay(view, record)
            if counts := counts_of(view, record.row.last_execution):
                job.children.CopyFrom(counts_message(counts))
            if key == "name":
                job.earlier_ids.extend(predecessors.of_job(view, job.namespace, job.name, job.id))
            return job_pb2.GetJobResponse(job=job, index=view.state().applied_index)

    async def ListJobs(self, request: job_pb2.ListJobsRequest, context: RpcContext) -> job_pb2.ListJobsResponse:
        listing = JobListing(request)
        await self._gate.wait_readable(request.read, context)
        return await listing.fetch_page(self._core.store)

    async def PreviewSchedule(
        self, request: job_pb2.PreviewScheduleRequest, context: RpcContext
    ) -> job_pb2.PreviewScheduleResponse:
        if not request.HasField("job"):
            raise InvalidField("A job is required.", field="job")
        if request.count > MAX_TICKS:
            raise InvalidField(f"{request.count:,} is more than {MAX_TICKS:,}", field="count", limit=str(MAX_TICKS))
        after_ms = timestamp_ms(request.after, "after") if request.HasField("after") else self._wall_ms()
        await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=uses_calendars([request.job])), context)

        def read_view() -> job_pb2.PreviewScheduleResponse:
            with calendars_for([request.job], self._core.store) as find:
                return preview_new(request.job, after_ms, request.count or DEFAULT_TICKS, find)

        response = await asyncio.to_thread(read_view)
        response.index = self._core.machine.committed_index
        return response

    async def CancelJob(self, request: job_pb2.CancelJobRequest, context: RpcContext) -> job_pb2.CancelJobResponse:
        by_name = request.HasField("name")
        naming = await resolve_job(self._gate, request, "id", context)
        cancel = command_pb2.Command(
            cancel_job=command_pb2.CancelJob(job=request.id, by_name=by_name),
            once=once(request, "job", request.id),
            naming=naming,
        )
        job = await self._cancelling.run(self._cancel(cancel, context))
        return job_pb2.CancelJobResponse(job=job_message(job), index=self._gate.response_index)

    async def CancelJobsByKey(
        self, request: job_pb2.CancelJobsByKeyRequest, context: RpcContext
    ) -> job_pb2.CancelJobsByKeyResponse:
        command = cancel_command(request, key_of(request))
        await require_level(levels.LEVEL_4, self._gate, context)
        command.cancel_jobs_by_key.queues.extend(await allowed_queues(self._gate, context, [request]))
        cancelled = await self._gate.submit(command, context)
        assert isinstance(cancelled, JobsCancelled)
        return job_pb2.CancelJobsByKeyResponse(job_ids=cancelled.job_ids, index=self._gate.response_index)

    async def _create(
        self,
        request: job_pb2.CreateJobRequest | job_pb2.BatchCreateJobsRequest,
        jobs: Sequence[job_pb2.Job],
        context: RpcContext,
    ) -> tuple[JobsCreated, JobRecord | None]:
        """Creates the request's jobs. Returns the result and, for a single job, its record, unless it has been removed.

        Raises IdempotencyConflict, NameTaken, InvalidField, and the errors of `CoreGate.submit`.
        """
        naming = await resolve_upstreams(self._gate, request, jobs, context)
        convert = partial(convert_request, request, naming=naming, level=self._core.machine.level)
        command = await creation_command(self._gate, context, convert, jobs, request.request_id, self._wall_ms())
        await self._prepare_keys([command], jobs, context)
        if batch := isinstance(request, job_pb2.BatchCreateJobsRequest):
            ops = batch_cost(command.create_jobs, jobs)
            result, found_then = await self._gate.submit(command, context, ops=ops), None
        else:
            result, found_then = await self._batcher.submit(command, context)
        if isinstance(result, KeyConflict):
            await self._gate.wait_readable(job_pb2.ReadOptions(), context)
            if repeated := await asyncio.to_thread(self._repeated, jobs, result):
                return repeated
            raise await self._conflict(jobs, result, batch=batch)
        assert isinstance(result, JobsCreated)
        return result, found_then

    async def _prepare_keys(
        self, commands: Iterable[command_pb2.Command], jobs: Iterable[job_pb2.Job], context: RpcContext
    ) -> None:
        """If any of the commands has job keys, waits for their level, and restricts them to the caller's queues."""
        if keyed := [one.create_jobs.job_keys for one in commands if one.create_jobs.HasField("job_keys")]:
            # If the level stays too low, the gate refuses only the commands with keys.
            with suppress(NodeTooOld):
                await require_level(levels.LEVEL_4, self._gate, context)
            if queues := await allowed_queues(self._gate, context, jobs):
                for policy in (policy for one in keyed for policy in one.policies):
                    policy.queues.extend(queues)

    def _repeated(
        self, jobs: Sequence[job_pb2.Job], conflict: KeyConflict
    ) -> tuple[JobsCreated, JobRecord | None] | None:
        """Returns the original result if the request reuses a request id and describes the jobs that the id created.

        Such a retry may differ in form, for example by giving `run_at` in place of `delay`. Returns None for different
        jobs.
        """
        created = JobsCreated(conflict.job_ids, existed=True)
        with self._core.store.read() as view:
            return (created, read_created(view, created)) if describes_jobs(view, jobs, conflict.job_ids) else None

    def _created_response(self, created: JobsCreated, job: JobRecord | None) -> job_pb2.CreateJobResponse:
        if job is None:
            raise JobNotFound(
                "The job of this request was created, and has been removed since.", job_id=str(created.job_ids[0])
            )
        return job_pb2.CreateJobResponse(
            job=job_message(job), existed=created.existed, merged=any(created.merged), index=self._gate.response_index
        )

    async def _create_together(
        self, requests: Sequence[job_pb2.CreateJobRequest], context: RpcContext
    ) -> dict[int, job_pb2.CreateJobResponse | RaftschedError]:
        """Submits the requests of a BulkCreateJobs call together, and returns their outcomes by position.

        A request is missing from the result if the caller must handle it like a separate CreateJob call:

        * Its schedule has exclusions or calendars, or it gives upstreams by name.
        * It is invalid now, but may be a retry of a request that was valid.
        * Its request id was used before, by a request that was not identical.
        * It is a retry, and its job has been removed since.
        """
        now_ms = self._wall_ms()
        commands: dict[int, command_pb2.Command] = {}
        for number, request in enumerate(requests):
            await _yield_periodically(number)
            if request.HasField("job") and not has_exclusions([request.job]):
                with suppress(RaftschedError):
                    commands[number] = convert_request(request, now_ms, no_calendar)
        await self._prepare_keys(commands.values(), (requests[number].job for number in commands), context)
        refusals = zip([*commands], await self._gate.refusals([*commands.values()], context), strict=True)
        outcomes: dict[int, job_pb2.CreateJobResponse | RaftschedError] = {
            number: refusal for number, refusal in refusals if refusal is not None
        }
        for number in outcomes:
            del commands[number]
        plain = {number: command for number, command in commands.items() if is_plain(command)}
        others = {number: command for number, command in commands.items() if number not in plain}
        together, singly = await asyncio.gather(
            create_each(self._gate, [*plain.values()], context),
            self._gate.submit_many([*others.values()], read_created, context),
        )
        if plain and not together:
            # Separate calls could overtake each other, and the order matters to creates with one job key.
            together = await self._gate.submit_many([*plain.values()], read_created, context)
        for number, (result, job) in (*zip(plain, together, strict=True), *zip(others, singly, strict=True)):
            await _yield_periodically(number)
            if isinstance(result, Rejected):
                result.error.field = single_job_field(result.error.field)
                outcomes[number] = result.error
            elif isinstance(result, JobsCreated) and job is not None:
                outcomes[number] = self._created_response(result, job)
        return outcomes

    async def _create_alone(
        self, request: job_pb2.CreateJobRequest, context: RpcContext
    ) -> job_pb2.CreateJobResponse | RaftschedError:
        try:
            return await self.CreateJob(request, context)
        except RaftschedError as error:
            return error

    async def _conflict(
        self, jobs: Sequence[job_pb2.Job], conflict: KeyConflict, *, batch: bool
    ) -> IdempotencyConflict:
        """Builds the error for a reused request id, naming the fields in which the request differs from the
        first one.
        """
        first_id = str(conflict.job_ids[0])
        if len(jobs) != len(conflict.job_ids):
            return IdempotencyConflict(
                f"That request_id was used for a request with {len(conflict.job_ids)} jobs; this one has {len(jobs)}.",
                field="request_id",
                first_job_id=first_id,
                differs="jobs",
            )
        difference = (
            await asyncio.to_thread(self._first_difference, jobs, conflict.job_ids)
            if len(jobs) >= THREAD_FROM_JOBS
            else self._first_difference(jobs, conflict.job_ids)
        )
        if difference is None:
            # The requests differ in a value that is not stored, such as the start of an interval.
            return IdempotencyConflict(field="request_id", first_job_id=first_id)
        number, names = difference
        where = ", ".join(names)
        return IdempotencyConflict(
            "That request_id was used before for a request that differs in"
            f" {f'jobs[{number}]: {where}' if batch else where}.",
            field="request_id",
            first_job_id=first_id,
            differs=where,
        )

    def _first_difference(
        self, jobs: Sequence[job_pb2.Job], first_ids: Sequence[int]
    ) -> tuple[int, Sequence[str]] | None:
        """Returns the position of the first job that differs from its stored job, with the differing
        fields, or None.
        """
        with self._core.store.read() as view:
            for number, (job, job_id) in enumerate(zip(jobs, first_ids, strict=True)):
                stored = get_job(view, job_id)
                # A job that has been removed cannot be compared.
                names = job_difference(job_message(stored), job) if stored is not None else ()
                if names:
                    return number, names
        return None

    async def _cancel(self, command: command_pb2.Command, context: RpcContext) -> JobRecord:
        """Cancels a job, and returns it afterwards. Raises JobRunning if a handler may have started.

        For each leased execution, this asks the worker to drop it without running it, and then submits the command
        again.
        """
        job_id = command.cancel_job.job
        leases: Counter[int] = Counter()
        while True:
            result, job = await self._gate.submit_and_read(
                command, lambda view, _: get_job(view, job_id), context, at_least_s=DROP_TIMEOUT_S
            )
            if not isinstance(result, CancelNeedsWorker):
                return require_job(job, job_id=str(job_id))
            leases[result.execution] += 1
            if leases[result.execution] > CANCEL_ROUNDS:
                raise JobRunning("The job's execution kept moving between workers; try again.")
            dropped = await self._core.ask_worker(result.session, result.execution, result.token, DROP_TIMEOUT_S)
            if not dropped:
                raise JobRunning(
                    "An execution of the job is running; it cannot be cancelled now."
                    if dropped is False
                    else "A worker has leased an execution of the job, and did not report in time if it started.",
                    execution_id=str(result.execution),
                )
            command.cancel_job.dropped.add(token=result.token, executions=keys.pack_id(result.execution))


async def _yield_periodically(number: int) -> None:
    """Yields to the event loop once every _BULK_YIELD_EVERY items.

    Call it with the position of each item in a long loop.
    """
    if number % _BULK_YIELD_EVERY == _BULK_YIELD_EVERY - 1:
        await asyncio.sleep(0)


def _outcome(response: job_pb2.CreateJobResponse | RaftschedError) -> job_pb2.CreateOutcome:
    if not isinstance(response, RaftschedError):
        return job_pb2.CreateOutcome(created=response)
    return job_pb2.CreateOutcome(error=outcome_error(response))


def _look_up(view: View, request: job_pb2.GetJobRequest) -> JobRecord:
    job_id = request.id or id_of(view, request.name.namespace, request.name.name)
    return require_job(get_job(view, job_id), job_id=str(job_id))
