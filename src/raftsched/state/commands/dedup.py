"""Applies the commands for dedup keys, with which a handler that runs twice performs a side effect only once.

A handler claims a key, does its work, and completes the key with a result. A claim belongs to one lease of one
execution, so an attempt that has lost its lease cannot claim anything. If the lease ends before the key is completed,
the next attempt that asks gets the key. A key expires after the `keep_ms` that its claim asked for, but an uncompleted
claim does not expire while its lease is valid. With `keep_while_unfinished`, a completed key does not expire while its
execution may still run, also as a replay. The same holds for each *finder*: an execution that has found it completed.

A claim with `records_start` completes its key at once, so no later lease can take the key over. Such a *start record*
does not expire until its execution has ended.

A claim with `starts_attempt` is the start record of a job with `at_most_once`. It needs no key, because it is stored as
the execution's state RUNNING (rules/executions/at_most_once.py).

A completion with `put` and a claim with `read_only` need no lease. A put replaces the key's result and expiry, but
keeps its owner, so that the owner's completion still succeeds, and changes nothing. write_keys.py has the other puts.

The keys of steps go to the execution's journal instead (rules/children/steps.py).
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import lru_cache
from itertools import compress

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import IdempotencyConflict, InvalidField, JobStateForbids, KeyNotOwned, LeaseOver
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.commands.acknowledge import start_reported
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done, KeyClaimed, KeysChanged, NextStepClaimed, Rejected
from raftsched.state.rules import timed_keys
from raftsched.state.rules.children import steps
from raftsched.state.rules.dependencies.result_readers import has_open_replay
from raftsched.state.rules.requests import request_ids
from raftsched.store import arrays, keys, rows
from raftsched.store.executions import dedup_rows, journals
from raftsched.store.executions.dedup_rows import DedupRow
from raftsched.store.executions.replays import is_finished

_LEASED_STATES = {int(ExecutionState.LEASED), int(ExecutionState.RUNNING)}
_DONE = Done()
_NOT_COMPLETED = KeyClaimed(False, False, b"", 0, 0)
_STEP_KEY = re.compile(rf"[0-9]+@[0-9]+{steps.SEPARATOR}")
# The least time by which a key is extended for `keep_while_unfinished`, so that a long wait causes little work. It is
# also the longest extension of a start record.
_EXTENSION_MS = limits.DAY_MS


class _Changes:
    """Evaluates a batch of claims and completions in memory. Each request sees the effects of the earlier ones.

    `row_keys` has the storage key of each request, completions first. That of a step's completion is empty, because
    the journal takes it. `stored` has the rows from before the batch, and `changed` the rows that have yet to be
    written. `started` has the tokens of the claimed starts, by execution.
    """

    def __init__(
        self,
        context: ApplyContext,
        completions: Sequence[command_pb2.CompleteKey],
        claims: Sequence[command_pb2.ClaimKey],
        tokens: Mapping[int, int] | None = None,
    ) -> None:
        self._context = context
        if tokens is None:
            claimants = {claim.execution for claim in claims if not claim.read_only}
            tokens = _tokens(context, claimants) if claimants else {}
        self._tokens = tokens
        has_row = [not one.HasField("step") or one.HasField("put") for one in completions]
        places = dedup_rows.places_of(context.writer, [*compress(completions, has_row), *claims])
        self.stored = dedup_rows.read(context.writer, places) if places else {}
        rest = iter(places)
        self.row_keys = [*(next(rest) if one else b"" for one in has_row), *rest]
        self.changed: dict[bytes, DedupRow] = {}
        context.effects.named_keys += completions, claims
        self.started: dict[int, int] = {}

    def claim(self, command: command_pb2.ClaimKey, row_key: bytes) -> KeyClaimed:
        if command.read_only:
            return self._read(command, row_key)
        context, execution, token, keep_ms = self._context, command.execution, command.token, command.keep_ms
        if command.starts_attempt:
            if self._tokens.get(execution) != token:
                raise LeaseOver(execution_id=str(execution))
            self.started[execution] = token
            return _granted(token, 0)
        _check_key_and_keep(command.key, keep_ms, "keep")
        if command.records_start and command.keep_while_unfinished:
            raise InvalidField("excludes keep_while_unfinished; set only one of them", field="records_start")
        if self._tokens.get(execution) != token:
            raise LeaseOver(execution_id=str(execution))
        found = self.changed.get(row_key) or self.stored.get(row_key)
        if steps.SEPARATOR in command.key and (claimed := steps.claim(context, command, found)):
            return claimed
        steps.refuse_step_call(command)
        if (
            found
            and _is_in_force(context, found)
            and (found.completed or _belongs_to_other_lease(context, found, command))
        ):
            if _is_finder(context, found, command):
                self._add_finder(row_key, found, execution)
            return _not_granted(found)
        expiry_ms = context.now_ms + keep_ms
        occurrence = _occurrence(context, execution) if command.keep_while_unfinished else b""
        is_start = command.records_start
        row = DedupRow(expiry_ms, keep_ms, execution, token, is_start, b"", occurrence, is_start)
        if occurrence and "-" in command.key and steps.is_own_key(context, command, occurrence):
            row = row._replace(is_of_step=True)
        self.changed[row_key] = row
        return _granted(token, expiry_ms)

    def _add_finder(self, row_key: bytes, found: DedupRow, execution: int) -> None:
        context, place = self._context, dedup_rows.finder_place(row_key, execution)
        self.stored |= dedup_rows.read(context.writer, [place])
        known = self.changed.get(place) or self.stored.get(place)
        if known and known.token == found.token:
            return
        # The row expires before the key, so that a finder which has finished by then does not extend the key.
        expiry_ms = min(context.now_ms + _EXTENSION_MS, found.expiry_ms - 1)
        occurrence = _occurrence(context, execution)
        self.changed[place] = DedupRow(expiry_ms, 0, execution, found.token, True, row_key, occurrence, is_finder=True)
        self.changed[row_key] = found._replace(finders=found.finders + 1)

    def complete(self, command: command_pb2.CompleteKey, row_key: bytes) -> Done | NextStepClaimed:
        result = command.result
        # A key that is no step of a journal is refused below if it comes with a `step`.
        is_step = command.HasField("step") and not command.HasField("put")
        if len(result) > (max_bytes := limits.completion_max_bytes(is_step=is_step)):
            raise InvalidField(f"is larger than {max_bytes} bytes", field="result")
        if command.HasField("put"):
            return self._put(command, row_key)
        if steps.SEPARATOR in command.key and (completed := steps.complete(self._context, command)):
            return completed
        if not row_key:
            (row_key,) = dedup_rows.places_of(self._context.writer, [command])
            self.stored |= dedup_rows.read(self._context.writer, [row_key])
        found = self.changed.get(row_key) or self.stored.get(row_key)
        if found is None or found.token != command.token or not _is_in_force(self._context, found):
            raise KeyNotOwned(key=command.key)
        steps.refuse_step_call(command)
        if not found.completed:
            expiry_ms = self._context.now_ms + found.keep_ms
            self.changed[row_key] = DedupRow(
                expiry_ms,
                found.keep_ms,
                found.execution,
                found.token,
                True,
                result,
                found.occurrence,
                is_of_step=found.is_of_step,
            )
        return _DONE

    def _read(self, command: command_pb2.ClaimKey, row_key: bytes) -> KeyClaimed:
        _refuse_step_key(command.key)
        found = self.changed.get(row_key) or self.stored.get(row_key)
        if found and found.completed and _is_in_force(self._context, found):
            return _not_granted(found)
        return _NOT_COMPLETED

    def _put(self, command: command_pb2.CompleteKey, row_key: bytes) -> Done:
        context, keep_ms, once = self._context, command.put.keep_ms, command.put.once
        _check_key_and_keep(command.key, keep_ms, "put.keep")
        _refuse_step_key(command.key)
        request_ids.check(once)
        if request_ids.was_applied(context.writer, once):
            return _DONE
        found = self.changed.get(row_key) or self.stored.get(row_key)
        replaced = replaced_by_put(context, command.key, found)
        request_ids.remember(context, once)
        if replaced and replaced.is_final:
            return _DONE
        execution, token = (replaced.execution, replaced.token) if replaced else (0, 0)
        row = DedupRow(context.now_ms + keep_ms, keep_ms, execution, token, True, command.result)
        # The token would differ between ChangeKeys and single commands. The shift avoids the times of expiry.
        version = dedup_rows.next_version(found, context.now_ms << 16)
        row = row._replace(version=version, writers=found.writers if found else b"")
        self.changed[row_key] = row
        return _DONE

    def write_singly(self) -> None:
        for row_key, claim in self.changed.items():
            dedup_rows.write(self._context.writer, row_key, self.stored.get(row_key), claim)
        self.write_starts()

    def write_starts(self) -> None:
        if self.started:
            blocks = [
                command_pb2.LeasedBlock(token=token, executions=keys.pack_id(one))
                for one, token in self.started.items()
            ]
            start_reported(self._context, command_pb2.Started(blocks=blocks, started_ms=self._context.now_ms))


def _occurrence(context: ApplyContext, execution: int) -> bytes:
    (execution_row,) = context.executions.get_all([keys.pack_id(execution)])
    return execution_row[rows.EXECUTION_JOB] + execution_row[rows.EXECUTION_SCHEDULED_FOR]


def _is_finder(context: ApplyContext, found: DedupRow, command: command_pb2.ClaimKey) -> bool:
    """Whether a completed key is also kept for the claim's execution, whose replay must find it too."""
    return (
        command.keep_while_unfinished
        and found.completed
        and bool(found.occurrence)
        and found.execution != command.execution
        and context.level >= levels.KEYS_OF_FINDERS
    )


