"""Fails the attempts that have exceeded their run timeout. Tick (deadlines.py) finds the expired timeouts."""

from dataclasses import replace

from raftsched.model import levels
from raftsched.model.retry import RUN_TIMEOUT_CLASS
from raftsched.state.context import ApplyContext
from raftsched.state.results import LeaseEnded
from raftsched.state.rules.executions import (
    batch_failures,
    failures,
    lease_blocks,
)
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.v1 import worker_pb2

# The delay before a run timeout is checked again, if it was deferred because the worker has been silent.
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
    if block is None or value is None:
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
    if not over:
        return
    is_silent = context.level >= levels.SILENT_WORKER_TIMEOUTS and context.sessions[session].renewed_ms < time_ms
    if is_silent and any(failures.may_end_by_timeout(context, execution_row) for _, execution_row in over):
        # The worker has sent no heartbeat since the timeout expired, and the timeout would rule out a retry. Another
        # job may have crashed the worker, so the decision is deferred. If a heartbeat arrives, the attempt really ran
        # too long. If the session expires, the executions only lose their lease.
        _defer_timeout(context, session, token, value)
        return
    lease_blocks.remove(context, lease, b"".join([execution_key for execution_key, _ in over]))
    error = f"run timeout of {timeout_ms} ms exceeded"
    failure = failures.Failure(0, time_ms, error, classes=(RUN_TIMEOUT_CLASS,))
    if context.level >= levels.EXECUTION_BLOCKS:
        ended = ExecutionBatch.of_rows(*zip(*sorted(over), strict=True)).changed(ended_ms=time_ms)
        batch_failures.fail(context, ended, [error.encode()] * len(over), [failure] * len(over))
        # Few rows are written for a whole lease block, but each execution counts against the command's budget.
        context.writer.written_rows += len(over)
    else:
        for execution_key, execution_row in over:
            started_ms = rows.ExecutionRow.unpack(execution_row).started_ms
            failures.fail(context, execution_key, execution_row, replace(failure, started_ms=started_ms))
    executions = [keys.unpack_id(execution_key) for execution_key, _ in over]
    context.effects.leases_ended.append(LeaseEnded(session, token, executions, worker_pb2.CANCEL_REASON_RUN_TIMEOUT))


def _defer_timeout(context: ApplyContext, session: int, token: int, timeout: bytes) -> None:
    """Defers a run timeout by RECHECK_MS, or a little more if another timeout of the lease block has that time."""
    again_ms, table = context.now_ms + RECHECK_MS - report_grace_ms(context), context.tables.deadlines
    while context.writer.get(table, key := keys.deadline(keys.RUN_TIMEOUT, again_ms, session, token)) is not None:
        again_ms += 1
    context.writer.put(table, key, timeout)


def report_grace_ms(context: ApplyContext) -> int:
    return REPORT_GRACE_MS if context.level >= levels.REPORT_GRACE else 0
