"""Writes a job's retirement flag, which says that the job is replaced or pruned, or is about to be.

store/jobs/retirement_flags.py defines the flag's values, and reads it.
"""

from collections.abc import Iterable

from raftsched.model.errors import JobStateForbids
from raftsched.state.context import ApplyContext
from raftsched.store import keys
from raftsched.store.jobs import job_table, retirement_flags, schedule_records
from raftsched.store.jobs.dependency_rows import Work, WorkKind


def set_flag(context: ApplyContext, packed_job: bytes, value: bytes, successor: bytes = b"") -> None:
    """Sets the job's flag to `value`.

    If the key of a successor (the job that replaces it) is given, links the two jobs in both directions.
    """
    # Drop the link to a successor that has been deleted. A job points back to only one of its predecessors, so its
    # deletion leaves stale links in the others.
    if successor and job_table.get_definition(context.writer, successor) is None:
        successor = b""
    context.writer.put(context.tables.extras, keys.extra(packed_job, keys.EXTRA_RETIREMENT), value + successor)
    schedule_records.forget(context.writer, packed_job)
    if successor:
        context.writer.put(context.tables.extras, keys.extra(successor, keys.EXTRA_PREDECESSOR), packed_job)


def relink_around(context: ApplyContext, packed_jobs: Iterable[bytes]) -> None:
    """Removes jobs from their chains of successors. Call before the jobs are deleted.

    If A was replaced by B and B by C, deleting B links A to C, so A's last outcomes still reach the downstreams of C.
    """
    writer = context.writer
    for packed_job in packed_jobs:
        predecessor = writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PREDECESSOR))
        if predecessor is not None and retirement_flags.successor_of(writer, predecessor) == packed_job:
            set_flag(
                context,
                predecessor,
                retirement_flags.flag_of(writer, predecessor),
                retirement_flags.successor_of(writer, packed_job),
            )


def refuse_new_work(context: ApplyContext, packed_job: bytes) -> None:
    """Raises JobStateForbids for a job that was replaced or pruned."""
    if retirement_flags.is_retired(context.writer, packed_job):
        raise JobStateForbids("the job was replaced or pruned; apply it again", job=str(keys.unpack_id(packed_job)))


def clear_flag(context: ApplyContext, job: int) -> None:
    """Clears the flag of a job that a later apply lists again, and that therefore stays.

    That is either a suppressed downstream, or a pruned one-off that has fired and must not be created and run again.
    """
    packed_job = keys.pack_id(job)
    if flag := retirement_flags.flag_of(context.writer, packed_job):
        context.writer.delete(context.tables.extras, keys.extra(packed_job, keys.EXTRA_RETIREMENT))
    if flag == retirement_flags.SUPPRESSED:
        context.graph.add(Work(WorkKind.EVALUATE, job))
