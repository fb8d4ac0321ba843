"""JobService: creates, reads, lists and cancels jobs, and previews schedules.

BatchCreateJobs creates many jobs atomically, under one request id. CreateJob creates one, and BulkCreateJobs and
SendJobs carry many such requests; `creator.py` does the work. Existing jobs are changed in `lifecycle.py`, and
named schedules in `api/named_schedules/`.
"""

import asyncio
import copy
from collections import Counter
from collections.abc import Callable, Sequence
from time import monotonic

from raftsched.api.access.guard import call_of
from raftsched.api.access.key_scope import allowed_queues, jobs_to_cancel
from raftsched.api.access.required_roles import SEND_JOBS
from raftsched.api.calls.errors import outcome_error
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.interceptor import log_refusal
from raftsched.api.calls.outcomes import Outcome, serialize_outcomes
from raftsched.api.calls.request_ids import key_of, once
from raftsched.api.calls.trace_context import joined_trace
from raftsched.api.calls.unknown_fields import refuse_own_unknown_fields
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.creator import Creator
from raftsched.api.jobs.lifecycle import JobLifecycle, require_job
from raftsched.api.jobs.listing import JobListing
from raftsched.api.jobs.messages import counts_message, job_message, listed_job
from raftsched.api.jobs.names import checked_name, id_of, resolve_job
from raftsched.api.jobs.send_batches import Send
from raftsched.api.jobs.shielded_tasks import DROP_TIMEOUT_S, ShieldedTasks
from raftsched.api.named_schedules.service import NamedSchedules
from raftsched.api.schedules.preview import DEFAULT_TICKS, MAX_MARK_DAYS, MAX_TICKS, preview_new
from raftsched.api.schedules.recurrence import calendars_for, uses_calendars
from raftsched.inputs.job_keys import cancel_command
from raftsched.inputs.validate import check_id, check_namespace, check_request_id, timestamp_ms
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import (
    InvalidField,
    JobNotFound,
    JobRunning,
    RaftschedError,
)
from raftsched.model.limits import BATCH_MAX_JOBS, BULK_MAX_REQUESTS
from raftsched.state.queries.children import counts_of
from raftsched.state.queries.jobs import DEFAULT_NAME, ListedJob, WholeJob, get_listed_job, get_whole_job
from raftsched.state.queries.pending_replays import awaits_replay
from raftsched.state.queries.wait_reasons import job_wait_reason
from raftsched.state.results import CancelNeedsWorker, JobsCancelled
from raftsched.state.rules.requests import idempotency_keys
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs import predecessors
from raftsched.store.records import tombstones
from raftsched.v1 import job_pb2, job_pb2_grpc

