"""Cancels an execution in any unfinished state: ready, in backoff, leased or running."""

from collections.abc import Sequence

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import LeaseEnded
from raftsched.state.rules.executions import completions, retries, stopping_handlers
from raftsched.state.rules.executions.transitions import RETRY, REVOKE
from raftsched.store import keys, rows
from raftsched.store.executions.batch import ExecutionBatch

_STATUS = rows.EXECUTION_STATUS


def revoke(context: ApplyContext, execution_key: bytes, execution_row: bytes, reason: int) -> None:
    """Cancels an unfinished execution without waiting for its worker.

    If the execution is leased, later reports under its token are stale. The worker is notified with `reason`, a value
    of raftsched.v1.CancelReason. The handler keeps its places until it has stopped; see stopping_handlers.py.
    """
    status = execution_row[_STATUS]
    ended_ms = None
    if status == ExecutionState.PENDING or status in RETRY:
        leave_waiting(context, execution_key, execution_row)
    else:
        _end_lease(context, execution_row[rows.EXECUTION_LEASE], {execution_key: execution_row}, reason)
        ended_ms = context.now_ms if status == ExecutionState.RUNNING else None
    end_as_revoked(context, execution_key, execution_row, ended_ms)


def revoke_all(context: ApplyContext, executions: Sequence[tuple[bytes, bytes]], reason: int) -> None:
    """Like `revoke` for each (key, row), but changes each lease block and notifies the listeners only once."""
    leases: dict[bytes, dict[bytes, bytes]] = {}
    stopped = []
    for execution_key, execution_row in sorted(executions):
        status = execution_row[_STATUS]
        if status == ExecutionState.PENDING or status in RETRY:
            leave_waiting(context, execution_key, execution_row)
        else:
            leases.setdefault(execution_row[rows.EXECUTION_LEASE], {})[execution_key] = execution_row
        ended_ms = context.now_ms if status == ExecutionState.RUNNING else None
        stopped.append((execution_key, rows.changed_execution(execution_row, ended_ms=ended_ms)))
    for lease, leased in leases.items():
        _end_lease(context, lease, leased, reason)
    end_all_as_revoked(context, stopped)


def _end_lease(context: ApplyContext, lease: bytes, leased: dict[bytes, bytes], reason: int) -> None:
    """Removes executions, given as rows by key, from their lease block, and has their handlers stopped."""
    awaited = stopping_handlers.end_leases(context, ExecutionBatch.of_rows([*leased], [*leased.values()]), reason)
    session, token = keys.unpack_pair(lease)
    context.effects.leases_ended.append(LeaseEnded(session, token, [*map(keys.unpack_id, leased)], reason, awaited))


def leave_waiting(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> None:
    """Takes an unfinished execution that is not leased out of its ready queue or the due index."""
    if execution_row[_STATUS] == ExecutionState.PENDING:
        leave_ready(context, execution_key, execution_row)
    else:
        retries.leave_backoff(context, execution_key, execution_row)


def leave_ready(context: ApplyContext, execution_key: bytes, execution_row: bytes) -> None:
    """Takes a PENDING execution out of its ready queue."""
    ready = context.ready_for(execution_row[rows.EXECUTION_SUSPICION])
    ready.remove(keys.unpack_id(execution_key), context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]))


def end_as_revoked(
    context: ApplyContext,
    execution_key: bytes,
    execution_row: bytes,
    ended_ms: int | None = None,
    *,
    error: str = "",
    is_skipped: bool = False,
) -> None:
    """Writes the execution as CANCELLED. The caller has removed it from its queue, backoff or lease block.

    `ended_ms` and `error`, if given, replace those of an earlier attempt. `is_skipped` means that the caller records
    the occurrence as skipped, so that the metrics do not also count it as cancelled.
    """
    value = _revoked(execution_row, ended_ms, error)
    context.executions.put(execution_key, value)
    completions.one_ended(context, execution_key, value, ExecutionState.CANCELLED, is_skipped=is_skipped)


def end_all_as_revoked(
    context: ApplyContext, executions: Sequence[tuple[bytes, bytes]], *, are_skipped: bool = False
) -> None:
    """Like `end_as_revoked` for each (key, row), but notifies the listeners only once."""
    if executions:
        execution_keys, values = zip(*[(key, _revoked(row)) for key, row in sorted(executions)], strict=True)
        context.executions.put_many(execution_keys, values)
        completions.ended(
            context, ExecutionBatch.of_rows(execution_keys, values), ExecutionState.CANCELLED, are_skipped=are_skipped
        )


def _revoked(execution_row: bytes, ended_ms: int | None = None, error: str = "") -> bytes:
    status = REVOKE[execution_row[_STATUS]]
    return rows.changed_execution(execution_row, status=status, ended_ms=ended_ms, changed_ms=0, error=error or None)
