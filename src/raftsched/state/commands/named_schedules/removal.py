"""Removes a named schedule: its job is pruned, and none of its executions gets another attempt.

A running attempt finishes, and so does a flow that has begun. The job is cancelled after them, and until then they
count against the overlap policy of a new schedule with that name. cancelled_backlog.py ends the other executions.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands.cancelled_backlog import stop_removed_schedule
from raftsched.state.context import ApplyContext
from raftsched.state.results import CancelNeedsWorker
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.jobs import declarations
from raftsched.state.rules.replacement import pruning, retired
from raftsched.state.rules.stopping import cancellation
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys, job_table, retirement_flags
from raftsched.store.jobs.declarations import retiring_ids
from raftsched.store.jobs.names import Name
from raftsched.v1.apply_pb2 import RESOURCE_KIND_JOB


def remove(context: ApplyContext, name: Name, packed_job: bytes, job_row: bytes) -> list[CancelNeedsWorker]:
    """Returns the leased executions, which only their workers can keep from starting."""
    declared = command_pb2.Declaration(
        kind=RESOURCE_KIND_JOB, namespace=name[0], name=name[1], id=keys.unpack_id(packed_job), count=1
    )
    declarations.forget(context, key := declared_keys.key_of(declared))
    if job_row[rows.JOB_STATE] == rows.JOB_FIRED:
        # Otherwise the job would not be cancelled, because the state of a fired one-off follows from its execution.
        job_table.put(context.writer, packed_job, job_row := rows.changed_job(job_row, state=rows.JOB_COMPLETED))
    if not (_has_unfinished_work(context, packed_job, job_row) or retiring_ids(context.writer, key)):
        # There is nothing to wait for, which is the usual case, and costs a third as much.
        retired.set_flag(context, packed_job, retirement_flags.PRUNED)
        cancellation.cancel_unstarted(context, cancellation.CancellableJob(packed_job, job_row, [], False))
        stop_removed_schedule(context, packed_job, job_row)
        return []
    pruning.prune(context, declared)
    leased = []
    for job, row in job_table.get_many(context.writer, map(keys.pack_id, retiring_ids(context.writer, key))):
        if _has_unfinished_work(context, job, row):
            stop_removed_schedule(context, job, row)
        for execution_key, execution_row in unfinished.in_flight(context, job, row)[0]:
            is_leased = execution_row[rows.EXECUTION_STATUS] == ExecutionState.LEASED
            if is_leased and not cancellation.may_continue(context, execution_key, execution_row):
                session, token = keys.unpack_pair(execution_row[rows.EXECUTION_LEASE])
                leased.append(CancelNeedsWorker(keys.unpack_id(job), keys.unpack_id(execution_key), token, session))
    return leased


def _has_unfinished_work(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    return any(unfinished.in_flight(context, packed_job, job_row)) or unfinished.has_orphans(context, packed_job)
