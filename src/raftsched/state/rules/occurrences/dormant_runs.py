"""Keeps the unstarted runs of a dormant job (store/jobs/dormancy.py) out of the ready queue.

A tick may fire after the last worker with its task has stopped, and before the job turns dormant. In the ready queue,
its run would lack a worker for good, and so spoil the verdict, the queue's age and the demand. But the worker may
return, so the run is not cancelled. It is deferred: SNOOZED until NEVER_MS, and listed in its job's EXTRA_DORMANT_RUNS.
That row may also list executions that have been cancelled since.
"""

from raftsched.model import levels
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions import retries, revoke, unfinished
from raftsched.store import keys, rows
from raftsched.store.executions.families import NEVER_MS
from raftsched.store.jobs import dormancy, job_table
from raftsched.v1.worker_pb2 import CANCEL_REASON_REQUESTED


def defer(context: ApplyContext, packed_job: bytes) -> None:
    """Call when the job has turned dormant. Defers its ready runs that were never leased, and that no worker takes."""
    if context.level < levels.DORMANT_RUNS:
        return
    deferred = []
    (job_row,) = job_table.get_all(context.writer, [packed_job])
    for execution_key, execution_row in unfinished.in_flight(context, packed_job, job_row)[0]:
        is_ready = execution_row[rows.EXECUTION_STATUS] == ExecutionState.PENDING
        if is_ready and not any(execution_row[rows.EXECUTION_TOKEN]) and not _has_worker(context, execution_row):
            revoke.leave_ready(context, execution_key, execution_row)
            retries.defer(context, execution_key, execution_row, NEVER_MS)
            deferred.append(execution_key)
    if deferred:
        context.writer.put(context.tables.extras, keys.extra(packed_job, keys.EXTRA_DORMANT_RUNS), b"".join(deferred))


def release(context: ApplyContext, packed_job: bytes, *, is_unwanted: bool = False) -> None:
    """Makes the job's deferred runs ready. If its schedule `is_unwanted`, cancels those that no worker would take."""
    if not (listed := dormancy.deferred_runs(context.writer, packed_job)):
        return
    context.writer.delete(context.tables.extras, keys.extra(packed_job, keys.EXTRA_DORMANT_RUNS))
    found = context.executions.get_many(listed)
    deferred = {key: row for key, row in found if row[rows.EXECUTION_STATUS] == ExecutionState.SNOOZED}
    unwanted = [key for key, row in deferred.items() if is_unwanted and not _has_worker(context, row)]
    revoke.revoke_all(context, [(key, deferred.pop(key)) for key in unwanted], CANCEL_REASON_REQUESTED)
    for execution_key, execution_row in deferred.items():
        retries.leave_backoff(context, execution_key, execution_row)
    if deferred:
        retries.make_retries_ready(context, [*map(keys.unpack_id, deferred)])


def _has_worker(context: ApplyContext, execution_row: bytes) -> bool:
    namespace, queue, handler = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).source
    return any(one.takes(handler, namespace) for one in context.worker_groups.serving(queue))
