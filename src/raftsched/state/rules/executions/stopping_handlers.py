"""Lets a handler keep its places after a cancel or a run timeout has ended its lease. job_keys/holders.py frees them.

A *stopping handler* counts against all limits, keys and shares of its lease, and against its job's overlap policy
(occurrences/deferral.py).
"""

from raftsched.model import levels
from raftsched.model.limits import STOP_WAIT_MAX_MS
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions import at_most_once, lease_blocks, unfinished
from raftsched.store import keys, rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_table, key_holders, predecessors
from raftsched.store.jobs.key_holders import StoppingHandler


def end_leases(context: ApplyContext, leased: ExecutionBatch, reason: int) -> dict[int, bool]:
    """Turns leased executions into stopping handlers. Returns the value of `LeaseEnded.awaited`.

    `reason` is a raftsched.v1.CancelReason. It is stored, because the worker may miss the order to stop.
    """
    context.accounts.keep_running(leased)
    handlers = [_handler_of(context, *execution, reason) for execution in leased.items()]
    for handler in handlers:
        key_holders.put(context.writer, handler.rows())
    context.limits.count_stopping(handlers, 1)
    context.catalog.marks.keep_profiles(one.profile for one in handlers)
    _count_against_policies(context, leased)
    lease_blocks.end_unsettled(context, leased)
    return {one.execution: bool(one.root) for one in handlers}


def _count_against_policies(context: ApplyContext, leased: ExecutionBatch) -> None:
    """Lists the handlers under their jobs, if the policy of the job or of a successor may have to wait for them.

    The retry of a run that starts at most once waits too, whatever its policy.
    """
    limited = {
        packed_job
        for packed_job, job_row in job_table.get_many(context.writer, sorted(set(leased.packed_jobs())))
        if (settings := context.catalog.profile(job_row[rows.JOB_PROFILE])).places(job_row)
        or settings.at_most_once_grace_ms
        or (context.successors and predecessors.successors_of(context.writer, packed_job))
    }
    for execution_key, execution_row in leased.items():
        packed_job = execution_row[rows.EXECUTION_JOB]
        if packed_job in limited or at_most_once.is_enforced_by_worker(context, execution_key, execution_row):
            _list(context, packed_job, execution_key + execution_row[rows.EXECUTION_TOKEN])


def pass_on(context: ApplyContext, predecessor: bytes, successor: bytes) -> None:
    """Lets the predecessor's stopping handlers count for the successor after the link between the two has ended."""
    if predecessor in context.deferring:
        for attempt in list(key_holders.attempts_of_job(context.writer, predecessor)):
            _list(context, successor, attempt)


def _list(context: ApplyContext, packed_job: bytes, attempt: bytes) -> None:
    key_holders.put(context.writer, key_holders.job_rows(packed_job, attempt))
    unfinished.set_deferring(context, packed_job)


def _handler_of(context: ApplyContext, execution_key: bytes, execution_row: bytes, reason: int) -> StoppingHandler:
    row = rows.ExecutionRow.unpack(execution_row)
    profile = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
    return StoppingHandler(
        keys.unpack_id(execution_key),
        row.session,
        row.token,
        row.leased_ms,
        context.now_ms + STOP_WAIT_MAX_MS,
        concurrency_key=profile.concurrency_key,
        root=key_holders.root_of(context.writer, row.job),
        profile=row.profile,
        reason=reason if context.level >= levels.STOP_REASONS else 0,
    )
