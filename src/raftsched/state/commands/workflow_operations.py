"""Runs workflow operations: one action, such as a pause or a cancel, applied to each step of a workflow.

A workflow can have too many steps for one log entry, so `advance` continues the operation across entries. The operation
is an item of the dependency work queue, the stored FIFO queue that also reports each job's outcome to its downstreams.
Outcomes that the operation causes are queued behind it, so no step learns of them until the operation is done.
Cancelling an upstream therefore never starts a step with the rule `all_done`, which runs after any outcome.

rules/jobs/operation_queue.py starts operations. The action RETIRE ends a replaced or pruned job or workflow; its rules
are in rules/replacement/retirement.py.
"""

from itertools import islice

from raftsched.internal.v1 import command_pb2
from raftsched.state.commands import cancelled_backlog, delete, pause
from raftsched.state.context import ApplyContext
from raftsched.state.rules.children import cancelling
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.executions.revoke import revoke
from raftsched.state.rules.jobs import completed_pause, operation_queue
from raftsched.state.rules.occurrences import overlap
from raftsched.state.rules.replacement import retirement
from raftsched.state.rules.stopping import cancellation, pausing
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys, job_table, retirement_flags, schedule_records
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.jobs.dependency_rows import Work, WorkKind
from raftsched.store.jobs.retired_replays import keeps_dead_letters
from raftsched.v1 import execution_pb2, worker_pb2


def advance(context: ApplyContext, work_key: bytes, work: Work, limit: int) -> int:
    """Continues the operation at the head of the work queue for about `limit` units, and returns the units used.

    Each step of the workflow costs one unit of work, and so does each row written and each execution searched.
    """
    writer, operation, units = (
        context.writer,
        operation_queue.load(context, declared_keys.operation(work.job, work.execution)),
        0,
    )
    while operation.position < operation.count:
        if units >= limit:
            operation_queue.save(context, operation)
            return units
        packed_job, written_rows = keys.pack_id(operation.first + operation.position), writer.written_rows
        job_row = job_table.get(writer, packed_job)
        if job_row is not None:
            units += _history_units(context, operation, packed_job)
            if operation.action != command_pb2.WORKFLOW_ACTION_RETIRE:
                _apply_action(context, operation, packed_job, job_row)
            elif retirement.suspend_if_busy(context, operation, packed_job, job_row):
                context.graph.done(work_key)
                return units + (writer.written_rows - written_rows if operation.search_at else 0)
        if operation.declaration:
            retirement.unblock_successors(context, operation, packed_job)
        operation.position += 1
        operation.search_at = 0
        units += 1 + writer.written_rows - written_rows
    if operation.action == command_pb2.WORKFLOW_ACTION_RETIRE:
        return units + retirement.end_pass(context, operation, work_key)
    writer.delete(context.tables.declared, operation_queue.key_of(operation))
    if operation.declaration:
        writer.delete(context.tables.declared, retirement.retiring_key(operation))
    context.graph.done(work_key)
    return units


def _apply_action(
    context: ApplyContext, operation: command_pb2.WorkflowOperation, packed_job: bytes, job_row: bytes
) -> None:
    job, state = keys.unpack_id(packed_job), job_row[rows.JOB_STATE]
    if operation.action == command_pb2.WORKFLOW_ACTION_PAUSE:
        completed_pause.pause_if_work_pending(context, packed_job, job_row)
        if pausing.is_pausable(job_row) or state in rows.PAUSED_STATES:
            pausing.pause_job(context, command_pb2.PauseJob(job=job, note=operation.note))
    elif operation.action == command_pb2.WORKFLOW_ACTION_RESUME:
        if state == rows.JOB_BLOCKED_PAUSED or (
            state == rows.JOB_PAUSED and not retirement_flags.is_retired(context.writer, packed_job)
        ):
            pause.resume_job(context, command_pb2.ResumeJob(job=job))
        overlap.resume_completed(context, packed_job)
    elif operation.action == command_pb2.WORKFLOW_ACTION_RELEASE:
        if state in retirement.WAITING_STATES:
            context.graph.add(Work(WorkKind.EVALUATE, job))
        operation_queue.wake_retirement(context, packed_job)
    else:
        _cancel(context, packed_job, job_row, is_retirement=bool(operation.declaration))
        if schedule_records.was_removed(context.writer, packed_job):
            # The last run of a removed schedule may have left a dead letter.
            cancelled_backlog.stop_runs(context, packed_job, job_row)
        if operation.action == command_pb2.WORKFLOW_ACTION_DELETE:
            delete.remove_job(context, packed_job, job_table.get_all(context.writer, [packed_job])[0])


def _cancel(context: ApplyContext, packed_job: bytes, job_row: bytes, *, is_retirement: bool) -> None:
    """Cancels a job and its executions, even running ones.

    A one-off job that has fired is not set to CANCELLED itself, because its state follows from its execution's.
    """
    overlap.skip_queued(context, packed_job, job_row, execution_pb2.SKIP_REASON_CANCELLED)
    executions, has_older = unfinished.in_flight(context, packed_job, job_row)
    for execution_key, execution_row in executions:
        revoke(context, execution_key, execution_row, worker_pb2.CANCEL_REASON_REQUESTED)
    # A retirement has searched the whole history for work, and leaves the dead letters their children.
    is_idle = is_retirement and not executions and keeps_dead_letters(context.writer, context.level, packed_job)
    if not is_idle:
        cancelling.cancel_below_job(context, packed_job)
    if job_row[rows.JOB_STATE] not in (rows.JOB_FIRED, rows.JOB_CANCELLED):
        if has_older and not is_idle:
            cancellation.cancel_older(context, packed_job)
        cancellation.set_cancelled(context, packed_job, job_row)


def _history_units(context: ApplyContext, operation: command_pb2.WorkflowOperation, packed_job: bytes) -> int:
    """Returns the cost, in units of work, of searching a dependent job's history for unfinished executions."""
    if operation.action in (
        command_pb2.WORKFLOW_ACTION_PAUSE,
        command_pb2.WORKFLOW_ACTION_RESUME,
        command_pb2.WORKFLOW_ACTION_RELEASE,
    ):
        return 0
    history = with_prefix(context.writer, context.tables.extras, keys.extra(packed_job, keys.EXTRA_OUT_OF_ORDER))
    return sum(1 for _ in islice(history, unfinished.MAX_EXECUTIONS))
