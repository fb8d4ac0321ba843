"""Reads whether a dead letter is resolved, and what takes its place in a replay. Rules and queries share this."""

from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.store import keys, rows
from raftsched.store.environment import Reads
from raftsched.store.executions import journals
from raftsched.store.executions.table import ExecutionReader
from raftsched.v1 import execution_pb2

_DEAD_LETTER = int(ExecutionState.DEAD_LETTER)
_MAY_BE_TRIGGERED = (execution_pb2.EXECUTION_CAUSE_TRIGGER, execution_pb2.EXECUTION_CAUSE_REPLAY)


def is_finished(execution_row: bytes) -> bool:
    """Whether the execution is terminal. A dead letter counts only after it has been replayed or discarded."""
    status = execution_row[rows.EXECUTION_STATUS]
    return status in TERMINAL and (
        status != _DEAD_LETTER or rows.number_at(execution_row, rows.EXECUTION_REPLAYED_AS) != 0
    )


def keeps_payload(reader: Reads, execution: int, execution_row: bytes) -> bool:
    """Whether the replay uses a payload that is stored with the dead letter, rather than the job's current payload.

    It does so only if that payload was given in a trigger, a manual run of the job, or is that of a flow's round.
    """
    flags = execution_row[rows.EXECUTION_CAUSE]
    # An execution also gets its own payload, a copy of the old one, if the job's payload is updated after it fired. The
    # flag OLD_PAYLOAD identifies such a copy, but rows that earlier releases wrote may lack it. Those are recognised by
    # the cause instead: only a trigger, or a replay of one, can have a trigger's payload.
    if flags & (rows.OWN_PAYLOAD | rows.OLD_PAYLOAD) != rows.OWN_PAYLOAD:
        return False
    if rows.cause_of(execution_row) in _MAY_BE_TRIGGERED:
        return True
    return bool((journal := journals.of_execution(reader, execution)) and journal.round)


def latest_replay(executions: ExecutionReader, execution: int) -> tuple[int, bytes | None]:
    """Returns the id and the row of the execution, or of its latest replay. The row is None if it does not exist."""
    while execution_row := executions.get(keys.pack_id(execution)):
        replay = rows.number_at(execution_row, rows.EXECUTION_REPLAYED_AS)
        if replay in (0, rows.DISCARDED):
            break
        execution = replay
    return execution, execution_row
