"""Applies CreateBackfill and CancelBackfill. A backfill runs a recurring job for past ticks, one tick at a time.

The state machine never evaluates a schedule, so CreateBackfill carries the ticks as a list. They are run later by Tick,
the leader's timer command (backfill_slices.py). A backfill omits the ticks for which the job already has an execution,
so a tick runs once however many backfills include it. The executions of the jobs that it has replaced count too. A job
has at most one running backfill.
"""

from dataclasses import replace

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import (
    BackfillNotFound,
    EtagMismatch,
    IdempotencyConflict,
    InvalidField,
    JobStateForbids,
)
from raftsched.state.context import ApplyContext, check_time_column
from raftsched.state.results import BackfillChanged
from raftsched.state.rules.creation import checks as job_checks
from raftsched.state.rules.firing.backfill_slices import predecessors_of, search_predecessor
from raftsched.state.rules.firing.backfills import end, exclude_ticks
from raftsched.state.rules.jobs import lookup as job_lookup
from raftsched.state.rules.occurrences import overlap_queue
from raftsched.state.rules.replacement import retired
from raftsched.state.rules.requests import idempotency_keys
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import seek_before
from raftsched.store.environment import Reader
from raftsched.store.jobs.backfill_rows import CHUNK, BackfillRow, backfill_key, id_of, of_job, ticks_key
from raftsched.store.meta import meta_keys
from raftsched.v1 import backfill_pb2

_RUNNING = int(backfill_pb2.BACKFILL_STATE_RUNNING)
_CANCELLED = int(backfill_pb2.BACKFILL_STATE_CANCELLED)
_FORBIDDEN_STATES = (rows.JOB_CANCELLED, rows.JOB_BLOCKED, rows.JOB_BLOCKED_PAUSED, rows.JOB_UPSTREAM_FAILED)


def apply_create_backfill(context: ApplyContext, command: command_pb2.CreateBackfill) -> BackfillChanged:
    """Starts a backfill. Raises InvalidField, JobNotFound, IdempotencyConflict, JobStateForbids or EtagMismatch."""
    ticks_ms = _check(command)
    profile = _decode_profile(command.profile)
    packed_job, job_row = job_lookup.find(context, command.job)
    before = find_repeated(context.writer, command, profile.priority)
    if before:
        return BackfillChanged(before)
    _check_job(context, command, packed_job, job_row, profile, ticks_ms[-1])
    number = _next_number(context)
    backfill = BackfillRow(
        job=command.job,
        state=_RUNNING,
        start_ms=command.start_ms,
        end_ms=command.end_ms,
        interval_ms=command.interval_ms,
        priority=profile.priority,
        profile=context.catalog.intern_profile(command.profile).id,
        total=len(ticks_ms),
        fired=0,
        passed_over=0,
        created_ms=context.now_ms,
        next_ms=context.now_ms,
        search=keys.unpack_id(job_row[rows.JOB_LAST_EXECUTION]),
        searched_ms=context.now_ms,
    )
    _write_ticks(context, number, ticks_ms)
    context.writer.put(context.tables.backfills, of_job(packed_job, number), b"")
    context.writer.put(context.tables.deadlines, keys.deadline(keys.BACKFILL, backfill.next_ms, number), b"")
    jobs = [packed_job, *predecessors_of(context, packed_job)]
    waiting = {occurrence.scheduled_for_ms for job in jobs for occurrence in overlap_queue.of_job(context, job)}
    backfill = replace(backfill, passed_over=exclude_ticks(context, number, waiting))
    if not backfill.search:
        backfill = search_predecessor(context, number, backfill, packed_job)
    context.writer.put(context.tables.backfills, backfill_key(number), backfill.pack())
    if command.key:
        idempotency_keys.put(
            context,
            _idempotency_key(command),
            _fingerprint(command, profile.priority) + keys.pack_id(number),
            command.key,
        )
    return BackfillChanged(number)


def find_repeated(reader: Reader, command: command_pb2.CreateBackfill, priority: int) -> int:
    """Returns the id of the backfill that was created under the command's idempotency key, or 0.

    The API calls this before it computes the ticks, so `command` needs only the fields that the API's caller supplied.
    Raises IdempotencyConflict if the key was used for a different request.
    """
    known = reader.get(reader.tables.idempotency, _idempotency_key(command)) if command.key else None
    if known is None:
        return 0
    if known[: idempotency_keys.FINGERPRINT_BYTES] != _fingerprint(command, priority):
        raise IdempotencyConflict(field="request_id", job=str(command.job))
    return keys.unpack_id(known[idempotency_keys.FINGERPRINT_BYTES :])


def apply_cancel_backfill(context: ApplyContext, command: command_pb2.CancelBackfill) -> BackfillChanged:
    """Cancels a backfill; does nothing if it has already ended. Raises BackfillNotFound."""
    value = context.writer.get(context.tables.backfills, backfill_key(command.backfill))
    if value is None:
        raise BackfillNotFound(backfill=str(command.backfill))
    end(context, command.backfill, BackfillRow.unpack(value), _CANCELLED)
    return BackfillChanged(command.backfill)


def undecided_from_ms(context: ApplyContext, job_row: bytes) -> int:
    """Returns the time from which the job's own schedule has yet to run or skip ticks.

    A backfill must end before that time, or it would run ticks that the schedule is going to run too.
    """
    scheduled_for_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
    if job_row[rows.JOB_STATE] in (rows.JOB_WAITING, rows.JOB_PAUSED):
        return scheduled_for_ms
    return scheduled_for_ms + 1 if job_row[rows.JOB_STATE] == rows.JOB_AWAITING_TICKS else context.now_ms + 1


