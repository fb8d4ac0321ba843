"""Takes a recurring job off its schedule, when an update changes the schedule or an apply retires the job.

The ticks that are already due either fire or are recorded as skipped, so that none is lost without a trace.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.firing import fire_singly
from raftsched.state.rules.occurrences import catch_up, skipped
from raftsched.state.rules.occurrences.processed_ticks import processed_until_ms
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.v1 import event_pb2, execution_pb2

# The most ticks of the old schedule that fire when it ends. More are due only if firing has stalled, or if a large
# jitter delays the job by many ticks.
FIRE_AT_ONCE = 200


def end_schedule(context: ApplyContext, packed_job: bytes, job_row: bytes, reason: int) -> int:
    """Completes a recurring job, and records its due ticks as skipped for `reason`.

    Returns the time up to which the job has run or skipped its ticks.
    """
    skip_due_ticks(context, packed_job, job_row, reason)
    processed_ms = processed_until_ms(context, packed_job, job_row)
    complete_now(context, packed_job, job_row)
    return processed_ms


def complete_now(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Removes a recurring job from its schedule, and sets it to COMPLETED."""
    leave_schedule(context, packed_job, job_row)
    job_table.put(context.writer, packed_job, rows.changed_job(job_row, state=rows.JOB_COMPLETED))
    if job_row[rows.JOB_STATE] != rows.JOB_COMPLETED:
        context.feed.job(event_pb2.EVENT_TYPE_JOB_COMPLETED, packed_job, job_row)


def fire_due_ticks(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bytes:
    """Fires up to FIRE_AT_ONCE ticks that are due, and returns the job's new row.

    That includes past ticks that would otherwise still wait for their jitter offset or for `catch_up_interval`.
    """
    for _ in range(FIRE_AT_ONCE):
        if job_row[rows.JOB_STATE] != rows.JOB_WAITING or not _is_due(context, packed_job, job_row):
            break
        due_entry.remove(context, packed_job, job_row)
        fire_singly.fire_job(context, packed_job)
        job_row = job_table.get_all(context.writer, [packed_job])[0]
    return job_row


def skip_due_ticks(context: ApplyContext, packed_job: bytes, job_row: bytes, reason: int) -> None:
    """Records the job's past ticks that have not fired as skipped, for `reason`, or as PAUSED if the job is paused."""
    if job_row[rows.JOB_STATE] == rows.JOB_PAUSED:
        reason = execution_pb2.SKIP_REASON_PAUSED
    awaiting_key = keys.awaiting_ticks(keys.unpack_small_id(job_row[rows.JOB_SCHEDULE]), keys.unpack_id(packed_job))
    is_awaiting_ticks = context.writer.get(context.tables.awaiting_ticks, awaiting_key) is not None
    if (
        job_row[rows.JOB_STATE] in (rows.JOB_WAITING, rows.JOB_PAUSED)
        and not is_awaiting_ticks
        and _is_tick_reached(context, job_row)
    ):
        if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE:
            _record_passed(context, packed_job, job_row, reason, context.now_ms)
    elif is_awaiting_ticks:
        processed_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
        skipped.record_between(context, packed_job, job_row, reason, processed_ms, context.now_ms)


def pass_missed_ticks(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bytes:
    """Records a paused job's due ticks as skipped, and moves it to the next. Returns its row. A one-off completes."""
    profile, reason = context.catalog.profile(job_row[rows.JOB_PROFILE]), execution_pb2.SKIP_REASON_PAUSED
    tick_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
    until_ms = context.now_ms - profile.jitter_of(keys.unpack_id(packed_job))
    if tick_ms > until_ms:
        return job_row
    awaiting_key = job_row[rows.JOB_SCHEDULE] + packed_job
    if job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE:
        skipped.record_one(context, packed_job, job_row, reason, tick_ms, is_tick=False)
        context.writer.delete(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PAUSE))
        complete_now(context, packed_job, job_row)
        return rows.changed_job(job_row, state=rows.JOB_COMPLETED)
    timetable = context.ticks.timetable(context.catalog.schedule(job_row[rows.JOB_SCHEDULE]))
    if context.writer.get(context.tables.awaiting_ticks, awaiting_key) is not None:
        skipped.record_between(context, packed_job, job_row, reason, tick_ms, until_ms)
        next_ms = None
    else:
        tick_ms = _record_passed(context, packed_job, job_row, reason, until_ms)
        if (next_ms := timetable.after(tick_ms)) is None:
            context.writer.put(context.tables.awaiting_ticks, awaiting_key, b"")
    # A job that awaits ticks continues after the time in its row. An interval keeps its phase by that time.
    job_row = rows.changed_job(job_row, scheduled_for_ms=next_ms or (tick_ms if timetable.is_interval else until_ms))
    job_table.put(context.writer, packed_job, job_row)
    catch_up.caught_up(context, packed_job, job_row)
    return job_row


def _is_due(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    early_ms = context.catalog.profile(job_row[rows.JOB_PROFILE]).early_by(keys.unpack_id(packed_job))
    return keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR]) <= context.now_ms + early_ms


def _is_tick_reached(context: ApplyContext, job_row: bytes) -> bool:
    return keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR]) <= context.now_ms


def _record_passed(context: ApplyContext, packed_job: bytes, job_row: bytes, reason: int, until_ms: int) -> int:
    """Records the ticks from the job's next one up to `until_ms` as skipped, and returns the last of them."""
    first_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
    timetable = context.ticks.timetable(context.catalog.schedule(job_row[rows.JOB_SCHEDULE]))
    number = catch_up.saved_tick_number(context, timetable, packed_job, first_ms)
    last_ms, _, missed = timetable.latest(first_ms, until_ms, number=number)
    skipped.record(context, timetable, packed_job, reason, first_ms, last_ms, missed + 1)
    return last_ms


def leave_schedule(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Detaches the job from its old schedule: removes it from the due index, or from the jobs awaiting ticks."""
    if job_row[rows.JOB_STATE] == rows.JOB_WAITING:
        due_entry.remove(context, packed_job, job_row)
    if job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE:
        return
    schedule = context.catalog.schedule(job_row[rows.JOB_SCHEDULE])
    context.writer.delete(context.tables.awaiting_ticks, keys.awaiting_ticks(schedule.id, keys.unpack_id(packed_job)))
    catch_up.caught_up(context, packed_job, job_row)
    if job_row[rows.JOB_STATE] != rows.JOB_COMPLETED:
        context.ticks.use(schedule, -1)