def _check_key_and_keep(key: str, keep_ms: int, keep_field: str) -> None:
    if not 1 <= len(key) <= limits.DEDUP_KEY_MAX_LENGTH:
        raise InvalidField(f"must be 1–{limits.DEDUP_KEY_MAX_LENGTH} characters", field="key")
    if not limits.DEDUP_KEEP_MIN_MS <= keep_ms <= limits.DEDUP_KEEP_MAX_MS:
        raise InvalidField(f"must be {limits.DEDUP_KEEP_MIN_MS:,}–{limits.DEDUP_KEEP_MAX_MS:,} ms", field=keep_field)


def replaced_by_put(context: ApplyContext, key: str, found: DedupRow | None) -> DedupRow | None:
    """Returns the key's row if it is still in force. Raises InvalidField for a key that no put may replace."""
    _refuse_step_key(key)
    if found is None or not _is_in_force(context, found):
        return None
    if found.is_start:
        raise InvalidField("records the start of an execution; use another key", field="key")
    return found


def _not_granted(found: DedupRow) -> KeyClaimed:
    if found.is_apart:
        # A response to many claims could not hold such values.
        raise InvalidField("has a value above 64 KiB, which only GetKeys (read_keys) returns", field="key")
    return KeyClaimed(False, found.completed, found.result, found.token, found.expiry_ms)


