"""ReplaceTicks: the coming ticks of a schedule become others, and the jobs that wait for one of them wait for theirs.

The ticks up to a time that the leader chooses stay, so that jobs are found and changed before their tick is due. No
index leads from a schedule to the jobs that wait for its ticks, since keeping one would cost at every firing; they are
searched for among all jobs, a bounded number per command.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import islice, takewhile

from raftsched.internal.v1 import command_pb2
from raftsched.state.commands import schedules
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ticks import Timetable
from raftsched.state.results import Done
from raftsched.state.rules.creation.checks import check_ticks
from raftsched.state.rules.creation.new_jobs import tick_table
from raftsched.state.rules.due_index import due, due_entry
from raftsched.state.rules.occurrences.processed_ticks import last_processed_ms
from raftsched.store import keys, rows
from raftsched.store.meta import meta_keys


@dataclass(slots=True)
class _Moves:
    """Jobs that wait for another tick now, gathered so that neighbours are moved together."""

    # The keys and former rows of the jobs that waited in the due index.
    waited: list[tuple[bytes, bytes]] = field(default_factory=list)
    # The jobs that wait there again, and when they are due.
    jobs: list[int] = field(default_factory=list)
    due_ms: list[int] = field(default_factory=list)


def apply_replace_ticks(context: ApplyContext, command: command_pb2.ReplaceTicks) -> Done:
    """Void when the schedule is not in use, or its table does not follow from the rules that are to be replaced.

    Raises InvalidField, having written nothing.
    """
    check_ticks(command.ticks_ms, "ticks_ms", after_ms=command.after_ms)
    schedule = context.catalog.find_schedule(keys.pack_small_id(command.schedule))
    if schedule is None or schedule.every_ms or not (command.ticks_ms or command.final):
        return Done()
    if not context.ticks.rules.is_used(schedule.id):
        return Done()
    before = context.ticks.rules.of(schedule.id)
    if tick_table(command.replaced, is_final=before.is_final) != before:
        return Done()
    # Ticks that are due by now have fired, or will; none has fired beyond the table's end.
    due_until_ms = context.now_ms + context.ticks.early_ms(schedule.id)
    after_ms = max(command.after_ms, min(due_until_ms, context.ticks.last(schedule.id)))
    ticks_ms = [tick_ms for tick_ms in command.ticks_ms if tick_ms > after_ms]
    context.ticks.replace_after(schedule, after_ms, ticks_ms, tick_table(command.rules, is_final=command.final))
    writer, tables = context.writer, context.tables
    since = meta_keys.meta_restamp_after(schedule.id)
    # Jobs that have not been looked at since an earlier change may wait for a tick that went with that one.
    writer.put(tables.meta, since, min(keys.pack_id(after_ms), writer.get(tables.meta, since) or keys.LAST_ID))
    writer.put(tables.meta, meta_keys.META_RESTAMPING, keys.pack_id(0))
    schedules.request_stamping(context, schedule)
    return Done()


def is_in_progress(context: ApplyContext) -> bool:
    """Whether jobs remain to be looked at."""
    return context.writer.get(context.tables.meta, meta_keys.META_RESTAMPING) is not None


def restamp_some(context: ApplyContext, limit: int) -> None:
    """Looks at up to `limit` jobs; those that wait for a tick that has changed wait for their next one."""
    writer, tables = context.writer, context.tables
    place = writer.get(tables.meta, meta_keys.META_RESTAMPING)
    if place is None or not limit:
        return
    cursor = writer.cursor(tables.jobs)
    found = list(islice(cursor.iternext(), limit + 1)) if cursor.set_range(place) else []
    following = found.pop()[0] if len(found) > limit else None
    changed = _change_cutoffs(context, [job_row[rows.JOB_SCHEDULE] for _, job_row in found])
    if following is None and _forget_changes(context, limit):
        writer.delete(tables.meta, meta_keys.META_RESTAMPING)
    else:
        writer.put(tables.meta, meta_keys.META_RESTAMPING, following or keys.LAST_ID)
    timetables: dict[bytes, Timetable] = {}
    moves = _Moves()
    for job_key, job_row in found:
        schedule = job_row[rows.JOB_SCHEDULE]
        after_ms = changed.get(schedule)
        if after_ms is None or job_row[rows.JOB_STATE] not in (rows.JOB_WAITING, rows.JOB_PAUSED):
            continue
        if keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR]) > after_ms:
            if schedule not in timetables:
                timetables[schedule] = context.ticks.timetable(context.catalog.schedule(schedule))
            _restamp(context, timetables[schedule], job_key, job_row, after_ms, moves)
    due_entry.remove_many(context, moves.waited)
    due.put_jobs(context, moves.jobs, moves.due_ms, rows.DUE_TICK)


def _change_cutoffs(context: ApplyContext, schedules: Iterable[bytes]) -> dict[bytes, int]:
    """The given schedules whose ticks have changed, and since when.

    A new release of the tz database may change a hundred thousand in all.
    """
    wanted = dict.fromkeys([meta_keys.META_RESTAMP_AFTER + schedule for schedule in schedules])
    found = context.writer.get_many(context.tables.meta, wanted)
    return {key[len(meta_keys.META_RESTAMP_AFTER) :]: keys.unpack_id(value) for key, value in found}


def _forget_changes(context: ApplyContext, limit: int) -> bool:
    """Removes up to `limit` changes, all jobs having been looked at; whether these were the last."""
    cursor = context.writer.cursor(context.tables.meta)
    found: list[bytes] = []
    if cursor.set_range(meta_keys.META_RESTAMP_AFTER):
        changes = takewhile(lambda key: key.startswith(meta_keys.META_RESTAMP_AFTER), cursor.iternext(values=False))
        found += islice(changes, limit)
    for key in found:
        context.writer.delete(context.tables.meta, key)
    return len(found) < limit


def _restamp(
    context: ApplyContext, timetable: Timetable, job_key: bytes, job_row: bytes, after_ms: int, moves: _Moves
) -> None:
    """The job waits for the first tick that it has not had."""
    waits_for_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
    if timetable.after(after_ms) == waits_for_ms:
        return
    is_paused = job_row[rows.JOB_STATE] == rows.JOB_PAUSED
    if is_paused and context.writer.get(context.tables.starved, job_row[rows.JOB_SCHEDULE] + job_key) is not None:
        # The job has had that tick, and gets its next one with the other starved jobs.
        return
    # The job's own tick is the bound: a skipped trigger may be later.
    processed_ms = max(after_ms, min(last_processed_ms(context, job_key, job_row), waits_for_ms - 1))
    next_ms = timetable.after(processed_ms)
    if next_ms == waits_for_ms:
        return
    if not is_paused:
        moves.waited.append((job_key, job_row))
    if next_ms is not None:
        job_row = rows.changed_job(job_row, scheduled_for_ms=next_ms)
        context.writer.put(context.tables.jobs, job_key, job_row)
        if is_paused:
            _renumber(context, timetable, job_key, next_ms)
        else:
            job = keys.unpack_id(job_key)
            moves.jobs.append(job)
            moves.due_ms.append(context.catalog.profile(job_row[rows.JOB_PROFILE]).due_ms(job, next_ms))
        return
    job_row = rows.changed_job(
        job_row, state=rows.JOB_PAUSED if is_paused else rows.JOB_AWAITING_TICKS, scheduled_for_ms=processed_ms
    )
    context.writer.put(context.tables.jobs, job_key, job_row)
    context.writer.put(context.tables.starved, job_row[rows.JOB_SCHEDULE] + job_key, b"")


def _renumber(context: ApplyContext, timetable: Timetable, job_key: bytes, tick_ms: int) -> None:
    """A paused job knows the number of the tick that it waits for."""
    extra, number = keys.extra(job_key, keys.EXTRA_TICK_NUMBER), timetable.number(tick_ms)
    if number is not None and context.writer.get(context.tables.extras, extra) is not None:
        context.writer.put(context.tables.extras, extra, keys.pack_id(number))
