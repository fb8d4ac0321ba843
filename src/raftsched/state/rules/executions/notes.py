"""Stores what a running handler reports: the output (log text) of each attempt, and the execution's latest progress."""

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
    """Stores the output of the attempt with this fencing token, if it is the current or a recorded earlier attempt.

    Earlier attempts are accepted because of run timeouts: if the cluster ends such an attempt first, the worker sends
    the output only when it has learned of that.
    """
    if rows.number_at(execution_row, rows.EXECUTION_TOKEN) != token:
        recorded = shared_attempts.newest_first(context.writer, keys.unpack_id(execution_key))
        if all(attempt.token != token for attempt in recorded):
            return
    context.writer.put(context.tables.outputs, keys.attempt(execution_key, token), output.encode())
    # An execution keeps the records of MAX_ATTEMPTS unsuccessful attempts. One more output is kept, for the successful
    # attempt.
    drop_oldest(context, context.tables.outputs, execution_key, keep=MAX_ATTEMPTS + 1)


def keep_progress(
    context: ApplyContext, execution_key: bytes, execution_row: bytes, token: int, report: worker_pb2.ProgressReport
) -> None:
    """Stores a progress report if it is the newest under the execution's current lease.

    Reports under an old token are ignored, so a superseded attempt cannot overwrite the checkpoint of a later attempt.
    """
    if rows.number_at(execution_row, rows.EXECUTION_TOKEN) != token or execution_row[rows.EXECUTION_STATUS] not in FAIL:
        return
    stored = context.writer.get(context.tables.progress, execution_key)
    known = ProgressRow.unpack(stored) if stored is not None else None
    if known is not None and known.token == token and 0 < report.sequence <= known.sequence:
        return
    attempt = rows.number_at(execution_row, rows.EXECUTION_ATTEMPT)
    row = ProgressRow(token, report.sequence, attempt, context.now_ms, report.total, report.message, report.value)
    context.writer.put(context.tables.progress, execution_key, row.pack())


def copy_progress(context: ApplyContext, dead_letter_key: bytes, replay_key: bytes) -> None:
    """Gives a replay the last progress of its dead letter. The copy has attempt 0, since the replay has had none."""
    if (stored := context.writer.get(context.tables.progress, dead_letter_key)) is not None:
        row = ProgressRow.unpack(stored)._replace(token=0, sequence=0, attempt=0)
        context.writer.put(context.tables.progress, replay_key, row.pack())


def progress_of(context: ApplyContext, executions: Sequence[int]) -> dict[int, ProgressRow]:
    """Returns the stored progress by execution id.

    Costs only one seek if no progress is stored within the range of these ids, which is usual for a first lease.
    """
    table = context.tables.progress
    if not context.writer.has_rows(table):
        return {}
    cursor = context.writer.cursor(table)
    if not cursor.set_range(keys.pack_id(min(executions))) or keys.unpack_id(cursor.key()) > max(executions):
        return {}
    found = context.writer.get_many(table, map(keys.pack_id, executions))
    return {keys.unpack_id(execution_key): ProgressRow.unpack(row) for execution_key, row in found}
