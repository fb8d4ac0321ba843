"""Ticks that jobs have had while the replicated clock was ahead. They do not run again when their real time comes.

Each has a mark, which outlives its execution. The execution is out of order among those of its job, so it is indexed
like one that was started beside the schedule.
"""

from itertools import islice, takewhile

from raftsched.model.limits import DAY_MS
from raftsched.state.context import ApplyContext
from raftsched.store import keys
from raftsched.store.meta import rewind_rows

# A mark stays this long after its tick, for jobs that catch up after a pause.
KEPT_MS = 30 * DAY_MS


def note(context: ApplyContext, job_key: bytes, tick_ms: int, execution_key: bytes | None) -> None:
    """Marks a tick, which has no execution while it waits in the overlap queue. The sweep stores `context.rewind`."""
    rewind = context.rewind
    rewind.ran_from_ms = min(rewind.ran_from_ms or tick_ms, tick_ms)
    rewind.ran_until_ms = max(rewind.ran_until_ms, tick_ms)
    context.writer.put(context.tables.meta, rewind_rows.ran_ahead(tick_ms, job_key), b"")
    if execution_key is not None:
        context.writer.put(context.tables.extras, keys.extra_out_of_order(job_key, tick_ms, execution_key), b"")


def has_run(context: ApplyContext, job_key: bytes, tick_ms: int) -> bool:
    if not context.rewind.may_have_run(tick_ms):
        return False
    return context.writer.get(context.tables.meta, rewind_rows.ran_ahead(tick_ms, job_key)) is not None


def any_has_run(context: ApplyContext, tick_ms: int) -> bool:
    """Whether any job has had this tick."""
    if not context.rewind.may_have_run(tick_ms):
        return False
    cursor, prefix = context.writer.cursor(context.tables.meta), rewind_rows.ran_ahead(tick_ms, b"")
    return cursor.set_range(prefix) and cursor.key().startswith(prefix)


def forget_old(context: ApplyContext, limit: int) -> int:
    """Removes up to `limit` marks whose time is over, and returns their number."""
    cursor = context.writer.cursor(context.tables.meta)
    if not context.rewind.epoch or not cursor.set_range(rewind_rows.META_RAN_AHEAD):
        return 0
    end = rewind_rows.ran_ahead(max(0, context.now_ms - KEPT_MS), b"")
    old = list(islice(takewhile(lambda key: key < end, cursor.iternext(values=False)), limit))
    if old:
        context.writer.delete_adjacent(context.tables.meta, old)
    return len(old)
