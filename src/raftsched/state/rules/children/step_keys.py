"""Decides the idempotency key of a step.

A step keeps the key with which it has begun, through tries, runs and replays: its effect may have happened, so the
other system must recognize the repeat. That includes the run's key, which a worker without `uses_own_key` gives to all
steps. Only a replay that forgets a DONE step *renews* the key, because the operator has then chosen a second effect.
Each round of a flow has other keys.

A replay that starts afresh cannot visit every entry, so the journals that it leaves are consulted at each new step.
"""

import re
from hashlib import sha256
from typing import NamedTuple

from raftsched.internal.v1.journal_pb2 import StoredJournal, StoredJournalEntry
from raftsched.store.environment import Reads
from raftsched.store.executions import journals
from raftsched.v1.child_pb2 import JOURNAL_OUTCOME_DONE

_HASH_DIGITS = 16
_OWN_SUFFIX = re.compile(f"-[0-9a-f]{{{_HASH_DIGITS}}}")


class StepKey(NamedTuple):
    """Either the step's own key after so many renewals, or the run's key."""

    is_own: bool
    renewals: int = 0

    def seed(self, journal: StoredJournal) -> str:
        """Returns CompleteResponse.step_key_seed."""
        return f"{journal.round}/{self.renewals}/"

    def text(self, journal: StoredJournal, run_key: str, name: str) -> str:
        """Returns ClaimResponse.step_key. Workers compute the same for a step that they do not claim."""
        if not self.is_own:
            return ""
        return f"{run_key}-{sha256((self.seed(journal) + name).encode()).hexdigest()[:_HASH_DIGITS]}"


RUN_KEY, FIRST_KEY = StepKey(False), StepKey(True)


def is_own(key: str, run_key: str) -> bool:
    """Whether the key begins with that of one of the run's steps, or of a later round (J22)."""
    return key.startswith(run_key) and _OWN_SUFFIX.match(key, len(run_key)) is not None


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


def are_all_new(reader: Reads, journal: StoredJournal) -> bool:
    """Whether every step that the journal lacks gets FIRST_KEY."""
    may_have_begun = journal.earlier or journals.predates_journals(reader, journal.id)
    return not (may_have_begun or (journal.id != journal.execution and journals.has_forgotten(reader, journal.id)))


def _latest(
    reader: Reads, journal: int, identity: bytes, stored: StoredJournalEntry | None
) -> StoredJournalEntry | None:
    """A replay may keep a step's first tries and forget the later ones, so either row can be the newer one."""
    return max(filter(None, (stored, journals.find_forgotten(reader, journal, identity))), key=_renewals, default=None)


def _renewals(last: StoredJournalEntry) -> int:
    return last.key_renewals + (last.entry.outcome == JOURNAL_OUTCOME_DONE)
