"""Changes an existing named schedule in place: its timing, its settings, its record and its pause.

Saving repeats no past run:

* Only a timing that differs from the one saved before moves the job.
* A single date in the past runs only if it is later than the date of the last run (last_run.py). Any other new timing
  replaces a run for the earlier date that has not begun. A new date also ends that run's retries, and a
  date that does not run gives them back (stopping.py).
* A schedule keeps its count for `max_runs` (courses.py). If it has finished, a higher limit lets it continue.
"""

from typing import NamedTuple

from raftsched.common.schedule_owners import is_named_schedule
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.command_pb2 import ScheduleRecord
from raftsched.model.errors import NameTaken, OwnedByOther
from raftsched.model.recurrence import identity_of
from raftsched.state.commands import update
from raftsched.state.commands.named_schedules import courses, last_run, stopping
from raftsched.state.commands.pause import resume_job, skips_missed_ticks
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.results import CancelNeedsWorker, ScheduleOutcome
from raftsched.state.rules.jobs import completed_pause, declarations
from raftsched.state.rules.occurrences import overlap
from raftsched.state.rules.stopping import pausing
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys, job_table, payloads, schedule_records
from raftsched.v1 import execution_pb2

_FINISHED = (rows.JOB_COMPLETED, rows.JOB_FIRED)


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
    # How long ago the application made the save, and ScheduleChange.saved_by_execution_id.
    age_ms: int
    saved_by: int | None

    @property
    def new_schedule(self) -> command_pb2.Schedule | None:
        return command_pb2.Schedule.FromString(self.schedule.schedule) if self.schedule is not None else None

    @property
    def start(self) -> str:
        """The start as the application gave it; see AskedTimes."""
        return ScheduleRecord.FromString(self.record).times.start


class Save(NamedTuple):
    """One save of a stored schedule. `job_row` and `before`, the record, are as they were before it."""

    packed_job: bytes
    job_row: bytes
    before: ScheduleRecord
    wanted: Wanted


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
    if differs := _changes_settings(context, job_row, wanted):
        update.write_update(context, _update_of(packed_job, job_row, wanted))
    return differs


def is_outdated(context: ApplyContext, packed_job: bytes, job_row: bytes, wanted: Wanted) -> bool:
    """Whether the retry of an earlier run saves a following date that has fired since. Such a save changes nothing.

    Otherwise it would undo the date that the later run has saved, and so end a chain of dates.
    """
    if wanted.schedule is not None or wanted.due_ms > context.now_ms:
        return False
    if wanted.due_ms == rows.number_at(job_row, rows.JOB_SCHEDULED_FOR):
        return False
    dates_ms = stopping.dates_of_authors(context, packed_job, job_row, wanted.saved_by, wanted.age_ms)
    return bool(dates_ms) and min(dates_ms) < wanted.due_ms <= last_run.date_ms(context, packed_job, job_row)


def save(context: ApplyContext, one: Save, outcome: ScheduleOutcome) -> bool:
    """Makes the job equal to the wanted one, and returns whether they differed."""
    packed_job, job_row, before, wanted = one
    command = _update_of(packed_job, job_row, wanted)
    if _changes_payload(context, packed_job, wanted):
        command.changes_payload, command.settings.jobs[0].payload = True, wanted.payload
    stored, new = _stored_schedule(context, job_row), wanted.new_schedule
    moves = stored is not None and new is not None and _moves_interval(context, job_row, wanted, before)
    command.changes_schedule = stored != new or (
        moves or _restarts(context, one) if new else _moves_date(job_row, wanted, before)
    )
    if not (command.changes_schedule or command.changes_payload or _changes_settings(context, job_row, wanted)):
        return False
    is_stale = new is None and command.changes_schedule and _is_stale(context, one)
    if command.changes_schedule:
        command.begins_course = _begins_course(context, one)
        keeps_phase = stored and new and stored.every_ms == new.every_ms and not (moves or _is_absolute(wanted.start))
        _set_timing(command, wanted, rows.number_at(job_row, rows.JOB_SCHEDULED_FOR) if keeps_phase else wanted.due_ms)
        if is_stale:
            stopping.restore_retries(context, packed_job, job_row, last_run.date_ms(context, packed_job, job_row))
        else:
            outcome.leased += _end_former_date(context, one)
        if job_row[rows.JOB_STATE] == rows.JOB_FIRED:
            # An update restarts only a COMPLETED job.
            completed = rows.changed_job(job_table.get_existing(context.writer, packed_job), state=rows.JOB_COMPLETED)
            job_table.put(context.writer, packed_job, completed)
    update.write_update(context, command, is_save=True)
    # A sweep scans every job, so it is not requested while other jobs still have the former timing.
    if stored is not None and stored != new and not _is_used(context, job_row[rows.JOB_SCHEDULE]):
        context.catalog.marks.note_reference_dropped()
    if is_stale:
        courses.complete(context, packed_job, wanted.due_ms)
    else:
        courses.complete_at_max_runs(context, packed_job)
    return True


