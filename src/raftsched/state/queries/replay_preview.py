"""Says what the replay of a dead letter would do with its journal; see state/rules/children/replaying.py."""

import re
from collections.abc import Collection, Iterator
from itertools import islice

from raftsched.internal.v1.journal_pb2 import StoredJournal
from raftsched.model import levels, limits, sleeps
from raftsched.model.errors import ExecutionNotFound, InvalidField, NotDeadLetter
from raftsched.model.failure_groups import main_line
from raftsched.model.retry import CHILD_FAILED_CLASS
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.executions import ExecutionRecord, attempts_of, get_execution
from raftsched.store import keys, rows
from raftsched.store.environment import View, level_of
from raftsched.store.executions import journal_cuts, journals, replay_choices
from raftsched.store.executions.families import hashed
from raftsched.store.executions.table import ExecutionReader
from raftsched.v1.child_pb2 import (
    JOURNAL_ENTRY_TYPE_PATCH,
    JOURNAL_ENTRY_TYPE_STEP,
    JOURNAL_OUTCOME_DONE,
    JOURNAL_OUTCOME_RESULT_LOST,
    JOURNAL_OUTCOME_TIMED_OUT,
    JournalEntry,
    PreviewReplayResponse,
)

# How much of a journal's end is searched for the failure that the dead letter's error comes from.
_RECENT_ENTRIES = 200
_RECENT_BYTES = 16 << 20
_FINISHED = (JOURNAL_OUTCOME_DONE, JOURNAL_OUTCOME_RESULT_LOST)
# Error classes that point to a wrong value, and those that point to something other than the journal's contents.
_WRONG_VALUE = re.compile(r"(Key|Index|Lookup|Attribute|Type|Value|Range|Validation|Decode|Zod)Error$|InvalidField$")
_OTHER_CAUSE = re.compile(r"Connect|Timeout|OSError|^raftsched\.(?!.*(InvalidField|PermanentError)$)")


def preview_replay(view: View, execution: int, from_entry: str, *, afresh: bool = False) -> PreviewReplayResponse:
    """Raises ExecutionNotFound, NotDeadLetter or InvalidField."""
    if (record := get_execution(view, execution)) is None:
        raise ExecutionNotFound(field="execution_id", execution_id=str(execution))
    if record.row.status != ExecutionState.DEAD_LETTER:
        raise NotDeadLetter(field="execution_id", execution=str(execution))
    if replay := record.row.replayed_as:
        fate = "discarded" if replay == rows.DISCARDED else f"replayed as execution {replay}"
        raise NotDeadLetter(f"was already {fate}", field="execution_id", execution=str(execution))
    journal = journals.of_execution(view, execution)
    if from_entry:
        cut = journal_cuts.find(view, level_of(view), journal, _row_of(view, execution), from_entry)
        return _forgetting([stored.entry for stored in cut.forgotten], cut.signals)
    preview = PreviewReplayResponse()
    if journal:
        preview = _preview_afresh(view, journal) if afresh else preview_plain_replay(view, record, journal)
    if level_of(view) >= levels.CHOSEN_REPLAYS:
        preview.outdated_signals += len(
            replay_choices.outdated_early_signals(view, execution, _row_of(view, execution))
        )
    return preview


def preview_plain_replay(view: View, record: ExecutionRecord, journal: StoredJournal) -> PreviewReplayResponse:
    """Says if a replay that continues the journal is refused or may not help, and suggests where to begin instead."""
    if problem := replay_choices.refusal(view, record.id, _row_of(view, record.id)):
        return _preview_refusal(view, journal, problem)
    if (found := _obstacle(view, record, journal)) is None:
        return PreviewReplayResponse()
    entry, warning = found
    return PreviewReplayResponse(warning=warning, suggested_entry=_name_to_begin_at(view, journal, entry))


def _preview_refusal(view: View, journal: StoredJournal, problem: str) -> PreviewReplayResponse:
    row = _row_of(view, journal.execution)
    has_new_payload = replay_choices.has_new_payload(view, journal, row)
    obstacles = [replay_choices.lost_result(view, journal)]
    if has_new_payload:
        obstacles.append(next((entry for entry in _first_entries(view, journal) if entry.signal), None))
    start = min(filter(None, obstacles), key=lambda entry: entry.position, default=None)
    preview = PreviewReplayResponse(suggested_entry=_name_to_begin_at(view, journal, start) if start else "")
    if level_of(view) < levels.CHOSEN_REPLAYS:
        effect = "starts over, and repeats all steps" if has_new_payload else "goes on with null for a lost result"
        preview.warning = f"until the cluster's upgrade is complete, a plain replay {effect}"
        return preview
    preview.warning, preview.is_refused = problem, True
    if not replay_choices.refusal(view, journal.execution, row, keep_journal=True):
        preview.can_keep_journal = True
        preview.outdated_signals = len(replay_choices.forgotten_signals(view, journal, row, ()))
    return preview


def _preview_afresh(view: View, journal: StoredJournal) -> PreviewReplayResponse:
    row, signals, problem = _row_of(view, journal.execution), {}, ""
    if level_of(view) >= levels.CHOSEN_REPLAYS:
        signals = replay_choices.forgotten_signals(view, journal, row, replay_choices.received(view, journal))
        problem = replay_choices.refusal(view, journal.execution, row, afresh=True)
    preview = _forgetting([*_first_entries(view, journal)], signals)
    preview.forgotten_entries, preview.warning, preview.is_refused = journal.length, problem, bool(problem)
    return preview


