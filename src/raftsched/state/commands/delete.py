"""Applies DeleteJob, which removes a job and frees its name at once.

The job's history may be long, so Tick, the leader's timer command, removes it later in bounded slices. Until then, the
job has a DELETION row in the `deadlines` table, with the id of its newest execution that has yet to be removed.

The children of a removed execution are deleted by a walk (commands/family_work.py), and so in turn are theirs.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import JobNotFound, JobStateForbids
from raftsched.model.transitions import IN_FLIGHT, ExecutionState
from raftsched.state.commands.cancel import apply_cancel_job
from raftsched.state.context import ApplyContext
from raftsched.state.results import JobChanged
from raftsched.state.rules.children import cancelling
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.executions.revoke import revoke
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.firing import backfills
from raftsched.state.rules.jobs import declarations
from raftsched.state.rules.metrics import stored_counts
from raftsched.state.rules.replacement import retirement
from raftsched.state.rules.retention import removal
from raftsched.state.rules.stopping.cancellation import cancel_unstarted, cancel_when_leased, find_cancellable
from raftsched.store import arrays, keys, rows
from raftsched.store.cursors import first_keys
from raftsched.store.executions import families, family_walks
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.family_walks import Action, Walk
from raftsched.store.executions.table import beyond_gap
from raftsched.store.jobs import job_table
from raftsched.store.records import tombstones
from raftsched.v1 import worker_pb2

# The most executions, and the most ranges of skipped ticks, that one slice removes for one job.
SLICE_ROWS = 500
# The most executions that DeleteJob itself removes. It is small because one entry may delete thousands of jobs.
FIRST_SLICE_ROWS = 10
_STATUS = rows.EXECUTION_STATUS

# The rows, by key, of deleted jobs' executions that `batch` will remove. With None, they are removed at once.
Deferred = dict[bytes, bytes] | None


@contextmanager
def batch(context: ApplyContext, jobs: Sequence[int]) -> Iterator[dict[bytes, bytes]]:
    """Wraps the deletes of some of these jobs, which share the fixed cost of removing executions."""
    deferred: dict[bytes, bytes] = {}
    with context.writer.prefetching(
        context.tables.payloads, arrays.ints([job for job in jobs if job <= context.state.jobs])
    ):
        yield deferred
    if deferred:
        _remove_executions(context, deferred)


def apply_delete_job(context: ApplyContext, command: command_pb2.DeleteJob, deferred: Deferred = None) -> JobChanged:
    """Cancels the job if needed, and deletes it. Does nothing if it is already deleted.

    Raises JobNotFound, or JobStateForbids if an execution is leased or running, or if a family still needs the job.
    """
    packed_job = keys.pack_id(command.job)
    job_row = job_table.get(context.writer, packed_job)
    if job_row is None:
        if not 0 < command.job <= context.state.jobs:
            raise JobNotFound(job=str(command.job))
        if tombstones.find(context.writer, tombstones.JOB, command.job):
            tombstones.put(context.writer, tombstones.JOB, {command.job: b""}, context.now_ms)
        return JobChanged(command.job)
    cancelling.check_deletable(context, command.job)
    cancellable = find_cancellable(context, packed_job, job_row)
    if job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        in_flight, _ = unfinished.in_flight(context, packed_job, job_row)
    else:
        in_flight = cancellable.in_flight if cancellable else []
    named = retirement.retiring_predecessors(context, packed_job, job_row) if command.by_name else {}
    predecessor_jobs = [one for one in (find_cancellable(context, *item) for item in named.items()) if one is not None]
    for execution_key, execution_row in (
        *in_flight,
        *(execution for one in predecessor_jobs for execution in one.in_flight),
    ):
        if execution_row[_STATUS] in IN_FLIGHT:
            raise JobStateForbids(
                "an execution of the job is leased or running; cancel it or wait for it to finish",
                job=str(command.job),
                execution=str(keys.unpack_id(execution_key)),
            )
    if cancellable is not None:
        apply_cancel_job(context, command_pb2.CancelJob(job=command.job))
        job_row = job_table.get_all(context.writer, [packed_job])[0]
    for one in predecessor_jobs:
        cancel_unstarted(context, one)
    remove_job(context, packed_job, job_row, deferred)
    return JobChanged(command.job)


def remove_job(context: ApplyContext, packed_job: bytes, job_row: bytes, deferred: Deferred = None) -> None:
    """Removes a job that is cancelled or finished, and starts the removal of its history."""
    declarations.forget_job(context, packed_job, job_row)
    removal.remove_closed_job(context, packed_job, job_row)
    deletion_key = keys.deadline(keys.DELETION, context.now_ms, keys.unpack_id(packed_job))
    context.writer.put(context.tables.deadlines, deletion_key, job_row[rows.JOB_LAST_EXECUTION])
    if not _remove_some(context, deletion_key, FIRST_SLICE_ROWS, deferred):
        # Older executions may still be ready. They must not start, because the job's payload is gone.
        cancel_when_leased(context, packed_job)


def delete_children(context: ApplyContext, jobs: range) -> None:
    """Deletes these children of a deleted job, even those that are running."""
    cancelling.cancel_children(context, jobs)
    context.flush()
    with batch(context, jobs) as deferred:
        for packed_job, job_row in job_table.get_many(context.writer, map(keys.pack_id, jobs)):
            remove_job(context, packed_job, job_row, deferred)


def remove_more(context: ApplyContext, deletion_key: bytes) -> None:
    """Removes the next part of a deleted job's history, given the key of its DELETION row."""
    _remove_some(context, deletion_key, SLICE_ROWS)


