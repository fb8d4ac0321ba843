"""Reads whether a family is open or cancelled, and which of its children may be replayed; see state/rules/children/.

Rules and queries share this. A rule passes its context's `executions`, which also sees the rows that it has staged.
"""

from raftsched.internal.v1.journal_pb2 import StoredJournal
from raftsched.model.transitions import ExecutionState
from raftsched.store import keys, rows
from raftsched.store.environment import Reads
from raftsched.store.executions import families, family_walks, journals
from raftsched.store.executions.families import ChildRange, Family
from raftsched.store.executions.family_walks import Action, Walk
from raftsched.store.executions.replays import is_finished
from raftsched.store.executions.table import ExecutionReader


def is_open(executions: ExecutionReader, family: Family) -> bool:
    """Whether the parent is unfinished, or is a dead letter that has been neither replayed nor discarded."""
    execution_row = executions.get(keys.pack_id(family.execution))
    return execution_row is not None and not is_finished(execution_row)


def is_cancelled(reader: Reads, executions: ExecutionReader, family: Family) -> bool:
    """Whether a cancel covers this family, even if no walk has reached it yet."""
    if family.cancelled:
        return True
    position = family_walks.position_of(reader, Walk(Action.CANCEL_JOB, family.job))
    if position and family.id <= position[0] and is_open(executions, family):
        return True
    return are_cancelled(reader, executions, families.range_of(reader, family.job))


def are_cancelled(reader: Reads, executions: ExecutionReader, children: ChildRange | None) -> bool:
    if children is None or (spawn := families.get_spawn(reader, children.family, children.spawn)).is_cleanup:
        return False
    return spawn.cancelled or is_cancelled(reader, executions, families.get(reader, children.family))


def refuses_replay(reader: Reads, executions: ExecutionReader, job: int, execution: int) -> bool:
    """Whether the dead letter is part of a cancelled tree."""
    if family := families.of_execution(reader, execution):
        return is_cancelled(reader, executions, family)
    return are_cancelled(reader, executions, families.range_of(reader, job))


def journal_that_handled(reader: Reads, job: int) -> StoredJournal | None:
    """Returns the parent's journal if this job, a dead letter, is a child whose failure the parent has gone past."""
    if (siblings := families.range_of(reader, job)) is None:
        return None
    if (journal := journals.of_execution(reader, families.get(reader, siblings.family).execution)) is None:
        return None
    key = families.get_spawn(reader, siblings.family, siblings.spawn).key
    spawned = journals.find_spawn(reader, journal.id, key)
    return journal if spawned and spawned.handled_showings > families.showings_before(reader, siblings, job) else None


def is_being_handled(reader: Reads, executions: ExecutionReader, job: int) -> bool:
    """Whether a strict parent's current run has got a failure of this child's spawn, and may yet begin a fallback."""
    if (siblings := families.range_of(reader, job)) is None:
        return False
    journal = journals.of_execution(reader, families.get(reader, siblings.family).execution)
    if journal is None or not journal.strict or not (parent_row := executions.get(keys.pack_id(journal.execution))):
        return False
    if parent_row[rows.EXECUTION_STATUS] not in (ExecutionState.LEASED, ExecutionState.RUNNING):
        return False
    got = journals.unhandled(reader, journal.id, rows.number_at(parent_row, rows.EXECUTION_TOKEN))
    return any(siblings.spawn in stored.entry.failed_spawns for stored in got)


def parent_refuses_replay(reader: Reads, executions: ExecutionReader, job: int, *, in_bulk: bool) -> bool:
    """Whether this dead letter must stay, because its parent may have done its work in another way.

    For a child whose failure is handled:

        the parent is    open                  ended
        strict           refused               refused in bulk
        not strict       refused in bulk       allowed
    """
    if (journal := journal_that_handled(reader, job)) is None:
        return False
    parent_row = executions.get(keys.pack_id(journal.execution))
    is_parent_open = parent_row is not None and not is_finished(parent_row)
    return (journal.strict or is_parent_open) if in_bulk else (journal.strict and is_parent_open)