def _forgetting(entries: list[JournalEntry], signals: Collection[bytes]) -> PreviewReplayResponse:
    names = [*dict.fromkeys(one.signal for one in entries if one.signal and hashed(one.signal) in signals)]
    return PreviewReplayResponse(
        finished_steps=[
            one.name for one in entries if one.type == JOURNAL_ENTRY_TYPE_STEP and one.outcome in _FINISHED
        ],
        forgotten_entries=len(entries),
        forgotten_signal=names[0] if names else "",
        forgotten_signals=names,
        outdated_signals=len(signals) - len(names),
    )


def _row_of(view: View, execution: int) -> bytes:
    return ExecutionReader(view).get_all([keys.pack_id(execution)])[0]


def _first_entries(view: View, journal: StoredJournal) -> Iterator[JournalEntry]:
    size_bytes = 0
    for stored in islice(journals.entries(view, journal.id), limits.REPLAY_FROM_MAX_ENTRIES):
        yield stored.entry
        if (size_bytes := size_bytes + stored.ByteSize()) > _RECENT_BYTES:
            return


def _obstacle(view: View, record: ExecutionRecord, journal: StoredJournal) -> tuple[JournalEntry, str] | None:
    """Returns the entry whose stored outcome a plain replay would get again, with a warning that says so."""
    if unhandled := journals.unhandled(view, journal.id):
        # The replay tries that call again, which helps unless the call works with a wrong value from the journal.
        is_suspect = any(_WRONG_VALUE.search(stored.entry.error.error_class) for stored in unhandled)
        return _possible_cause(record, _recent_calls(view, journal)) if is_suspect else None
    recent = _recent_calls(view, journal)
    attempts = [one for one in attempts_of(view, record) if not one.is_interrupted]
    error_class = attempts[-1].error_class if attempts else ""
    for entry in recent:
        if entry.handled and _is_cause(entry, record.row.error, error_class):
            stored = f"would only repeat the stored error of {_described(entry)}"
            return entry, f"a plain replay {stored}, because the handler went on after that error"
    if recent and recent[0].signal:
        got = f'the handler failed right after it got the signal "{recent[0].signal}"'
        return recent[0], f"{got}, and a plain replay gets the same value, so it fails again if that value is wrong"
    return None if _OTHER_CAUSE.search(error_class) else _possible_cause(record, recent)


def _possible_cause(record: ExecutionRecord, recent: list[JournalEntry]) -> tuple[JournalEntry, str] | None:
    """Returns the signal that the error names, or else the newest signal or handled failure, with a warning."""
    if record.children and record.children.failed:
        # A failed child is the likelier cause.
        return None
    suspects = [
        one
        for one in recent
        if one.signal
        or (one.handled and (one.type == JOURNAL_ENTRY_TYPE_STEP or one.signals) and not sleeps.is_sleep(one.signals))
    ]
    if not suspects:
        return None
    named = (one for one in suspects if one.signal and f"signal {one.signal!r}" in record.row.error)
    entry = next(named, suspects[0])
    cause = f'the value of the signal "{entry.signal}"' if entry.signal else f"the handled error of {_described(entry)}"
    return entry, f"a possible cause is {cause}, which a plain replay gets again"


def _recent_calls(view: View, journal: StoredJournal) -> list[JournalEntry]:
    """Returns the newest entries, newest first, without patches and without the earlier tries of steps."""
    found: dict[object, JournalEntry] = {}
    size_bytes = 0
    for position in reversed(range(journal.length)[-_RECENT_ENTRIES:]):
        entry = journals.get(view, journal.id, position).entry
        if entry.type != JOURNAL_ENTRY_TYPE_PATCH:
            found.setdefault(entry.name if entry.type == JOURNAL_ENTRY_TYPE_STEP else position, entry)
        if (size_bytes := size_bytes + entry.ByteSize()) > _RECENT_BYTES:
            break
    return [*found.values()]


def _is_cause(failure: JournalEntry, error: str, error_class: str) -> bool:
    """Whether the dead letter's error is this failure's, or wraps it. Only the texts can tell."""
    if failure.outcome == JOURNAL_OUTCOME_TIMED_OUT:
        return "WaitTimeout" in error_class or "WaitTimeout" in error
    if failure.type != JOURNAL_ENTRY_TYPE_STEP:
        return error_class == CHILD_FAILED_CLASS or "ChildFailed" in error
    line = main_line(failure.error.message)
    if failure.error.error_class == error_class:
        return line.rpartition(": ")[2] in error
    return bool(line) and line in error


def _described(entry: JournalEntry) -> str:
    if entry.type == JOURNAL_ENTRY_TYPE_STEP:
        return f'the step "{entry.name}"'
    return f'the wait for "{entry.signals[0]}"' if entry.signals else "its wait for children"


def _name_to_begin_at(view: View, journal: StoredJournal, entry: JournalEntry) -> str:
    """Returns a `from_entry` with which a replay makes this call anew, or "" if such a replay would be refused."""
    name, row = entry.name or entry.signal or next(iter(entry.signals), ""), _row_of(view, journal.execution)
    for from_entry in filter(None, (name, f"@{entry.position}")):
        try:
            start = journal_cuts.find(view, level_of(view), journal, row, from_entry).forgotten[0].entry
        except InvalidField:
            continue
        if journal_cuts.identity_of(start) == journal_cuts.identity_of(entry):
            return from_entry
    return ""
