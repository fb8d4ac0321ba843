"""Applies CancelJob, which atomically cancels a job and its unfinished executions, provided that none has started.

If an execution is LEASED, only its worker knows whether it has started. The command then returns CancelNeedsWorker, and
the proposer repeats it once the worker has dropped the execution. A parent is cancelled even while it runs, together
with its descendants (rules/children/cancelling.py).
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import JobFinished, JobNotFound, JobRunning
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext, check_column
from raftsched.state.results import CancelNeedsWorker, JobCancelled
from raftsched.state.rules.children import cancelling
from raftsched.state.rules.replacement import retirement
from raftsched.state.rules.stopping import cancellation
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.records import tombstones


def apply_cancel_job(context: ApplyContext, command: command_pb2.CancelJob) -> JobCancelled | CancelNeedsWorker:
    """Cancels a job. With `by_name`, also cancels the jobs that it replaced and that still have runs left.

    Raises InvalidField, JobNotFound, JobRunning or JobFinished.
    """
    dropped: set[tuple[bytes, int]] = set()
    for block in command.dropped:
        check_column(block.executions, "dropped")
        dropped.update((execution_key, block.token) for execution_key in id_columns.split_ids(block.executions))
    packed_job = keys.pack_id(command.job)
    job_row = job_table.get(context.writer, packed_job)
    if job_row is None:
        has_succeeded = tombstones.find(context.writer, tombstones.JOB, command.job)
        raise (JobFinished if has_succeeded else JobNotFound)(job=str(command.job))
    named = {packed_job: job_row} | (
        retirement.retiring_predecessors(context, packed_job, job_row) if command.by_name else {}
    )
    jobs = [one for one in (cancellation.find_cancellable(context, *item) for item in named.items()) if one is not None]
    if not (jobs or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED or cancelling.keeps_children(context, command.job)):
        raise JobFinished(job=str(command.job))
    in_flight = sorted((execution for one in jobs for execution in one.in_flight), reverse=True)
    parents = {execution_key for execution_key, _ in in_flight if cancelling.has_open_family(context, execution_key)}
    in_flight = [execution for execution in in_flight if execution[0] not in parents]
    for execution_key, execution_row in in_flight:
        if execution_row[rows.EXECUTION_STATUS] == ExecutionState.RUNNING:
            raise JobRunning(job=str(command.job), execution=str(keys.unpack_id(execution_key)))
    for execution_key, execution_row in in_flight:
        session, token = keys.unpack_pair(execution_row[rows.EXECUTION_LEASE])
        if execution_row[rows.EXECUTION_STATUS] == ExecutionState.LEASED and (execution_key, token) not in dropped:
            return CancelNeedsWorker(command.job, keys.unpack_id(execution_key), token, session)
    for one in jobs:
        cancellation.cancel_unstarted(context, one, revoked=parents)
    for key in named:
        cancelling.cancel_below_job(context, key)
    return JobCancelled(command.job)
