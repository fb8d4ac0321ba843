"""Computes the time up to which a job's ticks are processed: fired, queued or skipped.

A new schedule or a successor job starts after this time, so that no tick runs twice. The time can lie in the future,
because a negative jitter offset (`jitter_around`) fires a tick early.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.occurrences import overlap_queue, ran_ahead
from raftsched.store import keys, rows
from raftsched.store.cursors import seek_before
from raftsched.v1 import execution_pb2

# The most executions that are read, newest first, to find the job's last scheduled execution.
_MAX_EXECUTIONS = 100
_NOT_OF_SCHEDULE = (
    execution_pb2.EXECUTION_CAUSE_TRIGGER,
    execution_pb2.EXECUTION_CAUSE_BACKFILL,
    execution_pb2.EXECUTION_CAUSE_REPLAY,
)


def processed_until_ms(context: ApplyContext, packed_job: bytes, job_row: bytes) -> int:
    """Returns now, or the time of a later tick that the job has already processed. Call after firing the due ticks."""
    now_ms = context.now_ms
    scheduled_for_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
    if job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE or scheduled_for_ms <= now_ms:
        return now_ms
    schedule = context.catalog.schedule(job_row[rows.JOB_SCHEDULE])
    is_awaiting_ticks = (
        context.writer.get(context.tables.awaiting_ticks, keys.awaiting_ticks(schedule.id, keys.unpack_id(packed_job)))
        is not None
    )
    if is_awaiting_ticks or job_row[rows.JOB_STATE] == rows.JOB_COMPLETED:
        return scheduled_for_ms
    until_ms = max(now_ms, last_processed_ms(context, packed_job, job_row))
    # A cron job has processed every tick before its next one. An interval job may not have: its first tick can be set
    # to any future time, and no ticks exist before that.
    before_ms = None if schedule.every_ms else context.ticks.timetable(schedule).before(scheduled_for_ms)
    return max(until_ms, before_ms or 0)


def last_processed_ms(context: ApplyContext, packed_job: bytes, job_row: bytes) -> int:
    """Returns the time of the job's latest queued, fired or skipped tick.

    The result is at least the job's creation time, and the time at which its schedule took effect.
    """
    since = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_SCHEDULED_SINCE))
    queued = [
        one.scheduled_for_ms
        for one in overlap_queue.of_job(context, packed_job)
        if _advances_schedule(context, packed_job, one.cause, one.scheduled_for_ms)
    ]
    processed_ms = max(
        keys.unpack_id(job_row[rows.JOB_CREATED_MS]), keys.unpack_id(since) if since is not None else 0, *queued
    )
    execution_key = job_row[rows.JOB_LAST_EXECUTION]
    for _ in range(_MAX_EXECUTIONS):
        if execution_key == keys.NO_EXECUTION:
            break
        execution_row = context.executions.get(execution_key)
        if execution_row is None:
            break
        tick_ms = keys.unpack_id(execution_row[rows.EXECUTION_SCHEDULED_FOR])
        if _advances_schedule(context, packed_job, rows.cause_of(execution_row), tick_ms):
            processed_ms = max(processed_ms, tick_ms)
            break
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    cursor = context.writer.cursor(context.tables.skipped)
    end_ms = keys.MAX_ID
    if context.now_ms < context.rewind.from_ms:
        # The clock was rewound, and has not yet reached the time that it showed before. Skips of ticks that cannot be
        # due yet were recorded while it was ahead, and are ignored.
        end_ms = context.now_ms + context.catalog.profile(job_row[rows.JOB_PROFILE]).early_ms + 1
    if seek_before(cursor, packed_job + keys.pack_id(end_ms)) and cursor.key()[: keys.ID_BYTES] == packed_job:
        processed_ms = max(processed_ms, min(end_ms - 1, rows.SkippedRow.unpack(cursor.value()).last_scheduled_for_ms))
    return processed_ms


def _advances_schedule(context: ApplyContext, packed_job: bytes, cause: int, time_ms: int) -> bool:
    """Whether an occurrence with this cause and time implies that all earlier ticks of the job are processed."""
    return cause not in _NOT_OF_SCHEDULE and not ran_ahead.has_run(context, packed_job, time_ms)
