"""Changes an existing named schedule in place: its timing, its settings, its record and its pause.

Saving repeats no past run:

* Only a timing that differs from the one saved before moves the job.
* A single date that was already past at the save does not run, if the schedule has run before or has finished. Nor
  does one up to its last run, however long the save has waited. Any other new timing replaces a run for the earlier
  date that has not begun.
* A schedule that has reached `max_runs` restarts if its ticks change, or if the limit is raised. Another time zone for
  the same expressions does not count as a change of its ticks.
"""

from typing import NamedTuple

from raftsched.common.schedule_owners import is_named_schedule
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.command_pb2 import ScheduleRecord
from raftsched.model.errors import NameTaken, OwnedByOther
from raftsched.model.limits import CLOCK_SKEW_MS
from raftsched.model.recurrence import days_of_interval
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import update
from raftsched.state.commands.named_schedules import stopping
from raftsched.state.commands.pause import resume_job, skips_missed_ticks
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.results import CancelNeedsWorker, ScheduleOutcome
from raftsched.state.rules.jobs import completed_pause, declarations
from raftsched.state.rules.occurrences import overlap
from raftsched.state.rules.occurrences.processed_ticks import processed_until_ms
from raftsched.state.rules.stopping import pausing, schedule_end
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys, job_table, payloads, schedule_records
from raftsched.v1 import execution_pb2

_FINISHED = (rows.JOB_COMPLETED, rows.JOB_FIRED)
# The search for a schedule's last run passes over this many cancelled ones.
_MAX_CANCELLED_RUNS = 10


class Wanted(NamedTuple):
    """The job that a save or a refresh asks for. For a refresh, `schedule` and `due_ms` are placeholders."""

    profile: Profile
    # As the command has it.
    serialized_profile: bytes
    # None for a single date, which is then `due_ms`. For an interval, `due_ms` is its start or its first tick.
    schedule: command_pb2.NewSchedule | None
    due_ms: int
    payload: bytes
    # As in the job's row.
    labels: bytes
    record: bytes


