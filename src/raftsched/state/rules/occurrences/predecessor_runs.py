"""Finds the executions of a job's predecessors, which count against the job's overlap policy.

When `apply` replaces a job, the new job (the successor) takes the name while the old job (the predecessor) finishes its
executions. The two must not overlap any more than two executions of one job would. This module reads the links between
such jobs; `replacement/overlap_links.py` writes them.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.jobs import completed_pause
from raftsched.state.rules.occurrences import overlap_queue
from raftsched.store.jobs import job_table, predecessors, retirement_flags


def linked_successors(context: ApplyContext, predecessor: bytes) -> list[bytes]:
    """Returns the keys of the jobs whose overlap policies count this job's executions."""
    return predecessors.successors_of(context.writer, predecessor) if context.successors else []


def current_successors(context: ApplyContext, predecessor: bytes) -> list[tuple[bytes, bytes]]:
    """Returns the keys and rows of the job's linked successors that have not been replaced or pruned themselves."""
    found = [
        key for key in linked_successors(context, predecessor) if not retirement_flags.is_retired(context.writer, key)
    ]
    return job_table.get_many(context.writer, found)


def inherited_executions(context: ApplyContext, packed_job: bytes) -> list[unfinished.Execution]:
    """Returns the unfinished executions of the job's predecessors."""
    if packed_job not in context.successors:
        return []
    found = linked_predecessors(context, packed_job)
    return [execution for key, job_row in found for execution in unfinished.in_flight(context, key, job_row)[0]]


def linked_predecessors(context: ApplyContext, packed_job: bytes) -> list[tuple[bytes, bytes]]:
    """Returns the keys and rows of the job's linked predecessors, oldest first."""
    if packed_job not in context.successors:
        return []
    return job_table.get_many(context.writer, predecessors.predecessors_of(context.writer, packed_job))


def has_stalled_queue(context: ApplyContext, packed_job: bytes) -> bool:
    """Whether the job has queued occurrences that may be waiting for something other than the job's executions.

    They may wait for a linked predecessor's executions, for orphans or, if the job is COMPLETED and paused, a resume.
    """
    may_wait = packed_job in context.successors or completed_pause.is_paused(context, packed_job)
    may_wait = may_wait or unfinished.has_orphans(context, packed_job)
    return may_wait and overlap_queue.length_reaches(context, packed_job, 1)
