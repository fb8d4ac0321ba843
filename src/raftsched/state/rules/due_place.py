"""Where in the due index a job waits for its next occurrence."""

from collections.abc import Sequence

from raftsched.model.errors import ImpossibleState
from raftsched.state.context import Context
from raftsched.state.rules import due
from raftsched.store import keys, rows

_NAMED_IN_ERROR = 10


def key_of(context: Context, job: bytes, row: bytes) -> bytes:
    """Of a job (its key and row) that waits: at its scheduled time and jitter, unless catch-up has moved it."""
    number = keys.unpack_id(job)
    paced = context.writer.get(context.tables.extras, keys.extra(job, keys.EXTRA_PACED))
    if paced is not None:
        return keys.due(number, keys.unpack_id(paced))
    profile = context.catalog.profile(row[rows.JOB_PROFILE])
    return keys.due(number, profile.due_ms(number, keys.unpack_id(row[rows.JOB_SCHEDULED_FOR])))


def put(context: Context, job: bytes, row: bytes) -> None:
    """For a job that is to wait for the time in its row."""
    kind = rows.DUE_TICK if row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE else rows.DUE_FIRST
    due.put(context, key_of(context, job, row), kind)


def remove(context: Context, job: bytes, row: bytes) -> None:
    """For a job that waits. Raises ImpossibleState when it is not in the index."""
    remove_many(context, [(job, row)])


def remove_many(context: Context, jobs: Sequence[tuple[bytes, bytes]]) -> None:
    """For jobs (keys and rows) that wait. Raises ImpossibleState when one is not in the index."""
    removed = due.remove_named(context, [key_of(context, job, row) for job, row in jobs])
    if len(removed) != len(jobs):
        named = ", ".join(str(keys.unpack_id(job)) for job, _ in jobs[:_NAMED_IN_ERROR])
        raise ImpossibleState(f"jobs wait but are not in the due index, of these: {named}")
    for job, _ in jobs:
        context.writer.delete(context.tables.extras, keys.extra(job, keys.EXTRA_PACED))


def is_there(context: Context, job: bytes, row: bytes) -> bool:
    """For a job that waits: while Fire works on it, it is not."""
    return due.is_there(context, key_of(context, job, row))
