"""Applies ReplaceTicks, which replaces a cron schedule's future ticks after a calendar or the tz database has changed.

Each job that waits for a replaced tick must then be restamped: moved to the right new tick. No index leads from a
schedule to its jobs, because every firing would have to maintain it. Tick, the leader's timer command, therefore scans
all jobs, a bounded number at a time. The leader leaves the next few ticks unchanged, so that the scan can reach each
job before a replaced tick is due.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import islice

from raftsched.internal.v1 import command_pb2
from raftsched.state.commands import schedules
from raftsched.state.context import ApplyContext
from raftsched.state.memory.schedule_interning import tick_table
from raftsched.state.memory.ticks import Timetable
from raftsched.state.results import Done
from raftsched.state.rules.creation.checks import check_ticks
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.occurrences import outages
from raftsched.state.rules.occurrences.processed_ticks import last_processed_ms
from raftsched.store import keys, rows
from raftsched.store.cursors import first_keys
from raftsched.store.jobs import job_table
from raftsched.store.meta import meta_keys


@dataclass(slots=True)
class _Moves:
    """Pending changes to the due index, batched because jobs with consecutive ids share a row there."""

    # The key and former row of each job to remove from the due index.
    waited: list[tuple[bytes, bytes]] = field(default_factory=list)
    # The ids of the jobs to add to the due index, and their new due times.
    jobs: list[int] = field(default_factory=list)
    due_ms: list[int] = field(default_factory=list)


def apply_replace_ticks(context: ApplyContext, command: command_pb2.ReplaceTicks) -> Done:
    """Replaces the schedule's ticks after `after_ms`, and starts the scan of jobs. Raises InvalidField.

    Does nothing if no job uses the schedule, or if the command is stale: the stored ticks were not computed from the
    versions of the tz database and calendars that `command.replaced` names.
    """
    check_ticks(command.ticks_ms, "ticks_ms", after_ms=command.after_ms)
    schedule = context.catalog.schedule_for(command)
    if schedule is None or schedule.every_ms or not (command.ticks_ms or command.final):
        return Done()
    if not context.ticks.rules.is_used(schedule.id):
        return Done()
    before = context.ticks.rules.of(schedule.id)
    if tick_table(command.replaced, is_final=before.is_final) != before:
        return Done()
    # Stored ticks that are already due must stay, because jobs may have fired for them. The cutoff therefore moves up
    # to the present, but not beyond the last stored tick, after which no job can have fired.
    due_until_ms = context.now_ms + context.ticks.early_ms(schedule.id)
    after_ms = max(command.after_ms, min(due_until_ms, context.ticks.last(schedule.id)))
    ticks_ms = [tick_ms for tick_ms in command.ticks_ms if tick_ms > after_ms]
    context.ticks.replace_after(schedule, after_ms, ticks_ms, tick_table(command.rules, is_final=command.final))
    writer, tables = context.writer, context.tables
    since = meta_keys.meta_restamp_after(schedule.id)
    # If the scan for an earlier change is unfinished, the earlier cutoff is kept: some jobs may still wait for a tick
    # that the earlier change removed.
    writer.put(tables.meta, since, min(keys.pack_id(after_ms), writer.get(tables.meta, since) or keys.LAST_ID))
    writer.put(tables.meta, meta_keys.META_RESTAMPING, keys.pack_id(0))
    schedules.request_stamping(context, schedule)
    # If a calendar changes often, its schedules never run out of ticks, so no ExtendTicks would trim them.
    schedules.trim(context, schedule)
    return Done()


def is_in_progress(context: ApplyContext) -> bool:
    """Whether the scan of jobs is unfinished."""
    return context.writer.has_rows(context.tables.meta, meta_keys.META_RESTAMPING)


def restamp_some(context: ApplyContext, limit: int) -> None:
    """Scans the next `limit` jobs, and moves each job that waits for a replaced tick to its new tick."""
    writer, tables = context.writer, context.tables
    place = writer.get(tables.meta, meta_keys.META_RESTAMPING)
    if place is None or not limit:
        return
    found = list(islice(job_table.scan(writer, place), limit + 1))
    following = found.pop()[0] if len(found) > limit else None
    if writer.get(tables.meta, meta_keys.META_UNKNOWN_LOOKBACKS) is not None:
        # Earlier releases did not record which ticks of an outage their jobs need (rules/occurrences/outages.py).
        _note_needed_ticks(context, found)
        if following is None:
            writer.delete(tables.meta, meta_keys.META_UNKNOWN_LOOKBACKS)
    changed = _change_cutoffs(context, [job_row[rows.JOB_SCHEDULE] for _, job_row in found])
    if following is None and _forget_changes(context, limit):
        writer.delete(tables.meta, meta_keys.META_RESTAMPING)
    else:
        writer.put(tables.meta, meta_keys.META_RESTAMPING, following or keys.LAST_ID)
    timetables: dict[bytes, Timetable] = {}
    moves = _Moves()
    for packed_job, job_row in found:
        schedule = job_row[rows.JOB_SCHEDULE]
        after_ms = changed.get(schedule)
        if after_ms is None or job_row[rows.JOB_STATE] not in (rows.JOB_WAITING, rows.JOB_PAUSED):
            continue
        if keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR]) > after_ms:
            if schedule not in timetables:
                timetables[schedule] = context.ticks.timetable(context.catalog.schedule(schedule))
            _restamp(context, timetables[schedule], packed_job, job_row, after_ms, moves)
    due_entry.remove_many(context, moves.waited)
    context.due.put_jobs(moves.jobs, moves.due_ms, rows.DUE_TICK)


def _note_needed_ticks(context: ApplyContext, jobs: Iterable[tuple[bytes, bytes]]) -> None:
    for packed_job, job_row in jobs:
        if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE and job_row[rows.JOB_STATE] in rows.TICKING_STATES:
            settings = context.catalog.profile(job_row[rows.JOB_PROFILE]).message
            schedule = context.catalog.schedule(job_row[rows.JOB_SCHEDULE])
            outages.note_settings(context, schedule, settings)
            outages.pin_past(context, schedule, packed_job, job_row)
            outages.note_downstreams(context, job_row[rows.JOB_SCHEDULE], packed_job)


def _change_cutoffs(context: ApplyContext, schedules: Iterable[bytes]) -> dict[bytes, int]:
    """Returns, for each given schedule that has changed, the time after which its ticks were replaced.

    It does not load all changed schedules, because a new tz database may change a hundred thousand at once.
    """
    wanted = dict.fromkeys([meta_keys.META_RESTAMP_AFTER + schedule for schedule in schedules])
    found = context.writer.get_many(context.tables.meta, wanted)
    return {key[len(meta_keys.META_RESTAMP_AFTER) :]: keys.unpack_id(value) for key, value in found}


def _forget_changes(context: ApplyContext, limit: int) -> bool:
    """Removes up to `limit` records of changed schedules after the scan, and returns whether none remain."""
    found = first_keys(context.writer.cursor(context.tables.meta), meta_keys.META_RESTAMP_AFTER, limit)
    for key in found:
        context.writer.delete(context.tables.meta, key)
    return len(found) < limit


def _restamp(
    context: ApplyContext, timetable: Timetable, packed_job: bytes, job_row: bytes, after_ms: int, moves: _Moves
) -> None:
    """Moves the job to the first tick after `after_ms` that it has neither run nor skipped."""
    waits_for_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
    if timetable.after(after_ms) == waits_for_ms:
        return
    is_paused = job_row[rows.JOB_STATE] == rows.JOB_PAUSED
    if (
        is_paused
        and context.writer.get(context.tables.awaiting_ticks, job_row[rows.JOB_SCHEDULE] + packed_job) is not None
    ):
        # The job is awaiting ticks, so its `scheduled_for` is a tick that it has already run or skipped. schedules.py
        # assigns its next tick.
        return
    # `last_processed_ms` may return the time of a skipped trigger (a manual run), which can be later than the tick that
    # the job waits for. The cap keeps the job from jumping over ticks that have not run.
    processed_ms = max(after_ms, min(last_processed_ms(context, packed_job, job_row), waits_for_ms - 1))
    next_ms = timetable.after(processed_ms)
    if next_ms == waits_for_ms:
        return
    if not is_paused:
        moves.waited.append((packed_job, job_row))
    if next_ms is not None:
        job_row = rows.changed_job(job_row, scheduled_for_ms=next_ms)
        job_table.put(context.writer, packed_job, job_row)
        if is_paused:
            _renumber(context, timetable, packed_job, next_ms)
        else:
            job = keys.unpack_id(packed_job)
            moves.jobs.append(job)
            moves.due_ms.append(context.catalog.profile(job_row[rows.JOB_PROFILE]).due_ms(job, next_ms))
        return
    job_row = rows.changed_job(
        job_row, state=rows.JOB_PAUSED if is_paused else rows.JOB_AWAITING_TICKS, scheduled_for_ms=processed_ms
    )
    job_table.put(context.writer, packed_job, job_row)
    context.writer.put(context.tables.awaiting_ticks, job_row[rows.JOB_SCHEDULE] + packed_job, b"")


def _renumber(context: ApplyContext, timetable: Timetable, packed_job: bytes, tick_ms: int) -> None:
    """Updates the sequence number of a paused job's next tick, from which the ticks missed in the pause are counted."""
    extra, number = keys.extra(packed_job, keys.EXTRA_TICK_NUMBER), timetable.number(tick_ms)
    if number is not None and context.writer.get(context.tables.extras, extra) is not None:
        context.writer.put(context.tables.extras, extra, keys.pack_id(number))
