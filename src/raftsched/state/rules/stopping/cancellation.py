"""Cancels a job with its queued occurrences, its backfills and the unfinished executions that no handler is running.

The cancel and delete commands, workflow operations and prunes use this module. The caller decides what happens to
running executions.
"""

from collections.abc import Container
from typing import NamedTuple

from raftsched.model import levels
from raftsched.model.errors import ImpossibleState
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.state.rules.dependencies import work_queue
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.executions import completions, gaps, lease_blocks, unfinished
from raftsched.state.rules.executions.revoke import revoke
from raftsched.state.rules.executions.transitions import CANCEL
from raftsched.state.rules.firing import backfills
from raftsched.state.rules.job_keys import places
from raftsched.state.rules.jobs import operation_queue
from raftsched.state.rules.occurrences import catch_up, outages, overlap, predecessor_runs, skipped
from raftsched.store import keys, rows
from raftsched.store.executions import families, journals
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_table, lineage, retirement_flags, schedule_records
from raftsched.store.jobs.backfill_rows import running_backfills
from raftsched.store.jobs.retired_replays import takes_replays
from raftsched.store.meta import meta_keys
from raftsched.v1 import event_pb2, execution_pb2, worker_pb2


class CancellableJob(NamedTuple):
    """A job that can still be cancelled, with its unfinished executions.

    `has_older` is true if the search for those executions reached its limit, so that older ones may be unfinished too.
    """

    packed_job: bytes
    job_row: bytes
    in_flight: list[unfinished.Execution]
    has_older: bool


def find_cancellable(context: ApplyContext, packed_job: bytes, job_row: bytes) -> CancellableJob | None:
    """Returns the job with its unfinished executions; None if it has nothing left to run."""
    if not takes_replays(context.writer, context.level, packed_job, job_row):
        return None
    in_flight, has_older = unfinished.in_flight(context, packed_job, job_row)
    if job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        # These are late replays; see replacement/late_replays.py.
        return CancellableJob(packed_job, job_row, in_flight, has_older=False) if in_flight else None
    # Only a search of the whole history can show that nothing is left.
    has_work = in_flight or has_older or predecessor_runs.has_stalled_queue(context, packed_job)
    is_over = job_row[rows.JOB_STATE] in (rows.JOB_FIRED, rows.JOB_COMPLETED) and not has_work
    if is_over and not running_backfills(context.writer, packed_job):
        return None
    return CancellableJob(packed_job, job_row, in_flight, has_older)


def cancel_unstarted(context: ApplyContext, job: CancellableJob, revoked: Container[bytes] = ()) -> None:
    """Cancels a job and its unfinished executions.

    The caller has checked that no handler is running any of them. Each is ready, waits for its next attempt, or is
    leased to a worker that has agreed not to start it. The exceptions are those in `revoked`, which may be running;
    their workers are asked to stop.
    """
    # The overlap queue is emptied first. Otherwise cancelling an execution would start the next queued occurrence.
    overlap.skip_queued(context, job.packed_job, job.job_row, execution_pb2.SKIP_REASON_CANCELLED)
    for execution_key, execution_row in job.in_flight:
        if execution_key in revoked:
            revoke(context, execution_key, execution_row, worker_pb2.CANCEL_REASON_REQUESTED)
        else:
            cancel_execution(context, execution_key, execution_row)
    if job.has_older:
        cancel_older(context, job.packed_job)
    if job.job_row[rows.JOB_STATE] != rows.JOB_CANCELLED:
        set_cancelled(context, job.packed_job, job.job_row)


