"""Reads an execution's journal; see state/rules/children/journal.py."""

from typing import NamedTuple

from raftsched.model.errors import ExecutionNotFound
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.executions import families, journals
from raftsched.store.executions.families import Counts
from raftsched.store.executions.table import ExecutionReader
from raftsched.v1.child_pb2 import JOURNAL_ENTRY_TYPE_SPAWN, JOURNAL_OUTCOME_PENDING, JournalEntry
from raftsched.v1.execution_pb2 import JournalSummary
from raftsched.v1.job_pb2 import ChildCounts

_PAGE_BYTES = 1024 * 1024


class JournalPage(NamedTuple):
    entries: list[JournalEntry]
    # The `start` of the next page; None on the last.
    next_start: int | None
    summary: JournalSummary | None


def summary_of(view: View, execution: int) -> JournalSummary | None:
    journal = journals.of_execution(view, execution)
    if journal is None or not (journal.length or journal.warning):
        return None
    return JournalSummary(entries=journal.length, warning=journal.warning)


def list_entries(view: View, execution: int, *, start: int = 0, limit: int, with_counts: bool = True) -> JournalPage:
    """Returns the entries from the position `start` on. Raises ExecutionNotFound.

    `with_counts` fills in the current counts of spawns and of PENDING waits.
    """
    if ExecutionReader(view).get(keys.pack_id(execution)) is None:
        raise ExecutionNotFound(field="execution_id", execution_id=str(execution))
    page, size_bytes = JournalPage([], None, summary_of(view, execution)), 0
    if (journal := journals.of_execution(view, execution)) is None:
        return page
    family = families.of_execution(view, execution) if with_counts else None
    for stored in journals.entries(view, journal.id, start):
        entry = stored.entry
        if entry.position >= journal.length:
            # A replay has added this one.
            break
        if len(page.entries) == limit or size_bytes >= _PAGE_BYTES:
            return page._replace(next_start=entry.position)
        if family and entry.type == JOURNAL_ENTRY_TYPE_SPAWN:
            _count(entry, families.spawns(view, family.id, entry.spawn - 1, entry.spawn))
        elif family and entry.through_spawn and entry.outcome == JOURNAL_OUTCOME_PENDING:
            _count(entry, families.spawns(view, family.id, entry.after_spawn, entry.through_spawn))
        page.entries.append(entry)
        size_bytes += entry.ByteSize()
    return page


def _count(entry: JournalEntry, spawns: list[families.Spawn]) -> None:
    entry.children.CopyFrom(ChildCounts(**Counts.of(spawns)._asdict()))