def _check(command: command_pb2.CreateBackfill) -> tuple[int, ...]:
    check_time_column(command.ticks_ms, "ticks_ms", len(command.ticks_ms) // keys.ID_BYTES)
    ticks_ms = id_columns.unpack_ids(command.ticks_ms)
    if not 1 <= len(ticks_ms) <= limits.BACKFILL_MAX_TICKS:
        raise InvalidField(
            f"has {len(ticks_ms)} ticks; a backfill takes 1–{limits.BACKFILL_MAX_TICKS:,}", field="ticks_ms"
        )
    job_checks.check_ticks(ticks_ms, "ticks_ms", after_ms=-1)
    if (
        not command.start_ms <= ticks_ms[0] <= ticks_ms[-1] < command.end_ms < job_checks.MAX_DUE_MS
        or command.start_ms < 0
    ):
        raise InvalidField(
            "start and end must be valid times, with every tick at or after start and before end", field="start_ms"
        )
    if not limits.BACKFILL_INTERVAL_MIN_MS <= command.interval_ms <= limits.BACKFILL_INTERVAL_MAX_MS:
        raise InvalidField(
            f"must be {limits.BACKFILL_INTERVAL_MIN_MS:,}–{limits.BACKFILL_INTERVAL_MAX_MS:,} ms", field="interval_ms"
        )
    if len(command.key) > limits.REQUEST_ID_MAX_LENGTH:
        raise InvalidField(f"must be at most {limits.REQUEST_ID_MAX_LENGTH} characters", field="request_id")
    return ticks_ms


def _decode_profile(serialized: bytes) -> command_pb2.Profile:
    try:
        return command_pb2.Profile.FromString(serialized)
    except DecodeError:
        raise InvalidField("is not a serialized Profile message (the job's settings)", field="profile") from None


def _check_job(
    context: ApplyContext,
    command: command_pb2.CreateBackfill,
    packed_job: bytes,
    job_row: bytes,
    profile: command_pb2.Profile,
    last_ms: int,
) -> None:
    """Checks that the job can be backfilled up to `last_ms`. `profile` must equal the job's, except for priority."""
    if job_row[rows.JOB_STATE] in _FORBIDDEN_STATES or job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE:
        raise JobStateForbids("only a recurring job that is not cancelled can be backfilled", job=str(command.job))
    retired.refuse_new_work(context, packed_job)
    if job_row[rows.JOB_PROFILE] != keys.pack_small_id(command.job_profile) or job_row[
        rows.JOB_SCHEDULE
    ] != keys.pack_small_id(command.job_schedule):
        raise EtagMismatch(job=str(command.job))
    if running := _running_backfill(context, packed_job):
        raise JobStateForbids(
            f"backfill {running[0]} of the job is still running; only one can run at a time", job=str(command.job)
        )
    for earlier in predecessors_of(context, packed_job):
        number, row = _running_backfill(context, earlier) or (0, None)
        if row and row.start_ms < command.end_ms and command.start_ms < row.end_ms:
            raise JobStateForbids(
                f"backfill {number} of the replaced job {row.job} is still running for some of these times; wait for "
                "it, or cancel it",
                job=str(command.job),
            )
    if last_ms >= undecided_from_ms(context, job_row):
        raise InvalidField(
            "includes ticks that the job's schedule has not run or skipped yet; choose an earlier end", field="end"
        )
    expected = command_pb2.Profile()
    expected.CopyFrom(context.catalog.profile(job_row[rows.JOB_PROFILE]).message)
    expected.priority = profile.priority
    if profile != expected or profile.priority > limits.PRIORITY_MAX:
        raise InvalidField(
            f"must equal the job's current settings, except for the priority, which may be 0–{limits.PRIORITY_MAX}",
            field="profile",
        )
    context.catalog.check_capacity([command.profile])


def _running_backfill(context: ApplyContext, packed_job: bytes) -> tuple[int, BackfillRow] | None:
    """Returns the id and the row of the job's running backfill. Only its newest backfill can be running."""
    cursor = context.writer.cursor(context.tables.backfills)
    if not seek_before(cursor, of_job(packed_job, keys.MAX_ID)) or not cursor.key().startswith(
        of_job(packed_job)[: -keys.ID_BYTES]
    ):
        return None
    number = id_of(cursor.key())
    (value,) = context.writer.get_all(context.tables.backfills, [backfill_key(number)])
    return (number, row) if (row := BackfillRow.unpack(value)).state == _RUNNING else None


def _idempotency_key(command: command_pb2.CreateBackfill) -> bytes:
    return keys.digest_key((b"backfill", keys.pack_id(command.job), command.key.encode()))


def _fingerprint(command: command_pb2.CreateBackfill, priority: int) -> bytes:
    """Hashes only what the caller supplied, because a retry of the request may compute different ticks."""
    asked = (command.start_ms, command.end_ms, command.interval_ms)
    return keys.digest_key((id_columns.pack_ids(asked), keys.pack_small_id(priority)))[
        : idempotency_keys.FINGERPRINT_BYTES
    ]


def _next_number(context: ApplyContext) -> int:
    value = context.writer.get(context.tables.meta, meta_keys.META_BACKFILLS)
    number = (keys.unpack_id(value) if value is not None else 0) + 1
    context.writer.put(context.tables.meta, meta_keys.META_BACKFILLS, keys.pack_id(number))
    return number


def _write_ticks(context: ApplyContext, number: int, ticks_ms: tuple[int, ...]) -> None:
    parts = [ticks_ms[at : at + CHUNK] for at in range(0, len(ticks_ms), CHUNK)]
    context.writer.put_many(
        context.tables.backfills,
        [ticks_key(number, part[0]) for part in parts],
        [id_columns.pack_ids(part) for part in parts],
    )
