"""Jobs that were replaced or pruned: they take no new work, and a drain waits for the work that they still owe."""

from raftsched.model.errors import JobStateForbids
from raftsched.state.context import ApplyContext
from raftsched.store import keys
from raftsched.store.jobs import declared_keys, leaving
from raftsched.store.jobs.graph_rows import Work, WorkKind


def mark(context: ApplyContext, job_key: bytes, value: bytes) -> None:
    """See store/jobs/leaving.py."""
    context.writer.put(context.tables.extras, keys.extra(job_key, keys.EXTRA_LEAVING), value)


def refuse_new_work(context: ApplyContext, job_key: bytes) -> None:
    """Raises JobStateForbids for a job that was replaced or pruned."""
    if leaving.is_retired(context.writer, job_key):
        raise JobStateForbids("the job was replaced or pruned; apply it again", job=str(keys.unpack_id(job_key)))


def wake_drain(context: ApplyContext, job_key: bytes) -> None:
    """Call when a job's pause, hold or backfill ends."""
    place = declared_keys.awaited(job_key)
    if (walk_key := context.writer.get(context.tables.declared, place)) is not None:
        context.writer.delete(context.tables.declared, place)
        first, token = declared_keys.unpack_walk(walk_key)
        context.graph.add(Work(WorkKind.WALK, first, execution=token))
