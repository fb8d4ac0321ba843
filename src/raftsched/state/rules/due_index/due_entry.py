"""Finds, adds and removes the entry of the due index under which a job waits for its next occurrence."""

from collections.abc import Sequence

from raftsched.model.errors import ImpossibleState
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows

_NAMED_IN_ERROR = 10


def key_of(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bytes:
    """Returns the due key of a waiting job.

    The due time is normally the scheduled time plus jitter. A job that catches up on missed ticks with a
    `catch_up_interval` has a later time stored instead, which spaces those ticks out. So has a job whose
    missed tick waits its turn (occurrences/turns.py).
    """
    job = keys.unpack_id(packed_job)
    paced = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PACED))
    if paced is not None:
        return keys.due(job, keys.unpack_id(paced))
    profile = context.catalog.profile(job_row[rows.JOB_PROFILE])
    return keys.due(job, profile.due_ms(job, keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR])))


def put(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Adds the job to the due index for the scheduled time in its row."""
    kind = rows.DUE_TICK if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE else rows.DUE_FIRST
    context.due.put(key_of(context, packed_job, job_row), kind)


def remove(context: ApplyContext, packed_job: bytes, job_row: bytes) -> None:
    """Removes a waiting job. Raises ImpossibleState when it is not in the index."""
    if not context.due.remove(key_of(context, packed_job, job_row)):
        raise ImpossibleState(f"a waiting job is missing from the due index: {keys.unpack_id(packed_job)}")
    context.writer.delete(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PACED))


def remove_many(context: ApplyContext, jobs: Sequence[tuple[bytes, bytes]]) -> None:
    """Removes waiting jobs (keys and rows). Raises ImpossibleState when one is not in the index."""
    removed = context.due.remove_many([key_of(context, packed_job, job_row) for packed_job, job_row in jobs])
    if removed != len(jobs):
        named = ", ".join(str(keys.unpack_id(packed_job)) for packed_job, _ in jobs[:_NAMED_IN_ERROR])
        raise ImpossibleState(f"some of these waiting jobs are missing from the due index: {named}")
    for packed_job, _ in jobs:
        context.writer.delete(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PACED))


def is_indexed(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether a job that waits for its next occurrence (`rows.JOB_WAITING`) is in the index.

    The job is absent while the Fire command is processing it.
    """
    return context.due.contains(key_of(context, packed_job, job_row))