def is_step_key(key: str) -> bool:
    return _STEP_KEY.match(key) is not None


def _refuse_step_key(key: str) -> None:
    if is_step_key(key):
        raise InvalidField("names a step, which is stored in its execution's journal; use another key", field="key")


@lru_cache(maxsize=4)
def _granted(token: int, expiry_ms: int) -> KeyClaimed:
    return KeyClaimed(True, False, b"", token, expiry_ms)


def apply_change_keys(
    context: ApplyContext, command: command_pb2.ChangeKeys, tokens: Mapping[int, int] | None = None
) -> KeysChanged:
    """Applies many CompleteKey and ClaimKey requests, reading all their leases and rows at once.

    The effect is that of the single commands. A duplicate of the command is harmless: an ended lease stays ended, only
    a put changes a completed key, and each put is applied once.

    A caller that has read the claims' valid leases already passes their `tokens`, by execution.
    """
    if len(command.completions) + len(command.claims) > limits.DEDUP_BULK_MAX_REQUESTS:
        raise InvalidField(
            f"one call takes at most {limits.DEDUP_BULK_MAX_REQUESTS:,} claims and completions together", field="claims"
        )
    completions, claims = command.completions[:], command.claims[:]
    changes = _Changes(context, completions, claims, tokens)
    results: list[Done | NextStepClaimed | KeyClaimed | Rejected] = []
    for completion, row_key in zip(completions, changes.row_keys, strict=False):
        try:
            results.append(changes.complete(completion, row_key))
        except (InvalidField, KeyNotOwned, IdempotencyConflict) as error:
            results.append(Rejected(error))
    for claim, row_key in zip(claims, changes.row_keys[len(completions) :], strict=True):
        try:
            results.append(changes.claim(claim, row_key))
        except (InvalidField, LeaseOver, JobStateForbids) as error:
            results.append(Rejected(error))
    dedup_rows.write_many(context.writer, changes.stored, changes.changed)
    if (added := len(changes.changed) - len(changes.stored)) > 0:
        sample = next(iter(changes.changed.values()))
        context.job_metrics.key_lifetimes.add(added, len(sample.result), sample.keep_ms)
    changes.write_starts()
    return KeysChanged(results)


def apply_claim_key(context: ApplyContext, command: command_pb2.ClaimKey) -> KeyClaimed:
    """Tries to claim a key. Raises InvalidField, or LeaseOver if the execution is not leased under that token."""
    changes = _Changes(context, (), [command])
    claimed = changes.claim(command, *changes.row_keys)
    changes.write_singly()
    return claimed


def apply_complete_key(context: ApplyContext, command: command_pb2.CompleteKey) -> Done | NextStepClaimed:
    """Completes a key and stores its result. Raises InvalidField, KeyNotOwned or IdempotencyConflict.

    This succeeds even after the lease has ended, provided that no other attempt has claimed the key since: the work was
    then still done only once.
    """
    changes = _Changes(context, [command], ())
    completed = changes.complete(command, *changes.row_keys)
    changes.write_singly()
    return completed


