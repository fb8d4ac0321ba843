"""Finds the time that the API shows as an execution's end."""

from raftsched.model.transitions import ExecutionState
from raftsched.store import rows
from raftsched.store.environment import View
from raftsched.store.executions import shared_attempts
from raftsched.v1.execution_pb2 import ATTEMPT_OUTCOME_SNOOZED


def end_ms_of(view: View, execution: int, row: rows.ExecutionRow) -> int:
    """Returns the end of the newest attempt, or 0 if the execution was cancelled during a wait or a snooze.

    The time of such a cancel is not stored. The row keeps the time at which the wait began, perhaps days earlier.
    """
    if row.status != ExecutionState.CANCELLED or not row.ended_ms:
        return row.ended_ms
    newest = next(iter(shared_attempts.newest_first(view, execution)), None)
    return 0 if newest and (newest.token, newest.outcome) == (row.token, ATTEMPT_OUTCOME_SNOOZED) else row.ended_ms
