"""Reads whether a dead letter is resolved, and which execution has taken its place. Rules and queries share this."""

from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.store import keys, rows
from raftsched.store.executions.table import ExecutionReader

_DEAD_LETTER = int(ExecutionState.DEAD_LETTER)


def is_finished(execution_row: bytes) -> bool:
    """Whether the execution is terminal. A dead letter counts only after it has been replayed or discarded."""
    status = execution_row[rows.EXECUTION_STATUS]
    return status in TERMINAL and (
        status != _DEAD_LETTER or rows.number_at(execution_row, rows.EXECUTION_REPLAYED_AS) != 0
    )


def latest_replay(executions: ExecutionReader, execution: int) -> tuple[int, bytes | None]:
    """Returns the id and the row of the execution, or of its latest replay. The row is None if it does not exist."""
    while execution_row := executions.get(keys.pack_id(execution)):
        replay = rows.number_at(execution_row, rows.EXECUTION_REPLAYED_AS)
        if replay in (0, rows.DISCARDED):
            break
        execution = replay
    return execution, execution_row
