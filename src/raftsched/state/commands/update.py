"""Applies UpdateJob, which changes a job's settings, and RescheduleJob, which moves a one-off job's time.

When a schedule changes, the old schedule's due ticks fire first, and any that cannot fire are recorded as skipped. The
job then waits for the new schedule's first later tick, so that no time runs twice. The code that replaces jobs uses the
same steps to pass a schedule from a job to its successor.
"""

from collections.abc import Sequence

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import EtagMismatch, InvalidField, JobStateForbids, NameTaken
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.model.schedule import next_interval_tick
from raftsched.state.commands import schedules
from raftsched.state.commands.named_schedules import courses, last_run, rerouting
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.results import JobChanged
from raftsched.state.rules import expiry
from raftsched.state.rules.children import replaying
from raftsched.state.rules.creation import checks as job_checks
from raftsched.state.rules.creation import columns as job_columns
from raftsched.state.rules.creation import new_jobs
from raftsched.state.rules.dependencies import workflows
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.executions import current_handler, unfinished
from raftsched.state.rules.firing import backfills
from raftsched.state.rules.jobs import completed_pause, declarations
from raftsched.state.rules.jobs import lookup as job_lookup
from raftsched.state.rules.occurrences import catch_up, outages, overlap
from raftsched.state.rules.occurrences.processed_ticks import processed_until_ms
from raftsched.state.rules.replacement import retired
from raftsched.state.rules.stopping import pausing, schedule_end
from raftsched.store import keys, rows
from raftsched.store.executions import families, signal_rows
from raftsched.store.jobs import job_table, payloads, schedule_records
from raftsched.store.jobs import names as job_names
from raftsched.store.jobs.etag import etag_of
from raftsched.store.meta import id_gaps
from raftsched.v1 import event_pb2, execution_pb2, job_pb2

# The most unfinished executions that can be given a copy of the old payload. With more, a payload change is rejected.
KEEP_PAYLOADS = 100
# Together, the copies may have this size.
_KEEP_BYTES = KEEP_PAYLOADS * SMALL_PAYLOAD_MAX_BYTES

_FINAL_STATES = (rows.JOB_CANCELLED,)
_NO_SCHEDULE = (rows.JOB_FIRED, rows.JOB_BLOCKED, rows.JOB_BLOCKED_PAUSED, rows.JOB_UPSTREAM_FAILED)


def apply_update_job(context: ApplyContext, command: command_pb2.UpdateJob) -> JobChanged:
    """Updates a job. Raises InvalidField, JobNotFound, EtagMismatch, JobStateForbids or NameTaken."""
    check_update(context, command)
    return write_update(context, command)


