"""Sets the replicated clock back, and then repairs stored times in a sweep of bounded slices.

A single log entry sets the clock, and Tick, the leader's timer command, advances the sweep. Every row stays valid in
the meantime: a timer that the sweep has not reached yet would merely fire late. The sweep's position is stored, so a
new leader continues it. A second rewind restarts it.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import islice

from raftsched.state.commands.rewind import jobs, timers
from raftsched.state.context import ApplyContext
from raftsched.state.rules import key_sets
from raftsched.state.rules.retention import reindexing
from raftsched.state.rules.row_budget import Budget
from raftsched.store import keys
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.executions import families, set_rows
from raftsched.store.jobs import job_table
from raftsched.store.meta import rewind_rows

# Most rows need no repair and are cheap to check, so a slice reads up to this many times the Tick command's `limit`.
_ROWS_PER_UNIT = 5
# The number of rows that are read in one batch, before any of them is repaired.
_READ_AT_ONCE = 200


@dataclass(frozen=True, slots=True)
class _Phase:
    """One phase of the sweep. `repair` gets each row of `table` under `prefix`, and returns True to be called again."""

    table: str
    repair: Callable[[ApplyContext, bytes, bytes], bool | None]
    prefix: bytes = b""
    # False if the values may be large. `repair` then gets an empty one, and reads what it needs.
    reads_values: bool = True


# Small tables come first. Schedules must be repaired before jobs, which look up their ticks. The stored position
# refers to a phase by its index, so new phases come last.
_PHASES = (
    _Phase("deadlines", timers.repair_session, bytes((keys.SESSION_EXPIRY,))),
    _Phase("leases", timers.repair_lease),
    _Phase("limits", timers.repair_limit),
    _Phase("deadlines", timers.repair_background_work, bytes((keys.DELETION,))),
    _Phase("deadlines", timers.repair_backfill, bytes((keys.BACKFILL,))),
    _Phase("schedules", jobs.repair_schedule),
    _Phase("due", timers.repair_retry),
    _Phase("jobs", jobs.repair_job),
    _Phase("dedup", timers.repair_claim),
    _Phase("deadlines", timers.repair_background_work, bytes((keys.CANCELLATION,))),
    _Phase("families", timers.repair_wait, families.WAIT, reads_values=False),
    _Phase("deadlines", timers.repair_background_work, bytes((keys.BORROWING,))),
    _Phase("key_sets", key_sets.repair_expiry, set_rows.EXPIRY, reads_values=False),
)


def begin_rewind(context: ApplyContext, to_ms: int) -> None:
    """Sets the replicated clock back to `to_ms`, and starts the sweep."""
    before, state, by_ms = context.rewind, context.state, context.now_ms - to_ms
    context.rewind = replace(
        before,
        epoch=before.epoch + 1,
        to_ms=to_ms,
        by_ms=by_ms,
        from_ms=max(context.now_ms, before.from_ms if before.phase else 0),
        last_execution=state.executions,
        scanned_job=0,
        phase=1,
        place=b"",
    )
    # A lane (a subqueue of ready executions) that a rate limit has throttled stays throttled in memory until the next
    # lease, even after its token bucket has refilled. Such lanes are released before the clock moves. Otherwise their
    # refill time would be in the future again, and they would stay throttled here, but not on a replica that has
    # restarted and forgotten the throttling. The replicas would then lease different executions.
    context.ready.unthrottle_refilled(context.now_ms)
    context.suspects.unthrottle_refilled(context.now_ms)
    for buckets in context.limits.buckets:
        buckets.advance(by_ms)
    context.limits_eased(context.limits.circuits.rewind(by_ms))
    context.now_ms = to_ms
    state.session_floor_ms = max(0, state.session_floor_ms - by_ms)
    reindexing.begin(context)
    _store(context)


def continue_rewind(context: ApplyContext, limit: int) -> None:
    """Advances the sweep by one slice, if one is in progress."""
    rewind = context.rewind
    if not rewind.phase:
        return
    if context.now_ms >= rewind.from_ms:
        # The clock has reached the time from which it was set back, so no stored time is in the future any more.
        rewind.phase = 0
    budget, left = Budget(context.writer), limit * _ROWS_PER_UNIT
    while rewind.phase and left > 0 and not budget.is_spent:
        left -= _repair_some(context, min(left, _READ_AT_ONCE), budget)
    _store(context)


def _repair_some(context: ApplyContext, limit: int, budget: Budget) -> int:
    """Repairs up to `limit` rows of the current phase. Returns the number of rows read."""
    rewind = context.rewind
    phase = _PHASES[rewind.phase - 1]
    cursor = context.writer.cursor(getattr(context.tables, phase.table))
    found = []
    if phase.table == "jobs":
        found = list(islice(job_table.scan(context.writer, rewind.place), limit + 1))
    elif not phase.reads_values:
        found = [(key, b"") for key in islice(keys_with_prefix(cursor, phase.prefix, rewind.place), limit + 1)]
    elif cursor.set_range(rewind.place or phase.prefix):
        found = [(key, value) for key, value in islice(cursor.iternext(), limit + 1) if key.startswith(phase.prefix)]
    for number, (key, value) in enumerate(found):
        if number == limit or budget.is_spent or phase.repair(context, key, value):
            rewind.place = key
            return len(found)
    rewind.phase, rewind.place = (rewind.phase + 1) % (len(_PHASES) + 1), b""
    return len(found)


def _store(context: ApplyContext) -> None:
    context.writer.put(context.tables.meta, rewind_rows.META_REWIND, context.rewind.pack())
