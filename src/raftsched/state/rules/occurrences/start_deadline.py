"""Enforces start deadlines: an occurrence that no worker has leased in time is recorded as skipped and never runs.

Only the first attempt has a deadline. An execution that awaits a retry or has lost its lease counts as started, but one
that a worker released without running it does not. The deadline applies to scheduled ticks and triggers. Replays,
backfills and occurrences started by upstreams run however old their scheduled time is.
"""

from collections.abc import Sequence

import numpy as np

from raftsched.model.handler_sets import CRONTAB_SOURCE_LABEL, SHELL_HANDLER
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.memory.ticks import Timetable
from raftsched.state.rules.executions.revoke import end_all_as_revoked, end_as_revoked, leave_waiting
from raftsched.state.rules.occurrences import overlap_queue, skipped
from raftsched.state.rules.row_budget import Budget
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Mask
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import EDGES_RECURRING, Ended, Work, WorkKind
from raftsched.store.jobs.job_heads import JobHeads
from raftsched.v1 import execution_pb2

_CAUSES = (0, execution_pb2.EXECUTION_CAUSE_SCHEDULE, execution_pb2.EXECUTION_CAUSE_TRIGGER)
_WAITING = (ExecutionState.PENDING, ExecutionState.SNOOZED)
_TIMERS_AT_ONCE = 100


def has_passed(context: ApplyContext, settings: Profile, scheduled_for_ms: int, cause: int) -> bool:
    """Whether the start deadline of an unstarted occurrence has passed."""
    deadline_ms = settings.start_deadline_ms
    return bool(deadline_ms) and cause in _CAUSES and context.now_ms >= scheduled_for_ms + deadline_ms


def watch(context: ApplyContext, settings: Profile, execution_key: bytes, scheduled_for_ms: int, cause: int) -> None:
    """Sets a timer for the execution's start deadline, if it has one.

    The leader's periodic Tick command then calls `on_deadlines`.
    """
    if settings.start_deadline_ms and cause in _CAUSES:
        deadline_ms = scheduled_for_ms + settings.start_deadline_ms
        key = keys.deadline(keys.START_DEADLINE, deadline_ms, keys.unpack_id(execution_key))
        context.writer.put(context.tables.deadlines, key, b"")


def unwatch(context: ApplyContext, settings: Profile, execution_key: bytes, scheduled_for_ms: int) -> None:
    if settings.start_deadline_ms:
        deadline_ms = scheduled_for_ms + settings.start_deadline_ms
        key = keys.deadline(keys.START_DEADLINE, deadline_ms, keys.unpack_id(execution_key))
        context.writer.delete(context.tables.deadlines, key)


def watch_again(context: ApplyContext, released: ExecutionBatch) -> None:
    """Sets the timers again for executions that a worker released unstarted.

    A timer that expired while its execution was leased has been deleted without effect.
    """
    if any(traits.start_deadline_ms for traits in context.catalog.columns(released["profile"]).counts):
        for execution_key, execution_row in released.items():
            settings = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
            watch(
                context,
                settings,
                execution_key,
                keys.unpack_id(execution_row[rows.EXECUTION_SCHEDULED_FOR]),
                rows.cause_of(execution_row),
            )


def watch_queued(
    context: ApplyContext, settings: Profile, packed_job: bytes, place: int, scheduled_for_ms: int, cause: int
) -> None:
    """Sets a timer for the start deadline of a queued occurrence. `place` is its sequence number in the queue."""
    if settings.start_deadline_ms and cause in _CAUSES:
        deadline_ms = scheduled_for_ms + settings.start_deadline_ms
        key = keys.deadline(keys.START_DEADLINE, deadline_ms, keys.unpack_id(packed_job), place)
        context.writer.put(context.tables.deadlines, key, b"")


def record(context: ApplyContext, packed_job: bytes, job_row: bytes, scheduled_for_ms: int, cause: int) -> None:
    """Records the occurrence as skipped because of its start deadline."""
    reason = execution_pb2.SKIP_REASON_START_DEADLINE
    skipped.record_one(context, packed_job, job_row, reason, scheduled_for_ms, is_tick=not cause)


