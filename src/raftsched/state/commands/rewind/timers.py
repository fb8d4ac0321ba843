"""Repairs timers that were started while the clock was ahead, such as backoffs, run timeouts and session expiries.

The sweep in slices.py calls each `repair_…` function with the key and value of one row. A timer that started in what is
now the future is moved back, so that it keeps the time that it had left. Other rows stay unchanged.
"""

from dataclasses import replace

from raftsched.state.context import ApplyContext
from raftsched.state.rules.firing import backfill_slices
from raftsched.state.rules.row_budget import Budget
from raftsched.state.scheduler.limits import slot_of_row
from raftsched.store import id_columns, keys, rows
from raftsched.store.due import ranges
from raftsched.store.executions import dedup_rows, families
from raftsched.store.executions.dedup_rows import DedupRow
from raftsched.store.jobs.backfill_rows import BackfillRow, backfill_key
from raftsched.store.queues.limit_rows import LimitRow

# The timestamps in an execution's row from which deadlines are computed.
_ATTEMPT_TIMES = (
    rows.EXECUTION_LEASED_MS,
    rows.EXECUTION_STARTED_MS,
    rows.EXECUTION_ENDED_MS,
    rows.EXECUTION_FIRST_BEGAN_MS,
)


def repair_session(context: ApplyContext, deadline: bytes, _value: bytes) -> None:
    """Shortens a worker's session so that it expires at most one TTL from now.

    That is safe, because a worker never counts on more than one TTL after its last heartbeat.
    """
    session = keys.unpack_deadline(deadline)[2]
    row = context.sessions[session]
    expiry_ms = context.now_ms + row.ttl_ms
    if row.expiry_ms > expiry_ms:
        _move_deadline(context, deadline, expiry_ms + row.grace_ms)
        row = context.sessions[session] = replace(row, expiry_ms=expiry_ms)
        context.writer.put(context.tables.sessions, keys.pack_id(session), row.pack())


def repair_lease(context: ApplyContext, key: bytes, value: bytes) -> None:
    """Moves the times of a lease block, of its run timeouts and of its executions back."""
    block = rows.LeaseRow.unpack(value)
    excess_ms = context.rewind.excess_ms(block.leased_ms, context.now_ms)
    leased_ms = _back(block.leased_ms, excess_ms)
    for timeout_ms in block.run_timeouts_ms:
        deadline = keys.deadline(keys.RUN_TIMEOUT, block.leased_ms + timeout_ms, *keys.unpack_pair(key))
        context.writer.delete(context.tables.deadlines, deadline)
        # The deadline is written even if it has already expired. While a worker is silent, the Tick command defers its
        # expired timeouts, and a deadline that was deferred by the wrong clock would come too late.
        deadline = keys.deadline(keys.RUN_TIMEOUT, leased_ms + timeout_ms, *keys.unpack_pair(key))
        context.writer.put(context.tables.deadlines, deadline, keys.pack_id(timeout_ms))
    if not excess_ms:
        return
    context.writer.put(context.tables.leases, key, replace(block, leased_ms=leased_ms).pack())
    execution_keys = sorted(id_columns.split_ids(block.executions))
    moved = [_moved(context, execution_row) for execution_row in context.executions.get_all(execution_keys)]
    context.executions.put_many(execution_keys, moved, same_state=True)
    # A command's work is limited by its count of written rows. Consecutive executions share one stored row, but were
    # changed one by one, so each is counted.
    context.writer.written_rows += len(moved)


def repair_retry(context: ApplyContext, key: bytes, value: bytes) -> bool:
    """Moves back the end of each backoff or snooze in a row of the due index. Returns True if it stopped early."""
    chunk = ranges.chunk_of(key, value)
    if rows.DUE_RETRY not in chunk[ranges.ENTRY_TYPES]:
        return False
    budget, has_moved = Budget(context.writer), False
    for due_range in ranges.each(chunk):
        # The next call starts at the same row, so it only gets further if this one has repaired something.
        if has_moved and budget.is_spent:
            return True
        for job in due_range.jobs if due_range.entry_type == rows.DUE_RETRY else ():
            has_moved |= _move_retry(context, due_range.key_of(job))
    return False