def check_adoptable(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Raises NameTaken or OwnedByOther for a job that has a schedule's name, but cannot become that schedule."""
    profile, name = context.catalog.profile(job_row[rows.JOB_PROFILE]), rows.job_name(job_row)
    if profile.depends:
        job = keys.unpack_id(packed_job)
        raise NameTaken(
            f"Job {job}, which depends on other jobs, has the name {name!r}.", field="name", job_id=str(job)
        )
    declared = schedule_records.declaration_of(context.writer, packed_job, profile.message.namespace, name)
    if declared is not None and declared.owner and not is_named_schedule(name, declared.owner):
        namespace, _, application = declared.owner.partition("/")
        message = f"{name!r} belongs to the application {application!r} of namespace {namespace!r}"
        raise OwnedByOther(message, field="name", application=application, namespace=namespace)


def check_save(context: ApplyContext, packed_job: bytes, job_row: bytes, wanted: Wanted) -> None:
    """Raises JobStateForbids if the job's downstream jobs or unfinished executions rule the save out."""
    update.check_kind_kept(context, packed_job, job_row, recurs=wanted.schedule is not None)
    if _changes_payload(context, packed_job, wanted):
        update.check_payload_change(context, packed_job, job_row)


def put_record(context: ApplyContext, packed_job: bytes, job_row: bytes, record: bytes = b"") -> ScheduleRecord:
    """Stores the record, or else the one that the job implies. Returns the job's former record."""
    writer, name = context.writer, rows.job_name(job_row)
    profile = context.catalog.profile(job_row[rows.JOB_PROFILE]).message
    before = schedule_records.stored_or_implied(writer, packed_job, name, profile)
    if (stored := schedule_records.get(writer, packed_job)) and record in (b"", stored):
        return before
    schedule_records.forget(writer, packed_job)
    schedule_records.add_many(writer, [packed_job], [record or before.SerializeToString()])
    declared = schedule_records.declaration_of(writer, packed_job, profile.namespace, name)
    if declared is not None and (not declared.owner or is_named_schedule(name, declared.owner)):
        declarations.forget(context, declared_keys.key_of(declared))
    return before


def is_paused(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    state = job_row[rows.JOB_STATE]
    return state in rows.PAUSED_STATES or (state in _FINISHED and completed_pause.is_paused(context, packed_job))


def pause(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Pauses a schedule. A finished one remembers the pause, in case it gets a new timing."""
    if job_row[rows.JOB_STATE] in _FINISHED:
        completed_pause.set_paused(context, packed_job)
    else:
        pausing.pause_job(context, command_pb2.PauseJob(job=keys.unpack_id(packed_job)))


def stop_paused(context: ApplyContext, packed_job: bytes) -> list[CancelNeedsWorker]:
    """Ends the runs of a paused schedule, unless it catches up."""
    if not skips_missed_ticks(context, packed_job, job_row := job_table.get_existing(context.writer, packed_job)):
        return []
    # The queue is emptied first, or the end of an execution would start the next occurrence.
    overlap.skip_queued(context, packed_job, job_row, execution_pb2.SKIP_REASON_PAUSED)
    return stopping.stop_unfinished(context, packed_job, job_row)


def resume(context: ApplyContext, packed_job: bytes, age_ms: int) -> None:
    """A single date that has passed while the resume waited in an outbox still runs."""
    command = command_pb2.ResumeJob(job=keys.unpack_id(packed_job))
    resume_job(context, command, skips_date_until_ms=context.now_ms - age_ms)


def refresh(context: ApplyContext, packed_job: bytes, job_row: bytes, wanted: Wanted) -> bool:
    """Gives the job the wanted settings and labels. Returns whether they differed."""
    if differs := _changes_settings(job_row, wanted):
        update.write_update(context, _update_of(packed_job, job_row, wanted))
    return differs


def save(
    context: ApplyContext,
    packed_job: bytes,
    wanted: Wanted,
    before: ScheduleRecord,
    age_ms: int,
    outcome: ScheduleOutcome,
) -> bool:
    """Makes the job equal to the wanted one, and returns whether they differed. `before` is its former record."""
    job_row = job_table.get_existing(context.writer, packed_job)
    command = _update_of(packed_job, job_row, wanted)
    if _changes_payload(context, packed_job, wanted):
        command.changes_payload, command.settings.jobs[0].payload = True, wanted.payload
    stored, new = _stored_schedule(context, job_row), _wanted_schedule(wanted)
    moves = stored is not None and new is not None and _moves_interval(context, job_row, wanted, before)
    restarts = _allows_more_runs(context, job_row, wanted)
    command.changes_schedule = stored != new or (moves or restarts if new else _moves_date(job_row, wanted, before))
    if not (command.changes_schedule or command.changes_payload or _changes_settings(job_row, wanted)):
        return False
    is_stale = new is None and command.changes_schedule and _is_stale(context, job_row, wanted.due_ms, age_ms)
    if command.changes_schedule:
        has_start = _is_absolute(_start_of(wanted))
        keeps_phase = stored and new and stored.every_ms == new.every_ms and not (moves or has_start)
        _set_timing(command, wanted, rows.number_at(job_row, rows.JOB_SCHEDULED_FOR) if keeps_phase else wanted.due_ms)
        if job_row[rows.JOB_STATE] == rows.JOB_FIRED:
            if not is_stale:
                outcome.leased += stopping.withdraw_unstarted(context, packed_job, job_row)
            # An update restarts only a COMPLETED job.
            completed = rows.changed_job(job_table.get_existing(context.writer, packed_job), state=rows.JOB_COMPLETED)
            job_table.put(context.writer, packed_job, completed)
    keeps_runs = not restarts and _changes_only_zone(
        stored, new, keeps_local_start=before.times.start == _start_of(wanted)
    )
    update.write_update(context, command, keeps_runs=keeps_runs, is_save=True)
    # A sweep scans every job, so it is not requested while other jobs still have the former timing.
    if stored is not None and stored != new and not _is_used(context, job_row[rows.JOB_SCHEDULE]):
        context.catalog.marks.note_reference_dropped()
    if is_stale:
        _complete(context, packed_job, wanted.due_ms)
    elif new is not None and wanted.profile.message.max_runs:
        _complete_at_max_runs(context, packed_job, new.every_ms)
    return True


def _is_used(context: ApplyContext, schedule_key: bytes) -> bool:
    return any(rows.SCHEDULE.unpack_from(context.writer.get(context.tables.schedules, schedule_key) or b""))


def _is_stale(context: ApplyContext, job_row: bytes, date_ms: int, age_ms: int) -> bool:
    """Whether a schedule that has run gets a date that was past at the save, or is no later than its last run.

    A run that was cancelled before any worker got it does not count.
    """
    if date_ms > context.now_ms:
        return False
    is_past, execution_key = date_ms < context.now_ms - age_ms - CLOCK_SKEW_MS, job_row[rows.JOB_LAST_EXECUTION]
    for _ in range(_MAX_CANCELLED_RUNS):
        if (execution_row := context.executions.get(execution_key)) is None:
            break
        last = rows.ExecutionRow.unpack(execution_row)
        if last.token or last.status != ExecutionState.CANCELLED:
            return is_past or date_ms <= last.scheduled_for_ms
        execution_key = execution_row[rows.EXECUTION_PREVIOUS]
    return is_past and (execution_key != keys.NO_EXECUTION or job_row[rows.JOB_STATE] == rows.JOB_COMPLETED)


def _stored_schedule(context: ApplyContext, job_row: bytes) -> command_pb2.Schedule | None:
    key = job_row[rows.JOB_SCHEDULE]
    return context.catalog.schedule(key).message if key != rows.NO_SCHEDULE else None


def _wanted_schedule(wanted: Wanted) -> command_pb2.Schedule | None:
    return command_pb2.Schedule.FromString(wanted.schedule.schedule) if wanted.schedule is not None else None


def _changes_payload(context: ApplyContext, packed_job: bytes, wanted: Wanted) -> bool:
    return payloads.read_counted(context.writer, context.tables.payloads, packed_job) != wanted.payload


def _changes_settings(job_row: bytes, wanted: Wanted) -> bool:
    return rows.number_at(job_row, rows.JOB_PROFILE) != wanted.profile.id or rows.job_labels(job_row) != wanted.labels


def _update_of(packed_job: bytes, job_row: bytes, wanted: Wanted) -> command_pb2.UpdateJob:
    command = command_pb2.UpdateJob(job=keys.unpack_id(packed_job))
    command.settings.profiles.append(wanted.serialized_profile)
    job = command.settings.jobs.add()
    if wanted.labels:
        job.labels.update(rows.JobRow.unpack(job_row.removesuffix(rows.job_labels(job_row)) + wanted.labels).labels)
    return command


def _set_timing(command: command_pb2.UpdateJob, wanted: Wanted, due_ms: int) -> None:
    command.settings.jobs[0].due_ms = due_ms
    if wanted.schedule is not None:
        command.settings.jobs[0].schedule = 1
        command.settings.schedules.append(wanted.schedule)


def _moves_date(job_row: bytes, wanted: Wanted, before: ScheduleRecord) -> bool:
    is_as_before = before.times.run == ScheduleRecord.FromString(wanted.record).times.run
    may_differ = not is_as_before or _is_displaced(job_row, before)
    return may_differ and rows.number_at(job_row, rows.JOB_SCHEDULED_FOR) != wanted.due_ms


def _is_displaced(job_row: bytes, before: ScheduleRecord) -> bool:
    """Whether the job still waits for another time than its last save has given it."""
    return before.was_moved and job_row[rows.JOB_STATE] not in _FINISHED


def _moves_interval(context: ApplyContext, job_row: bytes, wanted: Wanted, before: ScheduleRecord) -> bool:
    """Whether the save shifts the ticks of a job that has an interval, by another start."""
    every_ms, start = context.catalog.schedule(job_row[rows.JOB_SCHEDULE]).every_ms, _start_of(wanted)
    is_known = before.HasField("times")
    is_displaced = _is_displaced(job_row, before) and _is_absolute(start)
    if not every_ms or (is_known and before.times.start == start and not is_displaced):
        return False
    tick_ms = rows.number_at(job_row, rows.JOB_SCHEDULED_FOR)
    has_other_ticks = wanted.due_ms > tick_ms or bool((tick_ms - wanted.due_ms) % every_ms)
    if job_row[rows.JOB_STATE] in (rows.JOB_COMPLETED, rows.JOB_AWAITING_TICKS):
        return is_known and bool(start) and (has_other_ticks or wanted.due_ms > context.now_ms)
    # A tick that is more than one interval away is the start that an earlier save has given.
    begins_later = is_known and tick_ms > context.now_ms + every_ms + wanted.profile.jitter_ms
    if not start or begins_later:
        return begins_later
    return has_other_ticks


def _start_of(wanted: Wanted) -> str:
    return ScheduleRecord.FromString(wanted.record).times.start


def _is_absolute(asked_time: str) -> bool:
    return asked_time[:1] not in ("", "+")


def _allows_more_runs(context: ApplyContext, job_row: bytes, wanted: Wanted) -> bool:
    limit = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.max_runs
    is_raised = bool(limit) and not 0 < wanted.profile.message.max_runs <= limit
    return is_raised and job_row[rows.JOB_STATE] == rows.JOB_COMPLETED


def _changes_only_zone(
    stored: command_pb2.Schedule | None, new: command_pb2.Schedule | None, *, keeps_local_start: bool
) -> bool:
    """A start and an end may differ too, because an application derives them from local times."""
    if stored is None or new is None or stored.time_zone == new.time_zone:
        return False
    if days_of_interval(new.expression) and not (keeps_local_start or stored.start_ms == new.start_ms):
        # The start gives an interval its days and its time of day.
        return False
    moved = command_pb2.Schedule()
    moved.CopyFrom(stored)
    moved.time_zone, moved.start_ms, moved.end_ms = new.time_zone, new.start_ms, new.end_ms
    return moved == new


def _complete_at_max_runs(context: ApplyContext, packed_job: bytes, every_ms: int) -> None:
    """Completes a job that has no run left, so that it does not show a next tick."""
    job_row = job_table.get_existing(context.writer, packed_job)
    runs = int.from_bytes(context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_RUNS)) or b"")
    limit = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.max_runs
    if 0 < limit <= runs and job_row[rows.JOB_STATE] in rows.TICKING_STATES:
        last_ms = processed_until_ms(context, packed_job, job_row)
        if every_ms:
            # An interval keeps its phase by the time in its row.
            last_ms -= (last_ms - rows.number_at(job_row, rows.JOB_SCHEDULED_FOR)) % every_ms
        _complete(context, packed_job, max(0, last_ms))


def _complete(context: ApplyContext, packed_job: bytes, last_ms: int) -> None:
    """Completes a job, which keeps its pause. `last_ms` becomes the time in its row."""
    job_row = job_table.get_existing(context.writer, packed_job)
    if job_row[rows.JOB_STATE] == rows.JOB_PAUSED:
        context.writer.delete(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PAUSE))
        completed_pause.set_paused(context, packed_job)
    schedule_end.complete_now(context, packed_job, job_row)
    completed = rows.changed_job(job_row, state=rows.JOB_COMPLETED, scheduled_for_ms=last_ms)
    job_table.put(context.writer, packed_job, completed)