def skip_unfired(context: ApplyContext, packed_job: bytes, job_row: bytes, scheduled_for_ms: int, cause: int) -> None:
    """Like `record`, for an occurrence without an execution, whose end would have informed the job's error steps."""
    if _has_downstreams(context, packed_job):
        job = keys.unpack_id(packed_job)
        context.graph.add(Work(WorkKind.NOTIFY, job, scheduled_for_ms, ended=Ended.MISSED, opens_ms=context.now_ms))
    record(context, packed_job, job_row, scheduled_for_ms, cause)


def skip_expired_ticks(
    context: ApplyContext, settings: Profile, timetable: Timetable, packed_job: bytes, tick_ms: int, latest_ms: int
) -> int:
    """Skips the expired ticks from `tick_ms` on as one range, but not `latest_ms`. Returns the first tick that is left.

    Skips none if the ticks need separate handling: `catch_up_interval` spaces them out, error steps learn of each, one
    may have run before the clock was set back, or the tick table lacks some.
    """
    if not has_passed(context, settings, tick_ms, 0):
        return tick_ms
    if settings.catch_up_interval_ms or _has_downstreams(context, packed_job) or tick_ms <= context.rewind.ran_until_ms:
        return tick_ms
    left_ms = timetable.first_from(tick_ms, min(context.now_ms - settings.start_deadline_ms + 1, latest_ms)) or tick_ms
    _, last_ms, count = timetable.latest(tick_ms, left_ms)
    if not count or timetable.back(left_ms, count) != tick_ms:
        return tick_ms
    skipped.record(context, timetable, packed_job, execution_pb2.SKIP_REASON_START_DEADLINE, tick_ms, last_ms, count)
    return left_ms


def skip_stale_runs(context: ApplyContext, heads: JobHeads, due_ms: Ints, chosen: Mask) -> bool:
    """Skips those waiting runs of the chosen due jobs whose place the due tick must take. Returns whether any were.

    Otherwise the tick would be skipped for overlapping a run that then expires, and nothing would wait for a worker
    until the following tick. A run that a worker could take keeps its place in the queue up to its deadline, or a
    backlog could starve the job.
    """
    chosen = chosen & (heads["schedule"] != 0) & (heads["last_execution"] != 0)
    chosen[chosen] = context.executions.statuses(heads["last_execution"][chosen]) == ExecutionState.PENDING
    ticks_ms, execution_keys = heads["scheduled_for_ms"][chosen], arrays.as_keys(heads["last_execution"][chosen])
    next_ms = context.ticks.next_ticks.after(heads["schedule"][chosen], ticks_ms)
    next_due_ms = np.where(next_ms, next_ms + due_ms[chosen] - ticks_ms, 0).tolist()
    until_ms = dict(zip(execution_keys, next_due_ms, strict=True))
    found = context.executions.get_many(sorted(until_ms))
    stale = [(key, row) for key, row in found if _is_stale(context, row, until_ms[key])]
    _skip_waiting(context, stale)
    return bool(stale)


def _is_stale(context: ApplyContext, execution_row: bytes, next_due_ms: int) -> bool:
    """Whether a waiting run has expired, or has no worker and will expire before `next_due_ms` (0: unknown)."""
    if has_expired(context, execution_row):
        return True
    settings = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
    namespace, queue, handler = settings.source
    deadline_ms = rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR) + settings.start_deadline_ms
    return (
        deadline_ms < (next_due_ms or keys.MAX_MS)
        and _is_replaceable(context, settings, execution_row)
        and not any(one.takes(handler, namespace) for one in context.worker_groups.serving(queue))
    )


def _is_replaceable(context: ApplyContext, settings: Profile, execution_row: bytes) -> bool:
    """Whether it is an unstarted tick of a crontab line, for which a later tick is just as good.

    A trigger may have its own payload. `max_runs` and dependents would count the replaced run, and another catch-up
    policy may skip the later tick. Other jobs need the long wait of their run, which raises the queue's alarm.
    """
    is_tick = rows.cause_of(execution_row) in (0, execution_pb2.EXECUTION_CAUSE_SCHEDULE)
    if not (is_tick and settings.start_deadline_ms and settings.fires_latest_only) or settings.message.max_runs:
        return False
    packed_job = execution_row[rows.EXECUTION_JOB]
    if any(execution_row[rows.EXECUTION_ATTEMPT]) or settings.source.handler != SHELL_HANDLER:
        return False
    (job_row,) = job_table.get_all(context.writer, [packed_job])
    return CRONTAB_SOURCE_LABEL in rows.JobRow.unpack(job_row).labels and not _has_downstreams(context, packed_job)