def forget_expired(context: ApplyContext, limit: int) -> int:
    """Removes up to `limit` expired keys, and returns their number. Extends those that are still in force."""
    table, gone = context.tables.dedup, []
    expired = timed_keys.find_before(context, table, dedup_rows.expiry_key(context.now_ms, b""), limit)
    places = [expiry[keys.ID_BYTES :] for expiry in expired]
    heads = [*map(dedup_rows.read_without_results(context.writer, places).get, places)]
    # There may be a start record for every execution, so their executions are read together.
    unended = _unended(context, {head.execution for head in heads if head and head.is_start})
    for expiry, key, listed in zip(expired, places, heads, strict=True):
        # Finders may have left since the row was read.
        head = dedup_rows.read(context.writer, [key])[key] if listed and listed.finders else listed
        if head and (head.execution in unended if head.is_start else _is_in_use(context, head)):
            claim = dedup_rows.read(context.writer, [key])[key]
            dedup_rows.write(context.writer, key, claim, _extended(claim, context.now_ms))
        else:
            gone.append(expiry)
            if head and head.is_apart:
                context.writer.delete(context.tables.key_values, key)
            if head and head.is_finder:
                _remove_finder(context, dedup_rows.read(context.writer, [key])[key])
    timed_keys.remove(context, table, gone)
    return len(gone)


def _remove_finder(context: ApplyContext, finder: DedupRow) -> None:
    """A put or a delete may have replaced the row that counted the finder."""
    place = finder.result
    claim = dedup_rows.read(context.writer, [place]).get(place)
    if claim and claim.finders and claim.token == finder.token:
        dedup_rows.write(context.writer, place, claim, claim._replace(finders=claim.finders - 1))


def _extended(claim: DedupRow, now_ms: int) -> DedupRow:
    if claim.is_start:
        # With doubling, the record outlasts its execution by about as long as that has taken.
        keep_ms = min(2 * claim.keep_ms, _EXTENSION_MS)
        return claim._replace(expiry_ms=now_ms + keep_ms, keep_ms=keep_ms)
    return claim._replace(expiry_ms=now_ms + (max(claim.keep_ms, _EXTENSION_MS) if claim.completed else claim.keep_ms))


def next_expiry_ms(context: ApplyContext) -> int | None:
    """Returns when the next key expires; None if there are no keys."""
    return timed_keys.oldest_ms(context, context.tables.dedup)


def _is_in_force(context: ApplyContext, claim: DedupRow) -> bool:
    return claim.expiry_ms > context.now_ms or _is_in_use(context, claim)


def _belongs_to_other_lease(context: ApplyContext, claim: DedupRow, command: command_pb2.ClaimKey) -> bool:
    """Whether the claim belongs to a different lease that is still valid."""
    if (claim.execution, claim.token) == (command.execution, command.token):
        return False
    return _is_leased(context, claim.execution, claim.token)


def _is_in_use(context: ApplyContext, claim: DedupRow) -> bool:
    """Whether the key outlasts its expiry: as an open claim, as a start record, or by `keep_while_unfinished`."""
    if claim.is_start:
        return bool(_unended(context, [claim.execution]))
    if not claim.completed:
        return _is_leased(context, claim.execution, claim.token)
    if claim.finders:
        return True
    if not claim.occurrence:
        return False
    journal = journals.of_execution(context.writer, claim.execution) if claim.is_of_step else None
    if journal and claim.token <= journal.round_token:
        # The step belongs to a round that is over.
        return False
    execution_row = context.executions.get(keys.pack_id(claim.execution))
    if execution_row is not None and not is_finished(execution_row):
        return True
    job, scheduled_for_ms = keys.unpack_pair(claim.occurrence)
    return has_open_replay(context, keys.pack_id(job), scheduled_for_ms)


def _unended(context: ApplyContext, executions: Collection[int]) -> set[int]:
    """Returns those of the executions that exist and are not terminal, and so may be leased again."""
    if not executions:
        return set()
    ids = arrays.unpack(b"".join(map(keys.pack_id, executions)))
    each = zip(executions, context.executions.statuses(ids).tolist(), strict=True)
    return {execution for execution, status in each if status and status not in TERMINAL}


def _is_leased(context: ApplyContext, execution: int, token: int) -> bool:
    """Whether the execution is LEASED or RUNNING under this fencing token. A tombstone has no execution."""
    return execution != 0 and _tokens(context, [execution]).get(execution) == token


def _tokens(context: ApplyContext, executions: Iterable[int]) -> dict[int, int]:
    """Returns the fencing token, by execution id, of each given execution that is LEASED or RUNNING."""
    found, _ = context.executions.find(arrays.unpack(b"".join(map(keys.pack_id, executions))))
    each = zip(found.ids.tolist(), found["token"].tolist(), found["status"].tolist(), strict=True)
    return {execution: token for execution, token, status in each if status in _LEASED_STATES}
