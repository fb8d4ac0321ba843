"""Stores lease blocks. A block is the set of executions that one session has leased under one fencing token.

An execution stays in its block until the worker reports an outcome or the lease is lost. Each block also counts its
executions by profile (the interned job settings), so that the usage of concurrency limits can be rebuilt from the
blocks alone.
"""

from collections.abc import Mapping, Sequence
from itertools import filterfalse

from raftsched.model.errors import ImpossibleState
from raftsched.state.context import ApplyContext
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.store import id_columns, keys, rows
from raftsched.store.earlier.groups import Group, count_by_profile


def add(context: ApplyContext, session: int, executions: bytes, profiles: Mapping[int, int]) -> None:
    """Creates a block under the current command's token, with a deadline for each distinct run timeout.

    `executions` is a column of packed ids. `profiles` counts these executions by profile id.
    """
    timeouts = tuple(sorted({traits.run_timeout_ms for traits in context.catalog.traits(profiles)} - {0}))
    block = rows.LeaseRow(context.now_ms, timeouts, executions, profiles)
    context.writer.put(context.tables.leases, keys.lease(session, context.token), block.pack())
    for timeout_ms in timeouts:
        key = keys.deadline(keys.RUN_TIMEOUT, context.now_ms + timeout_ms, session, context.token)
        context.writer.put(context.tables.deadlines, key, keys.pack_id(timeout_ms))
    context.state.leased += len(executions) // keys.ID_BYTES
    context.queues.count_block(Flow.LEASED, profiles)
    context.limits.acquire(profiles, context.now_ms)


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
    return sum(len(_existing(context, key).executions) for key in of_session(context, session)) // keys.ID_BYTES


def remove(context: ApplyContext, key: bytes, executions: bytes, found: Sequence[Group] = ()) -> None:
    """Removes `executions`, a column of packed ids, from their block.

    Deletes the block and its deadlines if it is empty. The caller may pass the same executions as `found`. That saves a
    read if part of a block with several profiles is removed.
    """
    block = _existing(context, key)
    left = _without(block.executions, executions)
    removed = len(block.executions) - len(left)
    if removed != len(executions):
        raise ImpossibleState("an execution is leased but not in its lease block")
    context.state.leased -= removed // keys.ID_BYTES
    session, token = keys.unpack_pair(key)
    if context.suspects.any_leased_by(session):
        (execution_row,) = context.executions.get_all([executions[: keys.ID_BYTES]])
        context.suspects.count_leased(session, execution_row[rows.EXECUTION_SUSPICION], -(removed // keys.ID_BYTES))
    gone = _count_by_profile(context, block, executions, found) if left or found else block.profiles
    context.limits_eased(context.limits.release(gone))
    if left:
        kept = dict(block.profiles)
        for number, count in gone.items():
            if kept[number] > count:
                kept[number] -= count
            else:
                del kept[number]
        value = rows.LeaseRow(block.leased_ms, block.run_timeouts_ms, left, kept).pack()
        context.writer.put(context.tables.leases, key, value)
        return
    context.writer.delete(context.tables.leases, key)
    for timeout_ms in block.run_timeouts_ms:
        deadline = keys.deadline(keys.RUN_TIMEOUT, block.leased_ms + timeout_ms, session, token)
        # The row of the block's deadline may be missing, because it is deleted when that deadline is reached.
        context.writer.delete(context.tables.deadlines, deadline)


def _existing(context: ApplyContext, key: bytes) -> rows.LeaseRow:
    """Returns a block that must exist, because an execution's row refers to it. Raises ImpossibleState otherwise."""
    block = find(context, key)
    if block is None:
        raise ImpossibleState("an execution is leased but its lease block is missing")
    return block


def _count_by_profile(
    context: ApplyContext, block: rows.LeaseRow, executions: bytes, found: Sequence[Group]
) -> Mapping[int, int]:
    """Counts these executions of the block by profile id."""
    if len(block.profiles) == 1:
        return dict.fromkeys(block.profiles, len(executions) // keys.ID_BYTES)
    found = found or context.executions.gather(id_columns.unpack_ids(executions))
    return count_by_profile(found)


def _without(column: bytes, gone: bytes) -> bytes:
    if column == gone:
        return b""
    at = column.find(gone)
    if at >= 0 and at % keys.ID_BYTES == 0:
        return column[:at] + column[at + len(gone) :]
    return id_columns.pack_ids(
        [*filterfalse(set(id_columns.unpack_ids(gone)).__contains__, id_columns.unpack_ids(column))]
    )