def _has_downstreams(context: ApplyContext, packed_job: bytes) -> bool:
    return context.writer.get(context.tables.edges, keys.edges_of(packed_job)) == EDGES_RECURRING


def without_expired(
    context: ApplyContext, execution_keys: Sequence[bytes], execution_rows: Sequence[bytes]
) -> tuple[list[bytes], list[bytes]]:
    """Filters the executions that were picked for a lease, and returns the keys and rows of those that may start.

    Executions past their start deadline are cancelled, and recorded as skipped.
    """
    kept = dict(zip(execution_keys, execution_rows, strict=True))
    _skip_all(context, [(key, kept.pop(key)) for key, row in [*kept.items()] if has_expired(context, row)])
    return [*kept], [*kept.values()]


def on_deadlines(context: ApplyContext, timers: Sequence[bytes], budget: Budget) -> None:
    """Deletes expired START_DEADLINE timers, and skips their unstarted occurrences, until the budget is spent."""
    for start in range(0, len(timers), _TIMERS_AT_ONCE):
        if budget.is_spent:
            break
        context.writer.delete_each(context.tables.deadlines, some := timers[start : start + _TIMERS_AT_ONCE])
        owners = [(keys.pack_id(number), place) for _, _, number, place in map(keys.unpack_deadline, some)]
        found = context.executions.get_many(sorted({key for key, place in owners if not place}))
        waiting = [(key, row) for key, row in found if row[rows.EXECUTION_STATUS] in _WAITING]
        _skip_waiting(context, [(key, row) for key, row in waiting if has_expired(context, row)])
        for packed_job, place in owners:
            if place:
                _skip_queued(context, packed_job, place)


def _skip_queued(context: ApplyContext, packed_job: bytes, place: int) -> None:
    occurrence = overlap_queue.find(context, packed_job, place)
    job_row = job_table.get(context.writer, packed_job)
    if occurrence is None or job_row is None:
        return
    settings = context.catalog.profile(job_row[rows.JOB_PROFILE])
    # The start deadline's timer identifies its occurrence by `place`, the sequence number in the overlap queue. These
    # numbers are reused, so the deadline is checked again: this may be a later occurrence, whose deadline has not
    # passed.
    if has_passed(context, settings, occurrence.scheduled_for_ms, occurrence.cause):
        overlap_queue.remove(context, packed_job, place)
        skip_unfired(context, packed_job, job_row, occurrence.scheduled_for_ms, occurrence.cause)


def has_expired(context: ApplyContext, execution_row: bytes) -> bool:
    settings = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
    scheduled_for_ms = keys.unpack_id(execution_row[rows.EXECUTION_SCHEDULED_FOR])
    has_begun = any(execution_row[rows.EXECUTION_ATTEMPT])
    return not has_begun and has_passed(context, settings, scheduled_for_ms, rows.cause_of(execution_row))


def skip(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> None:
    """Cancels an execution that the caller has removed from the ready queue, and records its occurrence as skipped."""
    end_as_revoked(context, execution_key, execution_row, is_skipped=True)
    _record_ended(context, execution_row)


def _skip_waiting(context: ApplyContext, executions: Sequence[tuple[bytes, bytes]]) -> None:
    for execution_key, execution_row in executions:
        leave_waiting(context, execution_key, execution_row)
    _skip_all(context, executions)


def _skip_all(context: ApplyContext, executions: Sequence[tuple[bytes, bytes]]) -> None:
    """Like `skip` for each (key, row), but notifies the listeners only once."""
    end_all_as_revoked(context, executions, are_skipped=True)
    for _, execution_row in executions:
        _record_ended(context, execution_row)


def _record_ended(context: ApplyContext, execution_row: bytes) -> None:
    packed_job = execution_row[rows.EXECUTION_JOB]
    if (job_row := job_table.get(context.writer, packed_job)) is not None:
        scheduled_for_ms = keys.unpack_id(execution_row[rows.EXECUTION_SCHEDULED_FOR])
        record(context, packed_job, job_row, scheduled_for_ms, rows.cause_of(execution_row))
