"""Connects the replay of a replaced job's dead letter to the job's successor.

The replay is an execution of the old job, so it keeps its idempotency key, its journal and its children. It is *late*
if the retirement has cancelled that job already. The job then stays cancelled, and the successor's overlap policy
counts the replay through a link that lasts until the job has no unfinished execution.
"""

from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Profile
from raftsched.state.rules.executions import current_handler, unfinished
from raftsched.state.rules.occurrences import predecessor_runs
from raftsched.state.rules.replacement import overlap_links
from raftsched.store import rows
from raftsched.store.jobs import declared_keys, job_table, retirement_flags

# The search for a job's latest successor follows at most this many replacements.
_MAX_REPLACEMENTS = 100
# The value of a link's row that no retirement will remove.
_LATE = b"l"


def pass_to_successor(context: ApplyContext, job_row: bytes, execution_row: bytes, profile: Profile) -> Profile:
    """Returns the replay's profile with the handler and queue of the latest successor, and links a late replay."""
    writer, packed_job = context.writer, execution_row[rows.EXECUTION_JOB]
    if context.level < levels.REPLAYS_AFTER_RETIREMENT:
        return profile
    successor = packed_job
    for _ in range(_MAX_REPLACEMENTS):
        if not (later := retirement_flags.successor_of(writer, successor)):
            break
        successor = later
    if successor == packed_job or (successor_row := job_table.get(writer, successor)) is None:
        return profile
    link = declared_keys.successors_of(packed_job) + successor
    if job_row[rows.JOB_STATE] == rows.JOB_CANCELLED and writer.get(context.tables.declared, link) is None:
        overlap_links.link(context, successor, [packed_job])
        writer.put(context.tables.declared, link, _LATE)
    return current_handler.profile_for(
        context, successor_row, rows.changed_execution(execution_row, profile=profile.id)
    )


def on_execution_ended(context: ApplyContext, packed_job: bytes) -> None:
    """Removes the links of the job's late replays, if the last of them has ended."""
    writer = context.writer
    for successor in predecessor_runs.linked_successors(context, packed_job):
        if writer.get(context.tables.declared, declared_keys.successors_of(packed_job) + successor) == _LATE:
            job_row = job_table.get(writer, packed_job)
            if job_row is None or not unfinished.in_flight(context, packed_job, job_row)[0]:
                overlap_links.unlink(context, packed_job, successor)
