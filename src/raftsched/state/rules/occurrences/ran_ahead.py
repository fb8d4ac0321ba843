"""Remembers the ticks that fired while the replicated clock was wrongly ahead, so that they do not run twice.

When the clock is rewound, each such tick gets a flag, and firing passes over flagged ticks when their real time comes.
The flag stays even if retention deletes the tick's execution. After the rewind, newer executions of the job have
earlier scheduled times, so that execution cannot be found by its place in the history. It gets an index entry by
scheduled time instead.
"""

from itertools import islice, takewhile

from raftsched.model.limits import DAY_MS
from raftsched.state.context import ApplyContext
from raftsched.store import keys
from raftsched.store.meta import rewind_rows

# How long a flag stays after its tick. A paused job may catch up on the tick much later.
KEPT_MS = 30 * DAY_MS


def note(context: ApplyContext, packed_job: bytes, tick_ms: int, execution_key: bytes | None) -> None:
    """Flags a tick as having fired. `execution_key` is None while the tick waits in the overlap queue.

    Also widens the time range in `context.rewind` that covers all flagged ticks, and that spares other ticks a lookup.
    The sweep that repairs times after a rewind (commands/rewind/) stores that range.
    """
    rewind = context.rewind
    rewind.ran_from_ms = min(rewind.ran_from_ms or tick_ms, tick_ms)
    rewind.ran_until_ms = max(rewind.ran_until_ms, tick_ms)
    context.writer.put(context.tables.meta, rewind_rows.ran_ahead(tick_ms, packed_job), b"")
    if execution_key is not None:
        context.writer.put(context.tables.extras, keys.extra_out_of_order(packed_job, tick_ms, execution_key), b"")


def has_run(context: ApplyContext, packed_job: bytes, tick_ms: int) -> bool:
    if not context.rewind.may_have_run(tick_ms):
        return False
    return context.writer.get(context.tables.meta, rewind_rows.ran_ahead(tick_ms, packed_job)) is not None


def any_has_run(context: ApplyContext, tick_ms: int) -> bool:
    """Whether this tick is flagged for any job."""
    if not context.rewind.may_have_run(tick_ms):
        return False
    cursor, prefix = context.writer.cursor(context.tables.meta), rewind_rows.ran_ahead(tick_ms, b"")
    return cursor.set_range(prefix) and cursor.key().startswith(prefix)


def find_old(context: ApplyContext, now_ms: int, limit: int) -> list[bytes]:
    """Returns the keys of up to `limit` flags that are older than KEPT_MS."""
    cursor = context.writer.cursor(context.tables.meta)
    if not context.rewind.epoch or not cursor.set_range(rewind_rows.META_RAN_AHEAD):
        return []
    end = rewind_rows.ran_ahead(max(0, now_ms - KEPT_MS), b"")
    return list(islice(takewhile(lambda key: key < end, cursor.iternext(values=False)), limit))


def forget_old(context: ApplyContext, limit: int) -> int:
    """Deletes up to `limit` old flags, and returns their number."""
    if old := find_old(context, context.now_ms, limit):
        context.writer.delete_adjacent(context.tables.meta, old)
    return len(old)
