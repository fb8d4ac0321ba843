"""Says what the replay of a dead letter would do with its journal; see state/rules/children/replaying.py."""

import re

from raftsched.internal.v1.journal_pb2 import StoredJournal
from raftsched.model import sleeps
from raftsched.model.errors import ExecutionNotFound, InvalidField, NotDeadLetter
from raftsched.model.failure_groups import main_line
from raftsched.model.retry import CHILD_FAILED_CLASS
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.executions import ExecutionRecord, attempts_of, get_execution
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.executions import journal_cuts, journals, signal_rows
from raftsched.store.executions.replays import keeps_payload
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
NEW_PAYLOAD = "its job's payload has changed, so a replay starts afresh, and repeats all its steps and children"


def preview_replay(view: View, execution: int, from_entry: str) -> PreviewReplayResponse:
    """Raises ExecutionNotFound, NotDeadLetter or InvalidField."""
    if (record := get_execution(view, execution)) is None:
        raise ExecutionNotFound(field="execution_id", execution_id=str(execution))
    if record.row.status != ExecutionState.DEAD_LETTER:
        raise NotDeadLetter(field="execution_id", execution=str(execution))
    if record.row.replayed_as:
        raise NotDeadLetter("was replayed or discarded already", field="execution_id", execution=str(execution))
    journal = journals.of_execution(view, execution)
    if not from_entry:
        return preview_plain_replay(view, record, journal) if journal else PreviewReplayResponse()
    cut = journal_cuts.find(view, journal, from_entry, _next_digest(view, record, journal) if journal else b"")
    assert journal is not None, "a dead letter without a journal has no cut"
    entries = [stored.entry for stored in cut.forgotten]
    lost = _lost_result(view, journal)
    warnings = [_lost_warning(lost)] if lost and lost.position < entries[0].position else []
    if kept := [*dict.fromkeys(one.signal for one in entries if one.signal not in ("", entries[0].signal))]:
        warnings.append(_kept_signals_warning(kept))
    return PreviewReplayResponse(
        finished_steps=[
            one.name for one in entries if one.type == JOURNAL_ENTRY_TYPE_STEP and one.outcome in _FINISHED
        ],
        forgotten_entries=len(entries),
        forgotten_signal=cut.signal.name if cut.signal else "",
        warning="; ".join(warnings),
    )


def preview_plain_replay(view: View, record: ExecutionRecord, journal: StoredJournal) -> PreviewReplayResponse:
    """Warns if a replay that continues the journal may not help, and suggests the entry at which to begin instead."""
    if has_new_payload(view, record, journal):
        return PreviewReplayResponse(warning=NEW_PAYLOAD)
    if (found := _obstacle(view, record, journal)) is None:
        return PreviewReplayResponse()
    entry, warning = found
    return PreviewReplayResponse(warning=warning, suggested_entry=_name_to_begin_at(view, journal, entry))


def has_new_payload(view: View, record: ExecutionRecord, journal: StoredJournal) -> bool:
    """Whether a replay would get another payload than the journal's entries were made for."""
    return bool(journal.length or record.children) and journal.payload_digest != _next_digest(view, record, journal)


def _next_digest(view: View, record: ExecutionRecord, journal: StoredJournal) -> bytes:
    """Returns the hash of the payload that a replay would get. A trigger's payload is kept."""
    (execution_row,) = ExecutionReader(view).get_all([keys.pack_id(record.id)])
    is_kept = keeps_payload(execution_row)
    return journal.payload_digest if is_kept else signal_rows.job_digest(view, record.row.job)


def _lost_result(view: View, journal: StoredJournal) -> JournalEntry | None:
    failures = (stored.entry for stored in journals.unhandled(view, journal.id))
    return next((entry for entry in failures if entry.outcome == JOURNAL_OUTCOME_RESULT_LOST), None)


def _lost_warning(step: JournalEntry) -> str:
    return (
        f'the step "{step.name}" has taken effect, but its result could not be stored, so a replay skips it, and goes '
        "on with None (null) as its result"
    )


def _kept_signals_warning(names: list[str]) -> str:
    signals = f"the signal{'s' if len(names) > 1 else ''} " + ", ".join(f'"{name}"' for name in names)
    return (
        f"the replay keeps {signals}, so a forgotten wait gets the old value again at once, even if the steps before "
        "it now have other results"
    )


def _obstacle(view: View, record: ExecutionRecord, journal: StoredJournal) -> tuple[JournalEntry, str] | None:
    """Returns the entry whose stored outcome a plain replay would get again, with a warning that says so."""
    if lost := _lost_result(view, journal):
        return lost, _lost_warning(lost)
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
    name = entry.name or entry.signal or next(iter(entry.signals), "")
    for from_entry in filter(None, (name, f"@{entry.position}")):
        try:
            start = journal_cuts.find(view, journal, from_entry, journal.payload_digest).forgotten[0].entry
        except InvalidField:
            continue
        if journal_cuts.identity_of(start) == journal_cuts.identity_of(entry):
            return from_entry
    return ""
