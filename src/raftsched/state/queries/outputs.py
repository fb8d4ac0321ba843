"""Lists an execution's attempts with what is stored of their output, for the API call GetOutput."""

from typing import NamedTuple

from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.queries.executions import attempts_of, get_execution
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.executions import output_rows
from raftsched.store.executions.attempt_rows import AttemptRow
from raftsched.store.records import tombstones
from raftsched.v1.execution_pb2 import ATTEMPT_OUTCOME_FAILED, ATTEMPT_OUTCOME_SUCCEEDED, ATTEMPT_OUTCOME_UNSPECIFIED

# The newest attempt has no record if the cluster has stopped it, for example to replace it, or while its handler has
# returned and the execution waits for its children.
_UNRECORDED_OUTCOME: dict[int, int] = {
    ExecutionState.CANCELLED: ATTEMPT_OUTCOME_FAILED,
    ExecutionState.SNOOZED: ATTEMPT_OUTCOME_SUCCEEDED,
}


class AttemptOutput(NamedTuple):
    number: int
    token: int
    # 0 unless this attempt has had the execution's newest lease.
    session: int
    is_running: bool
    has_succeeded: bool
    # 0 if it is unknown.
    ended_ms: int
    stored: output_rows.Layout | None


class ExecutionOutput(NamedTuple):
    # Oldest first, and so in order of token.
    attempts: list[AttemptOutput]
    is_finished: bool
    applied_index: int


def get_outputs(view: View, execution: int) -> ExecutionOutput:
    """Raises ExecutionNotFound."""
    if (record := get_execution(view, execution)) is None:
        raise tombstones.execution_not_found(view, execution, "execution_id")
    row, attempts = record.row, attempts_of(view, record)
    outcome = _UNRECORDED_OUTCOME.get(row.status)
    if outcome and row.token and all(one.token != row.token for one in attempts):
        attempts.append(AttemptRow(row.attempt, outcome, 0, 0, row.ended_ms, "", "", "", row.token))
    by_token = {
        one.token: AttemptOutput(
            one.number,
            one.token,
            row.session if one.token == row.token else 0,
            one.outcome == ATTEMPT_OUTCOME_UNSPECIFIED,
            one.outcome == ATTEMPT_OUTCOME_SUCCEEDED,
            one.ended_ms,
            output_rows.layout_of(view, keys.attempt(keys.pack_id(execution), one.token)),
        )
        for one in attempts
    }
    return ExecutionOutput([*by_token.values()], row.status in TERMINAL, view.state().applied_index)
