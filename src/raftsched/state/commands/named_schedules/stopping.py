"""Ends the runs of a named schedule that is removed, paused, or moved to another date.

After a removal or a pause, no execution gets another attempt; see cancelled_backlog.py. A running attempt finishes, and
so does a flow that has begun. A removed job is pruned, and is cancelled after them. Until then they count against the
overlap policy of a new schedule with that name.

A new single date ends the former date's run in the same way, unless that run is the save's *author*: its handler has
saved the next date of a chain. If the new date is taken back in time, the run keeps its retries.

Each function returns the leased executions, which only their workers can keep from starting.
"""

from collections.abc import Iterable

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.transitions import IN_FLIGHT, ExecutionState
from raftsched.state.commands.cancelled_backlog import stop_runs
from raftsched.state.context import ApplyContext
from raftsched.state.results import CancelNeedsWorker
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.jobs import declarations
from raftsched.state.rules.replacement import pruning, retired
from raftsched.state.rules.stopping import cancellation
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys, job_table, retirement_flags, schedule_records
from raftsched.store.jobs.declarations import retiring_ids
from raftsched.store.jobs.names import Name
from raftsched.v1.apply_pb2 import RESOURCE_KIND_JOB

# The age of a save omits its way to the cluster, and comes from the clocks of two other machines.
_AGE_ERROR_MS = 2_000


def remove(
    context: ApplyContext, name: Name, packed_job: bytes, job_row: bytes, author: int
) -> list[CancelNeedsWorker]:
    """`author` is the execution whose handler removes the schedule, or 0."""
    author = author if context.level >= levels.FINAL_REMOVALS else 0
    declared = command_pb2.Declaration(
        kind=RESOURCE_KIND_JOB, namespace=name[0], name=name[1], id=keys.unpack_id(packed_job), count=1
    )
    declarations.forget(context, key := declared_keys.key_of(declared))
    schedule_records.mark_removed(context.writer, packed_job, author)
    if job_row[rows.JOB_STATE] == rows.JOB_FIRED:
        # Otherwise the job would not be cancelled, because the state of a fired one-off follows from its execution.
        job_table.put(context.writer, packed_job, job_row := rows.changed_job(job_row, state=rows.JOB_COMPLETED))
    if not (_has_unfinished_work(context, packed_job, job_row) or retiring_ids(context.writer, key)):
        # There is nothing to wait for, as is usual, so the job needs no retirement.
        retired.set_flag(context, packed_job, retirement_flags.PRUNED)
        cancellation.cancel_unstarted(context, cancellation.CancellableJob(packed_job, job_row, [], False))
        # If retention has removed the newest execution, the cancel has replaced its gap row by a link in this row.
        job_row = job_table.get_existing(context.writer, packed_job)
        stop_runs(context, packed_job, job_row)
        return []
    pruning.prune(context, declared)
    leased = []
    for job, row in job_table.get_many(context.writer, map(keys.pack_id, retiring_ids(context.writer, key))):
        schedule_records.mark_removed(context.writer, job, author)
        leased += stop_unfinished(context, job, row)
    return leased


def stop_unfinished(context: ApplyContext, packed_job: bytes, job_row: bytes) -> list[CancelNeedsWorker]:
    if not _has_unfinished_work(context, packed_job, job_row):
        return []
    stop_runs(context, packed_job, job_row)
    executions, _ = unfinished.in_flight(context, packed_job, job_row)
    return _leases_among([one for one in executions if not cancellation.may_continue(context, *one)])


def withdraw_unstarted(context: ApplyContext, packed_job: bytes, job_row: bytes) -> list[CancelNeedsWorker]:
    """Ends the run for a former date, unless it has begun."""
    executions = _scheduled_runs(context, packed_job, job_row)
    for execution_key, execution_row in executions:
        if unfinished.is_unstarted(execution_row):
            cancellation.cancel_execution(context, execution_key, execution_row)
    first_attempts = [one for one in executions if rows.ExecutionRow.unpack(one[1]).attempt <= 1]
    return _leases_among([one for one in first_attempts if not cancellation.may_continue(context, *one)])


