"""Keeps the record of missed cron ticks exact, although the leader omits most ticks of an outage from the tick table.

Omitted ticks have numbers but no rows, so a range of ticks can be counted only if both its ends are stored. The leader
(dispatch/tick_loop.py) therefore stores these ticks of an outage:

* The first, for which jobs wait.
* The latest, as far back as the schedule's *lookback*: the most that the settings of any of its jobs can ask for.
* Those around each *pin*: a time beyond the table's end at which a job started, paused, resumed or was cancelled.

A *join* is a job with several upstreams, and its *roots* are its direct or indirect upstreams that have none
themselves. If the roots have different schedules, one root may run an old tick, and the join must know whether the
others have skipped that tick or never had it. Such schedules get the longest lookback.

Jobs that earlier releases wrote may have neither lookbacks nor pins. A scan of the jobs (commands/restamp.py) then
notes the lookbacks, and pins the starts and the pauses. Until it ends, every schedule has the longest lookback.
"""

from collections.abc import Iterable

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import SECOND_MS
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Schedule
from raftsched.state.memory.ticks import LONGEST_LOOKBACK, SHORTEST_LOOKBACK, Lookback, Timetable
from raftsched.state.rules.occurrences import catch_up, skipped
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.jobs.dependency_rows import Wait

# The most edges that are read to show that a job is the only root of its downstreams.
_MAX_EDGES_READ = 32


def note_settings(context: ApplyContext, schedule: Schedule, settings: command_pb2.Profile) -> None:
    """Widens the schedule's lookback for a job that gets this schedule or these settings."""
    lookback = lookback_of(settings)
    if lookback != SHORTEST_LOOKBACK and not schedule.every_ms:
        context.ticks.widen_lookback(schedule.id, lookback)


def lookback_of(settings: command_pb2.Profile) -> Lookback:
    ticks = catch_up.max_ticks_to_run(settings)
    if settings.catch_up_window_ms:
        ticks = min(ticks, settings.catch_up_window_ms // SECOND_MS + 1)
    return Lookback(ticks, settings.jitter_ms)


def note_joins(context: ApplyContext, join_keys: Iterable[bytes]) -> None:
    """Widens the lookbacks of the roots of these new jobs, unless all those roots share one schedule."""
    seen, roots = set(join_keys), []
    found = [*seen]
    while found:
        if upstreams := _upstreams(context, packed_job := found.pop()):
            found += set(upstreams) - seen
            seen.update(upstreams)
        else:
            roots.append(packed_job)
    schedules = {job_row[rows.JOB_SCHEDULE] for _, job_row in job_table.get_many(context.writer, sorted(roots))}
    schedules.discard(rows.NO_SCHEDULE)
    if len(schedules) > 1:
        for schedule_key in sorted(schedules):
            _keep_all(context, schedule_key)


def note_downstreams(context: ApplyContext, schedule_key: bytes, packed_job: bytes) -> None:
    """Widens the lookback of the job's new or former schedule if a join below the job may have another root."""
    if not context.graph.has_edges or schedule_key == rows.NO_SCHEDULE:
        return
    below = [packed_job]
    edges = (key for one in below for key, kind in with_prefix(context.writer, context.tables.edges, one) if not kind)
    for edge in edges:
        below.append(edge[keys.ID_BYTES :])
        if len(below) > _MAX_EDGES_READ:
            break
    if len(below) > _MAX_EDGES_READ or not all(set(below).issuperset(_upstreams(context, one)) for one in below):
        _keep_all(context, schedule_key)


def _upstreams(context: ApplyContext, packed_job: bytes) -> list[bytes]:
    value = context.writer.get(context.tables.waits, packed_job)
    return id_columns.split_ids(Wait.unpack(value).upstreams) if value is not None else []


def _keep_all(context: ApplyContext, schedule_key: bytes) -> None:
    schedule = context.catalog.schedule(schedule_key)
    if not schedule.every_ms and context.ticks.rules.is_used(schedule.id):
        context.ticks.widen_lookback(schedule.id, LONGEST_LOOKBACK)


def pin(context: ApplyContext, schedule: Schedule, time_ms: int) -> bool:
    """Pins the time if the table of this schedule, which is in use, may lack ticks up to it. Returns whether it did."""
    return not schedule.every_ms and context.ticks.pin(schedule.id, time_ms)


def pin_now(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Pins the time up to which the job's ticks are due."""
    if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE:
        pin(context, context.catalog.schedule(job_row[rows.JOB_SCHEDULE]), _due_until_ms(context, packed_job, job_row))


def pin_past(context: ApplyContext, schedule: Schedule, packed_job: bytes, job_row: bytes) -> None:
    """Pins the job's start and both ends of its last pause, which have no pins if an earlier release wrote them."""
    pin(context, schedule, rows.number_at(job_row, rows.JOB_SCHEDULED_FOR))
    pause = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PAUSE))
    for time_ms in rows.PAUSE.unpack_from(pause) if pause else ():
        if 0 < time_ms <= context.now_ms:
            jitter_ms = context.catalog.profile(job_row[rows.JOB_PROFILE]).jitter_of(keys.unpack_id(packed_job))
            pin(context, schedule, time_ms - jitter_ms)


