"""Stores lease blocks. A block is the set of executions that one session has leased under one fencing token.

An execution stays in its block until the worker reports an outcome or the lease is lost. Each block also counts its
executions by profile (the interned job settings), so that the usage of concurrency limits can be rebuilt from the
blocks alone.
"""

from collections import Counter

from raftsched.model import levels
from raftsched.model.errors import ImpossibleState
from raftsched.state.context import ApplyContext
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.store import arrays, keys, rows
from raftsched.store.executions import lease_rows
from raftsched.store.executions.batch import ExecutionBatch


def add(context: ApplyContext, session: int, leased: ExecutionBatch) -> None:
    """Creates a block under the current command's token, with a deadline for each distinct run timeout."""
    columns = context.catalog.columns(profiles := leased["profile"])
    timeouts = sorted({traits.run_timeout_ms for traits in columns.counts} - {0})
    # Levels 1 to 3 list the profiles in order of first appearance.
    earlier = Counter(profiles.tolist()) if context.level < levels.LEVEL_4 else None
    counted = (arrays.ints([*earlier]), arrays.ints([*earlier.values()])) if earlier else arrays.value_counts(profiles)
    block = lease_rows.pack(context.now_ms, timeouts, leased.ids, *counted)
    context.writer.put(context.tables.leases, keys.lease(session, context.token), block)
    for timeout_ms in timeouts:
        key = keys.deadline(keys.RUN_TIMEOUT, context.now_ms + timeout_ms, session, context.token)
        context.writer.put(context.tables.deadlines, key, keys.pack_id(timeout_ms))
    context.state.leased += len(leased)
    context.queues.count_block(Flow.LEASED, columns.counts)
    if earlier:
        context.limits.acquire_by_profile(columns, earlier, context.now_ms)
    else:
        context.limits.acquire(columns, context.now_ms)


def find(context: ApplyContext, key: bytes) -> rows.LeaseRow | None:
    """Returns the block with this (session, token) key, or None."""
    value = context.writer.get(context.tables.leases, key)
    return rows.LeaseRow.unpack(value) if value is not None else None


def of_session(context: ApplyContext, session: int) -> list[bytes]:
    """Returns the keys of the session's blocks, oldest first."""
    prefix = keys.pack_id(session)
    found = []
    cursor = context.writer.cursor(context.tables.leases)
    if cursor.set_range(prefix):
        for key in cursor.iternext(values=False):
            if not key.startswith(prefix):
                break
            found.append(key)
    return found


def count_leased(context: ApplyContext, session: int) -> int:
    """Returns the number of executions in all of the session's blocks."""
    blocks = [rows.LeaseRow.unpack(_existing(context, key)) for key in of_session(context, session)]
    return sum(len(block.executions) for block in blocks) // keys.ID_BYTES


def remove(context: ApplyContext, key: bytes, executions: bytes) -> None:
    """Removes `executions`, a column of packed ids, from the block with this key."""
    ended = context.executions.read(arrays.unpack(executions))
    _remove_from(context, key, ended)
    _release_limits(context, ended)


def end(context: ApplyContext, ended: ExecutionBatch) -> None:
    """Removes executions of any leases from their blocks. Pass their records from before the end of the lease."""
    tokens = ended["token"]
    if arrays.all_true(tokens == tokens.item(0)):
        parts = [ended]
    else:
        parts = [ended.take(positions) for _, positions in arrays.positions_by_value(tokens)]
    for part in parts:
        _remove_from(context, keys.lease(part.first("session"), part.first("token")), part)
    _release_limits(context, ended)


def _release_limits(context: ApplyContext, ended: ExecutionBatch) -> None:
    context.limits_eased(context.limits.release(context.catalog.columns(ended["profile"])))


def _remove_from(context: ApplyContext, key: bytes, ended: ExecutionBatch) -> None:
    """Removes executions from one block. Deletes the block and its deadlines if it is then empty."""
    block = lease_rows.PackedLease(_existing(context, key))
    left = block.without(ended)
    context.state.leased -= len(ended)
    session, token = keys.unpack_pair(key)
    context.suspects.count_leased(session, ended.first("suspicion"), -len(ended))
    if left:
        context.writer.put(context.tables.leases, key, left)
        return
    context.writer.delete(context.tables.leases, key)
    for timeout_ms in block.run_timeouts_ms:
        deadline = keys.deadline(keys.RUN_TIMEOUT, block.leased_ms + timeout_ms, session, token)
        # The row of the block's deadline may be missing, because it is deleted when that deadline is reached.
        context.writer.delete(context.tables.deadlines, deadline)


def _existing(context: ApplyContext, key: bytes) -> bytes:
    """Returns a row that must exist, because an execution's row refers to it. Raises ImpossibleState otherwise."""
    block = context.writer.get(context.tables.leases, key)
    if block is None:
        raise ImpossibleState("an execution is leased but its lease block is missing")
    return block
