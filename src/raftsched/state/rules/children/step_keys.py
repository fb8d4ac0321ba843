"""Decides the idempotency key of a step.

A step keeps the key with which it has begun, through tries, runs and replays: its effect may have happened, so the
other system must recognize the repeat. That includes the run's key, which a worker without `uses_own_key` gives to all
steps. Only a replay that forgets a DONE step *renews* the key, because the operator has then chosen a second effect.

A replay that starts afresh cannot visit every entry, so the journals that it leaves are consulted at each new step.
"""

from typing import NamedTuple

from raftsched.internal.v1.journal_pb2 import StoredJournal, StoredJournalEntry
from raftsched.store import keys
from raftsched.store.environment import Reads
from raftsched.store.executions import journals
from raftsched.v1.child_pb2 import JOURNAL_OUTCOME_DONE

_HASH_BYTES = 8


class StepKey(NamedTuple):
    """Either the step's own key after so many renewals, or the run's key."""

    is_own: bool
    renewals: int = 0

    def text(self, run_key: str, name: str) -> str:
        """Returns ClaimResponse.step_key."""
        if not self.is_own:
            return ""
        return f"{run_key}-{keys.digest_key((keys.pack_id(self.renewals), name.encode()))[:_HASH_BYTES].hex()}"


RUN_KEY = StepKey(False)


def decide(
    reader: Reads, journal: StoredJournal, identity: bytes, stored: StoredJournalEntry | None, *, wants_own: bool
) -> StepKey:
    """Returns the key for a step's next try. `stored` is its newest entry. `wants_own` counts only for a new key."""
    # Only a journal that a replay has taken over can have forgotten steps.
    last = stored if journal.id == journal.execution else _latest(reader, journal.id, identity, stored)
    for earlier in journal.earlier:
        last = last or _latest(reader, earlier, identity, journals.find(reader, earlier, identity))
    if last is None:
        return StepKey(wants_own)
    return StepKey(wants_own if last.entry.outcome == JOURNAL_OUTCOME_DONE else last.has_own_key, _renewals(last))


def _latest(
    reader: Reads, journal: int, identity: bytes, stored: StoredJournalEntry | None
) -> StoredJournalEntry | None:
    """A replay may keep a step's first tries and forget the later ones, so either row can be the newer one."""
    return max(filter(None, (stored, journals.find_forgotten(reader, journal, identity))), key=_renewals, default=None)


def _renewals(last: StoredJournalEntry) -> int:
    return last.key_renewals + (last.entry.outcome == JOURNAL_OUTCOME_DONE)
