"""Fires a job's overdue occurrences on demand.

A bulk cancel of executions (`commands/bulk.py`) also covers occurrences that are due but have not fired. It fires them
through this module, and then cancels the resulting executions.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.firing import fire_singly
from raftsched.store import keys, rows
from raftsched.v1 import execution_pb2

# The most occurrences of one job that one call of `fire` fires. It then reads at most twice that many of the job's
# newest executions: those that it has created, and as many again that a Fire command may have created before.
AT_ONCE = 100
_OF_SCHEDULE = (0, execution_pb2.EXECUTION_CAUSE_SCHEDULE)


def fire(context: ApplyContext, job_key: bytes, due_ms: int, *, after_execution: int) -> list[int]:
    """Fires the job's occurrences that are due by `due_ms`, and returns the ids of their executions, newest first.

    `after_execution` is the newest execution that existed when the bulk action began. Occurrences that were overdue
    then may have been fired by a Fire command since, so the result also includes their executions.
    """
    fired_before = context.state.executions
    job_row = context.writer.get(context.tables.jobs, job_key)
    if job_row is None:
        return []
    for _ in range(AT_ONCE):
        if job_row[rows.JOB_STATE] != rows.JOB_WAITING:
            break
        if keys.due_ms_of(due_entry.key_of(context, job_key, job_row)) > min(due_ms, context.now_ms):
            break
        due_entry.remove(context, job_key, job_row)
        fire_singly.fire_job(context, job_key)
        (job_row,) = context.writer.get_all(context.tables.jobs, [job_key])
    found, execution = [], rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
    for _ in range(2 * AT_ONCE):
        execution_row = context.executions.get(keys.pack_id(execution)) if execution > after_execution else None
        if execution_row is None:
            break
        profile = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
        tick_ms = rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR)
        was_due = profile.due_ms(keys.unpack_id(job_key), tick_ms) <= due_ms
        if execution > fired_before or (was_due and rows.cause_of(execution_row) in _OF_SCHEDULE):
            found.append(execution)
        execution = rows.number_at(execution_row, rows.EXECUTION_PREVIOUS)
    return found
