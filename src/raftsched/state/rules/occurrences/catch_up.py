"""Applies the catch-up policy: chooses which of a job's due ticks run after a pause, an outage or overload.

An occurrence is *missed* if it fires more than a second after it was due. Under any policy a job catches up on at most
its latest 10,000 ticks, which bounds the work however long the job was stopped. fire_singly.py executes the Plan.

Cron ticks come from the schedule's tick table, a replicated list of precomputed ticks whose past ticks are trimmed.
Ticks have consecutive *numbers*, and a job saves the number of its next tick when it is paused. The ticks that it
missed can therefore be counted even after they were trimmed.
"""

from dataclasses import dataclass

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import CATCH_UP_MAX, CATCH_UP_NONE_WINDOW_MS, MISSED_AFTER_MS, SECOND_MS
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.memory.ticks import Timetable
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.meta import meta_keys
from raftsched.v1 import job_pb2


@dataclass(frozen=True, slots=True)
class Plan:
    """The catch-up decision for a due job: the ticks to skip, and the tick to fire."""

    # The number of ticks to skip, starting at the tick that the job waits for, and the time of the last of them.
    passed: int
    passed_last_ms: int
    # The number of the tick that the job waits for, as saved at its pause, if the tick table has trimmed that tick;
    # otherwise None.
    number: int | None
    # The tick that runs; None if no due tick does.
    fire_ms: int | None
    # The latest due tick.
    latest_ms: int
    # Whether the tick table ends before now. The decision must then wait until the leader has extended the table.
    is_cut_off: bool


def plan(
    context: ApplyContext, profile: Profile, timetable: Timetable, packed_job: bytes, tick_ms: int, until_ms: int
) -> Plan:
    """Plans a job's catch-up. `tick_ms` is the tick that the job waits for, and ticks up to `until_ms` are due."""
    number = saved_tick_number(context, timetable, packed_job, tick_ms)
    latest_ms, before_ms, missed = timetable.latest(tick_ms, until_ms, number=number)
    is_cut_off = timetable.is_cut_off(latest_ms, until_ms)
    kept = max_ticks_to_run(profile.message)
    fire_ms: int | None = tick_ms if missed < kept else timetable.back(latest_ms, kept - 1)
    forgotten = timetable.forgotten_after(tick_ms, number) if fire_ms == tick_ms and number is not None else 0
    if forgotten:
        # The table has trimmed the ticks that follow `tick_ms`. They can be counted only from the saved number of
        # `tick_ms`, which the job would leave behind by firing it. That tick is therefore skipped with them, as one
        # range.
        fire_ms = timetable.after(tick_ms)
        if fire_ms is not None and fire_ms > until_ms:
            # The next known tick is not due yet, because of the job's jitter. The job waits for it.
            return Plan(1 + forgotten, fire_ms - SECOND_MS, number, None, latest_ms, is_cut_off)
    oldest_ms = _oldest_ms(profile, until_ms)
    if _is_excluded(context, profile, packed_job, latest_ms, until_ms):
        fire_ms = None
    elif fire_ms is not None and fire_ms < oldest_ms:
        fire_ms = timetable.first_from(tick_ms, oldest_ms)
    passed, passed_last_ms = 0, tick_ms
    if fire_ms is None and is_cut_off and timetable.holds(latest_ms):
        # The table's last tick is not skipped yet. The job stays at that tick, whose number is needed to count the
        # following ticks once the table is extended.
        passed, passed_last_ms = missed, before_ms
        if missed > 1 and before_ms == tick_ms:
            # The table has trimmed all ticks between the job's tick and the latest, so their times are unknown. Cron
            # ticks are whole seconds, so the skipped range is taken to end one second before the latest tick.
            passed_last_ms = latest_ms - SECOND_MS
    elif fire_ms is None:
        passed, passed_last_ms = missed + 1, latest_ms
    elif fire_ms > tick_ms:
        passed_last_ms, _, before = timetable.latest(tick_ms, fire_ms - 1, number=number)
        omitted = timetable.omitted(passed_last_ms, fire_ms)
        if number is not None and passed_last_ms == tick_ms:
            omitted = timetable.forgotten_after(tick_ms, number)
        if omitted and is_cut_off and timetable.holds(tick_ms):
            # Nothing is skipped yet. Once the table reaches the present, the range will end at a stored tick.
            return Plan(0, tick_ms, number, tick_ms, latest_ms, is_cut_off)
        passed = before + 1 + omitted
        if omitted:
            # The table lacks the ticks just before `fire_ms`, so their times are unknown. Cron ticks are whole seconds,
            # so the skipped range is taken to end one second before `fire_ms`.
            passed_last_ms = fire_ms - SECOND_MS
    return Plan(passed, passed_last_ms, number, fire_ms, latest_ms, is_cut_off)


def is_missed(due_ms: int, now_ms: int) -> bool:
    """Whether an occurrence that was due at `due_ms` counts as missed if it fires at `now_ms`."""
    return now_ms - due_ms > MISSED_AFTER_MS


