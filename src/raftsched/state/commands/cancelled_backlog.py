"""Finishes the cancellation of a job with a long history, in bounded slices of Tick, the leader's timer command.

The command that cancels a job searches only its newest executions, so older ones may remain unfinished.

Such a job has a CANCELLATION timer, which holds a position in its history. The first pass goes from the newest
execution to the oldest, and cancels those that wait. A leased execution may finish, but may also fail and wait again. A
second pass therefore starts at the newest leased execution, and waits at each until its lease ends.

The pause or the removal of a named schedule makes the same passes. They then spare the flows that have begun, and the
runs after a resume. A removal also discards the job's dead letters, which nobody could replay. A new single date makes
the passes for the former date's run alone.

Invariant: the job stays in `context.cancelling` until the last pass ends, so no execution gets a new lease.
"""

from itertools import islice

from raftsched.internal.v1 import command_pb2
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands.dead_letters import apply_discard_dead_letters
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.retention import removal
from raftsched.state.rules.stopping import cancellation
from raftsched.store import keys, rows
from raftsched.store.executions.replays import is_finished
from raftsched.store.executions.table import beyond_gap
from raftsched.store.jobs import job_table, schedule_records
from raftsched.store.meta import meta_keys

# The most executions that one slice reads.
SLICE_ROWS = 500
# The same for the slice within the change of a schedule. It is small because one entry may change hundreds.
_FIRST_SLICE_ROWS = 30
# How often the second pass checks a leased execution.
RECHECK_MS = 5_000
# The placeholder job id of one special timer, which the conversion of an earlier release's state sets. It scans `meta`
# for the cancelled jobs that have no timer, and stores the key at which the scan continues.
_ALL_JOBS = 0


def stop_runs(context: ApplyContext, packed_job: bytes, job_row: bytes, oldest: bytes = b"") -> None:
    """Begins the passes over the present executions of a named schedule, from `oldest` on if that is given."""
    if (newest := job_row[rows.JOB_LAST_EXECUTION]) != keys.NO_EXECUTION:
        has_timer = packed_job in context.cancelling
        if oldest and has_timer:
            # The flag must still cover the executions of the earlier stop.
            oldest = min(oldest, cancellation.flagged_range(context, packed_job)[1])
        cancellation.cancel_when_leased(context, packed_job, newest + oldest)
        if not (_cancel_some(context, packed_job, newest + keys.NO_EXECUTION, _FIRST_SLICE_ROWS) or has_timer):
            removal.forget_cancelling(context, packed_job)


def advance(context: ApplyContext, timer_key: bytes) -> None:
    """Continues the work of a CANCELLATION timer."""
    job = keys.unpack_deadline(timer_key)[2]
    (position,) = context.writer.get_all(context.tables.deadlines, [timer_key])
    context.writer.delete(context.tables.deadlines, timer_key)
    if job == _ALL_JOBS:
        _find_jobs_without_timers(context, position)
    # If the job has been deleted, the removal of its history cancels the rest.
    elif (job_row := job_table.get(context.writer, packed_job := keys.pack_id(job))) is not None:
        position = position or job_row[rows.JOB_LAST_EXECUTION] + keys.NO_EXECUTION
        if not (
            _cancel_some(context, packed_job, position, SLICE_ROWS) or _has_later_pass(context, packed_job, job_row)
        ):
            removal.forget_cancelling(context, packed_job)


def _has_later_pass(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether a schedule was stopped again, and the timer of that stop still needs the flag."""
    if not context.writer.get(context.tables.meta, meta_keys.META_CANCELLING + packed_job):
        return False
    return not all(
        cancellation.may_continue(context, *one) for one in unfinished.in_flight(context, packed_job, job_row)[0]
    )


def _cancel_some(context: ApplyContext, packed_job: bytes, position: bytes, limit: int) -> bool:
    """Continues a pass for `limit` executions. Sets the timer and returns True unless the last pass has ended.

    `position` is the next execution to read, followed in the first pass by the one at which the second will start.
    """
    execution_key, newest_leased = position[: keys.ID_BYTES], position[keys.ID_BYTES :]
    waiting, dead, delay_ms, discards = [], b"", 0, schedule_records.was_removed(context.writer, packed_job)
    for _ in range(limit):
        execution_row = context.executions.get(execution_key) if execution_key != keys.NO_EXECUTION else None
        if execution_row is None:
            # Retention removes an execution only if all older ones have finished, so only dead letters lie beyond it.
            execution_key = beyond_gap(context.writer, packed_job, execution_key) if discards else keys.NO_EXECUTION
            if execution_key != keys.NO_EXECUTION:
                continue
            execution_key, newest_leased = newest_leased or keys.NO_EXECUTION, b""
            break
        context.writer.written_rows += 1
        status = execution_row[rows.EXECUTION_STATUS]
        if status in IS_TERMINAL or cancellation.may_continue(context, execution_key, execution_row):
            if discards and not is_finished(execution_row) and status == ExecutionState.DEAD_LETTER:
                dead += execution_key
        elif status not in (ExecutionState.LEASED, ExecutionState.RUNNING):
            waiting.append((execution_key, execution_row))
        elif newest_leased:
            newest_leased = max(newest_leased, execution_key)
        else:
            delay_ms = RECHECK_MS
            break
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    for execution in reversed(waiting):
        cancellation.cancel_execution(context, *execution)
    if dead:
        apply_discard_dead_letters(context, command_pb2.DiscardDeadLetters(executions=dead))
    if execution_key == keys.NO_EXECUTION and not newest_leased:
        return False
    cancellation.set_timer(context, keys.unpack_id(packed_job), execution_key + newest_leased, delay_ms)
    return True


def _find_jobs_without_timers(context: ApplyContext, first: bytes) -> None:
    cursor = context.writer.cursor(context.tables.meta)
    following = islice(cursor.iternext(values=False), SLICE_ROWS + 1) if cursor.set_range(first) else ()
    flags = [key for key in following if key.startswith(meta_keys.META_CANCELLING)]
    if len(flags) > SLICE_ROWS:
        cancellation.set_timer(context, _ALL_JOBS, flags.pop())
    for key in flags:
        cancellation.set_timer(context, keys.unpack_id(key.removeprefix(meta_keys.META_CANCELLING)))
