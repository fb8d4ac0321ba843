"""Lets jobs with a start deadline or an overlap limit fire in a batch, if these policies have nothing to decide.

The batch path (fire_batch.py) applies no policy. Such a job can take it if its start deadline has not passed, and it
has no unfinished or queued occurrence. Otherwise fire_singly.py fires it. From level 3 on.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.firing.fire_batch import Batch, DueJobs
from raftsched.state.rules.occurrences import overlap_queue, start_deadline
from raftsched.store import keys, rows

# The cause that an execution's row stores for a scheduled occurrence.
_OF_SCHEDULE = 0


def select_batchable(context: ApplyContext, jobs: DueJobs, batch: Batch) -> DueJobs:
    """Returns the jobs that the batch may fire, and sets the other jobs aside to fire singly."""
    free, singly = [], []
    profiles = context.catalog.profiles([job_row[rows.JOB_PROFILE] for job_row in jobs.rows])
    for at, (job_key, job_row, profile) in enumerate(zip(jobs.keys, jobs.rows, profiles, strict=True)):
        tick_ms = keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])
        if needs_decision(context, profile, job_key, tick_ms):
            singly.append(at)
        else:
            free.append(at)
            batch.needs_tracking[job_key] = profile, tick_ms
    batch.add_singly(jobs.some(singly))
    return jobs.some(free)


def needs_decision(context: ApplyContext, profile: Profile, job_key: bytes, tick_ms: int) -> bool:
    if profile.message.max_runs or job_key in context.tracked or job_key in context.successors:
        return True
    if profile.tracks_unfinished and (
        unfinished.count_reaches(context, job_key, 1) or overlap_queue.length_reaches(context, job_key, 1)
    ):
        return True
    return start_deadline.has_passed(context, profile, tick_ms, _OF_SCHEDULE)


def track_new_executions(context: ApplyContext, batch: Batch) -> None:
    """Lists the new executions of the jobs from `select_batchable` as unfinished, and sets their start deadlines.

    Each is done only if the job's settings require it.
    """
    for job_key, job_row in zip(batch.job_keys, batch.job_values, strict=True) if batch.needs_tracking else ():
        if job_key in batch.needs_tracking:
            (profile, tick_ms), execution_key = batch.needs_tracking[job_key], job_row[rows.JOB_LAST_EXECUTION]
            if profile.tracks_unfinished:
                unfinished.add(context, job_key, execution_key)
            start_deadline.watch(context, profile, execution_key, tick_ms, _OF_SCHEDULE)