def write_update(context: ApplyContext, command: command_pb2.UpdateJob, *, is_save: bool = False) -> JobChanged:
    """Applies an update that has passed `check_update`.

    If a COMPLETED job gets a schedule, its count of runs for `max_runs` restarts. That of a named schedule does so only
    with `command.begins_course`. `is_save` is for the save of a named schedule: a date in the past is kept, and the
    caller requests a sweep if one is needed.
    """
    settings = command.settings
    packed_job, job_row = job_lookup.find(context, command.job)
    if not command.HasField("settings"):
        return JobChanged(command.job)
    new = settings.jobs[0]
    changes_schedule = command.changes_schedule and not _is_same_cron(context, settings, job_row)
    profile = context.catalog.intern_profile(settings.profiles[0])
    before = context.catalog.profile(job_row[rows.JOB_PROFILE])
    if has_course := courses.has_course(context, packed_job, job_row):
        profile = courses.next_profile(context, job_row, profile)
    if not is_save:
        context.catalog.marks.note_reference_dropped()
        if changes_schedule or (has_course and profile.message.max_runs != before.message.max_runs):
            schedule_records.mark_moved(context.writer, packed_job)
    was_completed = job_row[rows.JOB_STATE] == rows.JOB_COMPLETED
    stays_paused = was_completed and changes_schedule and _is_paused_while_completed(context, packed_job)
    # Before the schedule changes, the old schedule's due ticks fire or are recorded as skipped. A one-off job that
    # stays one-off is exempt: it does not fire for its old time even if that is due, and only waits for the new time.
    if changes_schedule and (settings.schedules or job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE):
        job_row = schedule_end.fire_due_ticks(context, packed_job, job_row)
        schedule_end.skip_due_ticks(context, packed_job, job_row, execution_pb2.SKIP_REASON_UPDATED)
    processed_ms = processed_until_ms(context, packed_job, job_row) if changes_schedule else 0
    if changes_schedule:
        if has_course:
            last_run.remember(context, packed_job, job_row)
        schedule_end.leave_schedule(context, packed_job, job_row)
        if not settings.schedules:
            backfills.cancel_running(context, packed_job)
    # If the payload changes, each unfinished execution gets a copy of the old one. That includes the executions just
    # fired for the old schedule, which were due before the update.
    for execution_key in _executions_using_job_payload(context, packed_job, job_row) if command.changes_payload else ():
        overlap.set_own_payload(context, execution_key, _payload(context, packed_job, job_row), is_old=True)
    if command.changes_payload:
        replaying.before_payload_change(context, job_row)
        job_row = _change_payload(context, packed_job, job_row, new.payload)
        if job_row[rows.JOB_LAST_EXECUTION] == keys.NO_EXECUTION and context.level >= levels.CHOSEN_REPLAYS:
            signal_rows.forget_outdated(context.writer, command.job)
    job_row = _change_profile(context, packed_job, job_row, profile, is_rescheduled=changes_schedule)
    job_row = _change_name_and_labels(context, command, packed_job, job_row, profile)
    job_table.put(context.writer, packed_job, job_row)
    context.feed.job(event_pb2.EVENT_TYPE_JOB_UPDATED, packed_job, job_row)
    if profile.queue != before.queue and current_handler.follows_schedule(context, packed_job, job_row):
        rerouting.move_runs(context, packed_job, job_row)
    else:
        current_handler.reroute_stranded(context, packed_job, job_row)
    if changes_schedule:
        due_ms = new.due_ms if settings.schedules or is_save else max(new.due_ms, context.now_ms)
        _change_schedule(context, settings, packed_job, job_row, profile, due_ms=due_ms, after_ms=processed_ms)
        since = keys.extra(packed_job, keys.EXTRA_SCHEDULED_SINCE)
        context.writer.put(context.tables.extras, since, keys.pack_id(processed_ms))
    if was_completed and changes_schedule:
        if command.begins_course or not (is_save or has_course):
            context.writer.delete(context.tables.extras, keys.extra(packed_job, keys.EXTRA_RUNS))
        _take_name(context, packed_job, job_row, profile.message.namespace)
        if stays_paused:
            completed_pause.resume(context, packed_job)
            _pause_again(context, packed_job)
    if has_course and not is_save:
        courses.complete_at_max_runs(context, packed_job)
    return JobChanged(command.job)


def _is_paused_while_completed(context: ApplyContext, packed_job: bytes) -> bool:
    """Whether a COMPLETED job is paused, individually or with its workflow. Its state field cannot show that."""
    workflow = workflows.workflow_of(context, packed_job)
    return completed_pause.is_paused(context, packed_job) or bool(
        workflow and workflows.has_only_paused_steps(context, workflow)
    )


def _pause_again(context: ApplyContext, packed_job: bytes) -> None:
    """Pauses a formerly COMPLETED job again, after it got a new schedule.

    If that schedule has no tick, the job is COMPLETED again, and only its overlap queue and backfill can be paused.
    """
    job_row = job_table.get_all(context.writer, [packed_job])[0]
    if pausing.is_pausable(job_row):
        pausing.pause_job(context, command_pb2.PauseJob(job=keys.unpack_id(packed_job)))
    else:
        completed_pause.pause_if_work_pending(context, packed_job, job_row)


def find_unchanged(context: ApplyContext, job: int, etags: Sequence[str]) -> tuple[bytes, bytes]:
    """Returns the job's packed id and row. Raises JobNotFound, or EtagMismatch unless it has one of the etags."""
    packed_job, job_row = job_lookup.find(context, job)
    digest = payloads.stored_digest(context.writer, context.tables.payloads, packed_job)
    payload = digest or _payload(context, packed_job, job_row)
    if etag_of(id_gaps.read(context.writer), job_row, payload, _every_ms(context, job_row)) not in etags:
        raise EtagMismatch(field="etag", job=str(job))
    return packed_job, job_row


def check_update(context: ApplyContext, command: command_pb2.UpdateJob) -> None:
    """Raises any error that `apply_update_job` would raise, without writing anything."""
    packed_job, job_row = find_unchanged(context, command.job, [command.etag])
    if not command.HasField("settings"):
        return
    _check(context, command, packed_job, job_row)
    if command.changes_payload:
        check_payload_change(context, packed_job, job_row)


