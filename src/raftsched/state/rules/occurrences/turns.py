"""Lets the missed ticks of a job with the catch-up policy ALL run in turn.

A missed tick *waits its turn* while the overlap policy would skip it, or would cancel a run for it. The job stays at
that tick, so nothing is stored for the later ones, and a pause or an update treats them like any missed ticks.

A waiting job is postponed in the due index (EXTRA_PACED). With a `catch_up_interval`, it tries again after that time.
Otherwise the end of an execution wakes it, and so does the tick's start deadline.
"""

from raftsched.model import levels
from raftsched.model.limits import MINUTE_MS
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.occurrences import catch_up
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table

# When a job tries again if nothing has woken it, as when only its predecessor's orphans were in its way.
RECHECK_MS = 10 * MINUTE_MS


def are_taken(context: ApplyContext) -> bool:
    return context.level >= levels.MISSED_TICKS_IN_TURN


def applies(context: ApplyContext, profile: Profile, packed_job: bytes, tick_ms: int) -> bool:
    """Whether the tick is one that waits its turn, if the job has no place for it."""
    return (
        profile.runs_missed_ticks
        and are_taken(context)
        and catch_up.is_missed(profile.due_ms(keys.unpack_id(packed_job), tick_ms), context.now_ms)
    )


def wait(context: ApplyContext, profile: Profile, packed_job: bytes, job_row: bytes, tick_ms: int) -> None:
    """Returns the job to the due index, still waiting for this tick."""
    again_ms = context.now_ms + (profile.catch_up_interval_ms or RECHECK_MS)
    if profile.start_deadline_ms and not profile.catch_up_interval_ms:
        again_ms = min(again_ms, tick_ms + profile.start_deadline_ms)
    context.writer.put(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PACED), keys.pack_id(again_ms))
    job_table.put(context.writer, packed_job, job_row := rows.changed_job(job_row, scheduled_for_ms=tick_ms))
    due_entry.put(context, packed_job, job_row)
    catch_up.keep_ticks(context, packed_job, job_row)


def wake(context: ApplyContext, packed_job: bytes) -> None:
    """Makes the job due if it waits its turn. Call when a place of the job may have become free."""
    if not are_taken(context):
        return
    again = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PACED))
    # A job that is due already may be in the hands of a Fire command, and so not in the index.
    if (
        not again
        or keys.unpack_id(again) <= context.now_ms
        or not (job_row := job_table.get(context.writer, packed_job))
    ):
        return
    profile = context.catalog.profile(job_row[rows.JOB_PROFILE])
    if profile.runs_missed_ticks and not profile.catch_up_interval_ms:
        due_entry.remove(context, packed_job, job_row)
        due_entry.put(context, packed_job, job_row)