_BULK_METHOD = "/raftsched.v1.JobService/BulkCreateJobs"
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
        self._creator = Creator(gate, wall_ms)
        self._schedules = NamedSchedules(gate, wall_ms)

    async def CreateJob(self, request: job_pb2.CreateJobRequest, context: RpcContext) -> job_pb2.CreateJobResponse:
        (response,) = await self._creator.create_each([Send(request)], context)
        if isinstance(response, RaftschedError):
            # The callers of one round may share an error.
            raise copy.copy(response)
        return job_pb2.CreateJobResponse.FromString(response)

    async def BulkCreateJobs(
        self, request: job_pb2.BulkCreateJobsRequest, context: RpcContext
    ) -> job_pb2.BulkCreateJobsResponse:
        refuse_own_unknown_fields(request)
        _check_count(request.requests, "requests")
        began_s = monotonic()
        responses = await self._creator.create_each([Send(one) for one in request.requests], context)
        outcomes = [
            one if isinstance(one, bytes) else _refusal(one, context, _BULK_METHOD, began_s) for one in responses
        ]
        return job_pb2.BulkCreateJobsResponse.FromString(serialize_outcomes(outcomes))

    async def SendJobs(self, request: job_pb2.SendJobsRequest, context: RpcContext) -> list[Outcome]:  # type: ignore[override]
        """Handles one message of the stream; see api/calls/send_streams.py."""
        refuse_own_unknown_fields(request)
        _check_count(sends := request.sends[:], "sends")
        began_s, call = monotonic(), call_of(context)
        outcomes: list[Outcome] = [b""] * len(sends)
        # By their position.
        admitted: dict[int, Send] = {}
        changes: dict[int, job_pb2.ChangeSchedulesRequest] = {}
        for at, send in enumerate(sends):
            is_change = send.HasField("change_schedules")
            try:
                refuse_own_unknown_fields(send)
                if is_change and send.HasField("request"):
                    raise InvalidField("excludes request; set only one of them", field="change_schedules")
                if call is not None:
                    await call.guard.admit_part(call, send.change_schedules if is_change else send.request)
            except RaftschedError as error:
                outcomes[at] = _refusal(error, context, SEND_JOBS, began_s)
                continue
            if is_change:
                changes[at] = send.change_schedules
            else:
                trace = send.traceparent and joined_trace(send.traceparent, send.tracestate)
                admitted[at] = Send(send.request, trace, send.id_only)
        if admitted:
            for at, one in zip(admitted, await self._creator.create_each([*admitted.values()], context), strict=True):
                outcomes[at] = one if isinstance(one, bytes) else _refusal(one, context, SEND_JOBS, began_s)
        if changes:
            parts = [self._change_part(one, context, began_s) for one in changes.values()]
            changed = await asyncio.gather(*parts) if len(parts) > 1 else [await parts[0]]
            for at, outcome in zip(changes, changed, strict=True):
                outcomes[at] = outcome
        return outcomes

    async def _change_part(
        self, request: job_pb2.ChangeSchedulesRequest, context: RpcContext, began_s: float
    ) -> job_pb2.CreateOutcome:
        try:
            return job_pb2.CreateOutcome(changed_schedules=await self._schedules.change(request, context))
        except RaftschedError as error:
            return _refusal(error, context, SEND_JOBS, began_s)

    async def ChangeSchedules(
        self, request: job_pb2.ChangeSchedulesRequest, context: RpcContext
    ) -> job_pb2.ChangeSchedulesResponse:
        return await self._schedules.change(request, context)

    async def ListSchedules(
        self, request: job_pb2.ListSchedulesRequest, context: RpcContext
    ) -> job_pb2.ListSchedulesResponse:
        return await self._schedules.list(request, context)

    async def RefreshSchedules(
        self, request: job_pb2.RefreshSchedulesRequest, context: RpcContext
    ) -> job_pb2.RefreshSchedulesResponse:
        return await self._schedules.refresh(request, context)

    async def CheckSchedules(
        self, request: job_pb2.CheckSchedulesRequest, context: RpcContext
    ) -> job_pb2.CheckSchedulesResponse:
        return await self._schedules.check(request, context)

    async def BatchCreateJobs(
        self, request: job_pb2.BatchCreateJobsRequest, context: RpcContext
    ) -> job_pb2.BatchCreateJobsResponse:
        if not request.jobs:
            raise InvalidField("At least one job is required.", field="jobs")
        if len(request.jobs) > BATCH_MAX_JOBS:
            raise InvalidField(f"At most {BATCH_MAX_JOBS:,} jobs at once.", field="jobs", limit=str(BATCH_MAX_JOBS))
        created = await self._creator.create_all(request, context)
        return job_pb2.BatchCreateJobsResponse(
            job_ids=created.job_ids, existed=created.existed, merged=created.merged, index=self._gate.response_index
        )

    async def GetJob(self, request: job_pb2.GetJobRequest, context: RpcContext) -> job_pb2.GetJobResponse:
        key = request.WhichOneof("key")
        if key is None:
            raise InvalidField("An id or a name is required.", field="id")
        if key == "id":
            check_id(request.id)
        elif key == "name":
            checked_name(request.name, "name")
        else:
            check_namespace(request.created_by.namespace or DEFAULT_NAME, "created_by.namespace")
            check_request_id(request.created_by.request_id, "created_by.request_id")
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
        if request.mark_days > MAX_MARK_DAYS:
            problem = f"{request.mark_days:,} is more than {MAX_MARK_DAYS}"
            raise InvalidField(problem, field="mark_days", limit=str(MAX_MARK_DAYS))
        after_ms = timestamp_ms(request.after, "after") if request.HasField("after") else self._wall_ms()
        await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=uses_calendars([request.job])), context)

        def read_view() -> job_pb2.PreviewScheduleResponse:
            with calendars_for([request.job], self._core.store) as find:
                return preview_new(request.job, after_ms, request.count or DEFAULT_TICKS, find, request.mark_days)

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
        return job_pb2.CancelJobResponse(job=listed_job(job), index=self._gate.response_index)

    async def CancelJobsByKey(
        self, request: job_pb2.CancelJobsByKeyRequest, context: RpcContext
    ) -> job_pb2.CancelJobsByKeyResponse:
        await self._gate.wait_for_level(context)
        command = cancel_command(request, key_of(request), self._gate.level)
        command.cancel_jobs_by_key.queues.extend(await allowed_queues(self._gate, context, [request]))
        if request.dry_run:
            read = job_pb2.ReadOptions(linearizable=True)
            found = await self._gate.read(lambda view: jobs_to_cancel(view, command.cancel_jobs_by_key), read, context)
            return job_pb2.CancelJobsByKeyResponse(job_ids=found, index=self._gate.response_index)
        cancelled = await self._gate.submit(command, context)
        assert isinstance(cancelled, JobsCancelled)
        return job_pb2.CancelJobsByKeyResponse(job_ids=cancelled.job_ids, index=self._gate.response_index)

    async def _cancel(self, command: command_pb2.Command, context: RpcContext) -> ListedJob:
        """Cancels a job, and returns it afterwards. Raises JobRunning if a handler may have started.

        For each leased execution, this asks the worker to drop it without running it, and then submits the command
        again.
        """
        job_id = command.cancel_job.job
        leases: Counter[int] = Counter()
        while True:
            result, job = await self._gate.submit_and_read(
                command, lambda view, _: get_listed_job(view, job_id), context, at_least_s=DROP_TIMEOUT_S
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


def _check_count(requests: Sequence[object], field: str) -> None:
    if not requests:
        raise InvalidField("At least one request is required.", field=field)
    if len(requests) > BULK_MAX_REQUESTS:
        raise InvalidField(
            f"At most {BULK_MAX_REQUESTS:,} requests at once.", field=field, limit=str(BULK_MAX_REQUESTS)
        )


def _refusal(error: RaftschedError, context: RpcContext, method: str, began_s: float) -> job_pb2.CreateOutcome:
    """Writes an error to the access log, and returns its outcome."""
    log_refusal(context, method, began_s, error)
    return job_pb2.CreateOutcome(error=outcome_error(error))


def _look_up(view: View, request: job_pb2.GetJobRequest) -> WholeJob:
    if request.HasField("created_by"):
        namespace, request_id = request.created_by.namespace or DEFAULT_NAME, request.created_by.request_id
        if not (job_id := idempotency_keys.first_job(view, namespace, request_id)):
            raise JobNotFound(request_id=request_id)
    else:
        job_id = request.id or id_of(view, request.name.namespace, request.name.name)
    if (record := get_whole_job(view, job_id)) is None:
        raise tombstones.job_not_found(view, job_id)
    return record
