"""Changes and expires sets, which collect values under one name; store/executions/set_rows.py has their rows.

A set with an expected size is a barrier: the write that brings it to that size *completes* it, once in each generation.
A set without one is a registry. Every write takes constant time, and keeps the whole set for the write's `keep`.
"""

from itertools import islice, takewhile

from raftsched.model import key_writes
from raftsched.state.context import ApplyContext
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.executions import set_rows
from raftsched.store.executions.recent_writers import Stamp
from raftsched.store.executions.set_rows import MemberRow, SetRow
from raftsched.v1 import dedup_pb2
from raftsched.v1.dedup_pb2 import KeyWrite, SetStatus

_JOINS = dedup_pb2.KEY_ACTION_PUT, dedup_pb2.KEY_ACTION_JOIN


def apply_write(context: ApplyContext, namespace: str, write: KeyWrite, stamp: Stamp) -> SetStatus:
    """Applies the part of a valid write that concerns its set. A repeated write only reads the set's status."""
    head = set_rows.head_key(namespace, write.set_name)
    row = set_rows.read_set(context.writer, head) or SetRow(0)
    before_ms = row.expiry_ms
    is_of_set = write.action in (dedup_pb2.KEY_ACTION_CLEAR, dedup_pb2.KEY_ACTION_EXPECT)
    is_outdated = write.generation not in (0, row.generation)
    if is_outdated or stamp.is_in(row.set_writers if is_of_set else row.member_writers):
        return row.status() if before_ms > context.now_ms else SetStatus()
    is_cleared = write.action == dedup_pb2.KEY_ACTION_CLEAR and not (write.key and write.key == row.label)
    if is_cleared or before_ms <= context.now_ms:
        _discard(context, head, row)
        generation = max(context.token, row.generation + 1)
        row = SetRow(generation, set_writers=row.set_writers, member_writers=row.member_writers)
    if is_of_set:
        row.set_writers = stamp.added_to(row.set_writers)
    else:
        row.member_writers = stamp.added_to(row.member_writers)
    _change(context, set_rows.generation_id(head, row), row, write, stamp)
    if row.has_size and not row.is_complete and row.member_count >= row.size + row.growth:
        row.is_complete, row.completed_by = True, write.key
    # An empty set is only a tombstone, so that a registry without an expiry goes with its last member.
    is_empty = not (row.member_count or row.has_size or row.growth or row.label)
    if is_empty:
        row.keep_ms = key_writes.TOMBSTONE_MS
    elif write.action != dedup_pb2.KEY_ACTION_LEAVE:
        row.keep_ms = key_writes.keep_ms(write)
    row.expiry_ms = context.now_ms + row.keep_ms
    set_rows.write(context.writer, head, before_ms, row)
    return row.status()


def _change(context: ApplyContext, generation: bytes, row: SetRow, write: KeyWrite, stamp: Stamp) -> None:
    writer, table = context.writer, context.tables.key_sets
    if write.action == dedup_pb2.KEY_ACTION_CLEAR:
        row.label = write.key
    elif write.action == dedup_pb2.KEY_ACTION_EXPECT:
        row.has_size, row.size = True, write.size
    elif write.action == dedup_pb2.KEY_ACTION_GROW:
        if writer.get(table, key := set_rows.growth_key(generation, write.key)) is None:
            writer.put(table, key, b"")
            row.growth += 1
    else:
        found = set_rows.read_member(writer, key := set_rows.member_key(generation, write.key))
        writers, before_ms = (found.writers, found.expiry_ms) if found else (b"", 0)
        if not stamp.is_in(writers):
            present = None if before_ms else found
            member = (_join if write.action in _JOINS else _leave)(context, generation, row, write, present)
            set_rows.write(writer, key, before_ms, member._replace(writers=stamp.added_to(writers)))