def set_cancelled(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Sets a job's state to CANCELLED and notifies its downstreams. The caller has already handled its executions."""
    number, job = keys.unpack_id(packed_job), rows.JobRow.unpack(job_row)
    _stop_waiting(context, number, job_row, job)
    # Retention deletes a cancelled job when it deletes the execution that the job's row refers to. The row must
    # therefore refer to an execution that still exists.
    newest = gaps.newest_left(context, packed_job, job_row[rows.JOB_LAST_EXECUTION])
    if job.schedule and newest != job_row[rows.JOB_LAST_EXECUTION] and context.level >= levels.REMEMBERED_TICKS:
        # The history no longer shows that executions are missing, which a successor must know.
        lineage.forget_until(context.writer, packed_job, context.now_ms)
    value = rows.changed_job(job_row, state=rows.JOB_CANCELLED, last_execution=newest, cancelled_ms=context.now_ms)
    job_table.put(context.writer, packed_job, value)
    context.feed.job(event_pb2.EVENT_TYPE_JOB_CANCELLED, packed_job, job_row)
    context.state.jobs_cancelled += 1
    if job.name:
        schedule_records.forget(context.writer, packed_job)
    if not job.last_execution and (siblings := families.range_of(context.writer, number)):
        families.add_counts(context.writer, siblings, failed=1)
    if not job.last_execution and context.catalog.profile(job_row[rows.JOB_PROFILE]).has_key:
        places.leave(context, [packed_job])
    expiry.wake(context, number)
    if newest == keys.NO_EXECUTION:
        expiry.check_job_at_age(context, packed_job, job_row, context.now_ms)
    backfills.cancel_running(context, packed_job)
    work_queue.cancelled(context, packed_job, job_row[rows.JOB_LAST_EXECUTION])
    operation_queue.wake_retirement(context, packed_job)


def cancel_older(context: ApplyContext, packed_job: bytes) -> None:
    """Leaves the executions that the cancel's bounded search did not reach to later commands (cancelled_backlog.py)."""
    cancel_when_leased(context, packed_job)
    set_timer(context, keys.unpack_id(packed_job))


def set_timer(context: ApplyContext, job: int, position: bytes = b"", delay_ms: int = 0) -> None:
    """Schedules the next slice of cancelling the job's older executions.

    `position` says where that slice resumes; see CANCELLATION in store/keys.py.
    """
    timer_key = keys.deadline(keys.CANCELLATION, context.now_ms + delay_ms, job)
    context.writer.put(context.tables.deadlines, timer_key, position)


def cancel_when_leased(context: ApplyContext, packed_job: bytes, covered: bytes = b"") -> None:
    """Flags the job so that the Lease command cancels its executions instead of granting them.

    This reaches the executions that were too old for the cancel's search. `forget_cancelling` (retention/removal.py)
    clears the flag. For a named schedule that is not cancelled, `covered` is the key of the newest execution that
    the flag covers, optionally followed by that of the oldest.
    """
    context.writer.put(context.tables.meta, meta_keys.META_CANCELLING + packed_job, covered)
    context.cancelling.add(packed_job)


def flagged_range(context: ApplyContext, packed_job: bytes) -> tuple[bytes, bytes]:
    """Returns the keys of the newest and the oldest execution that the job's flag covers, or b"" for no bound."""
    covered = context.writer.get(context.tables.meta, meta_keys.META_CANCELLING + packed_job) or b""
    return covered[: keys.ID_BYTES], covered[keys.ID_BYTES :]


def may_be_flagged(context: ApplyContext, taken: ExecutionBatch) -> bool:
    """Whether a lease must look for the flag of `cancel_when_leased` among these executions' jobs."""
    return not context.cancelling.isdisjoint(taken.packed_jobs())


def is_cancelled(context: ApplyContext, packed_job: bytes) -> bool:
    """Whether a flagged job is cancelled or deleted. Otherwise it is a named schedule whose runs were stopped."""
    job_row = job_table.get(context.writer, packed_job)
    return job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED


def may_continue(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> bool:
    """Whether an execution of a flagged job may be leased.

    That is so for a schedule's flow that has begun, and for a run after its resume. A pause also spares the runs that
    an operator has requested.
    """
    if is_cancelled(context, packed_job := execution_row[rows.EXECUTION_JOB]):
        return False
    newest, oldest = flagged_range(context, packed_job)
    if not oldest <= execution_key <= (newest or execution_key):
        return True
    if rows.cause_of(execution_row) and not schedule_records.was_removed(context.writer, packed_job):
        return True
    return is_begun_flow(context, execution_key)


def is_begun_flow(context: ApplyContext, execution_key: bytes) -> bool:
    """Whether the execution has recorded a step, spawned a child, or begun to wait."""
    execution = keys.unpack_id(execution_key)
    return bool(journals.of_execution(context.writer, execution) or families.of_execution(context.writer, execution))


def cancel_execution(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> None:
    """Removes the execution from the ready queue, the due index or its lease, and sets it to CANCELLED."""
    status = execution_row[rows.EXECUTION_STATUS]
    number = keys.unpack_id(execution_key)
    if status == ExecutionState.PENDING:
        ready = context.ready_for(execution_row[rows.EXECUTION_SUSPICION])
        ready.remove(number, context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]))
    elif status in (ExecutionState.FAILED, ExecutionState.SNOOZED):
        decoded = rows.ExecutionRow.unpack(execution_row)
        if not context.due.remove(keys.due(decoded.job, decoded.changed_ms, number)):
            raise ImpossibleState(f"execution {number} waits to run again but has no due row")
    else:
        lease_blocks.remove(context, execution_row[rows.EXECUTION_LEASE], execution_key)
    end_as_cancelled(context, execution_key, execution_row)


def end_as_cancelled(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> None:
    """Sets an execution to CANCELLED. The caller has removed it from the ready queue, the due index or its lease."""
    value = rows.changed_execution(execution_row, status=CANCEL[execution_row[rows.EXECUTION_STATUS]], changed_ms=0)
    context.executions.put(execution_key, value)
    completions.one_ended(context, execution_key, value, ExecutionState.CANCELLED)


def _stop_waiting(context: ApplyContext, number: int, job_row: bytes, job: rows.JobRow) -> None:
    """Stops the job from waiting for its next occurrence, and records occurrences already due as skipped."""
    packed_job = keys.pack_id(number)
    # Pruning or replacing a one-off job pauses it only so that it cannot fire before this cancel. Its occurrence is
    # therefore recorded as cancelled, not as paused.
    is_paused = job.state == rows.JOB_PAUSED and not retirement_flags.is_retired(context.writer, packed_job)
    reason = execution_pb2.SKIP_REASON_PAUSED if is_paused else execution_pb2.SKIP_REASON_CANCELLED
    tick_number, is_awaiting_ticks = None, False
    if job.schedule and job.state != rows.JOB_COMPLETED:
        schedule = context.catalog.schedule(job_row[rows.JOB_SCHEDULE])
        deferred = outages.deferred_skip(context, schedule, packed_job, job_row, reason)
        if not deferred:
            context.ticks.use(schedule, -1)
        # The row in `awaiting_ticks` is deleted whatever the job's state, because a paused job can be awaiting ticks
        # too.
        is_awaiting_ticks = context.writer.delete(
            context.tables.awaiting_ticks, keys.awaiting_ticks(job.schedule, number)
        )
        if deferred:
            context.writer.put(context.tables.awaiting_ticks, keys.awaiting_ticks(job.schedule, number), deferred)
        timetable = context.ticks.timetable(schedule)
        tick_number = catch_up.saved_tick_number(context, timetable, packed_job, job.scheduled_for_ms)
        catch_up.caught_up(context, packed_job, job_row)
    if job.state == rows.JOB_WAITING:
        due_entry.remove(context, packed_job, job_row)
    elif job.state != rows.JOB_PAUSED and not is_awaiting_ticks:
        return
    jitter_ms = context.catalog.profile(job_row[rows.JOB_PROFILE]).jitter_of(number)
    if is_awaiting_ticks:
        skipped.record_between(context, packed_job, job_row, reason, job.scheduled_for_ms, context.now_ms - jitter_ms)
        return
    if job.scheduled_for_ms + jitter_ms > context.now_ms:
        return
    last_ms, count = job.scheduled_for_ms, 1
    if not job.schedule:
        skip = rows.SkippedRow(reason, count, last_ms)
        context.writer.put(context.tables.skipped, keys.skipped(number, last_ms), skip.pack())
        expiry.on_range_skipped(context, packed_job, last_ms)
        skipped.announce(context, packed_job, reason)
        return
    last_ms, _, missed = timetable.latest(job.scheduled_for_ms, context.now_ms - jitter_ms, number=tick_number)
    skipped.record(context, timetable, packed_job, reason, job.scheduled_for_ms, last_ms, 1 + missed)
