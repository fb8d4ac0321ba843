"""Keeps a worker's clock out of the records: from level 2 on, an attempt lies between its lease and its report.

Times outside that span move into it together, so the attempt keeps the length that its worker measured.
"""

import struct

from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.store import id_columns, rows

# Start and end.
_RUN = struct.Struct(">QQ")
_STRETCH = 64
# No smaller error of the clock leads to a rewind.
_LATE_REPORT_MS = 30_000


def bounded(context: ApplyContext, leased_ms: int, started_ms: int, ended_ms: int) -> tuple[int, int]:
    """The start and the end to record. A start of 0 is unknown, and stays so."""
    if context.level < levels.LEVEL_2:
        return started_ms, ended_ms
    now_ms = context.now_ms
    # The lease is later than now just after a rewind.
    leased_ms = min(leased_ms, now_ms)
    length_ms = min(max(0, ended_ms - started_ms), now_ms - leased_ms) if started_ms else 0
    ended_ms = min(max(ended_ms, leased_ms + length_ms), now_ms)
    return ended_ms - length_ms if started_ms else 0, ended_ms


def is_reported_late(context: ApplyContext, ended_ms: int) -> bool:
    """Whether `before_backoff` moves an attempt that ended then."""
    return context.level >= levels.LEVEL_2 and context.now_ms - ended_ms > _LATE_REPORT_MS


def before_backoff(context: ApplyContext, execution_row: bytes) -> bytes:
    """Moves a very late attempt up to now, when its backoff begins. The list of attempts keeps its times.

    The clock may have jumped ahead since the attempt, and a rewind tells by the row's end which clock a backoff went
    by.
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
    """Like `bounded`, for a column of starts and ends in turn."""
    if context.level < levels.LEVEL_2:
        return column
    # Short runs share their times, so a thousand of them have only a few different ones.
    runs, now_ms = set(map(_RUN.unpack, _distinct(column))), context.now_ms
    if all(leased_ms <= started_ms <= ended_ms <= now_ms for started_ms, ended_ms in runs):
        return column
    moved = {run: _RUN.pack(*bounded(context, leased_ms, *run)) for run in runs}
    return b"".join(map(moved.__getitem__, _RUN.iter_unpack(column)))


def _distinct(column: bytes) -> set[bytes]:
    """The different runs of a column. Stretches of equal runs are compared in one go."""
    found: set[bytes] = set()
    for at in range(0, len(column), _STRETCH * _RUN.size):
        stretch, first = column[at : at + _STRETCH * _RUN.size], column[at : at + _RUN.size]
        found.update((first,) if stretch == first * _STRETCH else id_columns.split(stretch, _RUN.size))
    return found
