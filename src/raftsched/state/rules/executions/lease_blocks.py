"""Stores lease blocks. A block is the set of executions that one session has leased under one fencing token.

An execution stays in its block until the worker reports an outcome or the lease is lost. Each block also counts its
executions by profile (the interned job settings), so that the usage of concurrency limits can be rebuilt from the
blocks alone.
"""

from collections.abc import Sequence
from itertools import islice
from typing import NamedTuple

import numpy as np

from raftsched.model.errors import ImpossibleState
from raftsched.state.context import ApplyContext
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.cursors import seek_before
from raftsched.store.executions import lease_rows
from raftsched.store.executions.batch import ExecutionBatch

_SAMPLED_BLOCKS = 32


class NewLeaseBlock(NamedTuple):
    session: int
    token: int
    # The lease block's executions, within the batch that is being leased.
    part: slice


def newest(
    context: ApplyContext, session: int, count: int = _SAMPLED_BLOCKS, leased_ms: range = range(keys.MAX_MS + 1)
) -> list[rows.LeaseRow]:
    """Returns those of a session's newest blocks that were leased at these times, as a sample of what it runs."""
    if not leased_ms:
        return []
    cursor, prefix = context.writer.cursor(context.tables.leases), keys.pack_id(session)
    has_row = seek_before(cursor, keys.pack_id(session + 1))
    blocks = []
    for key, value in islice(cursor.iterprev(), count) if has_row else ():
        if not key.startswith(prefix):
            break
        if rows.LEASE_HEAD.unpack_from(value)[0] in leased_ms:
            blocks.append(rows.LeaseRow.unpack(value))
    return blocks


def count_new(context: ApplyContext, blocks: Sequence[NewLeaseBlock], suspicion: int) -> None:
    """Counts new blocks for their sessions. The caller must also `store` them, and charge them to the limits."""
    for session, token, part in blocks:
        context.occupancy.add_leased(session, token, size := part.stop - part.start)
        context.state.leased += size
        if suspicion:
            context.suspects.count_leased(session, suspicion, size)


def store(context: ApplyContext, leased: ExecutionBatch, blocks: Sequence[NewLeaseBlock]) -> None:
    """Writes blocks, each with a deadline for each of its run timeouts. Their parts must cover `leased` in order."""
    writer, tables, now_ms = context.writer, context.tables, context.now_ms
    columns = context.catalog.columns(profiles := leased["profile"])
    counts, count = columns.counts, len(blocks)
    distinct = {traits.run_timeout_ms for traits in counts}
    if count == 1 or len(distinct) == 1:
        timeouts = [sorted(distinct - {0})] * count
    else:
        each = columns.each(lambda traits: traits.run_timeout_ms).tolist()
        timeouts = [sorted(set(each[block.part]) - {0}) for block in blocks]
    sizes = [part.stop - part.start for _, _, part in blocks]
    positions = arrays.id_range(0, count).repeat(sizes)
    packed = lease_rows.pack_each(now_ms, timeouts, positions, leased.ids, profiles)
    for (session, token, _), row, timeouts_ms in zip(blocks, packed, timeouts, strict=True):
        writer.put(tables.leases, keys.lease(session, token), row)
        for timeout_ms in timeouts_ms:
            key = keys.deadline(keys.RUN_TIMEOUT, now_ms + timeout_ms, session, token)
            writer.put(tables.deadlines, key, keys.pack_id(timeout_ms))
    context.queues.count_block(Flow.LEASED, counts)


def find(context: ApplyContext, key: bytes) -> rows.LeaseRow | None:
    """Returns the lease block with this (session, token) key, or None."""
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
    """Removes `executions`, a column of packed ids, from the lease block with this key."""
    ended = context.executions.read(arrays.unpack(executions))
    context.accounts.settle(ended, None, context.now_ms)
    _remove_from(context, [key], np.zeros(len(ended), np.int64), ended)


def end(context: ApplyContext, ended: ExecutionBatch, run_ms: Ints | None = None, least_ms: Ints | int = 1) -> None:
    """Removes executions of any leases from their lease blocks. Pass their records from before the end of the lease.

    `run_ms` has their run times, if their workers have reported them. The fair shares charge at least `least_ms`.
    """
    context.accounts.settle(ended, run_ms, context.now_ms, least_ms)
    end_unsettled(context, ended)


def end_unsettled(context: ApplyContext, ended: ExecutionBatch) -> None:
    """Like `end`, but the executions keep counting in their shares."""
    tokens = ended["token"]
    samples = arrays.last_positions(tokens)
    lease_keys = [*map(keys.lease, ended["session"][samples].tolist(), tokens[samples].tolist())]
    _remove_from(context, lease_keys, tokens[samples].searchsorted(tokens), ended)


def _remove_from(context: ApplyContext, lease_keys: Sequence[bytes], positions: Ints, ended: ExecutionBatch) -> None:
    """Removes each execution from the lease block at its position in `lease_keys`. Deletes emptied blocks."""
    writer, tables, profiles = context.writer, context.tables, ended["profile"]
    stored = writer.get_all(tables.leases, lease_keys)
    shortened = lease_rows.without(stored, positions, ended.ids, profiles)
    counts = np.bincount(positions, minlength=len(lease_keys)).tolist()
    for key, before, left, count in zip(lease_keys, stored, shortened, counts, strict=True):
        context.occupancy.remove_leased(*keys.unpack_pair(key), count)
        if left:
            writer.put(tables.leases, key, left)
            continue
        writer.delete(tables.leases, key)
        for deadline_ms in lease_rows.deadlines_ms(before):
            # The row of the lease block's deadline may be missing, because it is deleted when that deadline is reached.
            writer.delete(tables.deadlines, keys.deadline(keys.RUN_TIMEOUT, deadline_ms, *keys.unpack_pair(key)))
    context.state.leased -= len(ended)
    if context.suspects:
        for position, own in arrays.positions_by_value(positions):
            session, _ = keys.unpack_pair(lease_keys[position])
            context.suspects.count_leased(session, ended.records["suspicion"].item(own[0]), -len(own))
    context.limits_eased(context.limits.release(context.catalog.columns(profiles)))


def _existing(context: ApplyContext, key: bytes) -> bytes:
    """Returns a row that must exist, because an execution's row refers to it. Raises ImpossibleState otherwise."""
    block = context.writer.get(context.tables.leases, key)
    if block is None:
        raise ImpossibleState("an execution is leased but its lease block is missing")
    return block
