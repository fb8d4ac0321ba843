"""Repairs jobs after the clock was set back, so that each waits for its next occurrence by the corrected clock.

The sweep in slices.py calls `repair_schedule` and `repair_job` for each row. "The target" below is the time that the
clock was set back to, `context.rewind.to_ms`.
"""

from dataclasses import replace

from raftsched.model.schedule import next_interval_tick
from raftsched.state.commands import schedules
from raftsched.state.commands.rewind import history
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Schedule
from raftsched.state.memory.tick_versions import calendar_keys
from raftsched.state.rules.creation.checks import current_job_of_name
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.job_keys import places, replacing
from raftsched.state.rules.occurrences import outages
from raftsched.state.rules.stopping import pausing
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table, key_rows, names, retirement_flags
from raftsched.store.jobs.dependency_rows import Kept

# A command's work is limited by its count of written rows. Examining a recurring job counts as this many.
_ROWS_PER_JOB = 2


def repair_schedule(context: ApplyContext, key: bytes, _value: bytes) -> None:
    """Drops a cron schedule's precomputed ticks after the target. The leader then computes them again.

    The stored ticks may have a hole just after the target: while the clock was ahead, those ticks seemed past, and may
    have been deleted or never computed.
    """
    context.writer.written_rows += 1
    if context.ticks.rules.is_used(keys.unpack_small_id(key)):
        _cut_table(context, context.catalog.schedule(key))


def _cut_table(context: ApplyContext, schedule: Schedule) -> None:
    if not schedule.every_ms:
        rules = replace(context.ticks.rules.of(schedule.id), is_final=False)
        context.ticks.replace_after(schedule, context.rewind.to_ms, [], rules)
        outages.pin(context, schedule, context.rewind.to_ms)


