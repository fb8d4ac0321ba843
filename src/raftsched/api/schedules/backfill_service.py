"""BackfillService: previews, creates, lists and cancels backfills.

A backfill runs a recurring job for the ticks in a past time range. This service computes those ticks from the job's
schedule and puts them into the command. The state machine then fires them in order, one at a time.
"""

import asyncio
from collections.abc import Callable, Sequence
from itertools import count, takewhile
from typing import cast

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of, once
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.lifecycle import require_job
from raftsched.api.jobs.messages import duration, timestamp
from raftsched.api.jobs.names import resolve_job
from raftsched.api.search.paging import Listing, Paging
from raftsched.inputs.canonical import canonical_bytes
from raftsched.inputs.validate import check_id, check_request_id, duration_ms, timestamp_ms
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import BackfillNotFound, EtagMismatch, InvalidField, JobStateForbids
from raftsched.model.schedule import ticks_after
from raftsched.state.commands.backfill import find_repeated
from raftsched.state.queries.backfills import BackfillRecord, get_backfill, list_backfills, times_that_ran
from raftsched.state.queries.jobs import JobRecord, get_job, jobs_of_name
from raftsched.state.results import BackfillChanged, Result
from raftsched.state.rules.occurrences.calendars import calendar_finder, cron_schedule
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import View
from raftsched.v1 import backfill_pb2, backfill_pb2_grpc, job_pb2

# How many times a create is attempted. It is retried if the job changes between computing the ticks and applying the
# command.
ROUNDS = 3
# The most executions that a preview reads to find out which ticks have already run.
PREVIEW_EXECUTIONS = 200_000


