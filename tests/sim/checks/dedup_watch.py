"""Checks that a dedup key has one owner at a time, and that its work is not repeated while the key is kept."""

from dataclasses import dataclass, field

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.executions.dedup_rows import DedupRow
from tests.sim.world.timeline import Violation

_LEASED = (ExecutionState.LEASED, ExecutionState.RUNNING)


@dataclass(frozen=True, slots=True)
class Done:
    """A confirmed completion of a key. Nobody else may claim the key before `until_ms` on the replicated clock."""

    token: int
    result: bytes
    confirmed_ms: int
    until_ms: int


@dataclass(slots=True)
class KeyBook:
    """The latest confirmed completion of each dedup key, and the token that owns each execution's start record."""

    done: dict[str, Done] = field(default_factory=dict)
    started: dict[int, int] = field(default_factory=dict)

    def confirm_start(self, execution: int, owner_token: int) -> None:
        """Records the response to a claim with `records_start`. Raises Violation if the owner has changed."""
        if (first := self.started.setdefault(execution, owner_token)) != owner_token:
            raise Violation(f"execution {execution} was started by {first}, and again by {owner_token}")

    def confirm(self, key: str, new: Done) -> None:
        """Records a completion. Raises Violation if another lease had certainly completed the key, and it had not
        expired.
        """
        old = self.done.get(key)
        if old is not None and old.token != new.token and old.until_ms > new.confirmed_ms:
            if new.until_ms > old.confirmed_ms:
                raise Violation(f"key {key} was done by {old.token}, and done again by {new.token}")
            # The response was delayed, and another lease has completed the key since it expired.
            return
        self.done[key] = new


def check_row(context: ApplyContext, key: bytes, value: bytes) -> None:
    """Checks a dedup row that is about to be written. Raises Violation if it takes the key from its owner."""
    new = DedupRow.unpack(value)
    before = context.writer.get(context.tables.dedup, key)
    old = DedupRow.unpack(before) if before is not None else None
    if new.token == 0 and (old is None or old.token == 0):
        # A put or a delete, of a key that has no owner.
        return
    if old is not None and old.completed and old.expiry_ms <= context.now_ms:
        old = None
    if old is not None and old.completed and (new.token, new.completed, new.result) != (old.token, True, old.result):
        raise Violation(f"a key that {old.token} completed went to {new.token}")
    is_same = old is not None and old.token == new.token
    if old is not None and not is_same and _is_leased(context, old):
        raise Violation(f"a key that {old.token} has, under a lease that is valid, went to {new.token}")
    if not new.completed and not _is_leased(context, new):
        raise Violation(f"a key went to {new.token}, whose lease is over")


def _is_leased(context: ApplyContext, claim: DedupRow) -> bool:
    value = context.executions.get(keys.pack_id(claim.execution))
    row = rows.ExecutionRow.unpack(value) if value is not None else None
    return row is not None and row.token == claim.token and row.status in _LEASED
