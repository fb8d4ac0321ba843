"""Reads an execution's journal; see state/rules/children/journal.py."""

from collections.abc import Sequence
from itertools import islice
from typing import NamedTuple

from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.journal_pb2 import StoredJournal
from raftsched.model.errors import ExecutionNotFound
from raftsched.model.transitions import ExecutionState
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions import families, journals, signal_rows
from raftsched.store.executions.families import Counts
from raftsched.store.executions.table import ExecutionReader
from raftsched.v1.child_pb2 import (
    JOURNAL_ENTRY_TYPE_CLEANUP,
    JOURNAL_ENTRY_TYPE_SPAWN,
    JOURNAL_ENTRY_TYPE_STEP,
    JOURNAL_ENTRY_TYPE_WAIT,
    JOURNAL_OUTCOME_DONE,
    JOURNAL_OUTCOME_FAILED,
    JOURNAL_OUTCOME_PENDING,
    JOURNAL_OUTCOME_RESULT_LOST,
    JOURNAL_OUTCOME_TIMED_OUT,
    JournalEntry,
    StepError,
)
from raftsched.v1.execution_pb2 import JournalSummary, ResultEncoding
from raftsched.v1.job_pb2 import ChildCounts

_PAGE_BYTES = 1024 * 1024
# `list_unused` shows only this many of a signal's queued values, because each page lists them all anew.
_QUEUED_SHOWN = 1_000
_CALLED_AGAIN = "A replay has called this step again, so its own error is no longer kept."
_BETWEEN_RUNS = (ExecutionState.PENDING, ExecutionState.FAILED, ExecutionState.SNOOZED, ExecutionState.DEAD_LETTER)


class JournalPage(NamedTuple):
    entries: list[JournalEntry]
    # The `start` of the next page; None on the last.
    next_start: int | None
    summary: JournalSummary | None


def summary_of(view: View, execution: int) -> JournalSummary | None:
    journal = journals.of_execution(view, execution)
    if journal is None or not (journal.length or journal.warning or journal.round):
        return None
    summary = JournalSummary(entries=journal.length, warning=warning_of(view, journal), round=journal.round)
    if journal.is_open_ended and (execution_row := ExecutionReader(view).get(keys.pack_id(execution))):
        row = rows.ExecutionRow.unpack(execution_row)
        summary.may_lack_step = row.token != journal.unclaimed_token or row.status in _BETWEEN_RUNS
    return summary


def warning_of(view: View, journal: StoredJournal) -> str:
    """Returns the stored warning, or else says that the flow has succeeded without reading its queued signals."""
    family = None if journal.warning else families.of_execution(view, journal.execution)
    if family is None:
        return journal.warning
    for owner in (family.id,) if signal_rows.is_triggered(view, journal.execution) else (0, family.id):
        for key in signal_rows.keys_of(view, family.job, owner).values():
            queue = signal_rows.queue_at(view, key)
            if queue and not signal_rows.has_only_duplicates(view, key, queue, journal.round):
                row = ExecutionReader(view).get(keys.pack_id(journal.execution))
                if row and row[rows.EXECUTION_STATUS] == ExecutionState.SUCCEEDED:
                    return f'The flow has ended, and left {queue.length:,} more of the signal "{queue.name}" unread.'
    return ""


def list_entries(view: View, execution: int, *, start: int = 0, limit: int, with_counts: bool = True) -> JournalPage:
    """Returns the entries from the position `start` on. Raises ExecutionNotFound.

    `with_counts` fills in the current counts of spawns and of PENDING waits.
    """
    if (execution_row := ExecutionReader(view).get(keys.pack_id(execution))) is None:
        raise ExecutionNotFound(field="execution_id", execution_id=str(execution))
    if (journal := journals.of_execution(view, execution)) is None:
        return JournalPage([], None, None)
    # A replay may have added entries beyond this length.
    entries = journals.page(view, journal.id, range(start, journal.length)[:limit], _PAGE_BYTES)
    died_ms = rows.number_at(execution_row, rows.EXECUTION_ENDED_MS)
    for entry in entries if journal.is_replayed else ():
        _undo_replay(view, execution, entry, died_ms, is_last=entry.position == journal.length - 1)
    if with_counts and (family := families.of_execution(view, execution)):
        for entry in entries:
            if entry.type == JOURNAL_ENTRY_TYPE_SPAWN:
                _count(entry, families.spawns(view, family.id, entry.spawn - 1, entry.spawn))
            elif entry.through_spawn and entry.outcome == JOURNAL_OUTCOME_PENDING:
                _count(entry, families.spawns(view, family.id, entry.after_spawn, entry.through_spawn))
    following = entries[-1].position + 1 if entries else journal.length
    return JournalPage(entries, following if following < journal.length else None, summary_of(view, execution))


