"""Finds what a replay forgets if it begins at a step or a wait. It only reads, so the replay and its preview share it.

A replay is one atomic command, so the search reads a bounded part of the journal, from the newest entry backwards.
state/rules/children/replaying.py applies the result.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from raftsched.internal.v1.journal_pb2 import StoredJournal, StoredJournalEntry
from raftsched.model import levels, limits
from raftsched.model.errors import InvalidField
from raftsched.store.environment import Reads
from raftsched.store.executions import families, journals, replay_choices, signal_rows
from raftsched.store.executions.families import Wait
from raftsched.v1.child_pb2 import (
    JOURNAL_ENTRY_TYPE_CANCEL,
    JOURNAL_ENTRY_TYPE_SPAWN,
    JOURNAL_ENTRY_TYPE_STEP,
    JOURNAL_ENTRY_TYPE_WAIT,
    JournalEntry,
)

_POSITION = re.compile(r"@([0-9]{1,10})")
_OTHER_WAYS = "begin at a later entry, or replay afresh"


class Cut(NamedTuple):
    """The end of a journal, which a replay forgets."""

    # In the journal's order, and never empty. The first is the entry at which the replay begins.
    forgotten: list[StoredJournalEntry]
    # For each step that has both forgotten and kept entries, the position of the newest kept one.
    kept_calls: dict[str, int]
    # The entries of the spawns whose failures a forgotten wait has seen, as they are without those waits.
    spawns: list[StoredJournalEntry]
    # The keys of the signals that are forgotten too, by their hashed names.
    signals: dict[bytes, bytes]


def find(reader: Reads, level: int, journal: StoredJournal | None, execution_row: bytes, from_entry: str) -> Cut:
    """Raises InvalidField."""
    if journal is None or not journal.length:
        raise _refusal("cannot be used, because this dead letter has no steps or waits; replay it without")
    has_new_payload = replay_choices.has_new_payload(reader, journal, execution_row)
    if has_new_payload and level < levels.CHOSEN_REPLAYS:
        raise _refusal("cannot be used after a change of the payload until the cluster's upgrade is complete")
    if journals.predates_journals(reader, journal.id):
        raise _refusal("cannot be used, because this execution began before the cluster kept journals")
    earlier = _newest_first(reader, journal)
    forgotten = _through_start(earlier, from_entry)
    _check([stored.entry for stored in forgotten])
    start = forgotten[0].entry
    kept = _kept_calls(earlier, forgotten), _spawns(reader, journal, forgotten)
    if level < levels.CHOSEN_REPLAYS:
        return Cut(forgotten, *kept, _own_signal(reader, journal, start))
    returned = {families.hashed(stored.entry.signal) for stored in forgotten if stored.entry.signal}
    if has_new_payload and replay_choices.received(reader, journal) - returned:
        raise _refusal(f"is too late: {replay_choices.OLD_SIGNAL}")
    if (lost := replay_choices.lost_result(reader, journal)) and lost.position < start.position:
        raise _refusal(f"is too late: {replay_choices.lost_problem(lost)}")
    return Cut(forgotten, *kept, replay_choices.forgotten_signals(reader, journal, execution_row, returned))


def identity_of(entry: JournalEntry) -> bytes:
    """Returns the identity under which the journal's index has this entry."""
    if entry.type != JOURNAL_ENTRY_TYPE_WAIT:
        return journals.identity_of(entry.type, entry.name, entry.repeat)
    signal, *others = entry.signals or [""]
    wait = Wait(0, 0, through_spawn=entry.through_spawn, fail_fast=entry.fail_fast, repeat=entry.repeat)
    return wait._replace(signal=signal, other_signals=tuple(others)).identity


def _refusal(problem: str) -> InvalidField:
    return InvalidField(problem, field="from_entry")


def _newest_first(reader: Reads, journal: StoredJournal) -> Iterator[StoredJournalEntry]:
    """Raises InvalidField instead of reading more than one command may."""
    most, most_bytes, size_bytes = limits.REPLAY_FROM_MAX_ENTRIES, limits.REPLAY_FROM_MAX_BYTES, 0
    for position in reversed(range(journal.length)):
        if journal.length - position > most or size_bytes > most_bytes:
            reach = f"the newest {most:,} entries and {most_bytes >> 20} MiB of the journal"
            raise _refusal(f"must be within {reach}, as must the earlier calls of its steps; {_OTHER_WAYS}")
        stored = journals.get(reader, journal.id, position)
        size_bytes += stored.ByteSize()
        yield stored


