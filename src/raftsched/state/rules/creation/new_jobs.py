"""Writes validated new jobs, and adds them to the due index.

Profiles (job settings) and schedules are interned first: each distinct value is stored once, and job rows refer to it
by id.
"""

from bisect import bisect_right
from collections import Counter
from dataclasses import dataclass
from functools import lru_cache

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Schedule
from raftsched.state.rules import traces
from raftsched.state.rules.creation.columns import JobColumns
from raftsched.state.rules.metrics import stored_counts
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.meta import meta_rows
from raftsched.store.records import trace_rows
from raftsched.v1 import event_pb2

_shared_row = lru_cache(maxsize=16)(meta_rows.TickTableRow)


@dataclass(slots=True)
class InternedSchedule:
    """An interned schedule of the command, and the number of the command's jobs that use it."""

    schedule: Schedule
    # The first tick of a cron schedule after now. None for an interval, or if the tick table does not reach that far.
    first_tick_ms: int | None
    jobs: int


def tick_table(rules: command_pb2.TickRules, *, is_final: bool = False) -> meta_rows.TickTableRow:
    """Builds a tick table's header row, with the versions of the calendars and time zones that produced its ticks.

    `is_final` means that the schedule has no ticks beyond those in the table.
    """
    return _shared_row(is_final, rules.calendars_version, rules.time_zone_database)


def intern_profiles(context: ApplyContext, jobs: JobColumns, command: command_pb2.CreateJobs) -> list[int]:
    """Interns the profiles that the jobs use, and returns the id of each job's profile."""
    used = sorted(set(jobs.profiles))
    serialized = [*map(command.profiles[:].__getitem__, used)]
    distinct = [*dict.fromkeys(serialized)]
    interned = dict(zip(distinct, context.catalog.intern_profiles(distinct), strict=True))
    by_position = dict(zip(used, map(interned.__getitem__, serialized), strict=True))
    return [*map(by_position.__getitem__, jobs.profiles)]


def intern_schedules(
    context: ApplyContext, command: command_pb2.CreateJobs, jobs: JobColumns
) -> list[InternedSchedule | None]:
    """Interns the command's schedules, and returns them in order. An item is None if no job uses that schedule."""
    counts = Counter(jobs.schedules)
    added = (
        _add_new_schedules(context, command, counts)
        if command.schedules and context.level >= levels.BATCHED_SCHEDULES
        else {}
    )
    # A schedule that no job uses may still have its tick table. That table is reused if possible, because replacing
    # thousands of them would take seconds. After a rewind of the clock it is always replaced, because ticks that it
    # omitted as past may lie in the future again.
    may_reuse = len(command.schedules) > 1 and context.level >= levels.BATCHED_SCHEDULES and not context.rewind.epoch
    pending: list[InternedSchedule | None] = []
    for number in range(1, len(command.schedules) + 1):
        count = counts[number]
        if not count or number in added:
            pending.append(added.get(number))
            continue
        new = command.schedules[number - 1]
        schedule, _ = context.catalog.intern_schedule(new.schedule)
        users_before = context.ticks.use(schedule, count)
        first_tick_ms = None
        if not schedule.every_ms:
            if not users_before:
                ticks_ms, rules = list(new.ticks_ms), tick_table(new.rules, is_final=new.final)
                if not (may_reuse and context.ticks.reuse(schedule, ticks_ms, rules, context.now_ms)):
                    context.ticks.replace(schedule, ticks_ms, rules)
            first_tick_ms = context.ticks.timetable(schedule).after(context.now_ms)
        pending.append(InternedSchedule(schedule, first_tick_ms, count))
    return pending


