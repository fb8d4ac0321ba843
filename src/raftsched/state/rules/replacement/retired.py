"""Writes a job's retirement flag, which says that the job is replaced or pruned, or is about to be.

store/jobs/retirement_flags.py defines the flag's values, and reads it.
"""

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
    """Removes jobs from their chains of successors. Call before the jobs are deleted.

    If A was replaced by B and B by C, deleting B links A to C, so A's last outcomes still reach the downstreams of C.
    """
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
    """Resumes the retirement that is suspended on this job, if there is one, so that it checks the job again.

    Call whenever the job's pending work may have ended: the job is paused, resumed, cancelled or no longer suppressed,
    a backfill ends, or an occurrence leaves its overlap queue.
    """
    place = declared_keys.awaited_job(job_key)
    if (operation_key := context.writer.get(context.tables.declared, place)) is not None:
        context.writer.delete(context.tables.declared, place)
        first, token = declared_keys.unpack_operation(operation_key)
        context.graph.add(Work(WorkKind.WORKFLOW_OPERATION, first, execution=token))
