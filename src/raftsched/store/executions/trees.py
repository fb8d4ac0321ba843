"""Reads whether a family is open, and whether a cancel covers it; see state/rules/children/cancelling.py.

Rules and queries share this. A rule passes its context's `executions`, which also sees the rows that it has staged.
"""

from raftsched.store import keys
from raftsched.store.environment import Reads
from raftsched.store.executions import families, family_walks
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
    return children is not None and (
        families.get_spawn(reader, children.family, children.spawn).cancelled
        or is_cancelled(reader, executions, families.get(reader, children.family))
    )


def refuses_replay(reader: Reads, executions: ExecutionReader, job: int, execution: int) -> bool:
    """Whether the dead letter is part of a cancelled tree."""
    if family := families.of_execution(reader, execution):
        return is_cancelled(reader, executions, family)
    return are_cancelled(reader, executions, families.range_of(reader, job))
