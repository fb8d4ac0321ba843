"""Writes validated new jobs, and stages them for the due index.

Profiles (job settings) and schedules are interned first: each distinct value is stored once, and job rows refer to it
by id.
"""

from collections import Counter

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.state.memory.schedule_interning import InternedSchedule
from raftsched.state.results import JobsCreated
from raftsched.state.rules import traces
from raftsched.state.rules.creation.columns import JobColumns
from raftsched.state.rules.metrics import stored_counts
from raftsched.state.rules.occurrences import calendars
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.jobs import job_table, payloads
from raftsched.store.records import trace_rows
from raftsched.v1 import event_pb2


def intern_profiles(context: ApplyContext, jobs: JobColumns, command: command_pb2.CreateJobs) -> list[int]:
    """Interns the profiles that the jobs use, and returns the id of each job's profile."""
    serialized = command.profiles[:]
    distinct = [*dict.fromkeys(map(serialized.__getitem__, sorted(set(jobs.profiles))))]
    interned = dict(zip(distinct, context.catalog.intern_profiles(distinct), strict=True))
    return [interned[serialized[at]] for at in jobs.profiles]


def intern_schedules(
    context: ApplyContext, command: command_pb2.CreateJobs, jobs: JobColumns
) -> list[InternedSchedule | None]:
    """Interns the command's schedules, and returns them in order. An item is None if no job uses that schedule."""
    if not command.schedules:
        return []
    interned = context.schedules.intern(
        command, Counter(jobs.schedules), context.now_ms, was_rewound=bool(context.rewind.epoch)
    )
    for new, one in zip(command.schedules, interned, strict=True):
        if one and one.has_new_table:
            calendars.keep_start_offset(context, one.schedule, new.rules)
    return interned


def write_jobs(
    context: ApplyContext,
    jobs: JobColumns,
    profile_ids: list[int],
    schedules: list[InternedSchedule | None],
) -> JobsCreated:
    """Writes the rows of all jobs, which get consecutive ids."""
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
    job_table.append(writer, packed_jobs, job_rows)
    context.feed.jobs(event_pb2.EVENT_TYPE_JOB_CREATED, packed_jobs, settings)
    context.due.put_new(*due_first)
    if schedules:
        context.due.put_jobs(*due_tick, rows.DUE_TICK)
    if any(jobs.payloads):
        payloads.append(writer, packed_jobs, jobs.payloads)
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
    return JobsCreated(range(first, first + len(job_rows)), False, rows=dict(enumerate(job_rows, first)))
