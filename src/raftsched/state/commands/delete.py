"""DeleteJob: the job goes at once, and its name is free; its history follows in bounded steps of Tick."""

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import JobNotFound, JobStateForbids
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import backfill
from raftsched.state.commands.cancel import apply_cancel_job, cancel_when_leased
from raftsched.state.context import Context
from raftsched.state.results import JobChanged
from raftsched.state.rules import gaps, removal, unfinished
from raftsched.state.rules.lifecycle import IS_TERMINAL
from raftsched.state.rules.revoke import revoke
from raftsched.store import keys, rows
from raftsched.v1 import worker_pb2

# Executions, and skipped ranges, of one job that one step removes.
STEP = 500
# Executions that go with the job itself; an entry may delete thousands of jobs.
AT_ONCE = 10
_STATUS = rows.EXECUTION_STATUS
_HELD = (ExecutionState.LEASED, ExecutionState.RUNNING)


def apply_delete_job(context: Context, command: command_pb2.DeleteJob) -> JobChanged:
    """Raises JobNotFound or JobStateForbids, having written nothing. Nothing if it is deleted already."""
    key = keys.pack_id(command.job)
    row = context.writer.get(context.tables.jobs, key)
    if row is None:
        if not 0 < command.job <= context.state.jobs:
            raise JobNotFound(job=str(command.job))
        return JobChanged(command.job)
    under_way, _ = unfinished.under_way(context, key, row)
    for execution, value in under_way:
        if value[_STATUS] in _HELD:
            raise JobStateForbids(
                "an execution of the job is leased or running",
                job=str(command.job),
                execution=str(keys.unpack_id(execution)),
            )
    if row[rows.JOB_STATE] != rows.JOB_CANCELLED and (under_way or not _is_over(row)):
        apply_cancel_job(context, command_pb2.CancelJob(job=command.job))
        row = context.writer.get_all(context.tables.jobs, [key])[0]
    removal.remove_closed_job(context, key, row)
    rest = keys.deadline(keys.DELETION, context.now_ms, command.job)
    context.writer.put(context.tables.deadlines, rest, row[rows.JOB_LAST_EXECUTION])
    if not _remove_some(context, rest, AT_ONCE):
        # What may wait behind those must not begin before it is removed: its payload is gone.
        cancel_when_leased(context, key)
    return JobChanged(command.job)


def remove_more(context: Context, rest: bytes) -> None:
    """Goes on with what a deleted job has left behind, whose row in deadlines this is."""
    _remove_some(context, rest, STEP)


def _remove_some(context: Context, rest: bytes, limit: int) -> bool:
    """Removes up to `limit` executions that a deleted job has left behind, then the rest; whether that was all.

    The row `rest` of deadlines goes with the last.
    """
    job = keys.pack_id(keys.unpack_deadline(rest)[2])
    newest = context.writer.get_all(context.tables.deadlines, [rest])[0]
    gone: dict[bytes, bytes] = {}
    execution = newest
    for _ in range(limit):
        if execution == keys.NO_EXECUTION:
            break
        row = context.executions.get(execution)
        if row is None:
            before = gaps.beyond(context.writer, job, execution)
            context.writer.delete(context.tables.extras, keys.extra_gap(job, execution))
        else:
            gone[execution] = _ended(context, execution, row)
            before = row[rows.EXECUTION_PREVIOUS]
        execution = before
    if gone:
        numbers = sorted(gone)
        removal.remove_executions(context, numbers, [gone[number] for number in numbers])
        # Neighbours share rows, but each was read by itself.
        context.writer.written_rows += len(gone)
    is_last = execution == keys.NO_EXECUTION and _remove_skipped(context, job) < STEP
    if is_last and backfill.forget_some(context, job, removal.BACKFILLS_AT_ONCE) < removal.BACKFILLS_AT_ONCE:
        context.writer.delete(context.tables.deadlines, rest)
        removal.forget_cancelling(context, job)
        return True
    if execution != newest:
        context.writer.put(context.tables.deadlines, rest, execution)
    return False


def _is_over(row: bytes) -> bool:
    return row[rows.JOB_STATE] in (rows.JOB_FIRED, rows.JOB_COMPLETED)


def _ended(context: Context, execution: bytes, row: bytes) -> bytes:
    """Its row, once it stands in no index any more."""
    if row[_STATUS] not in IS_TERMINAL:
        # Behind more executions than were looked at.
        revoke(context, execution, row, worker_pb2.CANCEL_REASON_REQUESTED)
        return context.executions.get_all([execution])[0]
    decoded = rows.ExecutionRow.unpack(row)
    if decoded.status == ExecutionState.DEAD_LETTER and not decoded.replayed_as:
        namespace = context.catalog.profile(row[rows.EXECUTION_PROFILE]).namespace
        entry = keys.dead_letter(namespace, decoded.changed_ms, keys.unpack_id(execution))
        context.writer.delete(context.tables.dead_letters, entry)
        context.state.dead_letters -= 1
    return row


def _remove_skipped(context: Context, job: bytes) -> int:
    """How many there were."""
    cursor = context.writer.cursor(context.tables.skipped)
    found: list[bytes] = []
    if cursor.set_range(job):
        for key in cursor.iternext(values=False):
            if not key.startswith(job) or len(found) == STEP:
                break
            found.append(key)
    if found:
        context.writer.delete_neighbours(context.tables.skipped, found)
    return len(found)
