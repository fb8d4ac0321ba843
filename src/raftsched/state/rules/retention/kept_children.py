"""Keeps children while their parent needs them, and has a family removed with its parent; see rules/children/.

A child that expires too early becomes a waiter in the expiry index, until `release` wakes it.
"""

from bisect import bisect_left
from collections.abc import Sequence

from raftsched.internal.v1.journal_pb2 import StoredJournal
from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.store import keys
from raftsched.store.executions import families, family_walks, journals, trees
from raftsched.store.executions.families import Family
from raftsched.store.executions.family_walks import Action, Walk
from raftsched.store.records.expiry_rows import Awaited


def keepers(context: ApplyContext, jobs: Sequence[int]) -> dict[int, Family]:
    """Maps each of these ascending jobs that must stay to its family: it is open, or its cancel is in progress."""
    found: dict[int, Family] = {}
    for children, count in families.ranges_among(context.writer, jobs):
        family = families.get(context.writer, children.family)
        if trees.is_open(context.executions, family) or family_walks.exists(context.writer, Action.CANCEL, family.id):
            start = bisect_left(jobs, children.first)
            found |= dict.fromkeys(jobs[start : start + count], family)
    return found


def release(context: ApplyContext, family: Family) -> None:
    """Call when a reason to keep the family's children has ended."""
    if not trees.is_open(context.executions, family):
        for awaited in (Awaited.PARENT, Awaited.PARENT_OF_JOB):
            expiry.wake(context, family.job, family.id, awaited)


def on_executions_removed(context: ApplyContext, execution_keys: Sequence[bytes]) -> None:
    """Starts to remove the journals and families of these executions, unless a replay has taken them over."""
    writer, executions = context.writer, [*map(keys.unpack_id, execution_keys)]
    found = {one: family for one, family in families.among_executions(writer, executions) if family.execution == one}
    for journal in journals.among(writer, executions):
        # A family's walk still needs the journal, to tell which failures of the children were handled.
        if journal.execution not in found:
            remove_journal(context, journal)
    for family in found.values():
        release(context, family)
        family_walks.begin(writer, context.index, Walk(Action.REMOVE, family.id))


def remove_journal(context: ApplyContext, journal: StoredJournal) -> None:
    """Its entries are deleted later, unless a replay has taken them over."""
    writer, table = context.writer, context.tables.families
    writer.delete(table, families.key_of(families.JOURNAL_OF, journal.execution))
    if journal.lease_key:
        writer.delete(table, journal.lease_key)
    if not journal.is_replayed:
        for one in (journal.id, *journal.earlier):
            writer.put(table, families.key_of(families.TO_FORGET, one), b"")
