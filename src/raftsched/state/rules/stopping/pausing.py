"""Pauses a job: for a pause command, for `pause_after_failures`, or to stop a job that an `apply` retires.

A paused job leaves the due index, and its overlap queue starts nothing. The pause extends to the job's retiring
predecessors: the jobs that it has replaced under the same name. commands/pause.py resumes jobs.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, JobStateForbids
from raftsched.model.limits import PAUSE_NOTE_MAX_LENGTH
from raftsched.state.context import ApplyContext
from raftsched.state.results import JobChanged
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.jobs import completed_pause, operation_queue
from raftsched.state.rules.jobs import lookup as job_lookup
from raftsched.state.rules.occurrences import catch_up, outages, overlap_queue, predecessor_runs
from raftsched.store import keys, rows
from raftsched.store.jobs import dormancy, job_table, retirement_flags
from raftsched.v1 import event_pb2

_PAUSABLE = (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS, rows.JOB_BLOCKED)


def pause_job(context: ApplyContext, command: command_pb2.PauseJob) -> JobChanged:
    """Pauses a job. Raises InvalidField, JobNotFound or JobStateForbids.

    If the job is already paused, a new note replaces the old one. A dormant job no longer resumes by itself.
    """
    if len(command.note) > PAUSE_NOTE_MAX_LENGTH:
        raise InvalidField(f"is longer than {PAUSE_NOTE_MAX_LENGTH} characters", field="note")
    packed_job, job_row = job_lookup.find(context, command.job)
    if job_row[rows.JOB_STATE] in rows.PAUSED_STATES:
        if was_dormant := dormancy.is_dormant(context.writer, command.job):
            context.feed.job(event_pb2.EVENT_TYPE_JOB_PAUSED, packed_job, job_row)
        if command.note or was_dormant:
            _replace_note(context, packed_job, command.note)
        return JobChanged(command.job)
    if completed_pause.is_paused(context, packed_job):
        return JobChanged(command.job)
    if is_pausable(job_row) or has_queued_occurrences(context, packed_job, job_row):
        set_paused(context, packed_job, job_row, command.note)
    elif not completed_pause.pause_if_work_pending(context, packed_job, job_row):
        raise JobStateForbids("the job has no future occurrence, so it cannot be paused", job=str(command.job))
    for earlier in paused_predecessors(context, packed_job):
        completed_pause.pause_if_work_pending(context, *earlier)
    return JobChanged(command.job)


def paused_predecessors(context: ApplyContext, packed_job: bytes) -> list[tuple[bytes, bytes]]:
    """Returns the key and row of each predecessor whose overlap queue and backfill are paused along with this job."""
    earlier = predecessor_runs.linked_predecessors(context, packed_job)
    return earlier if earlier and not retirement_flags.is_retired(context.writer, packed_job) else []


def is_pausable(job_row: bytes) -> bool:
    """Whether a job that is not paused may still start a run.

    An UPSTREAM_FAILED job may, because replaying its upstream can unblock it.
    """
    state = job_row[rows.JOB_STATE]
    return state in _PAUSABLE or state == rows.JOB_UPSTREAM_FAILED


def has_queued_occurrences(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether the job is UPSTREAM_FAILED but still has occurrences in its overlap queue."""
    return job_row[rows.JOB_STATE] == rows.JOB_UPSTREAM_FAILED and bool(overlap_queue.of_job(context, packed_job, 1))


def set_paused(context: ApplyContext, packed_job: bytes, job_row: bytes, note: str) -> None:
    """Writes the job as paused, without the checks of `pause_job`."""
    # A job that is awaiting ticks is not in the due index. It stays in the table `awaiting_ticks` while paused, so that
    # it is assigned its next tick when its tick table is extended.
    waits = job_row[rows.JOB_STATE] == rows.JOB_WAITING
    if waits:
        due_entry.remove(context, packed_job, job_row)
    remember_tick(context, packed_job, job_row, waits=waits)
    paused = (
        rows.JOB_BLOCKED_PAUSED
        if job_row[rows.JOB_STATE] in (rows.JOB_BLOCKED, rows.JOB_UPSTREAM_FAILED)
        else rows.JOB_PAUSED
    )
    job_table.put(context.writer, packed_job, rows.changed_job(job_row, state=paused))
    context.feed.job(event_pb2.EVENT_TYPE_JOB_PAUSED, packed_job, job_row)
    pause = rows.PAUSE.pack(context.now_ms, 0) + note.encode()
    context.writer.put(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PAUSE), pause)
    operation_queue.wake_retirement(context, packed_job)


def _replace_note(context: ApplyContext, packed_job: bytes, note: str) -> None:
    key = keys.extra(packed_job, keys.EXTRA_PAUSE)
    before = context.writer.get(context.tables.extras, key)
    if before is not None:
        context.writer.put(context.tables.extras, key, before[: rows.PAUSE.size] + note.encode())


def remember_tick(context: ApplyContext, packed_job: bytes, job_row: bytes, *, waits: bool) -> None:
    """Stores the sequence number of a cron job's next tick, from which the ticks missed in a pause are later counted.

    `waits` is true if the job's `scheduled_for` is a tick still to fire, and false if the job is awaiting ticks.
    """
    if job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE:
        return
    schedule = context.catalog.schedule(job_row[rows.JOB_SCHEDULE])
    if schedule.every_ms:
        return
    catch_up.keep_ticks(context, packed_job, job_row)
    outages.pin_now(context, packed_job, job_row)
    timetable, tick_ms = context.ticks.timetable(schedule), keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
    # For a job that is awaiting ticks, `tick_ms` has been handled already. The tick table may have the following tick,
    # although it has not been assigned to the job yet.
    next_ms = tick_ms if waits else timetable.after(tick_ms)
    number = timetable.number(next_ms) if next_ms is not None else context.ticks.last_number(schedule.id) + 1
    if number is not None:
        extra = keys.extra(packed_job, keys.EXTRA_TICK_NUMBER)
        context.writer.put(context.tables.extras, extra, keys.pack_id(number))
