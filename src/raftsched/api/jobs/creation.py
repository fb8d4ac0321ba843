"""Builds the command for a request that creates jobs, for JobService and WorkflowService.

`convert.py` does the conversion. This module moves expensive conversions to a thread, and handles retries of requests
that are no longer valid.
"""

from collections.abc import Callable, Sequence

from raftsched.api.calls.abandonment import run_until_abandoned
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of
from raftsched.api.calls.unknown_fields import refuse_own_unknown_fields, refuse_unknown_fields
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.convert import create_jobs_command
from raftsched.api.schedules.recurrence import calendars_for, has_exclusions, no_calendar, uses_calendars
from raftsched.inputs.settings import DEFAULT_NAMESPACE
from raftsched.inputs.validate import SEND_LESS
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import InvalidField, RaftschedError
from raftsched.state.rules.occurrences.calendars import FindCalendar, calendar_finder, or_empty
from raftsched.state.rules.requests.idempotency_keys import first_used_ms
from raftsched.v1 import job_pb2

# Requests with at least this many jobs are converted on a thread, so that the event loop can still handle heartbeats.
THREAD_FROM_JOBS = 50
# An upper bound on the time between converting a request and applying its command. A request id is stored with the time
# at which its command was applied. To find a time at which the request was still valid, a retry goes back from that
# time by this much.
_MAX_APPLY_DELAY_MS = limits.MINUTE_MS

# The size limit of a whole command, including names and labels. The margin is for the fields that the core thread adds.
COMMAND_MAX_BYTES = limits.BATCH_MAX_BYTES - 1_024

# Builds a command, given the current time, a calendar lookup and the cluster's level.
Convert = Callable[[int, FindCalendar, int], command_pb2.Command]


def convert_request(
    request: job_pb2.CreateJobRequest | job_pb2.BatchCreateJobsRequest,
    now_ms: int,
    find: FindCalendar,
    level: int = levels.HIGHEST,
    naming: command_pb2.Naming | None = None,
) -> command_pb2.Command:
    """Validates a create request as of `now_ms`, and returns its command. Raises InvalidField.

    `naming` has the job ids that upstream names in the request resolved to, which the command stores for retries (see
    `names.py`).
    """
    request_id = key_of(request)
    batch = isinstance(request, job_pb2.BatchCreateJobsRequest)
    jobs = (request.job,) if isinstance(request, job_pb2.CreateJobRequest) else request.jobs
    refuse_own_unknown_fields(request)
    packed = request.SerializeToString() if len(jobs) > 1 else b""
    if len(packed) > limits.BATCH_MAX_BYTES:
        # A packed command has each label key only once, but every job's row stores it again. So its size would not
        # bound that of the rows.
        packed = b""
    try:
        command = create_jobs_command(
            jobs, request_id, now_ms, batch=batch, find_calendar=find, packed_from=packed, level=level
        )
    except RaftschedError:
        refuse_unknown_fields(request)
        raise
    if naming is not None:
        command.naming.CopyFrom(naming)
    check_entry_size(command, "jobs" if batch else "job")
    return command


def check_entry_size(command: command_pb2.Command, field: str) -> None:
    """Raises InvalidField for `field` if the command does not fit into a log entry."""
    if (size_bytes := command.ByteSize()) > COMMAND_MAX_BYTES:
        raise InvalidField(
            f"The request makes a log entry of {size_bytes:,} bytes; at most {COMMAND_MAX_BYTES:,} are "
            f"allowed: {SEND_LESS}.",
            field=field,
            limit=str(COMMAND_MAX_BYTES),
        )


async def creation_command(
    gate: CoreGate, context: RpcContext, convert: Convert, jobs: Sequence[job_pb2.Job], request_id: str, now_ms: int
) -> command_pb2.Command:
    """Calls `convert` with the current time and calendars, and returns its command. Raises the errors of `convert`.

    A request that was valid can become invalid, for example when its schedule ends or its calendar is deleted. A retry
    must still get the original response. So if conversion fails and `request_id` has been used before, the request is
    converted again as of that earlier time. `request_id` is empty if the caller gave none.
    """
    store, has_calendars = gate.core.store, uses_calendars(jobs)

    def made_now() -> command_pb2.Command:
        if not has_calendars:
            return convert(now_ms, no_calendar, gate.level)
        with calendars_for(jobs, store) as find:
            return convert(now_ms, find, gate.level)

    def made_as_of(then_ms: int) -> command_pb2.Command:
        with store.read() as view:
            return convert(then_ms, or_empty(calendar_finder(view)), gate.level)

    await gate.wait_for_level(context)
    if has_calendars:
        await gate.wait_readable(job_pb2.ReadOptions(linearizable=True), context)
    try:
        return await _run(made_now, jobs)
    except InvalidField:
        if not request_id or not any(job.WhichOneof("schedule") in ("cron", "interval") for job in jobs):
            raise
        await gate.wait_readable(job_pb2.ReadOptions(linearizable=True), context)
        with store.read() as view:
            asked_ms = first_used_ms(view, jobs[0].namespace or DEFAULT_NAMESPACE, request_id)
        if asked_ms is None:
            raise
        then_ms = asked_ms - _MAX_APPLY_DELAY_MS
        return await _run(lambda: made_as_of(then_ms), jobs)


async def _run(make: Callable[[], command_pb2.Command], jobs: Sequence[job_pb2.Job]) -> command_pb2.Command:
    return await run_until_abandoned(make) if len(jobs) >= THREAD_FROM_JOBS or has_exclusions(jobs) else make()
