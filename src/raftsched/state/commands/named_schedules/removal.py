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
from raftsched.state.rules.replacement import pruning
from raftsched.state.rules.stopping import cancellation
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys, job_table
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
        # A retirement would not cancel a one-off that has fired.
        job_table.put(context.writer, packed_job, rows.changed_job(job_row, state=rows.JOB_COMPLETED))
    pruning.prune(context, declared)
    leased = []
    for job, row in job_table.get_many(context.writer, map(keys.pack_id, retiring_ids(context.writer, key))):
        executions, has_older = unfinished.in_flight(context, job, row)
        if executions or has_older or unfinished.has_orphans(context, job):
            stop_removed_schedule(context, job, row)
        for execution_key, execution_row in executions:
            is_leased = execution_row[rows.EXECUTION_STATUS] == ExecutionState.LEASED
            if is_leased and not cancellation.may_continue(context, execution_key, execution_row):
                session, token = keys.unpack_pair(execution_row[rows.EXECUTION_LEASE])
                leased.append(CancelNeedsWorker(keys.unpack_id(job), keys.unpack_id(execution_key), token, session))
    return leased
