"""Repairs the spans that began while the clock was ahead, such as a backoff. Each keeps the time that it had left.

Every function takes one row, and leaves it alone unless the span began in what is now the future.
"""

from dataclasses import replace

from raftsched.state.context import ApplyContext
from raftsched.state.rules.due_index import due
from raftsched.state.rules.firing import backfill_steps
from raftsched.state.scheduler.limits import slot_of_row
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions import dedup_rows
from raftsched.store.executions.dedup_rows import DedupRow
from raftsched.store.jobs.backfill_rows import BackfillRow, backfill_key
from raftsched.store.queues.limit_rows import LimitRow

# The times of an execution that deadlines count from.
_ATTEMPT_TIMES = (
    rows.EXECUTION_LEASED_MS,
    rows.EXECUTION_STARTED_MS,
    rows.EXECUTION_ENDED_MS,
    rows.EXECUTION_FIRST_BEGAN_MS,
)


def repair_session(context: ApplyContext, deadline: bytes, _value: bytes) -> None:
    """The session gets a whole time to live, which is never less than its worker counts on."""
    session = keys.unpack_deadline(deadline)[2]
    row = context.sessions[session]
    expiry_ms = context.now_ms + row.ttl_ms
    if row.expiry_ms > expiry_ms:
        _move_deadline(context, deadline, expiry_ms)
        row = context.sessions[session] = replace(row, expiry_ms=expiry_ms)
        context.writer.put(context.tables.sessions, keys.pack_id(session), row.pack())


def repair_lease(context: ApplyContext, key: bytes, value: bytes) -> None:
    """Moves a lease block with its run timeouts and its executions."""
    block = rows.LeaseRow.unpack(value)
    excess_ms = context.rewind.excess_ms(block.leased_ms, context.now_ms)
    leased_ms = _back(block.leased_ms, excess_ms)
    for timeout_ms in block.run_timeouts_ms:
        deadline = keys.deadline(keys.RUN_TIMEOUT, block.leased_ms + timeout_ms, *keys.unpack_pair(key))
        context.writer.delete(context.tables.deadlines, deadline)
        # A timeout that was reached moves too: the wrong clock may have put it off until its worker is heard.
        deadline = keys.deadline(keys.RUN_TIMEOUT, leased_ms + timeout_ms, *keys.unpack_pair(key))
        context.writer.put(context.tables.deadlines, deadline, keys.pack_id(timeout_ms))
    if not excess_ms:
        return
    context.writer.put(context.tables.leases, key, replace(block, leased_ms=leased_ms).pack())
    execution_keys = sorted(id_columns.split_ids(block.executions))
    moved = [_moved(context, execution_row) for execution_row in context.executions.get_all(execution_keys)]
    context.executions.put_many(execution_keys, moved, same_state=True)
    # Neighbours share rows, but each was moved by itself.
    context.writer.written_rows += len(moved)


def repair_retry(context: ApplyContext, key: bytes, value: bytes) -> None:
    """Moves the end of each backoff or snooze in a due row."""
    if value.startswith(rows.DUE_RETRY):
        for its_key in due.keys_of_row((key, value)):
            _move_retry(context, its_key)


def _move_retry(context: ApplyContext, key: bytes) -> None:
    execution_key = key[keys.DUE_EXECUTION]
    (execution_row,) = context.executions.get_all([execution_key])
    context.writer.written_rows += 1
    execution = rows.ExecutionRow.unpack(execution_row)
    excess_ms = context.rewind.excess_ms(max(execution.leased_ms, execution.ended_ms), context.now_ms)
    if not excess_ms:
        return
    # A lease from before the rewind may have failed after it.
    is_correct = context.rewind.to_ms <= execution.ended_ms <= context.now_ms
    retry_ms = execution.changed_ms if is_correct else max(context.now_ms, execution.changed_ms - excess_ms)
    due.remove(context, key)
    due.put(context, keys.due(execution.job, retry_ms, keys.unpack_id(execution_key)), rows.DUE_RETRY)
    context.executions.put(
        execution_key, rows.changed_execution(_moved(context, execution_row), changed_ms=retry_ms), same_state=True
    )


def repair_limit(context: ApplyContext, key: bytes, value: bytes) -> None:
    """A rate's bucket fills again from now on."""
    row = LimitRow.unpack(value)
    if excess_ms := context.rewind.excess_ms(row.at_ms, context.now_ms):
        slot = slot_of_row(key, row)
        context.limits.put(slot, key, replace(row, at_ms=_back(row.at_ms, excess_ms)))
        context.limits_eased([slot])


def repair_deletion(context: ApplyContext, deadline: bytes, _value: bytes) -> None:
    if keys.unpack_deadline(deadline)[1] > context.now_ms:
        _move_deadline(context, deadline, context.now_ms)


def repair_backfill(context: ApplyContext, deadline: bytes, _value: bytes) -> None:
    key = backfill_key(keys.unpack_deadline(deadline)[2])
    row = BackfillRow.unpack(context.writer.get_all(context.tables.backfills, [key])[0])
    next_ms = context.now_ms + max(row.interval_ms, backfill_steps.WAIT_MS)
    if row.next_ms > next_ms:
        _move_deadline(context, deadline, next_ms)
        context.writer.put(context.tables.backfills, key, replace(row, next_ms=next_ms).pack())


def repair_claim(context: ApplyContext, key: bytes, value: bytes) -> None:
    """A completed key is kept for its whole time from now on. Rows without a value are the index of expiries."""
    if not value:
        return
    claim = DedupRow.unpack(value)
    expiry_ms = context.now_ms + claim.keep_ms
    if claim.completed and claim.expiry_ms > expiry_ms:
        dedup_rows.write(context.writer, key, claim, claim._replace(expiry_ms=expiry_ms))


def _move_deadline(context: ApplyContext, deadline: bytes, time_ms: int) -> None:
    """Does nothing if the deadline has been reached and removed."""
    value = context.writer.get(context.tables.deadlines, deadline)
    if value is not None:
        kind, _, *owner = keys.unpack_deadline(deadline)
        context.writer.delete(context.tables.deadlines, deadline)
        context.writer.put(context.tables.deadlines, keys.deadline(kind, time_ms, *owner), value)


def _moved(context: ApplyContext, execution_row: bytes) -> bytes:
    row = bytearray(execution_row)
    for part in _ATTEMPT_TIMES:
        time_ms = rows.number_at(execution_row, part)
        if excess_ms := context.rewind.excess_ms(time_ms, context.now_ms):
            row[part] = keys.pack_id(_back(time_ms, excess_ms))
    return bytes(row)


def _back(time_ms: int, excess_ms: int) -> int:
    return max(1, time_ms - excess_ms)
