"""Compares the calls of one run with the journal of the earlier runs (rules J6 to J8). It does no I/O."""

from collections.abc import Callable, Sequence
from functools import cached_property
from itertools import filterfalse, takewhile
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

    def __init__(self, entries: Sequence[JournalEntry] = (), *, after: "Journal | None" = None) -> None:
        """`after` has the earlier entries, and stays as it is."""
        self.entries: Sequence[JournalEntry] = [*after.entries, *entries] if after else entries
        # The keys equal the entries' identities. Plain tuples are built several times as fast.
        self._positions: dict[tuple[object, ...], int] = after._positions.copy() if after else {}
        self._patches: list[int] = after._patches.copy() if after else []
        # The entries of the calls that ran beside others.
        self.concurrent: list[JournalEntry] = after.concurrent.copy() if after else []
        for position, entry in enumerate(entries, len(self.entries) - len(entries)):
            if (kind := entry.type) == WAIT:
                self._positions[kind, "", entry.repeat, entry.through_spawn, entry.fail_fast, (*entry.signals[:],)] = (
                    position
                )
            else:
                self._positions[kind, entry.name, entry.repeat, 0, False, ()] = position
            if kind == PATCH:
                self._patches.append(position)
            if entry.concurrent:
                self.concurrent.append(entry)
        # The reached positions, and the highest of them. `len(entries)` stands for all entries that this run has added.
        self._reached: set[int] = set()
        self._furthest = -1
        # Invariant: no entry before this position is both required and unreached.
        self._checked = 0
        # Once `unknown_patch` has found none, it never will.
        self._knows_patches = not self._patches

    @cached_property
    def _path(self) -> list[int]:
        """The positions of the entries that a run with the same path will reach."""
        return [position for position, entry in enumerate(self.entries) if not _may_be_skipped(entry)]

    @cached_property
    def _first_open(self) -> int:
        """The position of the first step that is unsettled, and whose function may therefore run again."""
        unsettled = (at for at, entry in enumerate(self.entries) if entry.type == STEP and not is_settled(entry))
        return next(unsettled, len(self.entries))

    def find(self, call: Identity) -> JournalEntry | None:
        position = self._positions.get(call)
        return None if position is None else self.entries[position]

    def reach(self, call: Identity) -> None:
        self._reached.add(position := self._positions.get(call, len(self.entries)))
        if position > self._furthest:
            self._furthest = position

    def is_in_settled_call(self, entry: JournalEntry) -> bool:
        """Whether the entry is a nested, handled failure, and all steps that may have called it are settled."""
        return entry.nested and entry.handled and entry.position < self._first_open

    def has_entries_ahead(self, *, is_concurrent: bool) -> bool:
        """Whether an earlier run got further than this run has so far. A step in progress may reach any entry."""
        positions = range(len(self.entries)) if is_concurrent else self._path
        return bool(positions) and self._furthest < positions[-1]

    def unknown_patch(self, is_recent: Callable[[JournalEntry], bool]) -> JournalEntry | None:
        """Returns a recent, unreached patch, unless the run has shown that it takes the patch's branch anyway."""
        has_calls = has_missed = False
        for position in () if self._knows_patches else reversed(self._path):
            entry, is_missed = self.entries[position], position not in self._reached
            if entry.type != PATCH:
                has_calls, has_missed = True, has_missed or is_missed
            elif is_missed and is_recent(entry) and (has_missed or not has_calls):
                return entry
        self._knows_patches = True
        return None

    def missed_before(self, call: Identity) -> JournalEntry | None:
        """Returns the entry that the run should have reached before it sends this call, if there is one."""
        return self._first_missed(self._position(call))

    def missed_at_return(self) -> JournalEntry | None:
        """Returns the entry that the run should have reached before it returns, if there is one."""
        if (missed := self._first_missed(len(self.entries))) is not None:
            return missed
        for entry in (self.entries[position] for position in self._path if position not in self._reached):
            if entry.type != PATCH and entry.outcome == child_pb2.JOURNAL_OUTCOME_DONE:
                return entry
        backwards = [position for position, entry in enumerate(self.entries) if entry.type != PATCH][::-1]
        if not backwards or len(self.entries) in self._reached:
            return None
        sufficient = [backwards[0], *takewhile(lambda position: self.entries[position].concurrent, backwards)]
        return self.entries[backwards[0]] if self._reached.isdisjoint(sufficient) else None

    def patches_passed_over(self, call: Identity | None) -> list[JournalEntry]:
        """Returns the unreached patches before this call. None stands for the handler's return."""
        end = len(self.entries) if call is None else self._position(call)
        return [
            self.entries[position] for position in self._patches if position < end and position not in self._reached
        ]

    def _first_missed(self, end: int) -> JournalEntry | None:
        """Returns the first required, unreached entry before this position."""
        for position in filterfalse(self._reached.__contains__, range(self._checked, end)):
            if self._is_required(position):
                self._checked = position
                return self.entries[position]
        self._checked = max(self._checked, end)
        return None

    def _is_required(self, position: int) -> bool:
        entry, before = self.entries[position], position - 1
        # Older code must not take the old branch once a step of the new one has begun.
        follows_missed_patch = position > 0 and self.entries[before].type == PATCH and before not in self._reached
        is_optional_step = entry.type == STEP and not (is_settled(entry) or follows_missed_patch)
        return not (entry.type == PATCH or entry.concurrent or is_optional_step)

    def _position(self, call: Identity) -> int:
        return self._positions.get(call, len(self.entries))