def repair_job(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Repairs one job of any kind. Returns True if the job needs another call."""
    state = job_row[rows.JOB_STATE]
    if state == rows.JOB_FIRED and context.catalog.profile(job_row[rows.JOB_PROFILE]).has_key:
        _repair_deferred(context, packed_job, job_row)
    if state in (rows.JOB_FIRED, rows.JOB_CANCELLED):
        return False
    if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE:
        return _repair_recurring(context, packed_job, job_row)
    if state in (rows.JOB_WAITING, rows.JOB_PAUSED):
        _repair_one_off(context, packed_job, job_row)
    else:
        _repair_dependent(context, packed_job)
    return False


def _repair_one_off(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Moves a one-off job back if its time was relative ("now", or a delay). An absolute `run_at` stays."""
    created_ms = rows.number_at(job_row, rows.JOB_CREATED_MS)
    # A job with a key may have got its time from a later create.
    key = key_rows.of_job(context.writer, packed_job)
    asked_ms = key.sent_ms or created_ms
    excess_ms = context.rewind.excess_ms(asked_ms, context.now_ms)
    if not excess_ms:
        return
    if key.digest:
        value = key_rows.pack(*key._replace(sent_ms=max(0, asked_ms - excess_ms)))
        context.writer.put(context.tables.extras, keys.extra(packed_job, keys.EXTRA_KEY), value)
    run_at_ms = rows.number_at(job_row, rows.JOB_SCHEDULED_FOR)
    is_delayed = _extra(context, packed_job, keys.EXTRA_DELAYED) == run_at_ms
    run_at_ms = context.rewind.corrected_run_at_ms(run_at_ms, asked_ms, context.now_ms, is_delayed=is_delayed)
    if is_delayed:
        context.writer.put(context.tables.extras, keys.extra(packed_job, keys.EXTRA_DELAYED), keys.pack_id(run_at_ms))
    created_ms = max(0, created_ms - context.rewind.excess_ms(created_ms, context.now_ms))
    moved = rows.changed_job(job_row, scheduled_for_ms=run_at_ms, created_ms=created_ms)
    job_table.put(context.writer, packed_job, moved)
    if job_row[rows.JOB_STATE] == rows.JOB_WAITING:
        due_entry.remove(context, packed_job, job_row)
        due_entry.put(context, packed_job, moved)


def _repair_deferred(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Repairs a job whose execution is deferred by its job key, like a one-off that has not fired."""
    execution_row = context.executions.get(execution_key := job_row[rows.JOB_LAST_EXECUTION])
    if not execution_row or not places.is_deferred(execution_row):
        return
    moved = execution_row
    # A replay keeps the scheduled time of its dead letter, and does not wait for it.
    if not rows.cause_of(execution_row):
        _repair_one_off(context, packed_job, job_row)
        (job_row,) = job_table.get_all(context.writer, [packed_job])
        moved = rows.changed_execution(moved, scheduled_for_ms=rows.number_at(job_row, rows.JOB_SCHEDULED_FOR))
    replacing.move_execution(context, execution_key, execution_row, moved)


def _repair_dependent(context: ApplyContext, packed_job: bytes) -> None:
    """Moves a dependent job's `dropped_ms` back to the target, if it lies in the future.

    The job keeps a bounded number of instances, and `dropped_ms` is when it last discarded one (kept_instances.py). An
    upstream's outcome for an old tick is ignored if the tick fired before that time. A `dropped_ms` in the future would
    have that effect on ticks that fire from now on too.
    """
    key = packed_job + keys.LAST_ID
    value = context.writer.get(context.tables.waits, key)
    if value is not None and (kept := Kept.unpack(value)).dropped_ms > context.now_ms:
        context.writer.put(context.tables.waits, key, replace(kept, dropped_ms=context.rewind.to_ms).pack())


def _repair_recurring(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    context.writer.written_rows += _ROWS_PER_JOB
    schedule = context.catalog.schedule(job_row[rows.JOB_SCHEDULE])
    if rows.number_at(job_row, rows.JOB_SCHEDULED_FOR) <= context.rewind.to_ms:
        _repair_backlog(context, schedule, packed_job, _repair_timestamps(context, packed_job, job_row))
        return False
    if job_row[rows.JOB_STATE] == rows.JOB_COMPLETED and not _may_reopen(context, schedule, packed_job, job_row):
        return _repair_completed(context, schedule, packed_job, job_row)
    since_ms = max(
        rows.number_at(job_row, rows.JOB_CREATED_MS), _extra(context, packed_job, keys.EXTRA_SCHEDULED_SINCE)
    )
    began_ahead = since_ms > context.now_ms
    after_ms = max(context.rewind.to_ms, history.newest_tick_ms(context, job_row), 0 if began_ahead else since_ms)
    first_ms = history.repair_history(context, context.ticks.timetable(schedule), packed_job, job_row, after_ms)
    if first_ms is None:
        return True
    if schedule.every_ms and not began_ahead:
        # The job must not move back to before the start of its interval schedule. That start is not stored, so the
        # job's earliest tick is used in its place.
        after_ms = max(after_ms, first_ms - 1)
    job_row = _repair_timestamps(context, packed_job, job_row)
    if job_row[rows.JOB_STATE] == rows.JOB_COMPLETED:
        job_row = _reopen(context, schedule, packed_job, job_row)
    _wait_after(context, schedule, packed_job, job_row, after_ms)
    return False


def _repair_completed(context: ApplyContext, schedule: Schedule, packed_job: bytes, job_row: bytes) -> bool:
    """Repairs a job that stays COMPLETED. Returns True if the job needs another call.

    Its records of skipped ticks stay. Its `scheduled_for` moves back to the target, so that a schedule that an update
    gives it later can begin at once.
    """
    if history.repair_history(context, context.ticks.timetable(schedule), packed_job, job_row, keys.MAX_MS) is None:
        return True
    job_row = rows.changed_job(_repair_timestamps(context, packed_job, job_row), scheduled_for_ms=context.rewind.to_ms)
    job_table.put(context.writer, packed_job, job_row)
    return False


def _repair_timestamps(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bytes:
    """Moves the job's future timestamps of creation, pause, trigger and schedule change back. Returns its row."""
    writer, extras, now_ms, to_ms = context.writer, context.tables.extras, context.now_ms, context.rewind.to_ms
    for kind in (keys.EXTRA_SCHEDULED_SINCE, keys.EXTRA_LAST_TRIGGER):
        if _extra(context, packed_job, kind) > now_ms:
            writer.put(extras, keys.extra(packed_job, kind), keys.pack_id(to_ms))
    if paused := writer.get(extras, keys.extra(packed_job, keys.EXTRA_PAUSE)):
        times = (to_ms if time_ms > now_ms else time_ms for time_ms in rows.PAUSE.unpack_from(paused))
        writer.put(
            extras, keys.extra(packed_job, keys.EXTRA_PAUSE), rows.PAUSE.pack(*times) + paused[rows.PAUSE.size :]
        )
    created_ms = rows.number_at(job_row, rows.JOB_CREATED_MS)
    if excess_ms := context.rewind.excess_ms(created_ms, now_ms):
        job_row = rows.changed_job(job_row, created_ms=max(0, created_ms - excess_ms))
        job_table.put(writer, packed_job, job_row)
    return job_row


def _repair_backlog(context: ApplyContext, schedule: Schedule, packed_job: bytes, job_row: bytes) -> None:
    """Repairs a job whose next tick is overdue even by the corrected clock. The job keeps waiting for that tick."""
    if job_row[rows.JOB_STATE] == rows.JOB_WAITING and _extra(context, packed_job, keys.EXTRA_PACED):
        due_entry.remove(context, packed_job, job_row)
        due_entry.put(context, packed_job, job_row)
    if not schedule.every_ms and context.ticks.timetable(schedule).before(context.rewind.to_ms + 1) is None:
        # All stored ticks were dropped, and the recomputed ones get other sequence numbers. The number of its next tick
        # that the job stored, to count the ticks missed in a pause, is therefore no longer valid.
        context.writer.delete(context.tables.extras, keys.extra(packed_job, keys.EXTRA_TICK_NUMBER))


def _may_reopen(context: ApplyContext, schedule: Schedule, packed_job: bytes, job_row: bytes) -> bool:
    """Whether a COMPLETED job whose last tick lies in the future may return to its schedule.

    It may not if it has reached `max_runs` or is retired, if another job has its name, or if one of its calendars has
    been deleted.
    """
    job, settings = rows.JobRow.unpack(job_row), context.catalog.profile(job_row[rows.JOB_PROFILE]).message
    return (
        not 0 < settings.max_runs <= _extra(context, packed_job, keys.EXTRA_RUNS)
        and not retirement_flags.is_retired(context.writer, packed_job)
        and not (job.name and current_job_of_name(context, settings.namespace, job.name))
        and all(context.writer.get(context.tables.calendars, key) for key in calendar_keys(schedule))
    )


def _reopen(context: ApplyContext, schedule: Schedule, packed_job: bytes, job_row: bytes) -> bytes:
    """Turns a COMPLETED job into one that is awaiting ticks, and returns its row."""
    profile = context.catalog.profile(job_row[rows.JOB_PROFILE])
    if not context.ticks.use(schedule, 1):
        _cut_table(context, schedule)
    context.ticks.note_early(schedule, profile.early_ms)
    outages.note_settings(context, schedule, profile.message)
    if name := rows.JobRow.unpack(job_row).name:
        names.put(context.writer, profile.message.namespace, name, packed_job)
    job_row = rows.changed_job(job_row, state=rows.JOB_AWAITING_TICKS)
    job_table.put(context.writer, packed_job, job_row)
    context.writer.put(context.tables.awaiting_ticks, job_row[rows.JOB_SCHEDULE] + packed_job, b"")
    schedules.request_stamping(context, schedule)
    return job_row


def _wait_after(context: ApplyContext, schedule: Schedule, packed_job: bytes, job_row: bytes, after_ms: int) -> None:
    """Moves the job back to its first tick after `after_ms`, or has it await that tick. Never moves a job forward."""
    state, tick_ms = job_row[rows.JOB_STATE], rows.number_at(job_row, rows.JOB_SCHEDULED_FOR)
    if tick_ms <= after_ms:
        return
    next_ms: int | None
    if schedule.every_ms:
        early_ms = context.catalog.profile(job_row[rows.JOB_PROFILE]).early_ms
        next_ms = next_interval_tick(schedule.every_ms, tick_ms, after_ms)
        if tick_ms - schedule.every_ms > context.rewind.from_ms + early_ms or 0 < schedule.end_ms <= next_ms:
            # The job stays unchanged. Either its tick is more than an interval ahead even of the wrong clock, and so is
            # a start time that the user chose, or the schedule has no tick between `after_ms` and its end.
            return
    else:
        next_ms = context.ticks.timetable(schedule).after(after_ms)
    if state == rows.JOB_WAITING:
        if next_ms == tick_ms and not _extra(context, packed_job, keys.EXTRA_PACED):
            return
        due_entry.remove(context, packed_job, job_row)
    if state != rows.JOB_PAUSED:
        state = rows.JOB_AWAITING_TICKS if next_ms is None else rows.JOB_WAITING
    job_row = rows.changed_job(job_row, state=state, scheduled_for_ms=next_ms or after_ms)
    job_table.put(context.writer, packed_job, job_row)
    awaiting_key = job_row[rows.JOB_SCHEDULE] + packed_job
    if next_ms is None:
        context.writer.put(context.tables.awaiting_ticks, awaiting_key, b"")
    else:
        context.writer.delete(context.tables.awaiting_ticks, awaiting_key)
    if state == rows.JOB_WAITING:
        due_entry.put(context, packed_job, job_row)
    elif state == rows.JOB_PAUSED:
        pausing.remember_tick(context, packed_job, job_row, waits=next_ms is not None)


def _extra(context: ApplyContext, packed_job: bytes, kind: int) -> int:
    value = context.writer.get(context.tables.extras, keys.extra(packed_job, kind))
    return keys.unpack_id(value) if value is not None else 0
