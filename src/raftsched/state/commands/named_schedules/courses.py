"""Counts a named schedule's runs for `max_runs`, and completes the schedule at that limit.

A *course* is the runs that share one count. It begins when a limit is first set, and lasts through every edit, even one
that lifts the limit for a while. Only a changed, future start on a finished schedule begins another course. A removal
does so too, because the name then gets a new job.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.rules.jobs import completed_pause
from raftsched.state.rules.occurrences.processed_ticks import processed_until_ms
from raftsched.state.rules.stopping import schedule_end
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table, schedule_records

_COUNTS_RUNS = command_pb2.Profile(counts_runs=True).SerializeToString()


def has_course(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether the job's count outlasts its edits."""
    namespace, name = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.namespace, rows.job_name(job_row)
    return bool(name) and schedule_records.is_saved_by_name(context.writer, packed_job, namespace, name)


def next_profile(context: ApplyContext, job_row: bytes, wanted: Profile) -> Profile:
    """Returns the profile to store for a named schedule that is to have the `wanted` settings."""
    before = context.catalog.profile(job_row[rows.JOB_PROFILE]).message
    if wanted.message.max_runs or not (before.max_runs or before.counts_runs):
        return wanted
    return context.catalog.intern_profile(wanted.serialized + _COUNTS_RUNS)


def has_runs_left(context: ApplyContext, packed_job: bytes, limit: int) -> bool:
    runs = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_RUNS))
    return not 0 < limit <= int.from_bytes(runs or b"")


def complete_at_max_runs(context: ApplyContext, packed_job: bytes) -> None:
    """Completes a job that has no run left, so that it does not show a next tick."""
    job_row = job_table.get_existing(context.writer, packed_job)
    limit = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.max_runs
    is_ticking = job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE and job_row[rows.JOB_STATE] in rows.TICKING_STATES
    if is_ticking and not has_runs_left(context, packed_job, limit):
        last_ms = processed_until_ms(context, packed_job, job_row)
        if every_ms := context.catalog.schedule(job_row[rows.JOB_SCHEDULE]).every_ms:
            # An interval keeps its phase by the time in its row.
            last_ms -= (last_ms - rows.number_at(job_row, rows.JOB_SCHEDULED_FOR)) % every_ms
        complete(context, packed_job, max(0, last_ms))


def complete(context: ApplyContext, packed_job: bytes, last_ms: int) -> None:
    """Completes a job, which keeps its pause. `last_ms` becomes the time in its row."""
    job_row = job_table.get_existing(context.writer, packed_job)
    if job_row[rows.JOB_STATE] == rows.JOB_PAUSED:
        context.writer.delete(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PAUSE))
        completed_pause.set_paused(context, packed_job)
    schedule_end.complete_now(context, packed_job, job_row)
    completed = rows.changed_job(job_row, state=rows.JOB_COMPLETED, scheduled_for_ms=last_ms)
    job_table.put(context.writer, packed_job, completed)
