"""Stores each queue's throughput and latency over time, in fixed time buckets. From level 3 on.

Successes and failures are exact: every node counts them identically, with one write per queue and log entry. Measuring
how long executions waited and ran costs work per execution, so only the node that proposed the lease or the worker's
report does it. That node later replicates its measurements with the RecordTimings command.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.store.queues import history_rows
from raftsched.store.queues.history_rows import Figures

# Each new row deletes up to this many expired rows, so the table shrinks again after a busy day.
_MAX_REMOVED_PER_NEW_ROW = 8


def count_outcomes(context: ApplyContext) -> None:
    """Adds the entry's successes and failures to the current time bucket. Call at the end of an entry."""
    bucket_ms = history_rows.bucket_of(context.now_ms)
    for queue, counts in context.queues.outcomes.items():
        add(context, bucket_ms, queue, Figures(counts[Flow.SUCCEEDED], counts[Flow.FAILED]))
    context.queues.outcomes.clear()


def add(context: ApplyContext, bucket_ms: int, queue: str, figures: Figures) -> None:
    key = history_rows.figures_key(bucket_ms, queue)
    if before := context.writer.get(context.tables.queue_history, key):
        context.writer.put(context.tables.queue_history, key, Figures.unpack(before).plus(figures).pack())
    else:
        put_new(context, key, figures.pack())


def put_new(context: ApplyContext, key: bytes, value: bytes) -> None:
    """Writes a new row, and deletes a few rows that are too old or exceed the table's size limit.

    Rows in the future, which a rewind of the clock leaves behind, are deleted too.
    """
    writer, table = context.writer, context.tables.queue_history
    kept, is_full = history_rows.kept_buckets(context.now_ms), writer.entries(table) >= history_rows.MAX_ROWS
    for _ in range(_MAX_REMOVED_PER_NEW_ROW):
        cursor = writer.cursor(table)
        is_ahead = cursor.last() and history_rows.bucket_in(cursor.key()) > context.now_ms
        if not is_ahead and not (cursor.first() and (is_full or history_rows.bucket_in(cursor.key()) not in kept)):
            break
        writer.delete(table, cursor.key())
        is_full = False
    writer.put(table, key, value)