def _end_former_date(context: ApplyContext, one: Save) -> list[CancelNeedsWorker]:
    packed_job, job_row, _, wanted = one
    has_fired = job_row[rows.JOB_STATE] == rows.JOB_FIRED
    leased = stopping.withdraw_unstarted(context, packed_job, job_row) if has_fired else []
    is_date_again = job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE and wanted.schedule is None
    will_run = not 0 < wanted.profile.message.start_deadline_ms < context.now_ms - wanted.due_ms
    if is_date_again and will_run and job_row[rows.JOB_STATE] in _FINISHED:
        leased += stopping.end_retries(context, packed_job, job_row, wanted.saved_by, wanted.age_ms)
    return [*dict.fromkeys(leased)]


def _restarts(context: ApplyContext, one: Save) -> bool:
    """Whether a finished schedule gets its timing anew, even if that is unchanged."""
    # An update may have raised the limit already, which by itself restarts no job.
    is_updated = one.before.was_moved and one.job_row[rows.JOB_STATE] == rows.JOB_COMPLETED
    has_runs_left = courses.has_runs_left(context, one.packed_job, one.wanted.profile.message.max_runs)
    return (has_runs_left and (is_updated or _raises_limit(context, one))) or _begins_course(context, one)


def _begins_course(context: ApplyContext, one: Save) -> bool:
    """Whether a finished schedule gets a changed, future start. The same local time in another zone is no change."""
    wanted, new = one.wanted, one.wanted.new_schedule
    if new is None or one.job_row[rows.JOB_STATE] not in _FINISHED or "" != wanted.start == one.before.times.start:
        return False
    if new.every_ms:
        return bool(wanted.start) and wanted.due_ms > context.now_ms - wanted.age_ms
    stored = _stored_schedule(context, one.job_row)
    return new.start_ms > context.now_ms - wanted.age_ms and not (stored and stored.start_ms == new.start_ms)


def _is_stale(context: ApplyContext, one: Save) -> bool:
    """Whether a new single date does not run."""
    last_ms = last_run.date_ms(context, one.packed_job, one.job_row)
    return bool(last_ms) and one.wanted.due_ms <= min(context.now_ms, last_ms)


def _is_used(context: ApplyContext, schedule_key: bytes) -> bool:
    return any(rows.SCHEDULE.unpack_from(context.writer.get(context.tables.schedules, schedule_key) or b""))


def _stored_schedule(context: ApplyContext, job_row: bytes) -> command_pb2.Schedule | None:
    key = job_row[rows.JOB_SCHEDULE]
    return identity_of(context.catalog.schedule(key).message) if key != rows.NO_SCHEDULE else None


def _changes_payload(context: ApplyContext, packed_job: bytes, wanted: Wanted) -> bool:
    return payloads.read_counted(context.writer, context.tables.payloads, packed_job) != wanted.payload


def _changes_settings(context: ApplyContext, job_row: bytes, wanted: Wanted) -> bool:
    profile = courses.next_profile(context, job_row, wanted.profile)
    return rows.number_at(job_row, rows.JOB_PROFILE) != profile.id or rows.job_labels(job_row) != wanted.labels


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
    every_ms, start = context.catalog.schedule(job_row[rows.JOB_SCHEDULE]).every_ms, wanted.start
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


def _is_absolute(asked_time: str) -> bool:
    return asked_time[:1] not in ("", "+")


def _raises_limit(context: ApplyContext, one: Save) -> bool:
    """Whether the save raises or removes the `max_runs` of a finished schedule."""
    limit = context.catalog.profile(one.job_row[rows.JOB_PROFILE]).message.max_runs
    is_raised = bool(limit) and not 0 < one.wanted.profile.message.max_runs <= limit
    return is_raised and one.job_row[rows.JOB_STATE] == rows.JOB_COMPLETED
