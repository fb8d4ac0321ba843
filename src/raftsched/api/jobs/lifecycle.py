"""The JobService methods that change an existing job: pause, resume, update, reschedule, trigger and delete.

They form a mixin of `JobService` in `service.py`. Each method accepts the job by id or by name.
"""

import asyncio
from collections.abc import Callable

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of, once
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.messages import job_message, listed_job, timestamp
from raftsched.api.jobs.names import resolve_job
from raftsched.api.jobs.new_schedules import future_or_now_ms
from raftsched.api.jobs.old_runs import check_payload_change
from raftsched.api.jobs.removed import removed_success
from raftsched.api.jobs.update import check_identity_kept, update_command
from raftsched.api.ports import Core
from raftsched.api.schedules.recurrence import calendars_for, has_exclusions
from raftsched.api.schedules.tick_wait import wait_for_ticks
from raftsched.inputs.shell_payloads import refuse_hidden_form
from raftsched.inputs.validate import check_content_type, check_payload, check_request_id, check_text
from raftsched.internal.v1 import command_pb2
from raftsched.model import content_types, limits
from raftsched.model.errors import EtagMismatch, InvalidField, JobNotFound, RaftschedError
from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.state.queries.jobs import AnyJob, JobRecord, get_job, get_listed_job, get_whole_job
from raftsched.state.results import Triggered
from raftsched.state.rules.requests.request_ids import was_applied
from raftsched.store import keys
from raftsched.store.jobs.schedule_records import is_saved_by_name
from raftsched.store.records import tombstones
from raftsched.v1 import job_pb2

# An update is a read-modify-write. If the job changes in between, the update is repeated, up to this many times. A
# caller that passed the job's etag, to update only that version, gets an error instead.
UPDATE_ROUNDS = 20


class JobLifecycle:
    """A mixin of JobService, whose constructor sets the attributes below."""

    _gate: CoreGate
    _core: Core
    _wall_ms: Callable[[], int]

    async def PauseJob(self, request: job_pb2.PauseJobRequest, context: RpcContext) -> job_pb2.PauseJobResponse:
        naming = await resolve_job(self._gate, request, "id", context)
        check_text(request.note, limits.PAUSE_NOTE_MAX_LENGTH, "note")
        pause = command_pb2.PauseJob(job=request.id, note=request.note)
        command = command_pb2.Command(pause_job=pause, once=once(request, "job", request.id), naming=naming)
        job = await self._change(command, request.id, context)
        return job_pb2.PauseJobResponse(job=job, index=self._gate.response_index)

    async def ResumeJob(self, request: job_pb2.ResumeJobRequest, context: RpcContext) -> job_pb2.ResumeJobResponse:
        naming = await resolve_job(self._gate, request, "id", context)
        resume = command_pb2.ResumeJob(job=request.id)
        command = command_pb2.Command(resume_job=resume, once=once(request, "job", request.id), naming=naming)
        job = await self._change(command, request.id, context)
        return job_pb2.ResumeJobResponse(job=job, index=self._gate.response_index)

    async def UpdateJob(self, request: job_pb2.UpdateJobRequest, context: RpcContext) -> job_pb2.UpdateJobResponse:
        naming = await resolve_job(self._gate, request, "job.id", context)
        request_once = once(request, "job", request.job.id)
        for _ in range(UPDATE_ROUNDS):
            # The state must be at least as new as the state from which the caller read its etag, possibly on another
            # node.
            await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=True), context)
            with self._core.store.read() as view:
                is_repeated = request_once is not None and was_applied(view, request_once)
                if (record := get_whole_job(view, request.job.id)) is None:
                    if not is_repeated:
                        raise tombstones.job_not_found(view, request.job.id)
                    job = removed_success(view, request.job.id)
                    return job_pb2.UpdateJobResponse(job=job, index=self._gate.response_index)
                stored = job_message(record)
                if not is_repeated:
                    check_identity_kept(view, stored, request)
            if is_repeated:
                return job_pb2.UpdateJobResponse(job=listed_job(record), index=self._gate.response_index)
            update = await self._update(record, stored, request)
            if update is None and request_once is None:
                # The job already matches the request. This also covers a retry without a request id.
                return job_pb2.UpdateJobResponse(job=listed_job(record), index=self._gate.response_index)
            if update is None:
                # Nothing changes, but submit an empty update to record the request id. Otherwise a delayed duplicate of
                # this request could undo later changes.
                update = command_pb2.UpdateJob(job=stored.id, etag=stored.etag)
            elif request.etag and request.etag != stored.etag:
                raise EtagMismatch(field="etag", job_id=str(request.job.id))
            if update.changes_payload and record.row.last_execution:
                await asyncio.to_thread(self._check_payload_change, record)
            if update.changes_schedule:
                await wait_for_ticks(self._gate, [stored.id], self._wall_ms, context)
            command = command_pb2.Command(update_job=update, once=request_once, naming=naming)
            try:
                job = await self._change(command, request.job.id, context)
            except EtagMismatch:
                if request.etag:
                    raise
                continue
            return job_pb2.UpdateJobResponse(job=job, index=self._gate.response_index)
        raise EtagMismatch("other callers keep changing the job; try again", job_id=str(request.job.id))

    def _check_payload_change(self, record: JobRecord) -> None:
        with self._core.store.read() as view:
            check_payload_change(view, record)

    async def _update(
        self, record: JobRecord, stored: job_pb2.Job, request: job_pb2.UpdateJobRequest
    ) -> command_pb2.UpdateJob | None:
        """Builds the command for an update, or returns None if nothing changes.

        `stored` is the message of `record`. Runs on a thread if the schedule has calendars or exclusions, which can
        make computing ticks slow.
        """
        jobs = (stored, request.job)

        def make() -> command_pb2.UpdateJob | None:
            with self._core.store.read() as view:
                is_named = is_saved_by_name(view, keys.pack_id(stored.id), stored.namespace, stored.name)
            with calendars_for(jobs, self._core.store) as find:
                return update_command(
                    stored,
                    request,
                    self._wall_ms(),
                    find,
                    tick_ms=record.row.scheduled_for_ms,
                    level=self._gate.level,
                    is_named_schedule=is_named,
                    has_default_attempts=record.profile.has_default_attempts,
                )

        return await asyncio.to_thread(make) if has_exclusions(jobs) else make()

    async def RescheduleJob(
        self, request: job_pb2.RescheduleJobRequest, context: RpcContext
    ) -> job_pb2.RescheduleJobResponse:
        naming = await resolve_job(self._gate, request, "id", context)
        if not request.HasField("run_at"):
            raise InvalidField("unset; give a time", field="run_at")
        run_at_ms = future_or_now_ms(request.run_at, "run_at", self._wall_ms())
        reschedule = command_pb2.RescheduleJob(job=request.id, due_ms=run_at_ms)
        command = command_pb2.Command(reschedule_job=reschedule, once=once(request, "job", request.id), naming=naming)
        job = await self._change(command, request.id, context)
        return job_pb2.RescheduleJobResponse(job=job, index=self._gate.response_index)

    async def TriggerJob(self, request: job_pb2.TriggerJobRequest, context: RpcContext) -> job_pb2.TriggerJobResponse:
        naming = await resolve_job(self._gate, request, "id", context)
        if request.HasField("request_id"):
            check_request_id(request.request_id)
        check_payload(request.payload)
        if request.ignore_overlap and request.refuse_overlap:
            raise InvalidField("contradicts ignore_overlap; set only one of them", field="refuse_overlap")
        profile = await _profile_for_payload(self._gate, request, context)
        if profile is not None and profile.handler == SHELL_HANDLER:
            refuse_hidden_form(request.payload)
        trigger = command_pb2.TriggerJob(
            job=request.id,
            payload=request.payload if request.HasField("payload") else None,
            content_type=_trigger_content_type(request, profile),
            is_type_stated=bool(request.content_type),
            ignore_overlap=request.ignore_overlap,
            refuse_overlap=request.refuse_overlap,
            key=key_of(request),
        )
        triggered = await self._gate.submit(command_pb2.Command(trigger_job=trigger, naming=naming), context)
        assert isinstance(triggered, Triggered)
        return job_pb2.TriggerJobResponse(
            execution_id=triggered.execution,
            scheduled_for=timestamp(triggered.scheduled_for_ms),
            skipped=triggered.skipped,
            index=self._gate.response_index,
        )

    async def DeleteJob(self, request: job_pb2.DeleteJobRequest, context: RpcContext) -> job_pb2.DeleteJobResponse:
        by_name = request.HasField("name")
        naming = await resolve_job(self._gate, request, "id", context)
        delete = command_pb2.DeleteJob(job=request.id, by_name=by_name)
        await self._gate.submit(
            command_pb2.Command(delete_job=delete, once=once(request, "job", request.id), naming=naming), context
        )
        return job_pb2.DeleteJobResponse(index=self._gate.response_index)

    async def _change(self, command: command_pb2.Command, job_id: int, context: RpcContext) -> job_pb2.Job:
        """Submits a command, and returns the job as it is right after that command."""
        try:
            _, record = await self._gate.submit_and_read(command, lambda view, _: get_listed_job(view, job_id), context)
        except RaftschedError as error:
            error.field = single_job_field(error.field)
            raise
        if record is not None:
            return listed_job(record)
        with self._core.store.read() as view:
            return removed_success(view, job_id)


