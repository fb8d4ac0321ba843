"""Keeps children while their parent needs them, and has a family removed with its parent; see rules/children/.

A child that expires too early becomes a waiter in the expiry index, until `release` wakes it.
"""

from bisect import bisect_left
from collections.abc import Sequence

from raftsched.state.context import ApplyContext
from raftsched.state.rules import expiry
from raftsched.state.rules.dependencies.result_readers import is_finished
from raftsched.store import keys
from raftsched.store.executions import families, family_walks
from raftsched.store.executions.families import Family
from raftsched.store.executions.family_walks import Action, Walk
from raftsched.store.records.expiry_rows import Awaited


def is_open(context: ApplyContext, family: Family) -> bool:
    """Whether the parent is unfinished, or is a dead letter that has been neither replayed nor discarded."""
    execution_row = context.executions.get(keys.pack_id(family.execution))
    return execution_row is not None and not is_finished(execution_row)


def keepers(context: ApplyContext, jobs: Sequence[int]) -> dict[int, Family]:
    """Maps each of these ascending jobs that must stay to its family: it is open, or its cancel is in progress."""
    found: dict[int, Family] = {}
    for children, count in families.ranges_among(context.writer, jobs):
        family = families.get(context.writer, children.family)
        if is_open(context, family) or family_walks.exists(context.writer, Action.CANCEL, family.id):
            start = bisect_left(jobs, children.first)
            found |= dict.fromkeys(jobs[start : start + count], family)
    return found


def release(context: ApplyContext, family: Family) -> None:
    """Call when a reason to keep the family's children has ended."""
    if not is_open(context, family):
        for awaited in (Awaited.PARENT, Awaited.PARENT_OF_JOB):
            expiry.wake(context, family.job, family.id, awaited)


def on_executions_removed(context: ApplyContext, execution_keys: Sequence[bytes]) -> None:
    """Starts to remove the families of these executions, unless a replay has taken them over."""
    for execution, family in families.among_executions(context.writer, [*map(keys.unpack_id, execution_keys)]):
        if family.execution == execution:
            release(context, family)
            family_walks.begin(context.writer, context.index, Walk(Action.REMOVE, family.id))
