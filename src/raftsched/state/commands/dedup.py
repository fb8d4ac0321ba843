"""Keys that handlers claim, so that what may run twice takes effect once.

A claim belongs to one lease of one execution. Who holds no valid lease claims nothing, so a run that was overtaken
cannot; and a claim whose lease is over without being completed goes to the next who asks. While the lease is valid, the
key stays its owner's, however short a time it is to be kept.
"""

from dataclasses import replace

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField, KeyNotOwned, LeaseOver
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done, KeyClaimed
from raftsched.state.rules import timed_keys
from raftsched.store import keys, rows
from raftsched.store.dedup_rows import DedupRow

_HELD = {int(ExecutionState.LEASED), int(ExecutionState.RUNNING)}


def apply_claim_key(context: ApplyContext, command: command_pb2.ClaimKey) -> KeyClaimed:
    """Raises InvalidField, or LeaseOver when the execution is not leased under that token, having written nothing."""
    if not 1 <= len(command.key) <= limits.DEDUP_KEY_MAX_LENGTH:
        raise InvalidField("is empty or too long", field="key")
    if not limits.DEDUP_KEEP_MIN_MS <= command.keep_ms <= limits.DEDUP_KEEP_MAX_MS:
        raise InvalidField("is out of range", field="keep")
    if not _is_held(context, command.execution, command.token):
        raise LeaseOver(execution_id=str(command.execution))
    key = keys.dedup(command.namespace, command.key)
    found = _find(context, key)
    if found is not None and (found.completed or _is_anothers(context, found, command)):
        return KeyClaimed(False, found.completed, found.result, found.token, found.expiry_ms)
    expiry_ms = context.now_ms + command.keep_ms
    claim = DedupRow(expiry_ms, command.keep_ms, command.execution, command.token, completed=False)
    _write(context, key, claim)
    return KeyClaimed(True, False, b"", claim.token, expiry_ms)


def apply_complete_key(context: ApplyContext, command: command_pb2.CompleteKey) -> Done:
    """Also when the lease is over: nobody has claimed the key since, so what was done was done once.

    Raises InvalidField, or KeyNotOwned, having written nothing.
    """
    if len(command.result) > limits.RESULT_MAX_BYTES:
        raise InvalidField(f"is larger than {limits.RESULT_MAX_BYTES} bytes", field="result")
    key = keys.dedup(command.namespace, command.key)
    found = _find(context, key)
    if found is None or found.token != command.token:
        raise KeyNotOwned(key=command.key)
    if not found.completed:
        expiry_ms = context.now_ms + found.keep_ms
        done = DedupRow(expiry_ms, found.keep_ms, found.execution, found.token, True, command.result)
        _write(context, key, done)
    return Done()


def forget_expired(context: ApplyContext, limit: int) -> int:
    """Removes at most `limit` keys whose time is over; how many. While an owner is at it, it begins anew."""
    table, gone = context.tables.dedup, []
    for expiry in timed_keys.find_before(context, table, keys.dedup_expiry(context.now_ms, b""), limit):
        key = expiry[keys.ID_BYTES :]
        value = context.writer.get(table, key)
        claim = DedupRow.unpack(value) if value is not None else None
        if claim is not None and _is_under_way(context, claim):
            _write(context, key, replace(claim, expiry_ms=context.now_ms + claim.keep_ms))
        else:
            gone.append(expiry)
    timed_keys.remove(context, table, gone)
    return len(gone)


def next_expiry_ms(context: ApplyContext) -> int | None:
    """When the next key's time is over; None when there is none."""
    return timed_keys.oldest_ms(context, context.tables.dedup)


def _find(context: ApplyContext, key: bytes) -> DedupRow | None:
    """The claim of a key whose time is not over, or whose owner is still at it."""
    value = context.writer.get(context.tables.dedup, key)
    if value is None:
        return None
    row = DedupRow.unpack(value)
    return row if row.expiry_ms > context.now_ms or _is_under_way(context, row) else None


def _write(context: ApplyContext, key: bytes, row: DedupRow) -> None:
    before = context.writer.get(context.tables.dedup, key)
    if before is not None:
        expiry = keys.dedup_expiry(DedupRow.unpack(before).expiry_ms, key)
        context.writer.delete(context.tables.dedup, expiry)
    context.writer.put(context.tables.dedup, key, row.pack())
    context.writer.put(context.tables.dedup, keys.dedup_expiry(row.expiry_ms, key), b"")


def _is_anothers(context: ApplyContext, claim: DedupRow, command: command_pb2.ClaimKey) -> bool:
    """Whether the claim is of another lease that is not over."""
    if (claim.execution, claim.token) == (command.execution, command.token):
        return False
    return _is_held(context, claim.execution, claim.token)


def _is_under_way(context: ApplyContext, claim: DedupRow) -> bool:
    return not claim.completed and _is_held(context, claim.execution, claim.token)


def _is_held(context: ApplyContext, execution: int, token: int) -> bool:
    """Whether the execution is leased, or runs, under this token."""
    execution_row = context.executions.get(keys.pack_id(execution))
    if execution_row is None or execution_row[rows.EXECUTION_STATUS] not in _HELD:
        return False
    return execution_row[rows.EXECUTION_TOKEN] == keys.pack_id(token)
