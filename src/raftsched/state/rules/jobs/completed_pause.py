"""The pause of a COMPLETED job, which has no state for it: a mark holds its overlap queue and its backfill.

The mark lasts until a resume, or until the last of these has gone. A job that is created COMPLETED in place of a paused
job has the mark too, so that a new schedule finds it paused. From level 3 on.
"""

from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.jobs.backfill_rows import running_backfills
from raftsched.store.writer import has_at_least


def pause_if_work_pending(context: ApplyContext, job_key: bytes, job_row: bytes) -> bool:
    """Returns whether the job is COMPLETED and has work to hold."""
    if (
        context.level < levels.LEVEL_3
        or job_row[rows.JOB_STATE] != rows.JOB_COMPLETED
        or not _has_pending_work(context, job_key)
    ):
        return False
    set_paused(context, job_key)
    return True


def set_paused(context: ApplyContext, job_key: bytes) -> None:
    """Pauses a COMPLETED job, whether or not it has work."""
    if context.level >= levels.LEVEL_3 and not is_paused(context, job_key):
        context.writer.put(context.tables.extras, _key(job_key), keys.pack_id(context.now_ms))


def is_paused(context: ApplyContext, job_key: bytes) -> bool:
    return context.writer.get(context.tables.extras, _key(job_key)) is not None


def resume(context: ApplyContext, job_key: bytes) -> bool:
    """Returns whether the job was held."""
    return is_paused(context, job_key) and context.writer.delete(context.tables.extras, _key(job_key))


def clear_if_idle(context: ApplyContext, job_key: bytes) -> None:
    """Call when an occurrence has left the overlap queue, or a backfill has ended."""
    if is_paused(context, job_key) and not _has_pending_work(context, job_key):
        resume(context, job_key)


def _has_pending_work(context: ApplyContext, job_key: bytes) -> bool:
    has_queue = has_at_least(context.writer, context.tables.extras, keys.extra(job_key, keys.EXTRA_WAITING), 1)
    return has_queue or bool(running_backfills(context.writer, job_key))


def _key(job_key: bytes) -> bytes:
    return keys.extra(job_key, keys.EXTRA_COMPLETED_PAUSE)