def _through_start(newest_first: Iterator[StoredJournalEntry], from_entry: str) -> list[StoredJournalEntry]:
    """Takes the entries back to the named one, and returns them in the journal's order."""
    position = _POSITION.fullmatch(from_entry)
    taken, is_step = [], False
    for stored in newest_first:
        taken.append(stored)
        entry = stored.entry
        if position:
            is_start = entry.position == int(position[1])
        elif entry.type == JOURNAL_ENTRY_TYPE_STEP and entry.name == from_entry:
            # A step that was tried several times begins with its first try.
            is_step, is_start = True, not entry.repeat
        else:
            is_start = not is_step and from_entry in entry.signals
        if is_start:
            return taken[::-1]
    raise _refusal("is not in the journal; give a step's name, the signal of a wait, or a position such as @3")


def _check(forgotten: list[JournalEntry]) -> None:
    for entry in reversed(forgotten):
        if entry.type in (JOURNAL_ENTRY_TYPE_SPAWN, JOURNAL_ENTRY_TYPE_CANCEL):
            what = "the spawn" if entry.type == JOURNAL_ENTRY_TYPE_SPAWN else "the cancel of children"
            raise _refusal(f"would forget {what} in entry {entry.position}, which cannot be undone; {_OTHER_WAYS}")
    if forgotten[0].type not in (JOURNAL_ENTRY_TYPE_STEP, JOURNAL_ENTRY_TYPE_WAIT):
        raise _refusal("must be a step or a wait")
    if forgotten[0].nested:
        raise _refusal("is a step inside another step, which may not call it again; name the outer step")


def _kept_calls(earlier: Iterator[StoredJournalEntry], forgotten: list[StoredJournalEntry]) -> dict[str, int]:
    steps = [stored.entry for stored in forgotten if stored.entry.type == JOURNAL_ENTRY_TYPE_STEP]
    sought = {step.name for step in steps} - {step.name for step in steps if not step.repeat}
    found: dict[str, int] = {}
    while sought and (stored := next(earlier, None)):
        if stored.entry.type == JOURNAL_ENTRY_TYPE_STEP and stored.entry.name in sought:
            sought.remove(stored.entry.name)
            found[stored.entry.name] = stored.entry.position
    return found


def _spawns(reader: Reads, journal: StoredJournal, forgotten: list[StoredJournalEntry]) -> list[StoredJournalEntry]:
    family = families.of_execution(reader, journal.execution)
    if family is None or not any(stored.entry.through_spawn for stored in forgotten):
        return []
    start, changed = forgotten[0].entry.position, []
    handled = {number for stored in forgotten if stored.entry.handled for number in stored.entry.failed_spawns}
    for spawn in families.spawns(reader, family.id):
        spawned = journals.find_spawn(reader, journal.id, spawn.key)
        if spawned is None or max(spawned.waits, default=-1) < start:
            continue
        if not (kept := [position for position in spawned.waits if position < start]):
            changed.append(StoredJournalEntry(entry=spawned.entry))
        elif spawn.number in handled:
            # A spawn has one count of handled failures, which cannot be divided between its waits.
            problem = f"would forget only some of the failures that the handler has handled in spawn {spawn.number}"
            raise _refusal(f"{problem}; begin at @{min(kept)}, or replay afresh")
        else:
            spawned.waits[:] = kept
            changed.append(spawned)
    return changed


def _own_signal(reader: Reads, journal: StoredJournal, wait: JournalEntry) -> dict[bytes, bytes]:
    family = families.of_execution(reader, journal.execution)
    seen = signal_rows.find(reader, family.job, family, wait.signal) if family and wait.signal else None
    # If the wait returned another run's signal, a signal of this run's own is the correction already.
    is_own = seen and not seen.is_shared and signal_rows.value_at(reader, seen.key)[1:] == wait.value
    return {families.hashed(seen.name): seen.key} if seen and is_own else {}