def deferred_skip(context: ApplyContext, schedule: Schedule, packed_job: bytes, job_row: bytes, reason: int) -> bytes:
    """Pins the time at which a job is cancelled, and returns its DEFERRED_SKIP, or b"" if it needs none.

    A DEFERRED_SKIP is the time range of the job's due ticks beyond the tick table's end. These ticks can be recorded as
    skipped only once the leader has computed them.

    The caller stores the result in `awaiting_ticks`. While it is there, the job counts as a user of the schedule, so
    that the leader extends the table.
    """
    handled_ms, until_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR]), _due_until_ms(context, packed_job, job_row)
    if until_ms // SECOND_MS <= handled_ms // SECOND_MS or not pin(context, schedule, until_ms):
        return b""
    # The scan of commands/restamp.py may not have reached this job yet, and passes over cancelled jobs.
    pin_past(context, schedule, packed_job, job_row)
    return rows.DEFERRED_SKIP.pack(max(handled_ms, context.ticks.last(schedule.id)), until_ms, reason)


def record_deferred_skip(context: ApplyContext, schedule: Schedule, packed_job: bytes, value: bytes) -> None:
    """Records the ticks of a DEFERRED_SKIP, if the table has them by now."""
    after_ms, until_ms, reason = rows.DEFERRED_SKIP.unpack(value)
    # The clock may have been set back since the cancel.
    until_ms = min(until_ms, context.now_ms + context.ticks.early_ms(schedule.id))
    if context.ticks.may_lack(schedule.id, until_ms):
        return
    skipped.record_between(
        context, packed_job, job_table.get_all(context.writer, [packed_job])[0], reason, after_ms, until_ms
    )
    drop_deferred_skip(context, keys.pack_small_id(schedule.id), packed_job)


def drop_deferred_skip(context: ApplyContext, schedule_key: bytes, packed_job: bytes) -> None:
    """Deletes the job's DEFERRED_SKIP, if it has one, and ends its use of the schedule."""
    if context.writer.get(context.tables.awaiting_ticks, schedule_key + packed_job):
        context.writer.delete(context.tables.awaiting_ticks, schedule_key + packed_job)
        context.ticks.use(context.catalog.schedule(schedule_key), -1)


def record_omitted(
    context: ApplyContext, timetable: Timetable, packed_job: bytes, tick_ms: int, jitter_ms: int
) -> None:
    """Records the omitted ticks, if any, that a job passes when it moves from `tick_ms` to the next stored tick.

    Catch-up usually skips such ticks together with `tick_ms`. It does not if the job was given a longer lookback after
    they were omitted. Their times are unknown, so the range has all whole seconds between the two stored ticks.
    """
    if timetable.is_interval or (next_ms := timetable.after(tick_ms)) is None:
        return
    if count := timetable.omitted(tick_ms, next_ms):
        first_ms, last_ms, number = tick_ms + SECOND_MS, next_ms - SECOND_MS, timetable.newest_number(tick_ms) + 1
        skipped.record_passed(
            context, timetable, packed_job, first_ms, last_ms, count, number=number, jitter_ms=jitter_ms
        )


def _due_until_ms(context: ApplyContext, packed_job: bytes, job_row: bytes) -> int:
    return context.now_ms - context.catalog.profile(job_row[rows.JOB_PROFILE]).jitter_of(keys.unpack_id(packed_job))
