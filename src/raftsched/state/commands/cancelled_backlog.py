"""Finishes the cancellation of a job with a long history, in bounded slices of Tick, the leader's timer command.

The command that cancels a job searches only its newest executions, so older ones may remain unfinished.

From level 4 on, such a job has a CANCELLATION timer, which holds a position in its history. The first pass goes from
the newest execution to the oldest, and cancels those that wait. A leased execution may finish, but may also fail and
wait again. A second pass therefore starts at the newest leased execution, and waits at each until its lease ends.

Invariant: the job stays in `context.cancelling` until the last pass ends, so no execution gets a new lease.
"""

from itertools import islice

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.retention import removal
from raftsched.state.rules.stopping import cancellation
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.meta import meta_keys

# The most executions that one slice reads.
SLICE_ROWS = 500
# How often the second pass checks a leased execution.
RECHECK_MS = 5_000
# The placeholder job id of one special timer, which scans `meta` for the jobs that were cancelled before level 4. That
# timer stores the key at which the scan continues.
_EARLIER_JOBS = 0


def begin_level(context: ApplyContext) -> None:
    """Starts to give timers to the jobs that were cancelled before level 4."""
    if context.cancelling:
        cancellation.set_timer(context, _EARLIER_JOBS, meta_keys.META_CANCELLING)


def advance(context: ApplyContext, timer_key: bytes) -> None:
    """Continues the work of a CANCELLATION timer."""
    job = keys.unpack_deadline(timer_key)[2]
    (position,) = context.writer.get_all(context.tables.deadlines, [timer_key])
    context.writer.delete(context.tables.deadlines, timer_key)
    if job == _EARLIER_JOBS:
        _find_earlier_jobs(context, position)
    # If the job has been deleted, the removal of its history cancels the rest.
    elif (job_row := job_table.get(context.writer, keys.pack_id(job))) is not None:
        position = position or job_row[rows.JOB_LAST_EXECUTION] + keys.NO_EXECUTION
        _cancel_some(context, job, position[: keys.ID_BYTES], position[keys.ID_BYTES :])


def _cancel_some(context: ApplyContext, job: int, execution_key: bytes, newest_leased: bytes) -> None:
    """Continues a pass at `execution_key`. `newest_leased` is where the second pass will start; empty in that pass."""
    waiting, delay_ms = [], 0
    for _ in range(SLICE_ROWS):
        # Retention removes an execution only if all older ones have finished, so a missing one ends the pass.
        if execution_key == keys.NO_EXECUTION or (execution_row := context.executions.get(execution_key)) is None:
            execution_key, newest_leased = newest_leased or keys.NO_EXECUTION, b""
            break
        context.writer.written_rows += 1
        status = execution_row[rows.EXECUTION_STATUS]
        if status in (ExecutionState.LEASED, ExecutionState.RUNNING):
            if not newest_leased:
                delay_ms = RECHECK_MS
                break
            newest_leased = max(newest_leased, execution_key)
        elif status not in IS_TERMINAL:
            waiting.append((execution_key, execution_row))
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    for execution in reversed(waiting):
        cancellation.cancel_execution(context, *execution)
    if execution_key != keys.NO_EXECUTION or newest_leased:
        cancellation.set_timer(context, job, execution_key + newest_leased, delay_ms)
    else:
        removal.forget_cancelling(context, keys.pack_id(job))


def _find_earlier_jobs(context: ApplyContext, first: bytes) -> None:
    cursor = context.writer.cursor(context.tables.meta)
    following = islice(cursor.iternext(values=False), SLICE_ROWS + 1) if cursor.set_range(first) else ()
    flags = [key for key in following if key.startswith(meta_keys.META_CANCELLING)]
    if len(flags) > SLICE_ROWS:
        cancellation.set_timer(context, _EARLIER_JOBS, flags.pop())
    for key in flags:
        cancellation.set_timer(context, keys.unpack_id(key.removeprefix(meta_keys.META_CANCELLING)))
