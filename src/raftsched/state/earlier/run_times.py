"""Clamps reported times in the forms that levels 1 to 3 use. rules/executions/run_times.py has the rule."""

from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions.run_times import bounded_each
from raftsched.store import arrays, id_columns


def bounded(context: ApplyContext, leased_ms: int, started_ms: int, ended_ms: int) -> tuple[int, int]:
    """Returns the clamped start and end. A start of 0 means unknown, and stays 0."""
    if context.level < levels.CLAMPED_RUN_TIMES:
        return started_ms, ended_ms
    now_ms = context.now_ms
    leased_ms = min(leased_ms, now_ms)
    length_ms = min(max(0, ended_ms - started_ms), now_ms - leased_ms) if started_ms else 0
    ended_ms = min(max(ended_ms, leased_ms + length_ms), now_ms)
    return ended_ms - length_ms if started_ms else 0, ended_ms


def bounded_column(context: ApplyContext, leased_ms: int, column: bytes) -> bytes:
    """Applies `bounded` to a packed column of (start, end) pairs, as the segments of levels 1 to 3 store them."""
    if context.level < levels.CLAMPED_RUN_TIMES:
        return column
    started_ms, ended_ms = arrays.unpack(column).reshape(-1, 2).T
    return id_columns.interleave(
        *map(arrays.pack, bounded_each(context, arrays.ints([leased_ms]), started_ms, ended_ms))
    )
