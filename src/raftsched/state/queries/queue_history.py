"""Reads a queue's history: a time series of its statistics, in buckets of fixed length that are called steps."""

from raftsched.store.environment import View
from raftsched.store.queues import history_rows
from raftsched.store.queues.history_rows import Figures


def queue_history(view: View, queue: str, now_ms: int) -> dict[int, Figures]:
    """Returns the statistics by bucket start, oldest first. Omits buckets from before the history's first row."""
    table = view.tables.queue_history
    if not (cursor := view.cursor(table)).first():
        return {}
    first_ms = history_rows.step_in(cursor.key())
    return {
        step_ms: Figures.unpack(view.get(table, history_rows.figures_key(step_ms, queue)))
        for step_ms in history_rows.kept_steps(now_ms)
        if step_ms >= first_ms
    }
