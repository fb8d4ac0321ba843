"""Repairs the part of a recurring job's history that lies in the future after the clock was set back.

Ticks that ran while the clock was ahead are flagged (ran_ahead.py), so that they do not run again. Ticks that were
skipped lose their record, because they will come due again. jobs.py calls this module. A long history takes several
calls, and `context.rewind` stores the position between them.
"""

from raftsched.model.limits import SECOND_MS
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ticks import Timetable
from raftsched.state.rules.occurrences import overlap_queue, ran_ahead
from raftsched.store import keys, rows
from raftsched.store.cursors import seek_before
from raftsched.store.executions.table import beyond_gap
from raftsched.v1 import execution_pb2

# The most executions, and the most ranges of skipped ticks, that one call reads.
AT_ONCE = 200
_OF_SCHEDULE = (0, execution_pb2.EXECUTION_CAUSE_SCHEDULE)


def repair_history(
    context: ApplyContext, timetable: Timetable, packed_job: bytes, job_row: bytes, after_ms: int
) -> int | None:
    """Flags the job's future ticks that have run, and deletes its records of skipped ticks after `after_ms`.

    Returns None if the history needs another call. Otherwise returns the earliest tick to which the caller may move an
    interval job back. The start of an interval schedule is not stored, so the job's history stands in for it:

    * If all the job's ticks are later than the time that the clock was set back to, the result is the first of them.
    * If the job may have had a tick by that time, its schedule has already begun, and the result is 0: no bound.
    * If the job has had no tick, the result is MAX_MS.
    """
    rewind, job = context.rewind, keys.unpack_id(packed_job)
    if rewind.scanned_job != job:
        rewind.scanned_job, rewind.earliest_ms = job, keys.MAX_MS
        rewind.scan_at = rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
        for waiting in overlap_queue.of_job(context, packed_job):
            if waiting.cause in _OF_SCHEDULE and _is_ahead(context, waiting.scheduled_for_ms):
                ran_ahead.note(context, packed_job, waiting.scheduled_for_ms, None)
    is_done = _flag_future_ticks(context, packed_job) and _retract_skips(context, timetable, packed_job, after_ms)
    return rewind.earliest_ms if is_done else None


def newest_tick_ms(context: ApplyContext, job_row: bytes) -> int:
    """Returns the newest tick that came due and fired after the rewind, or 0.

    The job keeps running during the repair, so it may fire between two calls of `repair_history`.
    """
    execution_key = job_row[rows.JOB_LAST_EXECUTION]
    for _ in range(AT_ONCE):
        is_new = keys.unpack_id(execution_key) > context.rewind.last_execution
        if not is_new or (execution_row := context.executions.get(execution_key)) is None:
            break
        execution = rows.ExecutionRow.unpack(execution_row)
        early_ms = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).early_ms
        if execution.cause in _OF_SCHEDULE and execution.scheduled_for_ms <= execution.fired_ms + early_ms:
            return execution.scheduled_for_ms
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    return 0


def _is_ahead(context: ApplyContext, tick_ms: int) -> bool:
    """Whether the tick is later than the time that the clock was set back to.

    Also updates `rewind.earliest_ms`, the result of `repair_history`. That is the earliest tick seen so far, as long as
    all were later than that time, and otherwise 0.
    """
    rewind = context.rewind
    rewind.earliest_ms = min(rewind.earliest_ms, tick_ms) if tick_ms > rewind.to_ms else 0
    return tick_ms > rewind.to_ms


def _flag_future_ticks(context: ApplyContext, packed_job: bytes) -> bool:
    """Flags the future ticks that have executions, newest first. Returns whether the scan is complete."""
    rewind = context.rewind
    for _ in range(AT_ONCE):
        if not rewind.scan_at:
            break
        execution_key = keys.pack_id(rewind.scan_at)
        execution_row = context.executions.get(execution_key)
        # A command's work is limited by its count of written rows. Reading an execution costs as much as a write, so it
        # is counted too.
        context.writer.written_rows += 1
        if execution_row is None:
            rewind.earliest_ms = 0
            rewind.scan_at = keys.unpack_id(beyond_gap(context.writer, packed_job, execution_key))
            continue
        rewind.scan_at = rows.number_at(execution_row, rows.EXECUTION_PREVIOUS)
        tick_ms = rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR)
        if rows.cause_of(execution_row) not in _OF_SCHEDULE:
            continue
        if _is_ahead(context, tick_ms):
            ran_ahead.note(context, packed_job, tick_ms, execution_key)
        elif not ran_ahead.has_run(context, packed_job, tick_ms):
            # Ticks ascend with execution ids, except for those that an earlier rewind has flagged. This tick is in the
            # past and not flagged, so the ticks of all older executions are in the past too, and the scan ends.
            rewind.scan_at = 0
    return not rewind.scan_at


def _retract_skips(context: ApplyContext, timetable: Timetable, packed_job: bytes, after_ms: int) -> bool:
    """Deletes or shortens the job's skipped ranges after `after_ms`. Returns whether none is left to repair."""
    table = context.tables.skipped
    for _ in range(AT_ONCE):
        cursor = context.writer.cursor(table)
        found = seek_before(cursor, packed_job + keys.LAST_ID)
        if not found or not cursor.key().startswith(packed_job):
            return True
        key, skipped = cursor.key(), rows.SkippedRow.unpack(cursor.value())
        first_ms = keys.unpack_pair(key)[1]
        if not _is_ahead(context, first_ms) or first_ms <= after_ms:
            if skipped.last_scheduled_for_ms > after_ms:
                context.writer.put(table, key, _cut(timetable, first_ms, skipped, after_ms).pack())
            return True
        context.writer.delete(table, key)
    return False


def _cut(timetable: Timetable, first_ms: int, skipped: rows.SkippedRow, until_ms: int) -> rows.SkippedRow:
    """Returns the part of a range of skipped ticks that lies at or before `until_ms`."""
    if not timetable.is_interval and timetable.holds(first_ms):
        last_ms, _, more = timetable.latest(first_ms, until_ms)
        if timetable.after(last_ms) is not None:
            return rows.SkippedRow(skipped.reason, 1 + more, last_ms)
    # The ticks are assumed to be evenly spaced. That is exact for an interval, and an estimate for an irregular cron.
    total_ms, gaps = skipped.last_scheduled_for_ms - first_ms, max(1, skipped.count - 1)
    more = (until_ms - first_ms) * gaps // total_ms
    length_ms = more * total_ms // gaps
    return rows.SkippedRow(
        skipped.reason, 1 + more, first_ms + length_ms - (0 if timetable.is_interval else length_ms % SECOND_MS)
    )
