"""Finds the date of a named schedule's last run. A past date runs only if it is later than that.

Only scheduled runs count, and of those none that was cancelled: if a postponement is undone, the work is still to do.
Retention removes executions, so each change of the timing stores the date in EXTRA_LAST_RUN_DATE. The job's row
describes what has happened since.
"""

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows

# The search passes over this many executions that do not count.
_MAX_EXECUTIONS = 100


def date_ms(context: ApplyContext, packed_job: bytes, job_row: bytes) -> int:
    """Returns the date, or 0 if nothing has run. If the run is gone, returns the latest date that it can have had."""
    execution_key, cancelled_ms = job_row[rows.JOB_LAST_EXECUTION], set()
    for _ in range(_MAX_EXECUTIONS):
        if execution_key == keys.NO_EXECUTION:
            return 0
        if (execution_row := context.executions.get(execution_key)) is None:
            break
        run = rows.ExecutionRow.unpack(execution_row)
        if not run.cause:
            if run.status != ExecutionState.CANCELLED:
                return run.scheduled_for_ms
            cancelled_ms.add(run.scheduled_for_ms)
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    stored = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_LAST_RUN_DATE))
    if stored is None:
        # When earlier releases changed the timing, they stored only the time of that change.
        stored = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_SCHEDULED_SINCE))
    passed_ms = _last_passed_ms(context, job_row)
    is_cancelled_date = job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE and passed_ms in cancelled_ms
    return max(int.from_bytes(stored or b""), 0 if is_cancelled_date else passed_ms)


def remember(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Call before the schedule's timing changes."""
    value = keys.pack_id(date_ms(context, packed_job, job_row))
    context.writer.put(context.tables.extras, keys.extra(packed_job, keys.EXTRA_LAST_RUN_DATE), value)


def _last_passed_ms(context: ApplyContext, job_row: bytes) -> int:
    """Returns the last date or tick that the job has passed under its present timing, or 0."""
    row_ms = rows.number_at(job_row, rows.JOB_SCHEDULED_FOR)
    if job_row[rows.JOB_STATE] in (rows.JOB_FIRED, rows.JOB_COMPLETED, rows.JOB_AWAITING_TICKS):
        return row_ms
    if job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE:
        return 0
    schedule = context.catalog.schedule(job_row[rows.JOB_SCHEDULE])
    before_ms = row_ms - schedule.every_ms if schedule.every_ms else context.ticks.timetable(schedule).before(row_ms)
    # A later start has no ticks before it.
    return before_ms if before_ms and 0 < before_ms <= context.now_ms else 0