def check_payload_change(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    users = _executions_using_job_payload(context, packed_job, job_row)
    check_payloads_kept(keys.unpack_id(packed_job), len(users), rows.number_at(job_row, rows.JOB_PAYLOAD_BYTES))


def check_kind_kept(context: ApplyContext, packed_job: bytes, job_row: bytes, *, recurs: bool) -> None:
    """Raises JobStateForbids if a job with downstream jobs would change between one-off and recurring."""
    is_once = job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE
    if is_once == recurs and context.writer.get(context.tables.edges, keys.edges_of(packed_job)) is not None:
        raise JobStateForbids(
            f"the job has downstream jobs, so it must stay {'one-off' if is_once else 'recurring'}; delete them first,"
            " or create another job",
            job=str(keys.unpack_id(packed_job)),
        )


def check_payloads_kept(job: int, count: int, payload_bytes: int) -> None:
    """Raises JobStateForbids if too many executions would need a copy of the old payload."""
    if count > (most := min(KEEP_PAYLOADS, _KEEP_BYTES // max(payload_bytes, 1))):
        raise JobStateForbids(
            f"more than {most} unfinished executions still need the old payload; cancel some or wait "
            "for them to finish",
            job=str(job),
        )


def begin_after(context: ApplyContext, packed_job: bytes, schedule: command_pb2.NewSchedule, processed_ms: int) -> None:
    """Moves a new recurring job past the ticks that the job it replaces has already run or skipped."""
    job_row = job_table.get_all(context.writer, [packed_job])[0]
    tick_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
    if tick_ms <= processed_ms:
        settings = command_pb2.CreateJobs(jobs=[command_pb2.NewJob(schedule=1, due_ms=tick_ms)], schedules=[schedule])
        profile = context.catalog.profile(job_row[rows.JOB_PROFILE])
        schedule_end.leave_schedule(context, packed_job, job_row)
        _change_schedule(context, settings, packed_job, job_row, profile, due_ms=tick_ms, after_ms=processed_ms)
        since = keys.extra(packed_job, keys.EXTRA_SCHEDULED_SINCE)
        context.writer.put(context.tables.extras, since, keys.pack_id(processed_ms))


def apply_reschedule_job(context: ApplyContext, command: command_pb2.RescheduleJob) -> JobChanged:
    """Moves a one-off job that has not fired to a new time. Raises InvalidField, JobNotFound or JobStateForbids."""
    if not 0 <= command.due_ms < job_checks.MAX_DUE_MS:
        raise InvalidField(f"must be 0–{job_checks.MAX_DUE_MS - 1:,} ms since 1970", field="run_at")
    packed_job, job_row = job_lookup.find(context, command.job)
    if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE or job_row[rows.JOB_STATE] not in (
        rows.JOB_WAITING,
        rows.JOB_PAUSED,
    ):
        raise JobStateForbids("only a one-off job that has not fired yet can be rescheduled", job=str(command.job))
    retired.refuse_new_work(context, packed_job)
    if job_row[rows.JOB_STATE] == rows.JOB_WAITING:
        due_entry.remove(context, packed_job, job_row)
    context.feed.job(event_pb2.EVENT_TYPE_JOB_UPDATED, packed_job, job_row)
    schedule_records.mark_moved(context.writer, packed_job)
    job_row = rows.changed_job(job_row, scheduled_for_ms=command.due_ms)
    job_table.put(context.writer, packed_job, job_row)
    if job_row[rows.JOB_STATE] == rows.JOB_WAITING:
        due_entry.put(context, packed_job, job_row)
    return JobChanged(command.job)


def _check(context: ApplyContext, command: command_pb2.UpdateJob, packed_job: bytes, job_row: bytes) -> None:
    settings = command.settings
    if len(settings.jobs) != 1 or len(settings.profiles) != 1 or len(settings.schedules) > 1:
        raise InvalidField(
            "must describe exactly one job, with one set of settings and at most one schedule", field="settings"
        )
    (message,) = job_checks.check_profiles(settings)
    for number, new in enumerate(settings.schedules):
        job_checks.check_schedule(context, number, new)
    job_checks.check_jobs(context, job_columns.columns(context.writer, settings), settings, [message])
    state = job_row[rows.JOB_STATE]
    if state in _FINAL_STATES:
        raise JobStateForbids("the job is cancelled", job=str(command.job))
    if command.changes_schedule or command.changes_name:
        retired.refuse_new_work(context, packed_job)
    if command.changes_schedule and state in _NO_SCHEDULE:
        raise JobStateForbids(
            "the schedule of a one-off job that has fired, or of a job that waits for upstream jobs, cannot "
            "be changed; create another job",
            job=str(command.job),
        )
    recurs = command.changes_schedule and settings.schedules
    gets_name = command.changes_name and settings.jobs[0].name
    if (recurs or gets_name) and families.range_of(context.writer, command.job):
        raise JobStateForbids("a child job runs once, and has no name", job=str(command.job))
    if command.changes_schedule:
        check_kind_kept(context, packed_job, job_row, recurs=bool(settings.schedules))
    before = context.catalog.profile(job_row[rows.JOB_PROFILE]).message
    if before.has_key and (recurs or gets_name or before.handler != message.handler):
        raise JobStateForbids("a job with a key runs once, has no name, and keeps its handler", job=str(command.job))
    for name in ("namespace", "dependency_rule", "has_key"):
        if getattr(before, name) != getattr(message, name):
            raise InvalidField("cannot be changed", field=name)
    if command.changes_schedule and state == rows.JOB_COMPLETED and not command.changes_name:
        _check_name_is_free(context, job_row, before.namespace)


def _is_same_cron(context: ApplyContext, settings: command_pb2.CreateJobs, job_row: bytes) -> bool:
    """Whether the new schedule is the cron schedule that the job already has.

    The schedule then counts as unchanged, so the job keeps its due time, even if its tick has passed and only jitter
    delays it.
    """
    if not settings.schedules or job_row[rows.JOB_STATE] == rows.JOB_COMPLETED:
        return False
    known = context.writer.get(context.tables.schedule_ids, keys.content(settings.schedules[0].schedule))
    return known == job_row[rows.JOB_SCHEDULE] and not _every_ms(context, job_row)


def _check_name_is_free(context: ApplyContext, job_row: bytes, namespace: str) -> None:
    """Raises NameTaken if another job has taken the name of this COMPLETED job, which is about to run again."""
    name = rows.JobRow.unpack(job_row).name
    if name and job_checks.current_job_of_name(context, namespace, name):
        raise NameTaken(field="jobs[0].name")


def _take_name(context: ApplyContext, packed_job: bytes, job_row: bytes, namespace: str) -> None:
    name = rows.JobRow.unpack(job_row).name
    if name:
        job_names.put(context.writer, namespace, name, packed_job)


def _payload(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bytes:
    if job_row[rows.JOB_PAYLOAD_BYTES] == rows.NO_PAYLOAD:
        return b""
    (payload,) = context.writer.get_all(context.tables.payloads, [packed_job])
    context.writer.read_bytes += len(payload)
    return payload


def _every_ms(context: ApplyContext, job_row: bytes) -> int:
    schedule = job_row[rows.JOB_SCHEDULE]
    return context.catalog.schedule(schedule).every_ms if schedule != rows.NO_SCHEDULE else 0


def _executions_using_job_payload(context: ApplyContext, packed_job: bytes, job_row: bytes) -> list[bytes]:
    """Returns the keys of the job's unfinished executions that use the job's payload rather than their own."""
    found, _ = unfinished.in_flight(context, packed_job, job_row)
    return [
        execution_key
        for execution_key, execution_row in found
        if not execution_row[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD
    ]


def _change_payload(context: ApplyContext, packed_job: bytes, job_row: bytes, payload: bytes) -> bytes:
    payloads.replace(context.writer, packed_job, payload)
    if job_row[rows.JOB_LAST_EXECUTION] != keys.NO_EXECUTION and context.level >= levels.PAYLOAD_BOUNDARIES:
        payloads.set_boundary(context.writer, packed_job, job_row[rows.JOB_LAST_EXECUTION])
    return rows.changed_job(job_row, payload_bytes=len(payload))


def _change_profile(
    context: ApplyContext, packed_job: bytes, job_row: bytes, profile: Profile, *, is_rescheduled: bool
) -> bytes:
    """Points the job to its new profile (interned settings), and returns its row.

    Unless the schedule changes too, the job's due time is adjusted to the new jitter.
    """
    before = context.catalog.profile(job_row[rows.JOB_PROFILE])
    changed = rows.changed_job(job_row, profile=keys.pack_small_id(profile.id))
    if changed == job_row:
        return job_row
    changes_age = before.retention_age_ms != profile.retention_age_ms
    if changes_age or before.retention_executions != profile.retention_executions:
        expiry.on_retention_changed(context, packed_job, job_row, of_age=changes_age)
    is_paced = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PACED)) is not None
    # A job that catches up with `catch_up_interval` is *paced*: its due time is postponed, to space out the missed
    # ticks. That due time stays, as long as the new settings pace the job too.
    paces = profile.message.catch_up == job_pb2.CATCH_UP_POLICY_ALL and profile.message.catch_up_interval_ms > 0
    is_misplaced = not paces if is_paced else _jitter(before) != _jitter(profile)
    moves = not is_rescheduled and job_row[rows.JOB_STATE] == rows.JOB_WAITING and is_misplaced
    if moves:
        due_entry.remove(context, packed_job, job_row)
    job_table.put(context.writer, packed_job, changed)
    if moves:
        due_entry.put(context, packed_job, changed)
    if (
        not is_rescheduled
        and job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE
        and job_row[rows.JOB_STATE] != rows.JOB_COMPLETED
    ):
        schedule = context.catalog.schedule(job_row[rows.JOB_SCHEDULE])
        context.ticks.note_early(schedule, profile.early_ms)
        outages.note_settings(context, schedule, profile.message)
    overlap.policy_changed(context, packed_job, job_row, changed)
    # `keep_ticks` below flags the job, so that the tick table keeps past ticks for it. Only a job that is behind its
    # schedule gets the flag, which is cleared when it has caught up. For a job that is on time or COMPLETED, nothing
    # would ever clear it.
    is_behind = job_row[rows.JOB_STATE] == rows.JOB_PAUSED or (
        job_row[rows.JOB_STATE] == rows.JOB_WAITING
        and catch_up.is_missed(keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR]), context.now_ms)
    )
    if not is_rescheduled and job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE and is_behind:
        # The new catch-up policy may run missed ticks that the old one would have skipped, including those that a
        # paused job has yet to miss.
        catch_up.keep_ticks(context, packed_job, changed)
    return changed


def _jitter(profile: Profile) -> tuple[int, int]:
    return profile.early_ms, profile.jitter_ms


def _change_name_and_labels(
    context: ApplyContext, command: command_pb2.UpdateJob, packed_job: bytes, job_row: bytes, profile: Profile
) -> bytes:
    """Updates the name index, and returns the job's row with the new name and labels."""
    old = rows.JobRow.unpack(job_row).name
    new = command.settings.jobs[0]
    if command.changes_name:
        declarations.forget_job(context, packed_job, job_row)
        namespace = profile.message.namespace
        if old:
            job_names.free(context.writer, namespace, old, packed_job)
        if new.name:
            job_names.put(context.writer, namespace, new.name, packed_job)
    name = new.name if command.changes_name else old
    return rows.relabelled_job(job_row, name, new.labels.items())


def _change_schedule(
    context: ApplyContext,
    settings: command_pb2.CreateJobs,
    packed_job: bytes,
    job_row: bytes,
    profile: Profile,
    *,
    due_ms: int,
    after_ms: int,
) -> None:
    """Gives the job its new schedule, and makes it wait for the first tick after `after_ms`."""
    is_paused = job_row[rows.JOB_STATE] == rows.JOB_PAUSED
    new_schedule, state = rows.NO_SCHEDULE, rows.JOB_WAITING
    (pending,) = (
        new_jobs.intern_schedules(context, settings, job_columns.columns(context.writer, settings))
        if settings.schedules
        else (None,)
    )
    if pending is not None:
        new_schedule = keys.pack_small_id(pending.schedule.id)
        if pending.schedule.every_ms:
            if due_ms <= after_ms:
                due_ms = next_interval_tick(pending.schedule.every_ms, due_ms, after_ms)
            if pending.schedule.end_ms and due_ms >= pending.schedule.end_ms:
                # The interval has no tick left. The job is set to await ticks, and schedules.py then completes it, like
                # any job whose schedule has ended.
                due_ms, state = after_ms, rows.JOB_AWAITING_TICKS
        else:
            first_ms = context.ticks.timetable(pending.schedule).after(after_ms)
            due_ms, state = (
                (first_ms, rows.JOB_WAITING) if first_ms is not None else (after_ms, rows.JOB_AWAITING_TICKS)
            )
        context.ticks.note_early(pending.schedule, profile.early_ms)
        outages.note_settings(context, pending.schedule, profile.message)
        outages.pin(context, pending.schedule, after_ms)
        # A downstream job may also depend on jobs that keep the former schedule. The tick tables of both schedules must
        # then store more of an outage's ticks; see outages.py.
        for schedule_key in (job_row[rows.JOB_SCHEDULE], new_schedule):
            outages.note_downstreams(context, schedule_key, packed_job)
    changed = rows.changed_job(
        job_row, state=rows.JOB_PAUSED if is_paused else state, scheduled_for_ms=due_ms, schedule=new_schedule
    )
    job_table.put(context.writer, packed_job, changed)
    if state == rows.JOB_AWAITING_TICKS:
        context.writer.put(context.tables.awaiting_ticks, new_schedule + packed_job, b"")
        schedules.request_stamping(context, context.catalog.schedule(new_schedule))
    elif not is_paused:
        due_entry.put(context, packed_job, changed)
    if is_paused:
        pausing.remember_tick(context, packed_job, changed, waits=state == rows.JOB_WAITING)
