"""Reads whether a dead letter is *superseded*: its replay could repeat or undo later work, so bulk replays skip it."""

from raftsched.model.transitions import ExecutionState
from raftsched.store import rows
from raftsched.store.environment import Reads
from raftsched.store.executions import families, trees
from raftsched.store.executions.replays import is_finished
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs.replayable_keys import outdated_by

HANDLED = "its parent has handled this failure and gone on, so a replay could do the work twice"
BEING_HANDLED = "its parent is running and may be handling this failure, so a replay could do the work twice"


def reason(reads: Reads, executions: ExecutionReader, execution: int, execution_row: bytes) -> str:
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
    return ""
