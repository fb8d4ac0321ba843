"""Stores the latest progress that an execution's handler has reported."""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions.transitions import FAIL
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions.note_rows import ProgressRow
from raftsched.v1 import worker_pb2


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


def progress_of(context: ApplyContext, executions: Ints) -> dict[int, ProgressRow]:
    """Returns the stored progress by execution id.

    Costs only one seek if no progress is stored within the range of these ids, which is usual for a first lease.
    """
    table = context.tables.progress
    if not (executions.size and context.writer.has_rows(table)):
        return {}
    cursor, first, last = context.writer.cursor(table), arrays.smallest(executions), arrays.largest(executions)
    if not cursor.set_range(keys.pack_id(first)) or keys.unpack_id(cursor.key()) > last:
        return {}
    found = context.writer.get_many(table, arrays.as_keys(executions))
    return {keys.unpack_id(execution_key): ProgressRow.unpack(row) for execution_key, row in found}
