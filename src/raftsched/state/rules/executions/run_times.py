"""Clamps the start and end times that a worker reports, so that its clock skew does not enter the stored history.

From level 2 on, a recorded attempt lies between the time of its lease and the time of its report. If the reported times
do not, start and end are shifted together. That preserves the duration that the worker measured, unless it is longer
than that whole period.
"""

import struct

from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.store import id_columns, rows

# The start and end time of one attempt.
_RUN = struct.Struct(">QQ")
# The number of attempts that `_distinct` compares in one operation.
_STRETCH = 64
# A report that arrives more than this after its attempt ended may mean that the replicated clock jumped ahead in
# between. Smaller jumps do not matter, because they never cause a rewind.
_LATE_REPORT_MS = 30_000


def bounded(context: ApplyContext, leased_ms: int, started_ms: int, ended_ms: int) -> tuple[int, int]:
    """Returns the clamped start and end. A start of 0 means unknown, and stays 0."""
    if context.level < levels.LEVEL_2:
        return started_ms, ended_ms
    now_ms = context.now_ms
    # Just after a rewind of the clock, the time at which the execution was leased can be in the future. It then counts
    # as now.
    leased_ms = min(leased_ms, now_ms)
    length_ms = min(max(0, ended_ms - started_ms), now_ms - leased_ms) if started_ms else 0
    ended_ms = min(max(ended_ms, leased_ms + length_ms), now_ms)
    return ended_ms - length_ms if started_ms else 0, ended_ms


def is_reported_late(context: ApplyContext, ended_ms: int) -> bool:
    """Whether an attempt that ended at `ended_ms` is reported so late that `before_backoff` will shift it."""
    return context.level >= levels.LEVEL_2 and context.now_ms - ended_ms > _LATE_REPORT_MS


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


def bounded_column(context: ApplyContext, leased_ms: int, column: bytes) -> bytes:
    """Applies `bounded` to a packed column of (start, end) pairs."""
    if context.level < levels.LEVEL_2:
        return column
    # Short attempts often have equal times, so a thousand pairs contain only a few distinct values.
    runs, now_ms = set(map(_RUN.unpack, _distinct(column))), context.now_ms
    if all(leased_ms <= started_ms <= ended_ms <= now_ms for started_ms, ended_ms in runs):
        return column
    moved = {run: _RUN.pack(*bounded(context, leased_ms, *run)) for run in runs}
    return b"".join(map(moved.__getitem__, _RUN.iter_unpack(column)))


def _distinct(column: bytes) -> set[bytes]:
    """Returns the distinct (start, end) pairs of a column. Skips quickly over stretches of equal pairs."""
    found: set[bytes] = set()
    for at in range(0, len(column), _STRETCH * _RUN.size):
        stretch, first = column[at : at + _STRETCH * _RUN.size], column[at : at + _RUN.size]
        found.update((first,) if stretch == first * _STRETCH else id_columns.split(stretch, _RUN.size))
    return found