def keep_ticks(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Stops the schedule's tick table from trimming past ticks that the job may need, until `caught_up` is called.

    Does nothing if the job's catch-up policy runs at most the latest missed tick.
    """
    if max_ticks_to_run(context.catalog.profile(job_row[rows.JOB_PROFILE]).message) == 1:
        return
    key = meta_keys.META_KEEP_TICKS + job_row[rows.JOB_SCHEDULE] + packed_job
    if context.writer.get(context.tables.meta, key) is None:
        context.writer.put(context.tables.meta, key, b"")


def needs_old_ticks(context: ApplyContext, schedule: int) -> bool:
    """Whether `keep_ticks` is in effect for any job of the schedule."""
    prefix = meta_keys.META_KEEP_TICKS + keys.pack_small_id(schedule)
    cursor = context.writer.cursor(context.tables.meta)
    return cursor.set_range(prefix) and cursor.key().startswith(prefix)


def caught_up(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Undoes `keep_ticks`, and deletes the job's saved tick number.

    Call when the job waits for a future tick, or leaves its schedule.
    """
    context.writer.delete(context.tables.meta, meta_keys.META_KEEP_TICKS + job_row[rows.JOB_SCHEDULE] + packed_job)
    context.writer.delete(context.tables.extras, keys.extra(packed_job, keys.EXTRA_TICK_NUMBER))


def advanced_many(context: ApplyContext, schedules: Ints, jobs: Ints, due_ms: Ints) -> None:
    """Does `keep_ticks` for the jobs whose next due time is missed, and `caught_up` for the others.

    A job whose next due time is missed must have a policy that runs more than one missed tick.
    """
    writer, tables, kept, released, numbers = context.writer, context.tables, [], [], []
    for schedule, packed_job, next_ms in zip(schedules.tolist(), arrays.as_keys(jobs), due_ms.tolist(), strict=True):
        key = meta_keys.META_KEEP_TICKS + keys.pack_small_id(schedule) + packed_job
        if is_missed(next_ms, context.now_ms):
            kept.append(key)
        else:
            released.append(key)
            numbers.append(keys.extra(packed_job, keys.EXTRA_TICK_NUMBER))
    if missing := [key for key, row in zip(kept, writer.get_each(tables.meta, kept), strict=True) if row is None]:
        writer.put_same(tables.meta, missing, b"")
    writer.delete_each(tables.meta, released)
    writer.delete_each(tables.extras, numbers)


def ticks_in_turn(context: ApplyContext, profile: Profile, packed_job: bytes, tick_ms: int, until_ms: int) -> int:
    """Returns how many ticks may be due for `plan` to skip none of them; 0 if it skips `tick_ms` in any case."""
    return 0 if _is_excluded(context, profile, packed_job, tick_ms, until_ms) else max_ticks_to_run(profile.message)


def paced_ms(context: ApplyContext, profile: Profile, due_ms: int, next_due_ms: int) -> int:
    """Returns the time to which `catch_up_interval` postpones a job's next tick, or 0 if it does not.

    If the tick that was just handled was missed and the next is already due, the next waits that interval from now.
    """
    now_ms, interval_ms = context.now_ms, profile.catch_up_interval_ms
    return now_ms + interval_ms if interval_ms and next_due_ms <= now_ms and is_missed(due_ms, now_ms) else 0


def max_ticks_to_run(settings: command_pb2.Profile) -> int:
    """Returns how many of its latest due ticks a job runs at most."""
    if settings.catch_up != job_pb2.CATCH_UP_POLICY_ALL:
        return 1
    return min(settings.catch_up_limit or CATCH_UP_MAX, CATCH_UP_MAX)


def _oldest_ms(profile: Profile, until_ms: int) -> int:
    """Returns the oldest tick time inside the job's `catch_up_window`, or 0 if it has no window.

    The catch-up policy NONE has a default window of one minute.
    """
    window_ms = profile.message.catch_up_window_ms
    if not window_ms and profile.message.catch_up == job_pb2.CATCH_UP_POLICY_NONE:
        window_ms = CATCH_UP_NONE_WINDOW_MS
    return until_ms - window_ms if window_ms else 0


def _is_excluded(context: ApplyContext, profile: Profile, packed_job: bytes, tick_ms: int, until_ms: int) -> bool:
    """Whether the tick lies before the job's window, or was missed in a pause under the policy NONE."""
    return tick_ms < _oldest_ms(profile, until_ms) or (
        profile.message.catch_up == job_pb2.CATCH_UP_POLICY_NONE and _was_paused(context, profile, packed_job, tick_ms)
    )


def _was_paused(context: ApplyContext, profile: Profile, packed_job: bytes, tick_ms: int) -> bool:
    """Whether the job's occurrence of that tick was missed in its last pause."""
    pause = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PAUSE))
    if pause is None:
        return False
    paused_ms, resumed_ms = keys.unpack_pair(pause[: rows.PAUSE.size])
    due_ms = profile.due_ms(keys.unpack_id(packed_job), tick_ms)
    # A tick that was due during the pause but is still on time does not count. The batch path of firing runs such a
    # tick without checking for a pause, and both paths must give the same result.
    is_on_time = not is_missed(due_ms, context.now_ms)
    return paused_ms <= due_ms <= resumed_ms and not is_on_time


def saved_tick_number(context: ApplyContext, timetable: Timetable, packed_job: bytes, tick_ms: int) -> int | None:
    """Returns the tick's number as saved when the job was paused, if the tick table has trimmed that tick since."""
    if timetable.is_interval or timetable.number(tick_ms) is not None:
        return None
    value = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_TICK_NUMBER))
    if value is None:
        return None
    number = keys.unpack_id(value)
    # A rewind of the clock may have restarted the table with lower numbers, which invalidates the saved number.
    return None if context.rewind.epoch and timetable.forgotten_after(tick_ms, number) < 0 else number
