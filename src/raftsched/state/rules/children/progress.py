"""Counts the children that end, and does a bounded part of the families' deferred work after each log entry."""

from bisect import bisect_left

import numpy as np

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.rules.children import cancelling, parents, spawning, waiting
from raftsched.state.rules.retention import kept_children
from raftsched.state.rules.row_budget import Budget
from raftsched.store import keys
from raftsched.store.executions import families

# For each queue of deferred work (see store/executions/families.py), the function that handles one item. It gets the
# last id of an item's key and the item's value, and may queue the item again.
_HANDLE_ITEM = {
    families.TO_RECHECK: waiting.recheck,
    families.TO_CREATE: spawning.create_page,
    families.TO_DISCARD: spawning.discard_page,
}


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
        kept_children.release(context, family)


def advance(context: ApplyContext) -> None:
    for queue, handle_item in _HANDLE_ITEM.items():
        budget = Budget(context.writer)
        while not budget.is_spent and (item := next(families.scan(context.writer, queue), None)):
            key, value = item
            context.writer.delete(context.tables.families, key)
            handle_item(context, keys.unpack_id(key[-keys.ID_BYTES :]), value)
