"""Fails the attempts that have exceeded their run timeout. Tick (deadlines.py) finds the expired timeouts.

A timeout needs proof that the handler ran (`_proven`). A lease that never began is therefore only lost, which costs no
attempt (rules/executions/failures.py).
"""

import numpy as np

from raftsched.model.retry import RUN_TIMEOUT_CLASS
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import LeaseEnded
from raftsched.state.rules.executions import batch_failures, failures, lease_blocks, stopping_handlers
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.v1 import worker_pb2

# The delay before a run timeout is checked again, if it was deferred for lack of proof.
RECHECK_MS = 500
# Workers enforce run timeouts themselves, and the cluster does so only if no report has come this long afterwards. The
# delay covers an outcome from just before the timeout that the worker and its node are still batching.
REPORT_GRACE_MS = 500


def expire(context: ApplyContext, key: bytes) -> None:
    """Fails those executions of a lease block that are unfinished and have the run timeout that has just expired."""
    _, _, session, token = keys.unpack_deadline(key)
    value = context.writer.get(context.tables.deadlines, key)
    context.writer.delete(context.tables.deadlines, key)
    lease = keys.lease(session, token)
    block = lease_blocks.find(context, lease)
    # The timeouts of an absent session wait for its return; see `restart`.
    if block is None or value is None or context.sessions[session].grace_ms:
        return
    timeout_ms = keys.unpack_id(value)
    time_ms = block.leased_ms + timeout_ms
    execution_keys = id_columns.split_ids(block.executions)
    execution_rows = context.executions.get_all(execution_keys)
    over = [
        (execution_key, execution_row)
        for execution_key, execution_row in zip(execution_keys, execution_rows, strict=True)
        if context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).run_timeout_ms == timeout_ms
    ]
    proven = _proven(context, context.sessions[session], over, timeout_ms, time_ms)
    if len(proven) < len(over):
        _put_timer(context, context.now_ms + RECHECK_MS - REPORT_GRACE_MS, session, token, value)
    if not (over := proven):
        return
    reason = worker_pb2.CANCEL_REASON_RUN_TIMEOUT
    awaited = stopping_handlers.end_leases(context, ExecutionBatch.of_rows(*zip(*over, strict=True)), reason)
    error = f"run timeout of {timeout_ms} ms exceeded"
    failure = failures.Failure(0, time_ms, error, classes=(RUN_TIMEOUT_CLASS,))
    ended = ExecutionBatch.of_rows(*zip(*sorted(over), strict=True))
    ended = ended.changed(ended_ms=np.maximum(ended["started_ms"] + timeout_ms, time_ms))
    batch_failures.fail(context, ended, [error.encode()] * len(over), [failure] * len(over))
    # Few rows are written for a whole lease block, but each execution counts against the command's budget.
    context.writer.written_rows += len(over)
    executions = [keys.unpack_id(execution_key) for execution_key, _ in over]
    context.effects.leases_ended.append(LeaseEnded(session, token, executions, reason, awaited))


def _proven(
    context: ApplyContext, session: rows.SessionRow, over: list[tuple[bytes, bytes]], timeout_ms: int, time_ms: int
) -> list[tuple[bytes, bytes]]:
    """Returns those executions, as (key, row), that a heartbeat shows to have run too long.

    The others may never have arrived, or their worker may have died in time. They then only lose their lease.
    """
    is_silent = session.renewed_ms < time_ms
    proven = (
        [] if is_silent else [one for one in over if _began_by_ms(session, one[1]) + timeout_ms <= session.renewed_ms]
    )
    # Reading the others counts against the command's budget.
    context.writer.written_rows += len(over) - len(proven)
    return proven


def _began_by_ms(session: rows.SessionRow, execution_row: bytes) -> int:
    """Returns the time from which the cluster counts the attempt's run timeout.

    Without a Started report, that is one TTL after the lease. Heartbeats revoke a lease that has not arrived by then.
    """
    row = rows.ExecutionRow.unpack(execution_row)
    if row.status == ExecutionState.RUNNING:
        return max(row.leased_ms, row.started_ms)
    return row.leased_ms + session.ttl_ms


def restart(context: ApplyContext, session: int, token: int, block: rows.LeaseRow, not_before_ms: int) -> None:
    """Moves those run timeouts of a lease block that come before `not_before_ms` to that time, also expired ones."""
    for timeout_ms in block.run_timeouts_ms:
        if (time_ms := block.leased_ms + timeout_ms) < not_before_ms:
            context.writer.delete(context.tables.deadlines, keys.deadline(keys.RUN_TIMEOUT, time_ms, session, token))
            _put_timer(context, not_before_ms, session, token, keys.pack_id(timeout_ms))


def _put_timer(context: ApplyContext, again_ms: int, session: int, token: int, timeout: bytes) -> None:
    """Defers a run timeout until `again_ms`, or a little more if another timeout of the lease block has that time."""
    table = context.tables.deadlines
    while context.writer.get(table, key := keys.deadline(keys.RUN_TIMEOUT, again_ms, session, token)) is not None:
        again_ms += 1
    context.writer.put(table, key, timeout)
