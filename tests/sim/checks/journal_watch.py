"""Checks that a settled outcome never changes, by the responses that handlers get."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from raftsched.v1 import child_pb2
from raftsched.v1.child_pb2 import JournalEntry
from tests.sim.world.timeline import Violation


class _Settled(NamedTuple):
    # A log index at which the outcome was settled already.
    since_index: int
    outcome: tuple[object, ...]


def identity_of(entry: JournalEntry) -> tuple[object, ...]:
    return entry.type, entry.name, entry.repeat, entry.through_spawn, entry.fail_fast, *entry.signals


def is_settled(entry: JournalEntry) -> bool:
    return entry.handled or entry.outcome == child_pb2.JOURNAL_OUTCOME_DONE


def _outcome_of(entry: JournalEntry) -> tuple[object, ...]:
    return child_pb2.JournalOutcome.Name(entry.outcome), entry.value, entry.error.message, *entry.failed_spawns


class JournalWatch:
    """The outcomes that must be final, by job and identity. Every simulated replay continues its journal.

    A replay may forget a step and the later entries. Their outcomes are then not final, and must not return.
    """

    def __init__(self) -> None:
        self._settled: defaultdict[int, dict[tuple[object, ...], _Settled]] = defaultdict(dict)
        # For each job, the entries that a requested replay may forget, and what each confirmed one has forgotten.
        self._forgettable: defaultdict[int, set[tuple[object, ...]]] = defaultdict(set)
        self._forgotten: defaultdict[int, list[tuple[int, set[object]]]] = defaultdict(list)
        # The step that has got each idempotency key, and how often a replay may have renewed each step's key.
        self._keys: dict[str, tuple[int, str]] = {}
        self._renewals = Counter[tuple[int, str]]()

    def check_key(self, job: int, name: str, key: str) -> None:
        if self._keys.setdefault(key, step := (job, name)) != step:
            raise Violation(f"the steps {self._keys[key]} and {step} share the key {key}")
        if [*self._keys.values()].count(step) > 1 + self._renewals[step]:
            raise Violation(f"the key of the step {step} has changed, although no replay has forgotten its success")

    def may_forget(self, job: int, entries: Sequence[JournalEntry]) -> None:
        """Call before asking for a replay from the first of these entries."""
        # A pending step's result may still arrive before the replay.
        self._renewals.update((job, one.name) for one in entries if one.outcome != child_pb2.JOURNAL_OUTCOME_FAILED)
        for identity in map(identity_of, entries):
            self._forgettable[job].add(identity)
            self._settled[job].pop(identity, None)

    def has_forgotten(self, job: int, entries: Sequence[JournalEntry], index: int) -> None:
        """Notes a confirmed replay. No two runs give a step the same outcome, so these must never be read again."""
        steps = [entry for entry in entries if entry.type == child_pb2.JOURNAL_ENTRY_TYPE_STEP and is_settled(entry)]
        self._forgotten[job].append((index, {(identity_of(step), _outcome_of(step)) for step in steps}))

    def settle(self, job: int, entry: JournalEntry, index: int) -> None:
        """Notes a confirmed success, or a failure after which the cluster has confirmed another call of the run."""
        if identity_of(entry) in self._forgettable[job]:
            return
        first = self._settled[job].setdefault(identity_of(entry), _Settled(index, _outcome_of(entry)))
        if first.outcome != _outcome_of(entry):
            raise Violation(f"a settled outcome has changed: job {job} had {first.outcome}, and now has {entry}")

    def check_sleep(self, job: int, response: child_pb2.CheckWaitResponse) -> None:
        """Checks a sleep that is over. It is DONE, and so final at once."""
        entry = response.entry
        if entry.end_time.ToMilliseconds() < entry.deadline.ToMilliseconds():
            raise Violation(f"a sleep of job {job} has ended early: {entry}")
        if entry.outcome == child_pb2.JOURNAL_OUTCOME_DONE:
            self.settle(job, entry, response.index)

    def check_read(self, job: int, response: child_pb2.GetJournalResponse) -> None:
        if len({*map(identity_of, response.entries)}) < len(response.entries):
            raise Violation(f"the journal of job {job} has a call twice: {response}")
        settled = {identity_of(entry): entry for entry in response.entries if is_settled(entry)}
        for identity, known in self._settled[job].items():
            if known.since_index <= response.index and identity not in settled:
                raise Violation(f"a settled outcome is open again: job {job} had {identity}, and now has {response}")
        outcomes = {(identity, _outcome_of(entry)) for identity, entry in settled.items()}
        if any(index <= response.index and outcomes & gone for index, gone in self._forgotten[job]):
            raise Violation(f"a replay has not forgotten a step: job {job} has {response}")
        for entry in settled.values():
            self.settle(job, entry, response.index)
