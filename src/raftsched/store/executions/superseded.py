"""Reads whether a dead letter is *superseded*: its replay could repeat or undo later work, so bulk replays skip it."""

from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.store import keys, rows
from raftsched.store.environment import Reads
from raftsched.store.executions import families, journals, trees
from raftsched.store.executions.replays import is_finished, keeps_payload
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table, sent_names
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
    if again := _sent_again_as(reads, executions, job, execution):
        return f"job {again} was sent with the same name, task and arguments, so a replay could do the work twice"
    return ""


def _sent_again_as(reads: Reads, executions: ExecutionReader, job: int, execution: int) -> int:
    """Returns the job that repeats the ended root of this job's tree under its name, or 0."""
    while family := families.parent_of(reads, job):
        job, execution = family.job, family.execution
    lost = sent_names.lost_by(reads, root := keys.pack_id(job))
    if lost is None or lost.holder is None or not sent_names.are_same_call(reads, root, lost.holder):
        return 0
    if _has_payload_of_trigger(reads, executions, execution):
        return 0
    last = executions.get(job_table.get_existing(reads, root)[rows.JOB_LAST_EXECUTION])
    has_ended = last is None or last[rows.EXECUTION_STATUS] in TERMINAL
    return keys.unpack_id(lost.holder) if has_ended and not _is_given_up(reads, executions, lost.holder) else 0


def _has_payload_of_trigger(reads: Reads, executions: ExecutionReader, execution: int) -> bool:
    """A later round of a flow has its own payload too, but it continues the call that was sent."""
    execution_row, journal = executions.get(keys.pack_id(execution)), journals.of_execution(reads, execution)
    return bool(execution_row and keeps_payload(reads, execution, execution_row)) and not (journal and journal.round)


def _is_given_up(reads: Reads, executions: ExecutionReader, packed_job: bytes) -> bool:
    """Whether the one-off job has ended without success, and is no unresolved dead letter."""
    job_row = job_table.get_existing(reads, packed_job)
    if job_row[rows.JOB_STATE] != rows.JOB_FIRED:
        return job_row[rows.JOB_STATE] in (rows.JOB_CANCELLED, rows.JOB_COMPLETED, rows.JOB_UPSTREAM_FAILED)
    last = executions.get(job_row[rows.JOB_LAST_EXECUTION])
    return last is not None and is_finished(last) and last[rows.EXECUTION_STATUS] != ExecutionState.SUCCEEDED
