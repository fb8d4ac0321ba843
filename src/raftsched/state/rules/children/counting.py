"""Counts the children that end, and closes the families of the parents that end."""

from bisect import bisect_left

import numpy as np

from raftsched.model import levels
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.rules.children import cancelling, cleanups, orphans, parents, spawning
from raftsched.state.rules.retention import kept_children
from raftsched.store.executions import families


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, status: ExecutionState) -> None:
    writer = context.writer
    if not writer.has_rows(context.tables.families):
        return
    jobs = np.sort(ended.batch["job"]).tolist()
    for children, count in list(families.ranges_among(writer, jobs)):
        succeeded = count if status == ExecutionState.SUCCEEDED else 0
        families.add_counts(writer, children, succeeded=succeeded, failed=count - succeeded)
        if status == ExecutionState.DEAD_LETTER:
            start = bisect_left(jobs, children.first)
            families.note_dead_letters(writer, children, jobs[start : start + count])
    for family in parents.among(context, ended.batch):
        writer.delete(context.tables.families, families.wait_key(family))
        spawning.discard_uploads(context, family)
        if status == ExecutionState.CANCELLED:
            cancelling.cancel_family(context, family)
        elif status == ExecutionState.DEAD_LETTER:
            orphans.on_parent_ended(context, family)
        kept_children.release(context, family)
    if status == ExecutionState.CANCELLED and context.level >= levels.CLEANUPS:
        cleanups.on_cancelled(context, ended.batch)