def _add_new_schedules(
    context: ApplyContext, command: command_pb2.CreateJobs, counts: Counter[int]
) -> dict[int, InternedSchedule]:
    """Stores the schedules that are not interned yet as one batch. Returns them by their one-based positions."""
    asked, positions = command.schedules, dict[bytes, int]()
    for number in sorted(counts.keys() - {0}):
        positions.setdefault(asked[number - 1].schedule, number)
    schedules = context.catalog.add_schedules({serialized: counts[number] for serialized, number in positions.items()})
    added, tables = {}, []
    for serialized, schedule in schedules.items():
        new = asked[(number := positions[serialized]) - 1]
        tables.append((schedule, ticks_ms := new.ticks_ms[:], tick_table(new.rules, is_final=new.final)))
        at = bisect_right(ticks_ms, context.now_ms)
        added[number] = InternedSchedule(schedule, ticks_ms[at] if at < len(ticks_ms) else None, counts[number])
    if tables:
        context.ticks.begin(tables)
    for one in added.values():
        if one.first_tick_ms is None and not one.schedule.every_ms:
            # Called for its side effect: if the schedule has ended, it starts the scan that makes its jobs COMPLETED.
            context.ticks.has_ended(one.schedule)
    return added


def write_jobs(
    context: ApplyContext,
    jobs: JobColumns,
    profile_ids: list[int],
    schedules: list[InternedSchedule | None],
) -> int:
    """Writes the rows of all jobs, and returns the id of the first. The jobs get consecutive ids."""
    first = context.state.jobs + 1
    now_ms = context.now_ms
    job_rows = []
    # The ids and due times of the one-offs, and of the recurring jobs.
    due_first: tuple[list[int], list[int]] = [], []
    due_tick: tuple[list[int], list[int]] = [], []
    awaiting_ticks: list[bytes] = []
    pack = rows.JOB.pack
    names = map(str.encode, jobs.names)
    settings = context.catalog.columns(arrays.ints(profile_ids)).settings()
    fields = zip(profile_ids, settings, jobs.schedules, jobs.due_ms, names, jobs.payloads, jobs.labels, strict=True)
    for number, (profile_id, profile, schedule, due_ms, name, payload, labels) in enumerate(fields, first):
        pending = schedules[schedule - 1] if schedule else None
        scheduled_for_ms, state = due_ms, rows.JOB_WAITING
        if pending is not None and not pending.schedule.every_ms:
            if pending.first_tick_ms is None:
                scheduled_for_ms, state = now_ms, rows.JOB_AWAITING_TICKS
                awaiting_ticks.append(keys.awaiting_ticks(pending.schedule.id, number))
            else:
                scheduled_for_ms = pending.first_tick_ms
        if profile.depends:
            scheduled_for_ms, state = 0, rows.JOB_BLOCKED
        if state == rows.JOB_WAITING:
            numbers, times_ms = due_first if pending is None else due_tick
            numbers.append(number)
            times_ms.append(profile.due_ms(number, scheduled_for_ms) if profile.jitter_ms else scheduled_for_ms)
        schedule_id = pending.schedule.id if pending is not None else 0
        head = pack(state, 0, scheduled_for_ms, len(payload), profile_id, schedule_id, now_ms, 0, len(name))
        job_rows.append(head + name + labels)
    writer, tables = context.writer, context.tables
    packed_jobs = id_columns.pack_id_range(first, len(job_rows))
    context.job_writer.append(writer, packed_jobs, job_rows)
    context.feed.jobs(event_pb2.EVENT_TYPE_JOB_CREATED, packed_jobs, job_rows)
    context.due.put_jobs(*due_first, rows.DUE_FIRST)
    context.due.put_jobs(*due_tick, rows.DUE_TICK)
    if any(jobs.payloads):
        payload_keys = [key for key, payload in zip(packed_jobs, jobs.payloads, strict=True) if payload]
        writer.put_many(tables.payloads, payload_keys, [payload for payload in jobs.payloads if payload], append=True)
    traces.keep(context, trace_rows.OF_JOB, packed_jobs, jobs.traces)
    if stored_counts.PACKED_LABEL in b"".join(jobs.labels):
        for packed_job, labels in zip(packed_jobs, jobs.labels, strict=True):
            if stored_counts.PACKED_LABEL in labels:
                stored_counts.update_job(context, packed_job)
    if awaiting_ticks:
        writer.put_same(tables.awaiting_ticks, sorted(awaiting_ticks), b"")
    if jobs.delayed:
        delayed = sorted(jobs.delayed)
        extra_keys = [keys.extra(packed_jobs[number], keys.EXTRA_DELAYED) for number in delayed]
        writer.put_many(tables.extras, extra_keys, [keys.pack_id(jobs.due_ms[number]) for number in delayed])
    context.state.jobs += len(job_rows)
    return first
