"""Lease blocks: which executions a session holds under which token, until they are settled or lost.

A block tells how many of its executions have which profile: the count under each limit follows from the blocks.
"""

from collections.abc import Mapping, Sequence
from itertools import filterfalse

from raftsched.model.errors import ImpossibleState
from raftsched.state.context import ApplyContext
from raftsched.state.scheduler.queue_meters import Flow
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions.groups import Group, count_by_profile


def add(context: ApplyContext, session: int, executions: bytes, profiles: Mapping[int, int]) -> None:
    """A new block under the token of this command. `profiles` counts its executions by the id of their profile."""
    timeouts = tuple(sorted({traits.run_timeout_ms for traits in context.catalog.traits(profiles)} - {0}))
    block = rows.LeaseRow(context.now_ms, timeouts, executions, profiles)
    context.writer.put(context.tables.leases, keys.lease(session, context.token), block.pack())
    for timeout_ms in timeouts:
        key = keys.deadline(keys.RUN_TIMEOUT, context.now_ms + timeout_ms, session, context.token)
        context.writer.put(context.tables.deadlines, key, keys.pack_id(timeout_ms))
    context.state.leased += len(executions) // keys.ID_BYTES
    context.queues.count_block(Flow.LEASED, profiles)
    context.limits.began(profiles, context.now_ms)


def find(context: ApplyContext, key: bytes) -> rows.LeaseRow | None:
    """The block of a (session, token) key."""
    value = context.writer.get(context.tables.leases, key)
    return rows.LeaseRow.unpack(value) if value is not None else None


def of_session(context: ApplyContext, session: int) -> list[bytes]:
    """The keys of all blocks of a session, oldest first."""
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
    """The executions in all blocks of a session."""
    return sum(len(_existing(context, key).executions) for key in of_session(context, session)) // keys.ID_BYTES


def remove(context: ApplyContext, key: bytes, executions: bytes, found: Sequence[Group] = ()) -> None:
    """Takes executions (a column) out of a block that holds them; an empty block goes, with its deadlines.

    `found`, these executions, saves reading them when only a part of a block of several profiles goes.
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
        context.suspects.hold(session, execution_row[rows.EXECUTION_SUSPICION], -(removed // keys.ID_BYTES))
    gone = _count_by_profile(context, block, executions, found) if left or found else block.profiles
    context.limits_eased(context.limits.ended(gone))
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
        # The deadline is already gone if it has been reached.
        context.writer.delete(context.tables.deadlines, deadline)


def _existing(context: ApplyContext, key: bytes) -> rows.LeaseRow:
    """Like `find`, for a block that an execution's row names and that must exist."""
    block = find(context, key)
    if block is None:
        raise ImpossibleState("an execution is leased but its lease block is missing")
    return block


def _count_by_profile(
    context: ApplyContext, block: rows.LeaseRow, executions: bytes, found: Sequence[Group]
) -> Mapping[int, int]:
    """How many of these executions of a block have which profile."""
    if len(block.profiles) == 1:
        return dict.fromkeys(block.profiles, len(executions) // keys.ID_BYTES)
    found = found or context.executions.gather(id_columns.unpack_ids(executions))
    return count_by_profile(found)


def _without(held: bytes, gone: bytes) -> bytes:
    if held == gone:
        return b""
    at = held.find(gone)
    if at >= 0 and at % keys.ID_BYTES == 0:
        return held[:at] + held[at + len(gone) :]
    return id_columns.pack_ids(
        [*filterfalse(set(id_columns.unpack_ids(gone)).__contains__, id_columns.unpack_ids(held))]
    )
