"""Puts executions back into the ready queue once their backoff or snooze is over.

Under an overlap policy, a retry also waits for the stopping handler of its earlier attempt. It keeps its state
meanwhile, and is due at NEVER_MS until that handler has stopped.
"""

from collections.abc import Sequence

import numpy as np

from raftsched.model.errors import ImpossibleState
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions import borrowing, completions, current_handler
from raftsched.state.rules.executions.readiness import make_ready
from raftsched.state.rules.executions.transitions import DEFER, RETRY, is_in
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.families import NEVER_MS
from raftsched.store.jobs import key_holders

_NO_TIME = keys.pack_id(0)


def defer(context: ApplyContext, execution_key: bytes, execution_row: bytes, until_ms: int) -> None:
    """Defers an execution that is neither in the ready queue nor in the due index."""
    status = DEFER.get(execution_row[rows.EXECUTION_STATUS])
    deferred = rows.changed_execution(execution_row, status=status, changed_ms=until_ms)
    context.executions.put(execution_key, deferred, same_state=status is None)
    job = rows.number_at(execution_row, rows.EXECUTION_JOB)
    context.due.put(keys.due(job, until_ms, keys.unpack_id(execution_key)), rows.DUE_RETRY)


def leave_backoff(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> None:
    """Removes a FAILED or SNOOZED execution from the due index before its backoff has ended."""
    execution, decoded = keys.unpack_id(execution_key), rows.ExecutionRow.unpack(execution_row)
    if not context.due.remove(keys.due(decoded.job, decoded.changed_ms, execution)):
        raise ImpossibleState(f"execution {execution} waits for its next attempt but has no due row")


def make_retries_ready(context: ApplyContext, executions: Sequence[int] | Ints) -> None:
    """Returns one or more executions to the ready queue, because their backoff has ended.

    Those that were handed over (failures.py) are cancelled instead.
    """
    waiting = context.executions.read(np.sort(arrays.ints(executions)))
    if np.count_nonzero(is_in(waiting, RETRY)) < len(waiting):
        raise ImpossibleState("an execution waits for its backoff though it has not failed")
    if context.deferring and not (waiting := _without_stopping(context, waiting)):
        return
    # Clear the time of the retry. It is the first field of the *tail*, the optional end of an execution's row.
    # A tail implies an earlier attempt, so an execution that was only deferred loses its tail.
    attempted = waiting.where(waiting["token"] != 0)
    tails = {execution: _NO_TIME + tail[keys.ID_BYTES :] for execution, tail in attempted.tails.items()}
    pending = waiting.changed(status=ExecutionState.PENDING, tails=tails)
    is_handed_over = pending.causes & rows.HANDED_OVER != 0
    if ready := pending.where(~is_handed_over):
        context.executions.write(ready)
        make_ready(context, ready)
        borrowing.watch(context, ready.ids.tolist())
        current_handler.on_ready_again(context, ready)
    if len(ready) < len(pending):
        context.executions.write(ended := pending.where(is_handed_over).changed(status=ExecutionState.CANCELLED))
        completions.ended(context, ended, ExecutionState.CANCELLED)


def _without_stopping(context: ApplyContext, waiting: ExecutionBatch) -> ExecutionBatch:
    """Defers the executions whose last attempt is still stopping, and returns the others."""
    deferred = []
    for at, packed_job in enumerate(waiting.packed_jobs()):
        if packed_job in context.deferring:
            execution_key, execution_row = keys.pack_id(waiting.ids.item(at)), waiting.row(at)
            if key_holders.jobs_of(context.writer, execution_key + execution_row[rows.EXECUTION_TOKEN]):
                defer(context, execution_key, execution_row, NEVER_MS)
                deferred.append(at)
    return waiting.take(np.delete(np.arange(len(waiting)), deferred)) if deferred else waiting


def on_handler_stopped(context: ApplyContext, handler: key_holders.StoppingHandler) -> None:
    """Makes the retry due that has waited for this handler, if there is one."""
    execution_row = context.executions.get(execution_key := keys.pack_id(handler.execution))
    if execution_row is not None:
        row = rows.ExecutionRow.unpack(execution_row)
        if row.status in RETRY and (row.token, row.changed_ms) == (handler.token, NEVER_MS):
            leave_backoff(context, execution_key, execution_row)
            defer(context, execution_key, execution_row, context.now_ms)
