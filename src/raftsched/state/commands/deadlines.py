"""Applies Tick, the timer command that the leader proposes whenever `next_deadline_ms` has been reached.

Tick expires worker sessions, run timeouts (limits on an attempt's duration) and start deadlines (limits on how late a
run may start). It also advances background work by one bounded slice: deleting a job's history, cancelling its backlog,
backfills, repairs after a clock rewind, and assigning new cron ticks to jobs. The command is unrelated to the ticks of
a schedule.
"""

from collections.abc import Callable
from typing import NamedTuple

from raftsched.internal.v1 import command_pb2
from raftsched.state.commands import cancelled_backlog, delete, restamp, run_timeouts, schedules, sessions
from raftsched.state.commands.named_schedules import rerouting
from raftsched.state.commands.rewind.slices import continue_rewind
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.state.rules.executions import borrowing, namespace_lanes
from raftsched.state.rules.firing import backfill_slices
from raftsched.state.rules.occurrences import start_deadline
from raftsched.state.rules.retention import compaction
from raftsched.state.rules.row_budget import Budget
from raftsched.store import keys
from raftsched.store.executions import families

# The most deadlines that one command processes. More would delay the commands behind it in the log.
MAX_DEADLINES = 10_000
# The most rows that one Tick writes for each kind of background work, such as deleting history or advancing backfills.
# That covers about a hundred deleted jobs or backfills with little to do, or one or two with much. The budget is small,
# because no caller waits for this work and thousands of items may be pending.
BACKGROUND_ROWS = 1_000
_BACKGROUND_WORK: dict[int, Callable[[ApplyContext, bytes], None]] = {
    keys.DELETION: delete.remove_more,
    keys.BACKFILL: backfill_slices.advance,
    keys.CANCELLATION: cancelled_backlog.advance,
    keys.REROUTING: rerouting.advance,
}


class Deferred(NamedTuple):
    """The timers that wait because of full disks. Workers still enforce run timeouts themselves."""

    backfills: bool = False
    run_timeouts: bool = False


NONE_DEFERRED = Deferred()


def next_deadline_ms(context: ApplyContext, grace_ms: int = 0, deferred: Deferred = NONE_DEFERRED) -> int | None:
    """Returns when a Tick with these settings next has work; None if it has none.

    Sessions and run timeouts never expire before `session_floor_ms`, the end of the grace period that a new leader
    grants to workers.
    """
    times, first_ms = [], _first_ms_by_kind(context)
    if (expiry_ms := first_ms.get(keys.SESSION_EXPIRY)) is not None:
        times.append(max(expiry_ms + grace_ms, context.state.session_floor_ms))
    if (timeout_ms := first_ms.get(keys.RUN_TIMEOUT)) is not None and not deferred.run_timeouts:
        times.append(max(timeout_ms + run_timeouts.REPORT_GRACE_MS + grace_ms, context.state.session_floor_ms))
    for kind in first_ms.keys() & {keys.START_DEADLINE, keys.BORROWING, *_BACKGROUND_WORK}:
        if not (kind == keys.BACKFILL and deferred.backfills):
            times.append(first_ms[kind])
    if (compaction_ms := compaction.next_slice_ms(context)) is not None:
        times.append(compaction_ms)
    if (
        context.rewind.phase
        or schedules.has_stampable(context)
        or context.catalog.moves_lanes
        or restamp.is_in_progress(context)
        or not context.graph.is_empty
        or (context.writer.has_rows(context.tables.families) and families.has_work(context.writer))
    ):
        times.append(context.now_ms)
    return min(times, default=None)


def apply_tick(context: ApplyContext, command: command_pb2.Tick) -> Done:
    """Processes up to `limit` expired deadlines of each kind, oldest first, and advances the background work.

    Each session that it ends lowers that limit by one for the other kinds. It also processes fewer deadlines if they
    cause many writes, as the session of a worker with thousands of leased executions does. Sessions and run timeouts
    wait for the end of a new leader's grace period, because a worker could neither send heartbeats nor report a timely
    success while the cluster had no leader.
    """
    limit = min(command.limit, MAX_DEADLINES)
    compaction.advance_if_due(context)
    budget = Budget(context.writer)
    if context.now_ms >= context.state.session_floor_ms:
        grace_ms = command.grace_ms
        for key in _expired(context, keys.SESSION_EXPIRY, limit, grace_ms):
            if budget.is_spent:
                break
            sessions.end(context, keys.unpack_deadline(key)[2], budget)
            limit -= 1
        timeouts = 0 if command.defers_run_timeouts else limit
        for key in _expired(context, keys.RUN_TIMEOUT, timeouts, run_timeouts.REPORT_GRACE_MS + grace_ms):
            if budget.is_spent:
                break
            run_timeouts.expire(context, key)
    start_deadline.on_deadlines(context, _expired(context, keys.START_DEADLINE, limit), budget)
    if timer_keys := _expired(context, keys.BORROWING, min(limit, borrowing.TIMERS_AT_ONCE)):
        borrowing.on_timers(context, timer_keys)
    for kind, advance in _BACKGROUND_WORK.items():
        if kind == keys.BACKFILL and command.defers_backfills:
            continue
        budget = Budget(context.writer, BACKGROUND_ROWS)
        for key in _expired(context, kind, limit):
            advance(context, key)
            if budget.is_spent:
                break
    continue_rewind(context, min(command.limit, MAX_DEADLINES))
    schedules.stamp_some(context, min(command.limit, MAX_DEADLINES))
    if command.limit:
        namespace_lanes.finish(context)
    restamp.restamp_some(context, min(command.limit, MAX_DEADLINES))
    return Done()


def _expired(context: ApplyContext, kind: int, limit: int, grace_ms: int = 0) -> list[bytes]:
    """Returns the keys of up to `limit` deadlines of one kind that expired at least `grace_ms` ago, oldest first."""
    found: list[bytes] = []
    end = keys.deadline(kind, max(0, context.now_ms + 1 - grace_ms), 0)
    cursor = context.writer.cursor(context.tables.deadlines)
    if limit and cursor.set_range(bytes((kind,))):
        for key in cursor.iternext(values=False):
            if key >= end or len(found) == limit:
                break
            found.append(key)
    return found


def _first_ms_by_kind(context: ApplyContext) -> dict[int, int]:
    cursor, found, kind = context.writer.cursor(context.tables.deadlines), {}, -1
    while cursor.set_range(bytes((kind + 1,))):
        kind, time_ms, _, _ = keys.unpack_deadline(cursor.key())
        found[kind] = time_ms
    return found
