"""Stores the output (log text) of attempts: checkpoints while they run, and both ends once they have ended.

A note without a kind is stored as a plain row (store/executions/output_rows.py).
"""

from collections.abc import Sequence

from raftsched.model.limits import EXECUTION_OUTPUT_MAX_BYTES
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions.attempts import drop_oldest
from raftsched.state.rules.executions.transitions import FAIL
from raftsched.store import keys, rows
from raftsched.store.cursors import ids_with_rows
from raftsched.store.executions import families, output_rows, shared_attempts, shared_results
from raftsched.store.executions.attempt_rows import MAX_ATTEMPTS
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.v1.worker_pb2 import OUTPUT_KIND_CHECKPOINT, OUTPUT_KIND_DISCARD, OUTPUT_KIND_FINAL, Note


def keep(context: ApplyContext, execution_key: bytes, execution_row: bytes, note: Note) -> None:
    """Applies the output of a note, if it is about the current or a recorded earlier attempt.

    Earlier attempts are accepted because of run timeouts: if the cluster ends such an attempt first, the worker sends
    the output only when it has learned of that.
    """
    key = keys.attempt(execution_key, note.token)
    if note.output_kind == OUTPUT_KIND_DISCARD:
        _drop_checkpoint(context, key)
        return
    if not (note.output or note.output_head):
        return
    is_current = rows.number_at(execution_row, rows.EXECUTION_TOKEN) == note.token
    if note.output_kind == OUTPUT_KIND_CHECKPOINT and not (is_current and execution_row[rows.EXECUTION_STATUS] in FAIL):
        return
    if not is_current:
        recorded = shared_attempts.newest_first(context.writer, keys.unpack_id(execution_key))
        if all(attempt.token != note.token for attempt in recorded):
            return
    if (row := _newer_row(context, key, note)) is None:
        return
    context.writer.put(context.tables.outputs, key, row)
    # An execution keeps the records of MAX_ATTEMPTS unsuccessful attempts. One more output is kept, for the successful
    # attempt.
    drop_oldest(context, context.tables.outputs, execution_key, keep=MAX_ATTEMPTS + 1)
    if output_rows.excess_bytes(len(row)):
        trim(context, execution_key, keep_bytes=EXECUTION_OUTPUT_MAX_BYTES)


def _newer_row(context: ApplyContext, key: bytes, note: Note) -> bytes | None:
    """Returns the note as a row, or None if the stored row says more. Notes may arrive late and in any order."""
    head, tail = note.output_head.encode(), note.output.encode()
    if note.output_kind not in (OUTPUT_KIND_FINAL, OUTPUT_KIND_CHECKPOINT):
        return tail
    is_checkpoint, size = note.output_kind == OUTPUT_KIND_CHECKPOINT, len(head) + note.omitted_bytes + len(tail)
    stored = output_rows.layout_of(context.writer, key)
    if stored is not None and (not stored.is_checkpoint, stored.size) >= (not is_checkpoint, size):
        return None
    return output_rows.pack(head, note.omitted_bytes, tail, is_checkpoint=is_checkpoint)


def trim(context: ApplyContext, execution_key: bytes, *, keep_bytes: int) -> None:
    """Cuts the output of the execution's attempts to its tail, except for the newest ones that fit `keep_bytes`."""
    for key, row_bytes in reversed([*output_rows.sizes(context.writer, execution_key)]):
        excess_bytes = output_rows.excess_bytes(row_bytes)
        keep_bytes -= excess_bytes
        if excess_bytes and keep_bytes < 0 and (layout := output_rows.layout_of(context.writer, key)):
            offset, tail = output_rows.read_tail(context.writer, key, layout)
            context.writer.put(context.tables.outputs, key, output_rows.pack(b"", offset, tail))


def on_return(context: ApplyContext, returned: ExecutionBatch, results: Sequence[bytes]) -> Sequence[bytes]:
    """Settles the output of attempts whose handlers have returned, and returns the results to store.

    It removes their checkpoints, in case their workers' DISCARD is lost. A result that repeats the end of the final
    output is shared with it, except a child's, which must outlast any cut of its output.

    `returned` is in order of id, and `results` is parallel to it or empty. This costs one seek if no output is stored
    within the range of its ids.
    """
    writer, table, ids = context.writer, context.tables.outputs, returned.ids
    if not writer.has_rows(table):
        return results
    cursor = writer.cursor(table)
    if not cursor.set_range(keys.pack_id(ids.item(0))) or cursor.key() > keys.attempt(
        keys.pack_id(ids.item(-1) + 1), 0
    ):
        return results
    stored = [*results]
    for execution in [*ids_with_rows(cursor, b"", ids.tolist())]:
        at, execution_key = int(ids.searchsorted(execution)), keys.pack_id(execution)
        key = keys.attempt(execution_key, token := returned["token"].item(at))
        if (layout := output_rows.layout_of(writer, key)) is None:
            continue
        if layout.is_checkpoint:
            writer.delete(table, key)
        elif results and families.range_of(writer, returned["job"].item(at)) is None:
            stored[at] = shared_results.share(writer, execution_key, token, layout, stored[at])
    return stored


def _drop_checkpoint(context: ApplyContext, key: bytes) -> None:
    if (stored := output_rows.layout_of(context.writer, key)) is not None and stored.is_checkpoint:
        context.writer.delete(context.tables.outputs, key)
