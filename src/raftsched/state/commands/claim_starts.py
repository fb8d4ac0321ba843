"""Applies ClaimStarts, with which a worker records that its handlers begin their work.

A granted claim makes its execution RUNNING, so the session's grace time covers it (absence.py). It can also store a
start record (dedup.py), which tells a later lease that the work had begun, and read one other dedup key.

Invariant: a claim is granted only once the leases that it follows have ended. So however commands are lost or
reordered, a worker's start is never stored without the outcome that has freed its slot.
"""

from collections.abc import Sequence

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import dedup
from raftsched.state.commands.acknowledge import start
from raftsched.state.context import ApplyContext
from raftsched.state.results import KeyClaimed, StartsClaimed
from raftsched.state.rules.children import steps
from raftsched.state.rules.executions.transitions import START, is_in
from raftsched.store import arrays, id_columns
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.v1.worker_pb2 import ClaimStarts, StartClaim, StartOutcome

# A start record is extended until its execution has ended.
_KEEP_MS = 10_000
# This many executions in `after` cost as much as one claim.
_AFTER_PER_CLAIM = limits.START_CLAIMS_AFTER_MAX // limits.START_CLAIMS_MAX


def checked_size(request: ClaimStarts) -> int:
    """Returns the request's cost, in claims. A command may cost START_CLAIMS_MAX. Raises InvalidField."""
    if not 1 <= len(request.claims) <= limits.START_CLAIMS_MAX:
        raise InvalidField(f"must have 1–{limits.START_CLAIMS_MAX} items", field="claim_starts.claims")
    after = sum(len(one.execution_ids) or 1 for one in request.after)
    if after > limits.START_CLAIMS_AFTER_MAX:
        raise InvalidField(f"may name {limits.START_CLAIMS_AFTER_MAX:,} executions", field="claim_starts.after")
    for number, claim in enumerate(request.claims):
        for field, key in (("key", claim.key), ("read_key", claim.read_key)):
            if len(key) > limits.DEDUP_KEY_MAX_LENGTH or steps.SEPARATOR in key:
                problem = f"may have {limits.DEDUP_KEY_MAX_LENGTH} characters, without {steps.SEPARATOR}"
                raise InvalidField(problem, field=f"claim_starts.claims[{number}].{field}")
    return max(len(request.claims), after // _AFTER_PER_CLAIM)


def apply_claim_starts(context: ApplyContext, command: command_pb2.ClaimStarts) -> StartsClaimed:
    """Grants the claims whose leases are valid. A session can claim only its own leases. Raises InvalidField."""
    if sum(checked_size(one.request) for one in command.sessions) > limits.START_CLAIMS_MAX:
        raise InvalidField(f"may have {limits.START_CLAIMS_MAX} claims in all", field="sessions")
    found, _ = context.executions.find(_named(command))
    positions, profiles = _positions_of_leases(found), found["profile"].tolist()
    claimed: set[int] = set()
    outcomes: list[list[StartOutcome]] = []
    granted: list[tuple[StartClaim, str, StartOutcome]] = []
    for one in command.sessions:
        outcomes.append(own := [])
        after = ((one.session, lease.token, each) for lease in one.request.after for each in lease.execution_ids)
        for claim in one.request.claims if positions.keys().isdisjoint(after) else ():
            at = positions.get((one.session, claim.token, claim.execution_id))
            own.append(StartOutcome(is_granted=at is not None))
            if at is not None:
                claimed.add(at)
                granted.append((claim, context.catalog.by_id([profiles[at]])[0].source.namespace, own[-1]))
    if granted:
        _change_keys(context, granted)
        leased = found.take(arrays.ints(sorted(claimed)))
        if starting := leased.where(is_in(leased, START)):
            start(context, starting, arrays.ints([context.now_ms] * len(starting)))
    return StartsClaimed(outcomes)


def _named(command: command_pb2.ClaimStarts) -> Ints:
    """Returns the ids of all executions that the command names, in order."""
    requests = [one.request for one in command.sessions]
    named = {claim.execution_id for request in requests for claim in request.claims}
    named.update(each for request in requests for lease in request.after for each in lease.execution_ids)
    return arrays.unpack(id_columns.pack_ids(sorted(named)))


def _positions_of_leases(found: ExecutionBatch) -> dict[tuple[int, int, int], int]:
    """Returns the positions of those executions that are leased, by session, fencing token and execution id."""
    leases = zip(found["session"].tolist(), found["token"].tolist(), found.ids.tolist(), strict=True)
    is_leased = is_in(found, [ExecutionState.LEASED, ExecutionState.RUNNING]).tolist()
    return {lease: at for at, lease in enumerate(leases) if is_leased[at]}


def _change_keys(context: ApplyContext, granted: Sequence[tuple[StartClaim, str, StartOutcome]]) -> None:
    """Stores the start records and reads the other keys. Takes each claim, its namespace, and the outcome to fill."""
    change = command_pb2.ChangeKeys()
    outcomes: list[StartOutcome] = []
    for claim, namespace, outcome in granted:
        if claim.key:
            record = change.claims.add(namespace=namespace, key=claim.key, keep_ms=_KEEP_MS, records_start=True)
            record.execution, record.token = claim.execution_id, claim.token
            outcomes.append(outcome)
        if claim.read_key:
            change.claims.add(namespace=namespace, key=claim.read_key, read_only=True)
            outcomes.append(outcome)
    tokens = {claim.execution_id: claim.token for claim, _, _ in granted}
    results = dedup.apply_change_keys(context, change, tokens).results if outcomes else ()
    for asked, outcome, result in zip(change.claims, outcomes, results, strict=True):
        if asked.records_start:
            outcome.had_begun = not (isinstance(result, KeyClaimed) and result.token == asked.token)
        elif isinstance(result, KeyClaimed) and result.completed:
            outcome.value = result.result[: limits.START_CLAIM_VALUE_MAX_BYTES]
