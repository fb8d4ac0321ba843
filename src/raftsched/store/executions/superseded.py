"""Reads whether a dead letter is *superseded*: its replay could repeat or undo later work, so bulk replays skip it."""

from raftsched.model import levels
from raftsched.model.transitions import ExecutionState
from raftsched.store import keys, rows
from raftsched.store.environment import Reads, level_of
from raftsched.store.executions import families, trees
from raftsched.store.executions.replays import is_finished
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table, names, retirement_flags, schedule_records
from raftsched.store.jobs.replayable_keys import outdated_by

HANDLED = "its parent has handled this failure and gone on, so a replay could do the work twice"
BEING_HANDLED = "its parent is running and may be handling this failure, so a replay could do the work twice"


def reason(reads: Reads, executions: ExecutionReader, execution: int, execution_row: bytes, namespace: str) -> str:
    """Returns why the execution is superseded; empty if it is not, or if it is no unresolved dead letter."""
    if execution_row[rows.EXECUTION_STATUS] != ExecutionState.DEAD_LETTER or is_finished(execution_row):
        return ""
    job = rows.number_at(execution_row, rows.EXECUTION_JOB)
    is_flagged = reads.get(reads.tables.families, families.key_of(families.SUPERSEDED, execution)) is not None
    if is_flagged or trees.parent_refuses_replay(reads, executions, job, in_bulk=True):
        return HANDLED
    if trees.is_being_handled(reads, executions, job):
        return BEING_HANDLED
    if newer := outdated_by(reads, job):
        return f"job {newer} is a newer job with the same job key, so a replay could overwrite newer work"
    if newer := _taker_of_name(reads, keys.pack_id(job), namespace):
        return f"job {newer} has taken its job's name since, so a replay could do the work twice"
    return ""


def _taker_of_name(reads: Reads, packed_job: bytes, namespace: str) -> int:
    """Returns the job that was sent under the name of this one-off after its end, or 0.

    A deployment's jobs and named schedules pass their names on to successors, which do other work.
    """
    job_row = job_table.get(reads, packed_job)
    if job_row is None or job_row[rows.JOB_STATE] != rows.JOB_FIRED or not (name := rows.job_name(job_row)):
        return 0
    current = names.current_job(reads, namespace, name)
    if current is None or current == packed_job or level_of(reads) < levels.RETAKEN_NAMES:
        return 0
    has_successors = retirement_flags.is_retired(reads, packed_job) or schedule_records.get(reads, packed_job)
    return 0 if has_successors else keys.unpack_id(current)
