"""Ends an execution as CANCELLED wherever it is: it leaves its queue or its backoff, or its worker loses the lease."""

from raftsched.model.errors import ImpossibleState
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import Context
from raftsched.state.results import LeaseEnded
from raftsched.state.rules import due, endings, lease_blocks
from raftsched.state.rules.lifecycle import RETRY, REVOKE
from raftsched.store import keys, rows

_STATUS = rows.EXECUTION_STATUS


def revoke(context: Context, execution: bytes, row: bytes, reason: int) -> None:
    """Cancels an execution that is not finished, by force.

    Nothing that its worker says under the old token counts any more; it is told so with `reason`, a value of
    raftsched.v1.CancelReason.
    """
    status = row[_STATUS]
    number = keys.unpack_id(execution)
    ended_ms = None
    if status == ExecutionState.PENDING:
        context.ready.remove(context.catalog.profile(row[rows.EXECUTION_PROFILE]).lane, number)
    elif status in RETRY:
        decoded = rows.ExecutionRow.unpack(row)
        if not due.remove(context, keys.due(decoded.job, decoded.changed_ms, number)):
            raise ImpossibleState(f"execution {number} waits for its next attempt but has no due row")
    else:
        lease_blocks.remove(context, row[rows.EXECUTION_LEASE], execution)
        session, token = keys.unpack_pair(row[rows.EXECUTION_LEASE])
        context.effects.leases_ended.append(LeaseEnded(session, token, [number], reason))
        ended_ms = context.now_ms if status == ExecutionState.RUNNING else None
    end_as_revoked(context, execution, row, ended_ms)


def end_as_revoked(
    context: Context, execution: bytes, row: bytes, ended_ms: int | None = None, *, error: str = ""
) -> None:
    """Writes an execution that waits nowhere any more as CANCELLED.

    `ended_ms` and `error`, if given, replace those of an earlier attempt.
    """
    status = REVOKE[row[_STATUS]]
    value = rows.changed_execution(row, status=status, ended_ms=ended_ms, changed_ms=0, error=error or None)
    context.executions.put(execution, value)
    endings.one_ended(context, execution, value, ExecutionState.CANCELLED)
