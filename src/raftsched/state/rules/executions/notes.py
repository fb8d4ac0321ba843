"""The output of each attempt, and the last progress of each execution."""

from collections.abc import Sequence

from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions.attempts import drop_oldest
from raftsched.state.rules.executions.transitions import FAIL
from raftsched.store import keys, rows
from raftsched.store.executions import shared_attempts
from raftsched.store.executions.attempt_rows import MAX_ATTEMPTS
from raftsched.store.executions.note_rows import ProgressRow
from raftsched.v1 import worker_pb2


def keep_output(context: ApplyContext, execution_key: bytes, execution_row: bytes, token: int, output: str) -> None:
    """Takes the output of any attempt that the execution shows: a worker hears of a timeout only after it."""
    if rows.number_at(execution_row, rows.EXECUTION_TOKEN) != token:
        recorded = shared_attempts.newest_first(context.writer, keys.unpack_id(execution_key))
        if all(attempt.token != token for attempt in recorded):
            return
    context.writer.put(context.tables.outputs, keys.attempt(execution_key, token), output.encode())
    # A success shows beside the recorded attempts.
    drop_oldest(context, context.tables.outputs, execution_key, keep=MAX_ATTEMPTS + 1)


def keep_progress(
    context: ApplyContext, execution_key: bytes, execution_row: bytes, token: int, report: worker_pb2.ProgressReport
) -> None:
    """Takes progress only under the valid lease, so a run that was overtaken cannot mislead its successor."""
    if rows.number_at(execution_row, rows.EXECUTION_TOKEN) != token or execution_row[rows.EXECUTION_STATUS] not in FAIL:
        return
    stored = context.writer.get(context.tables.progress, execution_key)
    known = ProgressRow.unpack(stored) if stored is not None else None
    if known is not None and known.token == token and 0 < report.sequence <= known.sequence:
        return
    attempt = rows.number_at(execution_row, rows.EXECUTION_ATTEMPT)
    row = ProgressRow(token, report.sequence, attempt, context.now_ms, report.total, report.message, report.value)
    context.writer.put(context.tables.progress, execution_key, row.pack())


def progress_of(context: ApplyContext, executions: Sequence[int]) -> dict[int, ProgressRow]:
    """The progress of the executions that have any. A block of new executions costs one seek."""
    table = context.tables.progress
    if not context.writer.has_rows(table):
        return {}
    cursor = context.writer.cursor(table)
    if not cursor.set_range(keys.pack_id(min(executions))) or keys.unpack_id(cursor.key()) > max(executions):
        return {}
    found = context.writer.get_many(table, map(keys.pack_id, executions))
    return {keys.unpack_id(execution_key): ProgressRow.unpack(row) for execution_key, row in found}
