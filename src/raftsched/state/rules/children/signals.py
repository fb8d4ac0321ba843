"""Stores signals: named values that an execution can wait for.

A one-off's signals belong to its job, so they can arrive before it fires. Each execution of a recurring job has its
own, in its family. Either way, a replay sees them too.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import ExecutionNotFound, InvalidField, JobNotFound, JobStateForbids, SignalConflict
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import Signalled
from raftsched.state.rules.children import parents
from raftsched.store import keys, rows
from raftsched.store.executions import families, trees
from raftsched.store.executions.replays import latest_replay
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import is_recurring

_ENCODING_MAX = 0xFF


def check_name(name: str) -> None:
    if not 1 <= len(name) <= limits.SIGNAL_NAME_MAX_LENGTH:
        raise InvalidField(f"must be 1–{limits.SIGNAL_NAME_MAX_LENGTH} characters", field="signal")


def apply_signal_job(context: ApplyContext, command: command_pb2.SignalJob) -> Signalled:
    """Stores a signal. Raises InvalidField, JobNotFound, ExecutionNotFound, SignalConflict or JobStateForbids."""
    writer, table = context.writer, context.tables.families
    value = _stored_value(command)
    execution, execution_row = latest_replay(context.executions, command.execution) if command.execution else (0, None)
    if execution and execution_row is None:
        raise ExecutionNotFound(field="execution_id", execution_id=str(execution))
    job = keys.unpack_id(execution_row[rows.EXECUTION_JOB]) if execution_row else command.job
    if (job_row := job_table.get(writer, keys.pack_id(job))) is None:
        raise JobNotFound(job=str(job))
    family = None
    if is_recurring(writer, keys.pack_id(job), job_row):
        if execution_row is None:
            raise InvalidField("is required for a recurring job: signal one of its executions", field="execution_id")
        family = parents.family_for(context, execution, execution_row)
    owner = family.id if family else 0
    if known := families.signal_of(writer, job, owner, command.signal):
        if known != value:
            raise SignalConflict(field="signal", signal=command.signal)
        return Signalled(job, existed=True)
    if not _can_run(context, job_row, execution):
        raise JobStateForbids(f"The {'execution' if execution else 'job'} has ended, so it takes no more signals.")
    prefix = families.key_of(families.SIGNAL, job, owner)
    signal_key = prefix + families.hashed(command.signal)
    if sum(len(key) == len(signal_key) for key in families.scan_keys(writer, prefix)) >= (limit := limits.SIGNALS_MAX):
        raise InvalidField(f"a job takes at most {limit} signals", field="signal", limit=str(limit))

    if family:
        parents.keep(context, family)
    writer.put(table, signal_key, value)
    if context.level >= levels.JOURNALS:
        writer.put(table, signal_key + families.ARRIVAL, keys.pack_id(context.token))
    waits = families.wait_key(family) if family else families.key_of(families.WAIT, job)
    for key in list(families.scan_keys(writer, waits)):
        families.recheck_later(writer, keys.unpack_id(key[-keys.ID_BYTES :]))
    return Signalled(job, existed=False)


def _stored_value(command: command_pb2.SignalJob) -> bytes:
    check_name(command.signal)
    if len(command.value) > (limit := limits.SIGNAL_MAX_BYTES):
        raise InvalidField(f"is larger than {limit:,} bytes", field="value", limit=str(limit))
    if command.encoding > _ENCODING_MAX:
        raise InvalidField("is not a valid encoding", field="encoding")
    return bytes((command.encoding,)) + command.value


def _can_run(context: ApplyContext, job_row: bytes, execution: int) -> bool:
    """Whether the execution, or else the one-off job, is unfinished or can be replayed."""
    if job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        return False
    if not execution and job_row[rows.JOB_STATE] != rows.JOB_FIRED:
        return True
    execution = execution or rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
    row = rows.ExecutionRow.unpack(context.executions.get_all([keys.pack_id(execution)])[0])
    if row.status == ExecutionState.DEAD_LETTER:
        return not row.replayed_as and not trees.refuses_replay(context.writer, context.executions, row.job, execution)
    return row.status not in TERMINAL
