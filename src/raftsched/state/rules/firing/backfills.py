"""Modifies stored backfills: excludes ticks, ends a backfill, and deletes the backfills of a deleted job.

A backfill's unfired ticks are stored in chunks: rows that each contain a packed column of times. `number` is the
backfill's id throughout.
"""

from dataclasses import replace
from itertools import islice

from raftsched.state.context import ApplyContext
from raftsched.state.rules.jobs import completed_pause, operation_queue
from raftsched.store import id_columns, keys
from raftsched.store.cursors import first_keys, seek_before
from raftsched.store.jobs.backfill_rows import (
    BackfillRow,
    backfill_key,
    id_of,
    of_job,
    running_backfills,
    ticks_key,
    ticks_of,
)
from raftsched.store.jobs.declarations import with_prefix
from raftsched.v1 import backfill_pb2

_RUNNING = int(backfill_pb2.BACKFILL_STATE_RUNNING)
_CANCELLED = int(backfill_pb2.BACKFILL_STATE_CANCELLED)


def end(context: ApplyContext, number: int, row: BackfillRow, state: int) -> None:
    """Ends a running backfill in `state`, and drops its unfired ticks. Executions that it has fired continue."""
    if row.state != _RUNNING:
        return
    left = chunks(context, number)
    if left:
        context.writer.delete_adjacent(context.tables.backfills, [key for key, _ in left])
    context.writer.delete(context.tables.deadlines, keys.deadline(keys.BACKFILL, row.next_ms, number))
    ended = replace(row, state=state, next_ms=0, search=0)
    context.writer.put(context.tables.backfills, backfill_key(number), ended.pack())
    completed_pause.clear_if_idle(context, keys.pack_id(row.job))
    operation_queue.wake_retirement(context, keys.pack_id(row.job))


def cancel_running(context: ApplyContext, packed_job: bytes) -> None:
    for number, row in running_backfills(context.writer, packed_job).items():
        end(context, number, row, _CANCELLED)


def forget_some(context: ApplyContext, packed_job: bytes, limit: int) -> int:
    """Deletes up to `limit` backfills of a deleted job, and returns their number."""
    writer, table = context.writer, context.tables.backfills
    found = first_keys(writer.cursor(table), of_job(packed_job)[: -keys.ID_BYTES], limit)
    for key in found:
        number = id_of(key)
        (value,) = writer.get_all(table, [backfill_key(number)])
        end(context, number, BackfillRow.unpack(value), _CANCELLED)
        writer.delete(table, backfill_key(number))
        context.catalog.marks.note_reference_dropped()
        writer.delete(table, key)
    return len(found)


def chunks(context: ApplyContext, number: int, limit: int | None = None) -> list[tuple[bytes, bytes]]:
    """Returns up to `limit` chunks of the backfill's unfired ticks as (key, column of times), oldest first."""
    return [*islice(with_prefix(context.writer, context.tables.backfills, ticks_of(number)), limit)]


def exclude_ticks(context: ApplyContext, number: int, ticks_ms: set[int]) -> int:
    """Removes these ticks from the backfill, and returns how many of them it contained."""
    writer, table = context.writer, context.tables.backfills
    prefix = ticks_of(number)
    gone = 0
    left = set(ticks_ms)
    while left:
        latest_ms = max(left)
        cursor = writer.cursor(table)
        if not seek_before(cursor, ticks_key(number, latest_ms + 1)) or not cursor.key().startswith(prefix):
            break
        key, column = cursor.key(), id_columns.unpack_ids(cursor.value())
        kept = [tick_ms for tick_ms in column if tick_ms not in left]
        if not kept:
            writer.delete(table, key)
        elif len(kept) < len(column):
            writer.put(table, key, id_columns.pack_ids(kept))
        gone += len(column) - len(kept)
        # The backfill's ticks are stored in sorted chunks, which the loop visits from the latest to the earliest. Only
        # ticks before this chunk's start can still be in an unvisited chunk.
        first_ms = keys.unpack_id(key[-keys.ID_BYTES :])
        left = {tick_ms for tick_ms in left if tick_ms < first_ms}
    return gone


def exclude_ticks_until(context: ApplyContext, number: int, until_ms: int) -> int:
    """Removes all ticks up to and including `until_ms` from the backfill, and returns their number."""
    writer, table = context.writer, context.tables.backfills
    gone = 0
    for key, column in chunks(context, number):
        ticks_ms = id_columns.unpack_ids(column)
        if ticks_ms[0] > until_ms:
            break
        kept = [tick_ms for tick_ms in ticks_ms if tick_ms > until_ms]
        writer.delete(table, key)
        if kept:
            writer.put(table, ticks_key(number, kept[0]), id_columns.pack_ids(kept))
        gone += len(ticks_ms) - len(kept)
    return gone