class BackfillService(backfill_pb2_grpc.BackfillServiceServicer):
    """The gRPC servicer for backfills. `wall_ms` is the clock that defines "now" in requests."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._core = gate.core
        self._wall_ms = wall_ms

    async def PreviewBackfill(
        self, request: backfill_pb2.PreviewBackfillRequest, context: RpcContext
    ) -> backfill_pb2.PreviewBackfillResponse:
        await resolve_job(self._gate, request, "job_id", context)
        start_ms, end_ms = self._range(request, "")
        self._check_past(end_ms, "end")

        def read_view(view: View) -> backfill_pb2.PreviewBackfillResponse:
            job = require_job(get_job(view, request.job_id), field="job_id", job_id=str(request.job_id))
            ticks_ms = _ticks(view, job, start_ms, end_ms, self._wall_ms())
            ran, until_ms = times_that_ran(view, job, start_ms, PREVIEW_EXECUTIONS)
            return backfill_pb2.PreviewBackfillResponse(
                total=len(ticks_ms),
                passed_over=sum(tick_ms <= until_ms or tick_ms in ran for tick_ms in ticks_ms),
                index=view.state().applied_index,
            )

        return await self._gate.read(read_view, request.read, context)

    async def CreateBackfill(
        self, request: backfill_pb2.CreateBackfillRequest, context: RpcContext
    ) -> backfill_pb2.CreateBackfillResponse:
        naming = await resolve_job(self._gate, request, "backfill.job_id", context)
        asked = request.backfill
        _refuse_output(asked)
        if request.HasField("request_id"):
            check_request_id(request.request_id)
        if asked.priority > limits.PRIORITY_MAX:
            raise InvalidField(
                f"{asked.priority} is not between 0 and {limits.PRIORITY_MAX}", field="backfill.priority"
            )
        start_ms, end_ms = self._range(asked, "backfill.")
        interval_ms = limits.SECOND_MS
        if asked.HasField("interval"):
            interval_ms = duration_ms(
                asked.interval,
                "backfill.interval",
                low_ms=limits.BACKFILL_INTERVAL_MIN_MS,
                high_ms=limits.BACKFILL_INTERVAL_MAX_MS,
            )
        key = key_of(request)
        command = command_pb2.CreateBackfill(
            job=asked.job_id, start_ms=start_ms, end_ms=end_ms, interval_ms=interval_ms, key=key
        )
        for last in (*[False] * (ROUNDS - 1), True):
            await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=True), context)
            with self._core.store.read() as view:
                if before := find_repeated(view, command, asked.priority):
                    # A retry returns the backfill of the original request, even if the schedule or the time has changed
                    # since.
                    backfill = _found(get_backfill(view, before), before)
                    break
            self._check_past(end_ms, "backfill.end")
            await asyncio.to_thread(self._fill, command, asked)
            create = command_pb2.Command(create_backfill=command, naming=naming)
            ops = 1 + len(command.ticks_ms) // 1_000
            try:
                created, record = await self._gate.submit_and_read(create, _read_created, context, ops=ops)
            except EtagMismatch:
                if last:
                    raise
                continue
            assert isinstance(created, BackfillChanged)
            # The new backfill is already gone if its job was deleted in the same log entry. The call then fails with
            # BackfillNotFound.
            backfill = _found(record, created.backfill)
            break
        return backfill_pb2.CreateBackfillResponse(backfill=_message(backfill), index=self._gate.response_index)

    async def GetBackfill(
        self, request: backfill_pb2.GetBackfillRequest, context: RpcContext
    ) -> backfill_pb2.GetBackfillResponse:
        check_id(request.id)
        await self._gate.wait_readable(request.read, context)
        with self._core.store.read() as view:
            return backfill_pb2.GetBackfillResponse(
                backfill=_message(_found(get_backfill(view, request.id), request.id)), index=view.state().applied_index
            )

    async def ListBackfills(
        self, request: backfill_pb2.ListBackfillsRequest, context: RpcContext
    ) -> backfill_pb2.ListBackfillsResponse:
        name = (request.job_name.namespace, request.job_name.name) if request.HasField("job_name") else None
        await resolve_job(self._gate, request, "job_id", context)
        paging = Paging(request, Listing.BACKFILLS, keys.pack_id(request.job_id))

        def read_view(view: View) -> backfill_pb2.ListBackfillsResponse:
            require_job(get_job(view, request.job_id), field="job_id", job_id=str(request.job_id))
            jobs = {request.job_id, *(jobs_of_name(view, *name) if name else ())}
            page = list_backfills(view, jobs, before=paging.position, limit=paging.limit)
            return backfill_pb2.ListBackfillsResponse(
                backfills=map(_message, page.items),
                next_page_token=paging.token(page.next),
                index=view.state().applied_index,
            )

        return await self._gate.read(read_view, request.read, context)

    async def CancelBackfill(
        self, request: backfill_pb2.CancelBackfillRequest, context: RpcContext
    ) -> backfill_pb2.CancelBackfillResponse:
        check_id(request.id)
        cancel = command_pb2.Command(
            cancel_backfill=command_pb2.CancelBackfill(backfill=request.id), once=once(request, "backfill", request.id)
        )
        _, backfill = await self._gate.submit_and_read(cancel, lambda view, _: get_backfill(view, request.id), context)
        return backfill_pb2.CancelBackfillResponse(
            backfill=_message(_found(backfill, request.id)), index=self._gate.response_index
        )

    def _range(
        self, asked: backfill_pb2.Backfill | backfill_pb2.PreviewBackfillRequest, prefix: str
    ) -> tuple[int, int]:
        """Validates the requested time range, and returns its start and end. Raises InvalidField."""
        for field in ("start", "end"):
            if not asked.HasField(field):
                raise InvalidField("unset; give a time", field=f"{prefix}{field}")
        start_ms = max(0, timestamp_ms(asked.start, f"{prefix}start"))
        end_ms = timestamp_ms(asked.end, f"{prefix}end")
        if end_ms <= start_ms:
            raise InvalidField("not later than the start", field=f"{prefix}end")
        return start_ms, end_ms

    def _check_past(self, end_ms: int, field: str) -> None:
        if end_ms > self._wall_ms() + limits.MINUTE_MS:
            raise InvalidField("later than now; a backfill covers only the past", field=field)

    def _fill(self, command: command_pb2.CreateBackfill, asked: backfill_pb2.Backfill) -> None:
        """Adds the ticks and the job's settings to the command.

        Raises JobNotFound, JobStateForbids and InvalidField.
        """
        with self._core.store.read() as view:
            job = require_job(get_job(view, asked.job_id), field="backfill.job_id", job_id=str(asked.job_id))
            try:
                ticks_ms = _ticks(view, job, command.start_ms, command.end_ms, self._wall_ms())
            except InvalidField as error:
                error.field = f"backfill.{error.field}"
                raise
        if not ticks_ms and job.row.state == rows.JOB_PAUSED and job.row.scheduled_for_ms < command.end_ms:
            raise InvalidField(
                "the job is paused, and a backfill leaves out the ticks since its pause; resume the job first",
                field="backfill.start",
            )
        if not ticks_ms:
            raise InvalidField(
                "the job has no scheduled time in this range that its schedule has already passed",
                field="backfill.start",
            )
        profile = command_pb2.Profile()
        profile.CopyFrom(job.profile)
        profile.priority = asked.priority
        command.profile = canonical_bytes(profile)
        command.job_profile, command.job_schedule = job.row.profile, job.row.schedule
        command.ticks_ms = id_columns.pack_ids(ticks_ms)


def _ticks(view: View, job: JobRecord, start_ms: int, end_ms: int, now_ms: int) -> Sequence[int]:
    """Returns the job's ticks in the range, excluding those that its regular schedule has yet to fire.

    Raises JobStateForbids if the job cannot be backfilled, and InvalidField if the range has too many ticks.
    """
    if job.schedule is None or job.row.state == rows.JOB_CANCELLED:
        raise JobStateForbids("only a recurring job that is not cancelled can be backfilled", job_id=str(job.id))
    scheduled_for_ms = job.row.scheduled_for_ms
    past_ms = {
        rows.JOB_WAITING: scheduled_for_ms,
        rows.JOB_PAUSED: scheduled_for_ms,
        rows.JOB_AWAITING_TICKS: scheduled_for_ms + 1,
    }.get(job.row.state, now_ms)
    until_ms = min(end_ms, past_ms) - 1
    wanted = limits.BACKFILL_MAX_TICKS + 1
    if job.schedule.every_ms:
        every_ms = job.schedule.every_ms
        if job.schedule.end_ms:
            until_ms = min(until_ms, job.schedule.end_ms - 1)
        first_ms = start_ms + (scheduled_for_ms - start_ms) % every_ms
        series = takewhile(lambda tick_ms: tick_ms <= until_ms, count(first_ms, every_ms))
        ticks_ms = [tick_ms for tick_ms, _ in zip(series, range(wanted), strict=False)]
    else:
        value, _ = cron_schedule(job.schedule, calendar_finder(view))
        ticks_ms = ticks_after(value, start_ms - 1, count=wanted, until_ms=until_ms)
    if len(ticks_ms) == wanted:
        raise InvalidField(
            f"the range holds more than {limits.BACKFILL_MAX_TICKS:,} scheduled times; split it into several "
            f"backfills, the first ending at {timestamp(ticks_ms[-1]).ToJsonString()}",
            field="end",
            limit=str(limits.BACKFILL_MAX_TICKS),
        )
    return ticks_ms


def _refuse_output(asked: backfill_pb2.Backfill) -> None:
    for field in ("id", "state", "total", "fired", "passed_over"):
        if getattr(asked, field):
            raise InvalidField("set by the server only; leave it unset", field=f"backfill.{field}")
    if asked.HasField("create_time"):
        raise InvalidField("set by the server only; leave it unset", field="backfill.create_time")


def _read_created(view: View, result: Result) -> BackfillRecord | None:
    return get_backfill(view, result.backfill) if isinstance(result, BackfillChanged) else None


def _found(record: BackfillRecord | None, backfill: int) -> BackfillRecord:
    if record is None:
        raise BackfillNotFound(backfill_id=str(backfill))
    return record


def _message(record: BackfillRecord) -> backfill_pb2.Backfill:
    row = record.row
    return backfill_pb2.Backfill(
        id=record.id,
        job_id=row.job,
        start=timestamp(row.start_ms),
        end=timestamp(row.end_ms),
        interval=duration(row.interval_ms),
        priority=row.priority,
        state=cast("backfill_pb2.BackfillState", row.state),
        total=row.total,
        fired=row.fired,
        passed_over=row.passed_over,
        create_time=timestamp(row.created_ms),
    )