def _join(
    context: ApplyContext, generation: bytes, row: SetRow, write: KeyWrite, member: MemberRow | None
) -> MemberRow:
    if member and member.is_final:
        return member
    value = set_rows.pack_value(write.key, write.value)
    if member is None:
        position = write.position if write.HasField("position") else set_rows.NO_POSITION
        member = MemberRow(position, row.arrivals, 0, False, b"")
        row.member_count, row.arrivals = row.member_count + 1, row.arrivals + 1
        context.job_metrics.key_lifetimes.add(1, len(value), key_writes.keep_ms(write))
    context.writer.put(context.tables.key_sets, set_rows.value_key(generation, member.position, member.arrival), value)
    return member._replace(is_final=write.is_final)


def _leave(context: ApplyContext, generation: bytes, row: SetRow, _: KeyWrite, member: MemberRow | None) -> MemberRow:
    if member:
        context.writer.delete(context.tables.key_sets, set_rows.value_key(generation, member.position, member.arrival))
        row.member_count -= 1
    return MemberRow(0, 0, context.now_ms + key_writes.TOMBSTONE_MS, False, b"")


def _discard(context: ApplyContext, head: bytes, row: SetRow) -> None:
    """Leaves the generation's rows to `remove_expired`. If it has only tombstones, they expire by themselves."""
    if row.arrivals or row.growth:
        context.writer.put(context.tables.key_sets, set_rows.DISCARDED + set_rows.generation_id(head, row), b"")


def has_expired(context: ApplyContext, now_ms: int) -> bool:
    return bool(_due(context, now_ms, 1) or _first_keys(context, set_rows.DISCARDED, 1))


def remove_expired(context: ApplyContext, limit: int) -> int:
    """Ends up to `limit` sets and tombstones, and removes up to `limit` discarded rows. Returns their number."""
    writer, table, left = context.writer, context.tables.key_sets, limit
    for key in (due := _due(context, context.now_ms, limit)):
        _, row_key = set_rows.unpack_expiry_key(key)
        if row_key.startswith(set_rows.HEAD):
            _discard(context, row_key, SetRow.unpack(writer.get_all(table, [row_key])[0]))
        # A tombstone may have gone with its generation.
        writer.delete_each(table, [key, row_key])
    for discarded in _first_keys(context, set_rows.DISCARDED, limit):
        found = _first_keys(context, set_rows.content_prefix(discarded.removeprefix(set_rows.DISCARDED)), left)
        if len(found) < left:
            found.append(discarded)
        writer.delete_many(table, found)
        if not (left := left - len(found)):
            break
    return len(due) + limit - left


def repair_expiry(context: ApplyContext, key: bytes, _value: bytes) -> None:
    """After a clock rewind, makes the subject of an EXPIRY row expire at most its `keep` from now."""
    before_ms, row_key = set_rows.unpack_expiry_key(key)
    if row_key.startswith(set_rows.HEAD):
        row = SetRow.unpack(context.writer.get_all(context.tables.key_sets, [row_key])[0])
        if before_ms > context.now_ms + row.keep_ms:
            row.expiry_ms = context.now_ms + row.keep_ms
            set_rows.write(context.writer, row_key, before_ms, row)
    elif before_ms > (expiry_ms := context.now_ms + key_writes.TOMBSTONE_MS):
        if member := set_rows.read_member(context.writer, row_key):
            set_rows.write(context.writer, row_key, before_ms, member._replace(expiry_ms=expiry_ms))
        else:
            context.writer.delete(context.tables.key_sets, key)


def _due(context: ApplyContext, now_ms: int, limit: int) -> list[bytes]:
    index = keys_with_prefix(context.writer.cursor(context.tables.key_sets), set_rows.EXPIRY)
    return [*islice(takewhile(set_rows.expiry_key(now_ms, b"").__gt__, index), limit)]


def _first_keys(context: ApplyContext, prefix: bytes, limit: int) -> list[bytes]:
    return [*islice(keys_with_prefix(context.writer.cursor(context.tables.key_sets), prefix), limit)]
