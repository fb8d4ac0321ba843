"""Compares the calls of one run with the journal of the earlier runs (rules J6 to J8). It does no I/O."""

from collections.abc import Callable, Sequence
from itertools import takewhile
from typing import NamedTuple, Self

from raftsched.v1 import child_pb2
from raftsched.v1.child_pb2 import JournalEntry

STEP = child_pb2.JOURNAL_ENTRY_TYPE_STEP
SPAWN = child_pb2.JOURNAL_ENTRY_TYPE_SPAWN
WAIT = child_pb2.JOURNAL_ENTRY_TYPE_WAIT
CANCEL = child_pb2.JOURNAL_ENTRY_TYPE_CANCEL
PATCH = child_pb2.JOURNAL_ENTRY_TYPE_PATCH
CLEANUP = child_pb2.JOURNAL_ENTRY_TYPE_CLEANUP

# The signal that a sleep waits for (J13). The pauses of a step add "/" and its name.
SLEEP_SIGNAL = "raftsched.sleep"

_NOUNS = {STEP: "step", SPAWN: "spawn", CANCEL: "cancel of the spawn", PATCH: "patch", CLEANUP: "cleanup"}


class Identity(NamedTuple):
    """The fields by which a call finds its entry. Those that do not apply to its type keep their defaults."""

    type: child_pb2.JournalEntryType
    name: str = ""
    repeat: int = 0
    through_spawn: int = 0
    fail_fast: bool = False
    signals: tuple[str, ...] = ()

    @classmethod
    def of(cls, entry: JournalEntry) -> Self:
        if entry.type == WAIT:
            return cls(WAIT, "", entry.repeat, entry.through_spawn, entry.fail_fast, tuple(entry.signals))
        return cls(entry.type, entry.name, entry.repeat)

    def __str__(self) -> str:
        if self.signals and is_sleep_signal(self.signals[0]):
            step = self.signals[0].partition("/")[2]
            return f"the pause of the step {step!r}" if step else "a sleep"
        if self.signals:
            return f"the wait for the signal {' or '.join(map(repr, self.signals))}"
        if self.type == WAIT:
            return "the wait for children"
        return f"the {_NOUNS.get(self.type, 'call')} {repr(self.name) if self.name else 'without a key'}"


def is_sleep_signal(name: object) -> bool:
    return isinstance(name, str) and name.partition("/")[0] == SLEEP_SIGNAL


def is_settled(entry: JournalEntry) -> bool:
    """Whether the entry's outcome is final, so that the call need not be sent."""
    return entry.handled or entry.outcome in (child_pb2.JOURNAL_OUTCOME_DONE, child_pb2.JOURNAL_OUTCOME_RESULT_LOST)


def _may_be_skipped(entry: JournalEntry) -> bool:
    """Whether the call may have come from inside another, which later runs answer from the journal."""
    return entry.nested or (entry.type == PATCH and entry.concurrent)


class Journal:
    """The entries that a run found at its start, and which of them it has reached. An entry's position is its index."""

    def __init__(self, entries: Sequence[JournalEntry] = ()) -> None:
        self._entries = entries
        self._positions = {Identity.of(entry): position for position, entry in enumerate(entries)}
        # The reached positions, and the highest of them. `len(entries)` stands for all entries that this run has added.
        self._reached: set[int] = set()
        self._furthest = -1
        # The positions of the required entries, last first. Invariant: the one at the list's end is unreached.
        self._required = [position for position in reversed(range(len(entries))) if self._is_required(position)]
        # The positions of the entries that a run with the same path will reach.
        self._path = [position for position, entry in enumerate(entries) if not _may_be_skipped(entry)]
        # The position of the first step that is unsettled, and whose function may therefore run again.
        self._first_open = next(
            (position for position, entry in enumerate(entries) if entry.type == STEP and not is_settled(entry)),
            len(entries),
        )
        # Once `unknown_patch` has found none, it never will.
        self._knows_patches = False

    def find(self, call: Identity) -> JournalEntry | None:
        position = self._positions.get(call)
        return None if position is None else self._entries[position]

    def reach(self, call: Identity) -> None:
        position = self._position(call)
        self._reached.add(position)
        self._furthest = max(self._furthest, position)
        while self._required and (self._required[-1] in self._reached or not self._is_required(self._required[-1])):
            self._required.pop()

    def is_in_settled_call(self, entry: JournalEntry) -> bool:
        """Whether the entry is a nested, handled failure, and all steps that may have called it are settled."""
        return entry.nested and entry.handled and entry.position < self._first_open

    def has_entries_ahead(self, *, is_concurrent: bool) -> bool:
        """Whether an earlier run got further than this run has so far. A step in progress may reach any entry."""
        positions = range(len(self._entries)) if is_concurrent else self._path
        return bool(positions) and self._furthest < positions[-1]

    def unknown_patch(self, is_recent: Callable[[JournalEntry], bool]) -> JournalEntry | None:
        """Returns a recent, unreached patch, unless the run has shown that it takes the patch's branch anyway."""
        has_calls = has_missed = False
        for position in () if self._knows_patches else reversed(self._path):
            entry, is_missed = self._entries[position], position not in self._reached
            if entry.type != PATCH:
                has_calls, has_missed = True, has_missed or is_missed
            elif is_missed and is_recent(entry) and (has_missed or not has_calls):
                return entry
        self._knows_patches = True
        return None

    def missed_before(self, call: Identity) -> JournalEntry | None:
        """Returns the entry that the run should have reached before it sends this call, if there is one."""
        if self._required and self._required[-1] < self._position(call):
            return self._entries[self._required[-1]]
        return None

    def missed_at_return(self) -> JournalEntry | None:
        """Returns the entry that the run should have reached before it returns, if there is one."""
        if self._required:
            return self._entries[self._required[-1]]
        for entry in (self._entries[position] for position in self._path if position not in self._reached):
            if entry.type != PATCH and entry.outcome == child_pb2.JOURNAL_OUTCOME_DONE:
                return entry
        backwards = [position for position, entry in enumerate(self._entries) if entry.type != PATCH][::-1]
        if not backwards or len(self._entries) in self._reached:
            return None
        sufficient = [backwards[0], *takewhile(lambda position: self._entries[position].concurrent, backwards)]
        return self._entries[backwards[0]] if self._reached.isdisjoint(sufficient) else None

    def patches_passed_over(self, call: Identity | None) -> list[JournalEntry]:
        """Returns the unreached patches before this call. None stands for the handler's return."""
        before = self._entries if call is None else self._entries[: self._position(call)]
        return [entry for position, entry in enumerate(before) if entry.type == PATCH and position not in self._reached]

    def _is_required(self, position: int) -> bool:
        entry, before = self._entries[position], position - 1
        # Older code must not take the old branch once a step of the new one has begun.
        follows_missed_patch = position > 0 and self._entries[before].type == PATCH and before not in self._reached
        is_optional_step = entry.type == STEP and not (is_settled(entry) or follows_missed_patch)
        return not (entry.type == PATCH or entry.concurrent or is_optional_step)

    def _position(self, call: Identity) -> int:
        return self._positions.get(call, len(self._entries))
