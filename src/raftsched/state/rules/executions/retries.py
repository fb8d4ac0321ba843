"""Puts executions back into the ready queue once their backoff or snooze is over."""

from collections.abc import Sequence

import numpy as np

from raftsched.model.errors import ImpossibleState
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions import borrowing
from raftsched.state.rules.executions.readiness import make_ready
from raftsched.state.rules.executions.transitions import RETRY, is_in
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints

_NO_TIME = keys.pack_id(0)


def leave_backoff(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> None:
    """Removes a FAILED or SNOOZED execution from the due index before its backoff has ended."""
    execution, decoded = keys.unpack_id(execution_key), rows.ExecutionRow.unpack(execution_row)
    if not context.due.remove(keys.due(decoded.job, decoded.changed_ms, execution)):
        raise ImpossibleState(f"execution {execution} waits for its next attempt but has no due row")


def make_retries_ready(context: ApplyContext, executions: Sequence[int] | Ints) -> None:
    """Returns one or more executions to the ready queue, because their backoff has ended."""
    waiting = context.executions.read(np.sort(arrays.ints(executions)))
    if np.count_nonzero(is_in(waiting, RETRY)) < len(waiting):
        raise ImpossibleState("an execution waits for its backoff though it has not failed")
    # Clear the time of the retry. It is the first field of the *tail*, the optional end of an execution's row.
    # A tail implies an earlier attempt, so an execution that was only deferred by its job key loses its tail.
    attempted = waiting.where(waiting["token"] != 0)
    tails = {execution: _NO_TIME + tail[keys.ID_BYTES :] for execution, tail in attempted.tails.items()}
    pending = waiting.changed(status=ExecutionState.PENDING, tails=tails)
    context.executions.write(pending)
    make_ready(context, pending)
    borrowing.watch(context, pending.ids.tolist())
