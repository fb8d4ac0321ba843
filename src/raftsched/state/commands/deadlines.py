"""Applies Tick, the timer command that the leader proposes whenever `next_deadline_ms` has been reached.

Tick expires worker sessions, run timeouts (limits on an attempt's duration) and start deadlines (limits on how late a
run may start). It also advances background work by one bounded slice: deleting a job's history, cancelling its backlog,
backfills, repairs after a clock rewind, assigning new cron ticks to jobs, and data migrations after the level has
risen. The command is unrelated to the ticks of a schedule.
"""

from collections.abc import Callable
from dataclasses import replace

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.retry import RUN_TIMEOUT_CLASS
from raftsched.state.commands import cancelled_backlog, delete, restamp, schedules, sessions
from raftsched.state.commands.rewind.slices import continue_rewind
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done, LeaseEnded
from raftsched.state.rules.executions import (
    batch_failures,
    failures,
    indexing,
    lease_blocks,
    namespace_lanes,
    readiness,
)
from raftsched.state.rules.firing import backfill_slices
from raftsched.state.rules.metrics import stored_counts
from raftsched.state.rules.occurrences import start_deadline
from raftsched.state.rules.retention import compaction
from raftsched.state.rules.row_budget import Budget
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions import families
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.v1 import worker_pb2

# The most deadlines that one command processes. More would delay the commands behind it in the log.
MAX_DEADLINES = 10_000
# The most rows that one Tick writes for each kind of background work, such as deleting history or advancing backfills.
# That covers about a hundred deleted jobs or backfills with little to do, or one or two with much. The budget is small,
# because no caller waits for this work and thousands of items may be pending.
BACKGROUND_ROWS = 1_000
# The delay before a run timeout is checked again, if it was deferred because the worker has been silent.
RECHECK_MS = 500
# Workers enforce run timeouts themselves, and the cluster does so only if no report has come this long afterwards. The
# delay covers an outcome from just before the timeout that the worker and its node are still batching.
REPORT_GRACE_MS = 500
_BACKGROUND_WORK: dict[int, Callable[[ApplyContext, bytes], None]] = {
    keys.DELETION: delete.remove_more,
    keys.BACKFILL: backfill_slices.advance,
    keys.CANCELLATION: cancelled_backlog.advance,
}


