"""Jobs that were replaced or pruned: they take no new work, and a drain waits for the work that they still owe."""

from collections.abc import Iterable

from raftsched.model.errors import JobStateForbids
from raftsched.state.context import ApplyContext
from raftsched.store import keys
from raftsched.store.jobs import declared_keys, retirement_flags
from raftsched.store.jobs.dependency_rows import Work, WorkKind


def set_flag(context: ApplyContext, job_key: bytes, value: bytes, successor: bytes = b"") -> None:
    """See store/jobs/retirement_flags.py."""
    context.writer.put(context.tables.extras, keys.extra(job_key, keys.EXTRA_RETIREMENT), value + successor)
    if successor:
        context.writer.put(context.tables.extras, keys.extra(successor, keys.EXTRA_PREDECESSOR), job_key)


def relink_around(context: ApplyContext, job_keys: Iterable[bytes]) -> None:
    """Call before jobs are removed. Links each job's predecessor to its successor, for which the last runs count."""
    writer = context.writer
    for job_key in job_keys:
        predecessor = writer.get(context.tables.extras, keys.extra(job_key, keys.EXTRA_PREDECESSOR))
        if predecessor is not None and retirement_flags.successor_of(writer, predecessor) == job_key:
            set_flag(
                context,
                predecessor,
                retirement_flags.flag_of(writer, predecessor),
                retirement_flags.successor_of(writer, job_key),
            )


def refuse_new_work(context: ApplyContext, job_key: bytes) -> None:
    """Raises JobStateForbids for a job that was replaced or pruned."""
    if retirement_flags.is_retired(context.writer, job_key):
        raise JobStateForbids("the job was replaced or pruned; apply it again", job=str(keys.unpack_id(job_key)))


def wake_retirement(context: ApplyContext, job_key: bytes) -> None:
    """Call when a job's pause begins or ends, its hold or backfill ends, or an occurrence leaves its overlap queue."""
    place = declared_keys.awaited_job(job_key)
    if (walk_key := context.writer.get(context.tables.declared, place)) is not None:
        context.writer.delete(context.tables.declared, place)
        first, token = declared_keys.unpack_operation(walk_key)
        context.graph.add(Work(WorkKind.WORKFLOW_OPERATION, first, execution=token))
