"""Keys that handlers claim, so that a handler that runs twice takes effect once.

A claim belongs to one lease of one execution, so a run that was overtaken claims nothing. A key whose lease ends before
it is completed goes to the next run that asks. While the lease is valid, the key stays its owner's, however short its
`keep` is.
"""

from collections.abc import Iterable, Mapping

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField, KeyNotOwned, LeaseOver
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done, KeyClaimed, KeysChanged, Rejected
from raftsched.state.rules import timed_keys
from raftsched.store import execution_columns, keys, rows
from raftsched.store.dedup_rows import DedupRow

_HELD = {int(ExecutionState.LEASED), int(ExecutionState.RUNNING)}
_DONE = Done()


def apply_change_keys(context: ApplyContext, command: command_pb2.ChangeKeys) -> KeysChanged:
    """Makes the writes of the single commands, with one look at all their leases.

    A second copy of the command is harmless: a lease that was over stays over, and a completed key never changes.
    """
    if len(command.completions) + len(command.claims) > limits.DEDUP_BULK_MAX_REQUESTS:
        raise InvalidField("are too many", field="claims")
    results: list[Done | KeyClaimed | Rejected] = []
    for completion in command.completions:
        try:
            results.append(apply_complete_key(context, completion))
        except (InvalidField, KeyNotOwned) as error:
            results.append(Rejected(error))
    claims = list(command.claims)
    tokens = _tokens(context, {claim.execution for claim in claims})
    for claim in claims:
        try:
            results.append(_claim(context, claim, tokens))
        except (InvalidField, LeaseOver) as error:
            results.append(Rejected(error))
    return KeysChanged(results)


def apply_claim_key(context: ApplyContext, command: command_pb2.ClaimKey) -> KeyClaimed:
    """Raises InvalidField, or LeaseOver when the execution is not leased under that token, having written nothing."""
    return _claim(context, command, _tokens(context, [command.execution]))


def _claim(context: ApplyContext, command: command_pb2.ClaimKey, tokens: Mapping[int, int]) -> KeyClaimed:
    name, execution, token, keep_ms = command.key, command.execution, command.token, command.keep_ms
    if not 1 <= len(name) <= limits.DEDUP_KEY_MAX_LENGTH:
        raise InvalidField("is empty or too long", field="key")
    if not limits.DEDUP_KEEP_MIN_MS <= keep_ms <= limits.DEDUP_KEEP_MAX_MS:
        raise InvalidField("is out of range", field="keep")
    if tokens.get(execution) != token:
        raise LeaseOver(execution_id=str(execution))
    key = keys.dedup(command.namespace, name)
    found = _read(context, key)
    if found is not None and _is_kept(context, found) and (found.completed or _is_anothers(context, found, command)):
        return KeyClaimed(False, found.completed, found.result, found.token, found.expiry_ms)
    expiry_ms = context.now_ms + keep_ms
    _write(context, key, found, DedupRow(expiry_ms, keep_ms, execution, token, False))
    return KeyClaimed(True, False, b"", token, expiry_ms)


def apply_complete_key(context: ApplyContext, command: command_pb2.CompleteKey) -> Done:
    """Succeeds even after the lease has ended: no other run has claimed the key since, so the work was done once.

    Raises InvalidField, or KeyNotOwned, having written nothing.
    """
    result = command.result
    if len(result) > limits.RESULT_MAX_BYTES:
        raise InvalidField(f"is larger than {limits.RESULT_MAX_BYTES} bytes", field="result")
    key = keys.dedup(command.namespace, command.key)
    found = _read(context, key)
    if found is None or found.token != command.token or not _is_kept(context, found):
        raise KeyNotOwned(key=command.key)
    if not found.completed:
        expiry_ms = context.now_ms + found.keep_ms
        _write(context, key, found, DedupRow(expiry_ms, found.keep_ms, found.execution, found.token, True, result))
    return _DONE


def forget_expired(context: ApplyContext, limit: int) -> int:
    """Removes at most `limit` expired keys, and returns their number. A key whose owner still runs is renewed."""
    table, gone = context.tables.dedup, []
    for expiry in timed_keys.find_before(context, table, keys.dedup_expiry(context.now_ms, b""), limit):
        key = expiry[keys.ID_BYTES :]
        claim = _read(context, key)
        if claim is not None and _is_under_way(context, claim):
            _write(context, key, claim, claim._replace(expiry_ms=context.now_ms + claim.keep_ms))
        else:
            gone.append(expiry)
    timed_keys.remove(context, table, gone)
    return len(gone)


def next_expiry_ms(context: ApplyContext) -> int | None:
    """When the next key's time is over; None when there is none."""
    return timed_keys.oldest_ms(context, context.tables.dedup)


def _read(context: ApplyContext, key: bytes) -> DedupRow | None:
    value = context.writer.get(context.tables.dedup, key)
    return None if value is None else DedupRow.unpack(value)


def _write(context: ApplyContext, key: bytes, before: DedupRow | None, claim: DedupRow) -> None:
    writer, table = context.writer, context.tables.dedup
    if before is not None:
        writer.delete(table, keys.dedup_expiry(before.expiry_ms, key))
    writer.put(table, key, claim.pack())
    writer.put(table, keys.dedup_expiry(claim.expiry_ms, key), b"")


def _is_kept(context: ApplyContext, claim: DedupRow) -> bool:
    """Whether the key has not expired, or its owner still runs."""
    return claim.expiry_ms > context.now_ms or _is_under_way(context, claim)


def _is_anothers(context: ApplyContext, claim: DedupRow, command: command_pb2.ClaimKey) -> bool:
    """Whether the claim is of another lease that is not over."""
    if (claim.execution, claim.token) == (command.execution, command.token):
        return False
    return _is_held(context, claim.execution, claim.token)


def _is_under_way(context: ApplyContext, claim: DedupRow) -> bool:
    return not claim.completed and _is_held(context, claim.execution, claim.token)


def _is_held(context: ApplyContext, execution: int, token: int) -> bool:
    """Whether the execution is leased, or runs, under this token."""
    return _tokens(context, [execution]).get(execution) == token


def _tokens(context: ApplyContext, executions: Iterable[int]) -> dict[int, int]:
    """The token of each of these executions that is leased or runs."""
    tokens: dict[int, int] = {}
    # No execution has the largest id, and a run that held it would have no end.
    runs = execution_columns.runs(sorted(execution for execution in executions if execution < keys.MAX_ID))
    for one in context.executions.find(runs):
        (execution_row,) = one.part(one.first, one.first + 1).rows()
        if execution_row[rows.EXECUTION_STATUS] in _HELD:
            tokens |= dict.fromkeys(range(one.first, one.end), keys.unpack_id(execution_row[rows.EXECUTION_TOKEN]))
    return tokens