def next_deadline_ms(context: ApplyContext, grace_ms: int = 0) -> int | None:
    """Returns when a Tick with this `grace_ms` next has work; None if it has none.

    Sessions and run timeouts never expire before `session_floor_ms`, the end of the grace period that a new leader
    grants to workers.
    """
    times = []
    expiry_ms = _first_ms(context, keys.SESSION_EXPIRY)
    if expiry_ms is not None:
        times.append(max(expiry_ms + grace_ms, context.state.session_floor_ms))
    timeout_ms = _first_ms(context, keys.RUN_TIMEOUT)
    if timeout_ms is not None:
        times.append(max(timeout_ms + _report_grace_ms(context) + grace_ms, context.state.session_floor_ms))
    for kind in (keys.START_DEADLINE, *_BACKGROUND_WORK):
        start_ms = _first_ms(context, kind)
        if start_ms is not None:
            times.append(start_ms)
    if (compaction_ms := compaction.next_slice_ms(context)) is not None:
        times.append(compaction_ms)
    if (
        context.rewind.phase
        or schedules.has_stampable(context)
        or stored_counts.is_migrating(context)
        or indexing.is_in_progress(context)
        or restamp.is_in_progress(context)
        or context.catalog.moves_lanes
        or readiness.is_migrating(context)
        or not context.graph.is_empty
        or families.has_work(context.writer)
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
        grace_ms = command.grace_ms if context.level >= levels.OVERLOAD_GRACE else 0
        for key in _expired(context, keys.SESSION_EXPIRY, limit, grace_ms):
            if budget.is_spent:
                break
            sessions.end(context, keys.unpack_deadline(key)[2], budget)
            limit -= 1
        for key in _expired(context, keys.RUN_TIMEOUT, limit, _report_grace_ms(context) + grace_ms):
            if budget.is_spent:
                break
            _expire_run_timeout(context, key)
    for key in _expired(context, keys.START_DEADLINE, limit):
        if budget.is_spent:
            break
        start_deadline.on_deadline(context, key)
    for kind, advance in _BACKGROUND_WORK.items():
        budget = Budget(context.writer, BACKGROUND_ROWS)
        for key in _expired(context, kind, limit):
            advance(context, key)
            if budget.is_spent:
                break
    continue_rewind(context, min(command.limit, MAX_DEADLINES))
    schedules.stamp_some(context, min(command.limit, MAX_DEADLINES))
    stored_counts.count_some(context, min(command.limit, BACKGROUND_ROWS))
    indexing.index_some(context, min(command.limit, BACKGROUND_ROWS))
    namespace_lanes.move_some(context, min(command.limit, BACKGROUND_ROWS))
    readiness.migrate_some(context, command.limit)
    restamp.restamp_some(context, min(command.limit, MAX_DEADLINES))
    return Done()


def _expire_run_timeout(context: ApplyContext, key: bytes) -> None:
    """Fails those executions of a lease block that are unfinished and have the run timeout that has just expired."""
    _, _, session, token = keys.unpack_deadline(key)
    value = context.writer.get(context.tables.deadlines, key)
    context.writer.delete(context.tables.deadlines, key)
    lease = keys.lease(session, token)
    block = lease_blocks.find(context, lease)
    if block is None or value is None:
        return
    timeout_ms = keys.unpack_id(value)
    time_ms = block.leased_ms + timeout_ms
    execution_keys = id_columns.split_ids(block.executions)
    execution_rows = context.executions.get_all(execution_keys)
    over = [
        (execution_key, execution_row)
        for execution_key, execution_row in zip(execution_keys, execution_rows, strict=True)
        if context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).run_timeout_ms == timeout_ms
    ]
    if not over:
        return
    is_silent = context.level >= levels.SILENT_WORKER_TIMEOUTS and context.sessions[session].renewed_ms < time_ms
    if is_silent and any(failures.may_end_by_timeout(context, execution_row) for _, execution_row in over):
        # The worker has sent no heartbeat since the timeout expired, and the timeout would rule out a retry. Another
        # job may have crashed the worker, so the decision is deferred. If a heartbeat arrives, the attempt really ran
        # too long. If the session expires, the executions only lose their lease.
        _defer_timeout(context, session, token, value)
        return
    lease_blocks.remove(context, lease, b"".join([execution_key for execution_key, _ in over]))
    error = f"run timeout of {timeout_ms} ms exceeded"
    failure = failures.Failure(0, time_ms, error, classes=(RUN_TIMEOUT_CLASS,))
    if context.level >= levels.EXECUTION_BLOCKS:
        ended = ExecutionBatch.of_rows(*zip(*sorted(over), strict=True)).changed(ended_ms=time_ms)
        batch_failures.fail(context, ended, [error.encode()] * len(over), [failure] * len(over))
        # Few rows are written for a whole lease block, but each execution counts against the command's budget.
        context.writer.written_rows += len(over)
    else:
        for execution_key, execution_row in over:
            started_ms = rows.ExecutionRow.unpack(execution_row).started_ms
            failures.fail(context, execution_key, execution_row, replace(failure, started_ms=started_ms))
    executions = [keys.unpack_id(execution_key) for execution_key, _ in over]
    context.effects.leases_ended.append(LeaseEnded(session, token, executions, worker_pb2.CANCEL_REASON_RUN_TIMEOUT))


def _defer_timeout(context: ApplyContext, session: int, token: int, timeout: bytes) -> None:
    """Defers a run timeout by RECHECK_MS, or a little more if another timeout of the lease block has that time."""
    again_ms, table = context.now_ms + RECHECK_MS - _report_grace_ms(context), context.tables.deadlines
    while context.writer.get(table, key := keys.deadline(keys.RUN_TIMEOUT, again_ms, session, token)) is not None:
        again_ms += 1
    context.writer.put(table, key, timeout)


def _report_grace_ms(context: ApplyContext) -> int:
    return REPORT_GRACE_MS if context.level >= levels.REPORT_GRACE else 0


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


def _first_ms(context: ApplyContext, kind: int) -> int | None:
    cursor = context.writer.cursor(context.tables.deadlines)
    if not cursor.set_range(bytes((kind,))):
        return None
    found, time_ms, _, _ = keys.unpack_deadline(cursor.key())
    return time_ms if found == kind else None
