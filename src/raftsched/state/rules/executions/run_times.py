"""Clamps the start and end times that a worker reports, so that its clock skew does not enter the stored history.

A recorded attempt lies between the time of its lease and the time of its report. If the reported times do not, start
and end are shifted together. That preserves the duration that the worker measured, unless it is longer than that whole
period.
"""

import numpy as np

from raftsched.state.context import ApplyContext
from raftsched.store import rows
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch

# A report that arrives more than this after its attempt ended may mean that the replicated clock jumped ahead in
# between. Smaller jumps do not matter, because they never cause a rewind.
_LATE_REPORT_MS = 30_000


def is_reported_late(context: ApplyContext, ended_ms: int) -> bool:
    """Whether an attempt that ended at `ended_ms` is reported so late that `before_backoff` will shift it."""
    return context.now_ms - ended_ms > _LATE_REPORT_MS


def before_backoff(context: ApplyContext, execution_row: bytes) -> bytes:
    """Returns the execution's row with its attempt shifted to end now, if `is_reported_late`.

    Call before a backoff begins. The backoff is computed from the current time, and the clock may have wrongly jumped
    ahead since the attempt ended. A later rewind uses the row's end time to decide whether a backoff was computed while
    the clock was ahead, so that time must be from the same clock. The separate record of the attempt keeps the original
    times.
    """
    ended_ms = rows.number_at(execution_row, rows.EXECUTION_ENDED_MS)
    if not is_reported_late(context, ended_ms):
        return execution_row
    late_ms = context.now_ms - ended_ms
    started_ms = rows.number_at(execution_row, rows.EXECUTION_STARTED_MS)
    return rows.changed_execution(
        execution_row,
        started_ms=min(started_ms + late_ms, context.now_ms) if started_ms else 0,
        ended_ms=context.now_ms,
    )


def bounded_each(context: ApplyContext, leased_ms: Ints, started_ms: Ints, ended_ms: Ints) -> tuple[Ints, Ints]:
    """Returns the clamped starts and ends. A start of 0 means unknown, and stays 0."""
    now_ms = context.now_ms
    if True not in ((started_ms < leased_ms) | (ended_ms < started_ms) | (now_ms < ended_ms)).tobytes():
        return started_ms, ended_ms
    # Just after a rewind of the clock, the time of a lease can be in the future. It then counts as now.
    leased_ms, is_known = np.minimum(leased_ms, now_ms), started_ms != 0
    length_ms = np.minimum(np.maximum(ended_ms - started_ms, 0), now_ms - leased_ms) * is_known
    ended_ms = np.minimum(np.maximum(ended_ms, leased_ms + length_ms), now_ms)
    return (ended_ms - length_ms) * is_known, ended_ms


def lengths_ms(leased: ExecutionBatch, started_ms: Ints, ended_ms: Ints) -> Ints:
    """Returns the durations of attempts from their clamped times. An unknown start counts as the time of the lease."""
    return ended_ms - np.maximum(started_ms, leased["leased_ms"])


def before_backoffs(context: ApplyContext, failed: ExecutionBatch) -> ExecutionBatch:
    """Applies `before_backoff` to each execution."""
    if not is_reported_late(context, min(failed["ended_ms"].tolist())):
        return failed
    return ExecutionBatch.of_rows(failed.execution_keys(), [before_backoff(context, row) for row in failed.rows()])