def _remove_some(context: ApplyContext, deletion_key: bytes, limit: int, deferred: Deferred = None) -> bool:
    """Removes up to `limit` executions of a deleted job, newest first. Returns whether its whole history is now gone.

    After the last execution it removes the job's skipped ranges and backfills, and finally the DELETION row.
    """
    packed_job = keys.pack_id(keys.unpack_deadline(deletion_key)[2])
    newest = context.writer.get_all(context.tables.deadlines, [deletion_key])[0]
    gone: dict[bytes, bytes] = {}
    execution_key = newest
    for _ in range(limit):
        if execution_key == keys.NO_EXECUTION:
            break
        execution_row = context.executions.get(execution_key)
        if execution_row is None:
            before = beyond_gap(context.writer, packed_job, execution_key)
            context.writer.delete(context.tables.extras, keys.extra_gap(packed_job, execution_key))
        else:
            gone[execution_key] = _detach_execution(context, execution_key, execution_row)
            before = execution_row[rows.EXECUTION_PREVIOUS]
        execution_key = before
    if gone:
        # A parent goes at once, because it decides whether its children may be deleted.
        if deferred is None or any(families.of_execution(context.writer, keys.unpack_id(key)) for key in gone):
            _remove_executions(context, gone)
        else:
            deferred.update(gone)
        # A command's work is limited by its count of written rows. Consecutive executions share one stored row, but
        # were read one by one, so each is counted.
        context.writer.written_rows += len(gone)
    is_last = execution_key == keys.NO_EXECUTION and _remove_skipped(context, packed_job) < SLICE_ROWS
    if is_last and backfills.forget_some(context, packed_job, removal.BACKFILLS_AT_ONCE) < removal.BACKFILLS_AT_ONCE:
        context.writer.delete(context.tables.deadlines, deletion_key)
        removal.forget_cancelling(context, packed_job)
        return True
    if execution_key != newest:
        context.writer.put(context.tables.deadlines, deletion_key, execution_key)
    return False


def _remove_executions(context: ApplyContext, gone: dict[bytes, bytes]) -> None:
    execution_keys = sorted(gone)
    if context.level >= levels.DELETED_DESCENDANTS:
        for execution, family in families.among_executions(context.writer, [*map(keys.unpack_id, execution_keys)]):
            if family.execution == execution and family.children:
                family_walks.begin(context.writer, context.index, Walk(Action.DELETE, family.id))
    removal.remove_executions(context, ExecutionBatch.of_rows(execution_keys, [gone[key] for key in execution_keys]))


def _detach_execution(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> bytes:
    """Removes the execution from every index, cancelling it if it is unfinished, and returns its row."""
    if execution_row[_STATUS] not in IS_TERMINAL:
        # This execution was too far back in the history for DeleteJob to find and cancel it.
        revoke(context, execution_key, execution_row, worker_pb2.CANCEL_REASON_REQUESTED)
        return context.executions.get_all([execution_key])[0]
    decoded = rows.ExecutionRow.unpack(execution_row)
    if decoded.status == ExecutionState.DEAD_LETTER and not decoded.replayed_as:
        cancelling.cancel_below_execution(context, execution_key)
        namespace = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).namespace
        entry = keys.dead_letter(namespace, decoded.changed_ms, keys.unpack_id(execution_key))
        context.writer.delete(context.tables.dead_letters, entry)
        stored_counts.count_dead_letter(context, entry, -1)
    return execution_row


def _remove_skipped(context: ApplyContext, packed_job: bytes) -> int:
    """Removes up to SLICE_ROWS of the job's ranges of skipped ticks, and returns their number."""
    found = first_keys(context.writer.cursor(context.tables.skipped), packed_job, SLICE_ROWS)
    if found:
        context.writer.delete_adjacent(context.tables.skipped, found)
    return len(found)
