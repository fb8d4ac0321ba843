"""Chooses which of a job's due ticks run and which are passed over, after pauses, outages and overload.

An occurrence is missed when it fires more than a second after it was due. A job catches up with at most its latest
10,000 ticks, whatever its policy: the work is bounded however long it stood still.
"""

from dataclasses import dataclass

from raftsched.model import levels
from raftsched.model.limits import CATCH_UP_MAX, CATCH_UP_NONE_WINDOW_MS, MISSED_AFTER_MS, SECOND_MS
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.memory.ticks import Timetable
from raftsched.store import keys, rows
from raftsched.store.meta import meta_keys
from raftsched.v1 import job_pb2


@dataclass(frozen=True, slots=True)
class Plan:
    """How a job whose tick is due goes on."""

    # Ticks that are passed over, from the one that it waits for on: how many, and the last of them.
    passed: int
    passed_last_ms: int
    # The number of the first passed tick, if the tick table no longer holds it and it had to be looked up.
    number: int | None
    # The tick that runs; None if no due tick does.
    fire_ms: int | None
    # The latest due tick.
    latest_ms: int
    # The table ends too early to tell which runs: it is decided once there are more ticks.
    is_cut_off: bool


def plan(
    context: ApplyContext, profile: Profile, timetable: Timetable, job_key: bytes, tick_ms: int, until_ms: int
) -> Plan:
    """`tick_ms` is the tick that the job waits for, `until_ms` the latest time of one that is due."""
    number = saved_tick_number(context, timetable, job_key, tick_ms)
    latest_ms, before_ms, missed = timetable.latest(tick_ms, until_ms, number=number)
    is_cut_off = timetable.is_cut_off(latest_ms, until_ms)
    kept = _max_ticks_to_run(profile)
    fire_ms: int | None = tick_ms if missed < kept else timetable.back(latest_ms, kept - 1)
    forgotten = timetable.forgotten_after(tick_ms, number) if fire_ms == tick_ms and number is not None else 0
    if forgotten:
        # Later ticks could neither run nor be counted once this one has run.
        fire_ms = timetable.after(tick_ms)
        if fire_ms is not None and fire_ms > until_ms:
            # The tick has come, but its jitter makes the job due later: until then the job waits for that tick.
            return Plan(1 + forgotten, fire_ms - SECOND_MS, number, None, latest_ms, is_cut_off)
    oldest_ms = _oldest_ms(profile, until_ms)
    if latest_ms < oldest_ms or (_never_after_pause(profile) and _was_paused(context, profile, job_key, latest_ms)):
        fire_ms = None
    elif fire_ms is not None and fire_ms < oldest_ms:
        fire_ms = timetable.first_from(tick_ms, oldest_ms)
    passed, passed_last_ms = 0, tick_ms
    if fire_ms is None and is_cut_off and timetable.holds(latest_ms):
        # The last known tick is passed over with the ticks after it. Its number counts them, wherever the table goes
        # on.
        passed, passed_last_ms = missed, before_ms
        if missed > 1 and before_ms == tick_ms:
            # The table has forgotten all between.
            passed_last_ms = latest_ms - SECOND_MS
    elif fire_ms is None:
        passed, passed_last_ms = missed + 1, latest_ms
    elif fire_ms > tick_ms:
        passed_last_ms, _, before = timetable.latest(tick_ms, fire_ms - 1, number=number)
        omitted = timetable.omitted(passed_last_ms, fire_ms)
        if number is not None and passed_last_ms == tick_ms:
            omitted = timetable.forgotten_after(tick_ms, number)
        passed = before + 1 + omitted
        if omitted:
            # Ticks that a table leaves out are whole seconds, as all of cron.
            passed_last_ms = fire_ms - SECOND_MS
    return Plan(passed, passed_last_ms, number, fire_ms, latest_ms, is_cut_off)


def is_missed(due_ms: int, now_ms: int) -> bool:
    """Whether an occurrence that was due then fires late."""
    return now_ms - due_ms > MISSED_AFTER_MS


def keep_ticks(context: ApplyContext, job_key: bytes, job_row: bytes) -> None:
    """From now on the schedule's table keeps the ticks that the job may have to catch up with, though they are over."""
    if _max_ticks_to_run(context.catalog.profile(job_row[rows.JOB_PROFILE])) == 1:
        return
    key = meta_keys.META_KEEP_TICKS + job_row[rows.JOB_SCHEDULE] + job_key
    if context.writer.get(context.tables.meta, key) is None:
        context.writer.put(context.tables.meta, key, b"")


def needs_old_ticks(context: ApplyContext, schedule: int) -> bool:
    """Whether any job of the schedule is between keep_ticks and caught_up."""
    prefix = meta_keys.META_KEEP_TICKS + keys.pack_small_id(schedule)
    cursor = context.writer.cursor(context.tables.meta)
    return cursor.set_range(prefix) and cursor.key().startswith(prefix)


def caught_up(context: ApplyContext, job_key: bytes, job_row: bytes) -> None:
    """The job waits for a tick to come, or for none any more: nothing of the past is needed for it."""
    context.writer.delete(context.tables.meta, meta_keys.META_KEEP_TICKS + job_row[rows.JOB_SCHEDULE] + job_key)
    context.writer.delete(context.tables.extras, keys.extra(job_key, keys.EXTRA_TICK_NUMBER))


def _max_ticks_to_run(profile: Profile) -> int:
    if profile.message.catch_up != job_pb2.CATCH_UP_POLICY_ALL:
        return 1
    return min(profile.message.catch_up_limit or CATCH_UP_MAX, CATCH_UP_MAX)


def _oldest_ms(profile: Profile, until_ms: int) -> int:
    window_ms = profile.message.catch_up_window_ms
    if not window_ms and profile.message.catch_up == job_pb2.CATCH_UP_POLICY_NONE:
        window_ms = CATCH_UP_NONE_WINDOW_MS
    return until_ms - window_ms if window_ms else 0


def _never_after_pause(profile: Profile) -> bool:
    return profile.message.catch_up == job_pb2.CATCH_UP_POLICY_NONE


def _was_paused(context: ApplyContext, profile: Profile, job_key: bytes, tick_ms: int) -> bool:
    """Whether the job's occurrence of that tick was missed in its last pause."""
    pause = context.writer.get(context.tables.extras, keys.extra(job_key, keys.EXTRA_PAUSE))
    if pause is None:
        return False
    paused_ms, resumed_ms = keys.unpack_pair(pause[: rows.PAUSE.size])
    due_ms = profile.due_ms(keys.unpack_id(job_key), tick_ms)
    # A batch fires a tick that is on time without a look at the pause, and both paths must agree.
    is_on_time = context.level >= levels.LEVEL_3 and not is_missed(due_ms, context.now_ms)
    return paused_ms <= due_ms <= resumed_ms and not is_on_time


def saved_tick_number(context: ApplyContext, timetable: Timetable, job_key: bytes, tick_ms: int) -> int | None:
    """The number of a tick that the table has forgotten since the job was paused."""
    if timetable.is_interval or timetable.number(tick_ms) is not None:
        return None
    value = context.writer.get(context.tables.extras, keys.extra(job_key, keys.EXTRA_TICK_NUMBER))
    if value is None:
        return None
    number = keys.unpack_id(value)
    # After a rewind the table may have begun anew, with lower numbers.
    return None if context.rewind.epoch and timetable.forgotten_after(tick_ms, number) < 0 else number