def _move_retry(context: ApplyContext, key: bytes) -> bool:
    execution_key = key[keys.DUE_EXECUTION]
    (execution_row,) = context.executions.get_all([execution_key])
    context.writer.written_rows += 1
    execution = rows.ExecutionRow.unpack(execution_row)
    excess_ms = context.rewind.excess_ms(max(execution.leased_ms, execution.ended_ms), context.now_ms)
    if not excess_ms:
        return False
    # An attempt that was leased before the rewind may have failed after it. Its retry time is then already correct.
    is_correct = context.rewind.to_ms <= execution.ended_ms <= context.now_ms
    is_correct |= execution.changed_ms == families.NEVER_MS
    retry_ms = execution.changed_ms if is_correct else max(context.now_ms, execution.changed_ms - excess_ms)
    context.due.remove(key)
    context.due.put(keys.due(execution.job, retry_ms, keys.unpack_id(execution_key)), rows.DUE_RETRY)
    context.executions.put(
        execution_key, rows.changed_execution(_moved(context, execution_row), changed_ms=retry_ms), same_state=True
    )
    return True


def repair_wait(context: ApplyContext, key: bytes, _value: bytes) -> None:
    """Moves back the deadline of a wait for children or for a signal. A wait with a result has no deadline."""
    wait = families.wait_at(context.writer, key)
    assert wait is not None
    if wait.deadline_ms != families.NEVER_MS and (excess_ms := context.rewind.excess_ms(wait.began_ms, context.now_ms)):
        wait = wait._replace(began_ms=_back(wait.began_ms, excess_ms), deadline_ms=_back(wait.deadline_ms, excess_ms))
        context.writer.put(context.tables.families, key, wait.pack())
        families.recheck_later(context.writer, keys.unpack_id(key[-keys.ID_BYTES :]))


def repair_limit(context: ApplyContext, key: bytes, value: bytes) -> None:
    """Moves back the time of a token bucket's last update, so that the bucket refills from now on."""
    row = LimitRow.unpack(value)
    if excess_ms := context.rewind.excess_ms(row.at_ms, context.now_ms):
        slot = slot_of_row(key, row)
        context.limits.put(slot, key, replace(row, at_ms=_back(row.at_ms, excess_ms)))
        context.limits_eased([slot])


def repair_background_work(context: ApplyContext, deadline: bytes, _value: bytes) -> None:
    if keys.unpack_deadline(deadline)[1] > context.now_ms:
        _move_deadline(context, deadline, context.now_ms)


def repair_backfill(context: ApplyContext, deadline: bytes, _value: bytes) -> None:
    key = backfill_key(keys.unpack_deadline(deadline)[2])
    row = BackfillRow.unpack(context.writer.get_all(context.tables.backfills, [key])[0])
    next_ms = context.now_ms + max(row.interval_ms, backfill_slices.WAIT_MS)
    if row.next_ms > next_ms:
        _move_deadline(context, deadline, next_ms)
        context.writer.put(context.tables.backfills, key, replace(row, next_ms=next_ms).pack())


def repair_claim(context: ApplyContext, key: bytes, value: bytes) -> None:
    """Makes a completed or deleted dedup key expire at most its retention period, `keep_ms`, from now.

    The same table indexes the keys by expiry time, in rows without a value, which are skipped.
    """
    if not value:
        return
    claim = DedupRow.unpack(value)
    expiry_ms = context.now_ms + claim.keep_ms
    if (claim.completed or claim.version) and claim.expiry_ms > expiry_ms:
        dedup_rows.write(context.writer, key, claim, claim._replace(expiry_ms=expiry_ms))


def _move_deadline(context: ApplyContext, deadline: bytes, time_ms: int) -> None:
    """Moves a deadline to `time_ms`. Does nothing if the deadline has already expired and been removed."""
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
