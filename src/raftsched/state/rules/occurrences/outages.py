"""Keeps the record of missed cron ticks exact, although the leader omits most ticks of an outage from the tick table.

Omitted ticks have numbers but no rows, so a range of ticks can be counted only if both its ends are stored. The leader
(dispatch/tick_loop.py) therefore stores these ticks of an outage:

* The first, for which jobs wait.
* The latest, as far back as the schedule's *lookback*: the most that the settings of any of its jobs can ask for.
* Those around each *pin*: a time beyond the table's end at which a job started, paused, resumed or was cancelled.

Levels 1 to 3 store neither lookbacks nor pins, and every schedule has the longest lookback.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.limits import SECOND_MS
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Schedule
from raftsched.state.memory.ticks import SHORTEST_LOOKBACK, Lookback, Timetable
from raftsched.state.rules.occurrences import catch_up, skipped
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table


def note_settings(context: ApplyContext, schedule: Schedule, settings: command_pb2.Profile) -> None:
    """Widens the schedule's lookback for a job that gets this schedule or these settings."""
    ticks = catch_up.max_ticks_to_run(settings)
    if settings.catch_up_window_ms:
        ticks = min(ticks, settings.catch_up_window_ms // SECOND_MS + 1)
    lookback = Lookback(ticks, settings.jitter_ms)
    if lookback != SHORTEST_LOOKBACK and not schedule.every_ms and context.level >= levels.LEVEL_4:
        context.ticks.widen_lookback(schedule.id, lookback)


def pin(context: ApplyContext, schedule: Schedule, time_ms: int) -> bool:
    """Pins the time if the table of this schedule, which is in use, may lack ticks up to it. Returns whether it did."""
    return context.level >= levels.LEVEL_4 and not schedule.every_ms and context.ticks.pin(schedule.id, time_ms)


def pin_now(context: ApplyContext, job_key: bytes, job_row: bytes) -> None:
    """Pins the time up to which the job's ticks are due."""
    if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE:
        pin(context, context.catalog.schedule(job_row[rows.JOB_SCHEDULE]), _due_until_ms(context, job_key, job_row))


def deferred_skip(context: ApplyContext, schedule: Schedule, job_key: bytes, job_row: bytes, reason: int) -> bytes:
    """Pins a cancel, and returns the DEFERRED_SKIP of the job's due ticks beyond the table's end; b"" if it has none.

    The caller stores it in `awaiting_ticks`. While it is there, the job counts as a user of the schedule, so that the
    leader extends the table.
    """
    handled_ms, until_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR]), _due_until_ms(context, job_key, job_row)
    if until_ms // SECOND_MS <= handled_ms // SECOND_MS or not pin(context, schedule, until_ms):
        return b""
    return rows.DEFERRED_SKIP.pack(max(handled_ms, context.ticks.last(schedule.id)), until_ms, reason)


def record_deferred_skip(context: ApplyContext, schedule: Schedule, job_key: bytes, value: bytes) -> None:
    """Records the ticks of a DEFERRED_SKIP, if the table has them by now."""
    after_ms, until_ms, reason = rows.DEFERRED_SKIP.unpack(value)
    # The clock may have been set back since the cancel.
    until_ms = min(until_ms, context.now_ms + context.ticks.early_ms(schedule.id))
    if context.ticks.may_lack(schedule.id, until_ms):
        return
    skipped.record_between(
        context, job_key, job_table.get_all(context.writer, [job_key])[0], reason, after_ms, until_ms
    )
    drop_deferred_skip(context, keys.pack_small_id(schedule.id), job_key)


def drop_deferred_skip(context: ApplyContext, schedule_key: bytes, job_key: bytes) -> None:
    """Deletes the job's DEFERRED_SKIP, if it has one, and ends its use of the schedule."""
    if context.writer.get(context.tables.awaiting_ticks, schedule_key + job_key):
        context.writer.delete(context.tables.awaiting_ticks, schedule_key + job_key)
        context.ticks.use(context.catalog.schedule(schedule_key), -1)


def record_omitted(context: ApplyContext, timetable: Timetable, job_key: bytes, tick_ms: int, jitter_ms: int) -> None:
    """Records the omitted ticks, if any, that a job passes when it moves from `tick_ms` to the next stored tick.

    Catch-up usually skips such ticks together with `tick_ms`. It does not if the job was given a longer lookback after
    they were omitted. Their times are unknown, so the range has all whole seconds between the two stored ticks.
    """
    if context.level < levels.LEVEL_4 or timetable.is_interval or (next_ms := timetable.after(tick_ms)) is None:
        return
    if count := timetable.omitted(tick_ms, next_ms):
        first_ms, last_ms, number = tick_ms + SECOND_MS, next_ms - SECOND_MS, timetable.newest_number(tick_ms) + 1
        skipped.record_passed(context, timetable, job_key, first_ms, last_ms, count, number=number, jitter_ms=jitter_ms)


def _due_until_ms(context: ApplyContext, job_key: bytes, job_row: bytes) -> int:
    return context.now_ms - context.catalog.profile(job_row[rows.JOB_PROFILE]).jitter_of(keys.unpack_id(job_key))