def end_retries(
    context: ApplyContext, packed_job: bytes, job_row: bytes, saved_by: int | None, age_ms: int
) -> list[CancelNeedsWorker]:
    """Gives the former date's run no further attempt. The runs of still earlier dates were authors, and go on."""
    date_ms, leased = rows.number_at(job_row, rows.JOB_SCHEDULED_FOR), []
    for run in _scheduled_runs(context, packed_job, job_row):
        execution_key, execution_row = run
        is_earlier = rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR) < date_ms
        if (
            is_earlier
            or _is_author(context, run, saved_by, age_ms)
            or cancellation.is_begun_flow(context, execution_key)
        ):
            continue
        if execution_row[rows.EXECUTION_STATUS] in IN_FLIGHT:
            stop_runs(context, packed_job, job_row, oldest=execution_key)
            leased.append(run)
        else:
            cancellation.cancel_execution(context, execution_key, execution_row)
    return _leases_among(leased)


def restore_retries(context: ApplyContext, packed_job: bytes, job_row: bytes, date_ms: int) -> None:
    """Undoes `end_retries` for the unfinished run of this date. The flag of a pause has no lower bound, and stays."""
    if context.level < levels.UNDONE_POSTPONEMENTS or packed_job not in context.cancelling:
        return
    newest, oldest = cancellation.flagged_range(context, packed_job)
    for execution_key, execution_row in _scheduled_runs(context, packed_job, job_row) if oldest else ():
        if execution_key <= newest and rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR) == date_ms:
            # The flag's timer is still set, so the flag stays, even if it covers nothing.
            cancellation.cancel_when_leased(
                context, packed_job, keys.pack_id(keys.unpack_id(execution_key) - 1) + oldest
            )


def is_restored(context: ApplyContext, leased: CancelNeedsWorker) -> bool:
    """Whether a later edit of the command has restored a run that an earlier one has ended."""
    execution_row = context.executions.get(execution_key := keys.pack_id(leased.execution))
    return execution_row is not None and cancellation.may_continue(context, execution_key, execution_row)


def dates_of_authors(
    context: ApplyContext, packed_job: bytes, job_row: bytes, saved_by: int | None, age_ms: int
) -> list[int]:
    """Returns the date of each of the schedule's runs that may have made a save. A replay has its original's."""
    if saved_by is None:
        runs, _ = unfinished.in_flight(context, packed_job, job_row)
        runs = [one for one in runs if _is_author(context, one, None, age_ms)]
    else:
        runs = context.executions.get_many([keys.pack_id(saved_by)]) if saved_by else []
    own = [execution_row for _, execution_row in runs if execution_row[rows.EXECUTION_JOB] == packed_job]
    return [rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR) for execution_row in own]


def _scheduled_runs(context: ApplyContext, packed_job: bytes, job_row: bytes) -> list[unfinished.Execution]:
    return [one for one in unfinished.in_flight(context, packed_job, job_row)[0] if not rows.cause_of(one[1])]


def _is_author(context: ApplyContext, run: unfinished.Execution, saved_by: int | None, age_ms: int) -> bool:
    """If the save names no author, the run counts as such if one of its attempts may have been running at the time."""
    if saved_by is not None:
        return saved_by == keys.unpack_id(run[0])
    row, saved_ms = rows.ExecutionRow.unpack(run[1]), context.now_ms - age_ms
    if not age_ms:
        return row.status in IN_FLIGHT
    # A lost lease leaves no end time.
    ended_ms = context.now_ms if row.status in IN_FLIGHT or row.ended_ms < row.leased_ms else row.ended_ms
    return bool(row.token) and row.fired_ms - _AGE_ERROR_MS <= saved_ms <= ended_ms + _AGE_ERROR_MS


def _leases_among(executions: Iterable[unfinished.Execution]) -> list[CancelNeedsWorker]:
    leases = []
    for execution_key, execution_row in executions:
        if execution_row[rows.EXECUTION_STATUS] == ExecutionState.LEASED:
            job = rows.number_at(execution_row, rows.EXECUTION_JOB)
            session, token = keys.unpack_pair(execution_row[rows.EXECUTION_LEASE])
            leases.append(CancelNeedsWorker(job, keys.unpack_id(execution_key), token, session))
    return leases


def _has_unfinished_work(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    return any(unfinished.in_flight(context, packed_job, job_row)) or unfinished.has_orphans(context, packed_job)
