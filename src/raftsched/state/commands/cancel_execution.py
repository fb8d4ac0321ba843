"""Applies CancelExecution, which cancels an execution that has not started, or asks the worker to stop one that has.

To cancel a LEASED execution, a node must ask the worker whether the handler has started. The worker may be connected
only to other nodes, so RelayCancel carries that question to them through the Raft log, and the response back.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ExecutionFinished, ExecutionNotFound, InvalidField
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import sessions
from raftsched.state.context import ApplyContext
from raftsched.state.results import CancelNeedsWorker, Done, ExecutionCancelled, LeaseEnded
from raftsched.state.rules.children import cancelling
from raftsched.state.rules.executions import at_most_once, lease_blocks
from raftsched.state.rules.executions.revoke import end_as_revoked, revoke
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.job_keys import holders
from raftsched.store import keys, rows
from raftsched.store.jobs import key_holders
from raftsched.store.records import tombstones
from raftsched.v1 import worker_pb2

_STATUS = rows.EXECUTION_STATUS
_REASON = worker_pb2.CANCEL_REASON_REQUESTED


def apply_cancel_execution(
    context: ApplyContext, command: command_pb2.CancelExecution
) -> ExecutionCancelled | CancelNeedsWorker:
    """Cancels one execution. Raises ExecutionNotFound or ExecutionFinished.

    A started execution continues until its worker reports an outcome, its run timeout expires or its lease is lost. It
    then becomes CANCELLED, unless it succeeded. Repeating the command notifies the worker again.

    For a LEASED execution the result is CancelNeedsWorker, unless the command already says whether the worker has
    started or dropped it.

    An execution with children is cancelled at once, even if it is running, together with its descendants. If it is a
    dead letter, only the descendants are cancelled.
    """
    execution_key = keys.pack_id(command.execution)
    execution_row = context.executions.get(execution_key)
    if execution_row is None:
        has_succeeded = tombstones.find(context.writer, tombstones.EXECUTION, command.execution)
        raise (ExecutionFinished if has_succeeded else ExecutionNotFound)(execution=str(command.execution))
    status = execution_row[_STATUS]
    if command.abandon:
        _abandon(context, execution_key, execution_row)
        return ExecutionCancelled(command.execution)
    if status == ExecutionState.CANCELLED:
        return ExecutionCancelled(command.execution)
    if cancelling.has_open_family(context, execution_key):
        cancelling.cancel_below_execution(context, execution_key)
        if status not in IS_TERMINAL:
            revoke(context, execution_key, execution_row, _REASON)
        return ExecutionCancelled(command.execution)
    if status in IS_TERMINAL:
        raise ExecutionFinished(execution=str(command.execution), state=ExecutionState(status).name)
    session, token = keys.unpack_pair(execution_row[rows.EXECUTION_LEASE])
    if status == ExecutionState.RUNNING or (status == ExecutionState.LEASED and token == command.begun_token):
        _ask_to_stop(context, execution_key, execution_row)
    elif status != ExecutionState.LEASED:
        revoke(context, execution_key, execution_row, _REASON)
    elif token == command.dropped_token:
        lease_blocks.remove(context, execution_row[rows.EXECUTION_LEASE], execution_key)
        end_as_revoked(context, execution_key, execution_row)
    else:
        return CancelNeedsWorker(keys.unpack_id(execution_row[rows.EXECUTION_JOB]), command.execution, token, session)
    return ExecutionCancelled(command.execution)


def apply_relay_cancel(context: ApplyContext, command: command_pb2.RelayCancel) -> Done:
    """Passes the message to the local node through `context.effects`, the entry's notifications. Writes nothing."""
    context.effects.cancels_relayed.append(command)
    return Done()


def _abandon(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> None:
    """Ends the lease or the stopping handler that an absent session has for the execution. Raises InvalidField.

    Only a run that starts at most once is cancelled. Any other is leased again, with all such runs of its worker.
    """
    row = rows.ExecutionRow.unpack(execution_row)
    execution, session = keys.unpack_id(execution_key), context.sessions.get(row.session)
    is_leased = row.status in (ExecutionState.LEASED, ExecutionState.RUNNING)
    is_held = is_leased or any(one.session == row.session for one in key_holders.handlers_of(context.writer, execution))
    if not (is_held and session and session.grace_ms):
        raise InvalidField("applies only while the cluster waits for a run's absent worker", field="abandon")
    if not at_most_once.applies_to(context, execution_row) and session.run_grace_ms:
        sessions.end_run_grace(context, row.session)
        return
    if is_leased:
        if cancelling.has_open_family(context, execution_key):
            cancelling.cancel_below_execution(context, execution_key)
        revoke(context, execution_key, execution_row, worker_pb2.CANCEL_REASON_LEASE_LOST)
    holders.end_handlers_of(context, execution, row.session)
    sessions.review_absence(context, row.session)


def _ask_to_stop(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> None:
    if not execution_row[rows.EXECUTION_CAUSE] & rows.CANCEL_REQUESTED:
        context.executions.put(
            execution_key, rows.changed_execution(execution_row, add_flags=rows.CANCEL_REQUESTED), same_state=True
        )
    session, token = keys.unpack_pair(execution_row[rows.EXECUTION_LEASE])
    context.effects.leases_ended.append(LeaseEnded(session, token, [keys.unpack_id(execution_key)], _REASON))
