"""Stores the pause of a COMPLETED job as a flag, because the job's state cannot also be PAUSED.

A job whose schedule has ended may still have occurrences in its overlap queue or a running backfill, and the flag stops
both. The flag is cleared by a resume, or when no such work remains. If `apply` replaces a paused job with one whose
schedule has already ended, the new job gets the flag too, so that it is still paused if it later gets a new schedule.
"""

from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.jobs.backfill_rows import running_backfills
from raftsched.store.writer import has_at_least


def pause_if_work_pending(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Pauses the job if it is COMPLETED and has queued occurrences or a running backfill. Returns whether it did."""
    if job_row[rows.JOB_STATE] != rows.JOB_COMPLETED or not _has_pending_work(context, packed_job):
        return False
    set_paused(context, packed_job)
    return True


def set_paused(context: ApplyContext, packed_job: bytes) -> None:
    """Pauses a COMPLETED job, whether or not it has work."""
    if not is_paused(context, packed_job):
        context.writer.put(context.tables.extras, _key(packed_job), keys.pack_id(context.now_ms))


def is_paused(context: ApplyContext, packed_job: bytes) -> bool:
    return context.writer.get(context.tables.extras, _key(packed_job)) is not None


def resume(context: ApplyContext, packed_job: bytes) -> bool:
    """Clears the flag, and returns whether it was set."""
    return is_paused(context, packed_job) and context.writer.delete(context.tables.extras, _key(packed_job))


def clear_if_idle(context: ApplyContext, packed_job: bytes) -> None:
    """Clears the flag if no work remains. Call when an occurrence leaves the overlap queue, or a backfill ends."""
    if is_paused(context, packed_job) and not _has_pending_work(context, packed_job):
        resume(context, packed_job)


def _has_pending_work(context: ApplyContext, packed_job: bytes) -> bool:
    has_queue = has_at_least(context.writer, context.tables.extras, keys.extra(packed_job, keys.EXTRA_WAITING), 1)
    return has_queue or bool(running_backfills(context.writer, packed_job))


def _key(packed_job: bytes) -> bytes:
    return keys.extra(packed_job, keys.EXTRA_COMPLETED_PAUSE)