def list_unused(view: View, execution: int, signals: Sequence[str], *, start: int, limit: int) -> JournalPage:
    """Like `list_entries`, for GetJournalRequest.unused."""
    if (execution_row := ExecutionReader(view).get(keys.pack_id(execution))) is None:
        raise ExecutionNotFound(field="execution_id", execution_id=str(execution))
    job, family = rows.number_at(execution_row, rows.EXECUTION_JOB), families.of_execution(view, execution)
    received = signal_rows.received(view, family)
    came: list[signal_rows.Seen] = []
    for seen in filter(None, (signal_rows.find(view, job, family, name) for name in signals)):
        came += [] if families.hashed(seen.name) in received else [seen]
        came += (seen._replace(key=key) for key in islice(signal_rows.queued_keys(view, seen.key), _QUEUED_SHOWN))
    upload = family and families.named_cleanups(view, family.id)
    pages = [*families.scan_keys(view, families.key_of(families.PAGE, upload.id))] if upload else []
    items: list[signal_rows.Seen | bytes] = [*came, *pages]
    entries, size_bytes = list[JournalEntry](), 0
    for position, item in enumerate(items[start:], start):
        if len(entries) == limit or size_bytes >= _PAGE_BYTES:
            return JournalPage(entries, position, None)
        entries.append(_cleanup_entry(view, item) if isinstance(item, bytes) else _signal_entry(view, item))
        size_bytes += len(entries[-1].value)
    return JournalPage(entries, None, None)


def _cleanup_entry(view: View, page_key: bytes) -> JournalEntry:
    page = view.get(view.tables.families, page_key) or b""
    create = command_pb2.Command.FromString(page[keys.ID_BYTES :]).create_jobs
    profile = command_pb2.Profile.FromString(create.profiles[0])
    payload = create.jobs[0].payload if create.jobs else create.packed.payloads[0]
    return JournalEntry(type=JOURNAL_ENTRY_TYPE_CLEANUP, handler=profile.handler, queue=profile.queue, value=payload)


def _signal_entry(view: View, seen: signal_rows.Seen) -> JournalEntry:
    stored = signal_rows.value_at(view, seen.key)
    encoding = ResultEncoding.Name(stored[0])
    return JournalEntry(type=JOURNAL_ENTRY_TYPE_WAIT, signal=seen.name, value=stored[1:], encoding=encoding)


def _undo_replay(view: View, execution: int, entry: JournalEntry, died_ms: int, *, is_last: bool) -> None:
    """Gives an entry the outcome that it had when the execution became a dead letter.

    A replay that continues shares the dead letter's entries, and overwrites those that had not succeeded. Their times
    and errors are lost.
    """
    is_step, is_repeated = entry.type == JOURNAL_ENTRY_TYPE_STEP, entry.start_time.ToMilliseconds() > died_ms
    if is_step and is_repeated:
        outcome = JOURNAL_OUTCOME_FAILED
        entry.error.CopyFrom(StepError(message=_CALLED_AGAIN))
    elif is_step and entry.outcome == JOURNAL_OUTCOME_DONE and entry.HasField("error"):
        outcome = JOURNAL_OUTCOME_RESULT_LOST
    elif entry.type != JOURNAL_ENTRY_TYPE_WAIT:
        return
    # A wait keeps its times if its replayed children have succeeded before the handler has come back to it.
    elif (is_repeated or (is_last and not entry.failed_spawns)) and _has_reported_failures(view, execution, entry):
        outcome = JOURNAL_OUTCOME_FAILED
    elif is_repeated:
        outcome = JOURNAL_OUTCOME_TIMED_OUT
    elif entry.end_time.ToMilliseconds() > died_ms:
        outcome = JOURNAL_OUTCOME_PENDING
    else:
        return
    entry.outcome, entry.handled, entry.signal, entry.value = outcome, False, "", b""
    entry.ClearField("encoding")
    entry.ClearField("children")
    if is_repeated:
        entry.ClearField("start_time")
        entry.ClearField("deadline")
    if is_repeated or outcome == JOURNAL_OUTCOME_PENDING:
        entry.ClearField("end_time")


def _has_reported_failures(view: View, execution: int, wait: JournalEntry) -> bool:
    family = families.of_execution(view, execution) if wait.through_spawn else None
    spawns = families.spawns(view, family.id, wait.after_spawn, wait.through_spawn) if family else []
    return any(spawn.showings and not spawn.cancelled for spawn in spawns)


def _count(entry: JournalEntry, spawns: list[families.Spawn]) -> None:
    entry.children.CopyFrom(ChildCounts(**Counts.of(spawns)._asdict()))