def require_job(record: AnyJob | None, **key: str) -> AnyJob:
    """Returns `record`. If it is None, raises JobNotFound with `key` as the error's metadata."""
    if record is None:
        raise JobNotFound(**key)
    return record


def single_job_field(field: str) -> str:
    """Rewrites "jobs[0]" to "job" in an error's field path. The state machine sees a single job as a batch of one."""
    return "job" + field.removeprefix("jobs[0]") if field.startswith("jobs[0]") else field


async def _profile_for_payload(
    gate: CoreGate, request: job_pb2.TriggerJobRequest, context: RpcContext
) -> command_pb2.Profile | None:
    """Returns the job's profile, if the job exists and the trigger supplies a payload. The job's id must be set."""
    if not request.HasField("payload"):
        return None
    job = await gate.read(lambda view: get_job(view, request.id), job_pb2.ReadOptions(linearizable=True), context)
    return None if job is None else job.profile


def _trigger_content_type(request: job_pb2.TriggerJobRequest, profile: command_pb2.Profile | None) -> str:
    """Returns the content type for the payload that a trigger supplies, or "" to use the job's content type.

    A stated `content_type` always wins. An SDK may instead send `derived_content_type`, JSON or plain text, according
    to how it encoded the value. That is used only if the job's own type does not suit the payload, as with a JSON job
    and a text that is not JSON. Raises InvalidField.
    """
    if request.content_type:
        if not request.HasField("payload"):
            raise InvalidField("describes the trigger's payload; give a payload too", field="content_type")
        check_content_type(request.content_type)
        return request.content_type
    if not (request.derived_content_type and request.HasField("payload")):
        return ""
    check_content_type(request.derived_content_type, "derived_content_type")
    if profile is None:
        return ""
    return content_types.override_content_type(profile.content_type, request.derived_content_type, request.payload)
