"""Moves the waiting executions of a named schedule to its new queue.

The update itself moves the newest ones. If there may be more, a REROUTING timer searches the job's history in bounded
slices of Tick, the leader's timer command. Such a timer is always due.
"""

from itertools import islice

from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions import current_handler, unfinished
from raftsched.state.rules.row_budget import Budget
from raftsched.store import keys, rows
from raftsched.store.cursors import rows_beyond
from raftsched.store.jobs import job_table
from raftsched.store.jobs import names as job_names

# The most executions or jobs that one slice reads. It passes over this many times as many names of other jobs.
SLICE_ROWS, _NAMES_PER_ROW = 500, 20
# The placeholder job id of one special timer, which the conversion of an earlier release's state sets. It searches all
# schedules for executions that were left in a former queue.
_ALL_SCHEDULES = 0


def move_runs(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    executions, has_older = unfinished.in_flight(context, packed_job, job_row)
    current_handler.move_waiting(context, job_row, executions)
    if has_older:
        _set_timer(context, keys.unpack_id(packed_job), job_row[rows.JOB_LAST_EXECUTION])


def advance(context: ApplyContext, timer_key: bytes) -> None:
    """Continues the work of a REROUTING timer."""
    job = keys.unpack_deadline(timer_key)[2]
    (position,) = context.writer.get_all(context.tables.deadlines, [timer_key])
    context.writer.delete(context.tables.deadlines, timer_key)
    if job == _ALL_SCHEDULES:
        _search_schedules(context, position)
    elif (job_row := job_table.get(context.writer, keys.pack_id(job))) is not None:
        _search_history(context, job, job_row, position)


def _search_history(context: ApplyContext, job: int, job_row: bytes, execution_key: bytes) -> None:
    for _ in range(SLICE_ROWS):
        # Retention removes an execution only if all older ones have finished.
        if execution_key == keys.NO_EXECUTION or (execution_row := context.executions.get(execution_key)) is None:
            return
        context.writer.written_rows += 1
        current_handler.move_waiting(context, job_row, [(execution_key, execution_row)])
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    _set_timer(context, job, execution_key)


def _search_schedules(context: ApplyContext, after: bytes) -> None:
    writer, budget = context.writer, Budget(context.writer, SLICE_ROWS)
    names, last = _next_names(context, after)
    for position, packed_job in names:
        writer.written_rows += 1
        job_row = job_table.get(writer, packed_job)
        if job_row is not None and current_handler.follows_schedule(context, packed_job, job_row):
            move_runs(context, packed_job, job_row)
            # A search of the history reads far more than it writes.
            settings = context.catalog.profile(job_row[rows.JOB_PROFILE])
            writer.written_rows += 0 if unfinished.is_limited(settings) else SLICE_ROWS // 10
        if budget.is_spent:
            _set_timer(context, _ALL_SCHEDULES, position)
            return
    if last:
        _set_timer(context, _ALL_SCHEDULES, last)


def _next_names(context: ApplyContext, after: bytes) -> tuple[list[tuple[bytes, bytes]], bytes]:
    """Returns a slice's names that may be of the form HANDLER@NAME, and the last key that it has passed, if any."""
    following = rows_beyond(context.writer.cursor(context.tables.sorted_names), after)
    names, key = [], b""
    for key, packed_job in islice(following, _NAMES_PER_ROW * SLICE_ROWS):
        if b"@" in key or job_names.is_truncated(key):
            names.append((key, packed_job))
            if len(names) == SLICE_ROWS:
                break
    return names, key


def _set_timer(context: ApplyContext, job: int, position: bytes) -> None:
    context.writer.put(context.tables.deadlines, keys.deadline(keys.REROUTING, 0, job), position)
