"""Applies WriteKeys, which puts and deletes dedup keys, and changes sets (rules/key_sets.py).

No write stores a request id. Each row lists its recent writers instead (store/executions/recent_writers.py), so a late
copy of a write cannot undo a later one. For the same reason, a deleted key leaves a tombstone: a row that is not
completed and has no owner, which a claim treats like a missing key.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model import key_writes, limits
from raftsched.model.errors import InvalidField
from raftsched.state.commands.dedup import replaced_by_put
from raftsched.state.context import ApplyContext
from raftsched.state.results import KeysWritten
from raftsched.state.rules import key_sets
from raftsched.store.executions import dedup_rows
from raftsched.store.executions.dedup_rows import DedupRow, Name
from raftsched.store.executions.recent_writers import Stamp
from raftsched.v1.dedup_pb2 import KEY_ACTION_DELETE, KEY_ACTION_PUT, KeyWrite, SetStatus

_OF_KEYS = KEY_ACTION_PUT, KEY_ACTION_DELETE
_NO_SET = SetStatus()


def apply_write_keys(context: ApplyContext, command: command_pb2.WriteKeys) -> KeysWritten:
    """Applies all writes in order, or raises InvalidField and applies none."""
    if sum(len(call.writes) for call in command.calls) > limits.DEDUP_BULK_MAX_REQUESTS:
        raise InvalidField(f"one call takes at most {limits.DEDUP_BULK_MAX_REQUESTS} writes", field="writes")
    for call in command.calls:
        key_writes.check(call)
    writes = [(call, at, write) for call in command.calls for at, write in enumerate(call.writes)]
    names = {Name(call.namespace, write.key): at for call, at, write in writes if write.action in _OF_KEYS}
    places = dict(zip(names, dedup_rows.places_of(context.writer, [*names]), strict=True))
    stored = dedup_rows.read_without_results(context.writer, places.values())
    for name, at in names.items():
        try:
            replaced_by_put(context, name.key, stored.get(places[name]))
        except InvalidField as error:
            error.field = f"writes[{at}].key"
            raise
    sets = []
    for call, at, write in writes:
        stamp = Stamp(call.writer, call.sequence + at)
        if write.action in _OF_KEYS:
            place = places[Name(call.namespace, write.key)]
            stored[place] = _write_key(context, place, stored.get(place), write, stamp)
        sets.append(key_sets.apply_write(context, call.namespace, write, stamp) if write.set_name else _NO_SET)
    context.effects.named_keys.append(names)
    return KeysWritten(sets)


def _write_key(context: ApplyContext, place: bytes, before: DedupRow | None, write: KeyWrite, stamp: Stamp) -> DedupRow:
    """Returns the key's row afterwards. `before` may lack its result."""
    if before and stamp.is_in(before.writers):
        return before
    writer, writers = context.writer, stamp.added_to(before.writers if before else b"")
    replaced = replaced_by_put(context, write.key, before)
    version = dedup_rows.next_version(before, context.token)
    is_ignored = _is_ignored(write, replaced)
    if write.action == KEY_ACTION_DELETE or (is_ignored and not replaced):
        row = DedupRow(context.now_ms + key_writes.TOMBSTONE_MS, key_writes.TOMBSTONE_MS, 0, 0, False)
        row = row._replace(version=version, writers=writers)
    elif is_ignored:
        # The put is ignored, and so must its copies be, even after a delete.
        row = dedup_rows.read(writer, [place])[place]._replace(writers=writers)
    else:
        keep_ms, value = key_writes.keep_ms(write), write.value
        execution, token = (replaced.execution, replaced.token) if replaced else (0, 0)
        if is_apart := len(value) > limits.SMALL_RESULT_MAX_BYTES:
            writer.put(context.tables.key_values, place, value)
        row = DedupRow(context.now_ms + keep_ms, keep_ms, execution, token, True, b"" if is_apart else value)
        row = row._replace(version=version, writers=writers, is_final=write.is_final, is_apart=is_apart)
        # A key that is overwritten again and again does not make the store grow.
        if write.is_final or not (replaced and replaced.completed):
            context.job_metrics.key_lifetimes.add(1, len(value), keep_ms)
    dedup_rows.write(writer, place, before, row)
    return row


def _is_ignored(put: KeyWrite, replaced: DedupRow | None) -> bool:
    if put.HasField("if_version"):
        return put.if_version != (replaced.value_version if replaced else 0)
    return replaced is not None and replaced.is_final
