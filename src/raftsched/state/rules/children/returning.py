"""Keeps the result of a parent that returns too early, and ends the parent once its last child has ended.

A return is *too early* if a child is unfinished, or has a failure that no wait has reported to the handler.
"""

from collections.abc import Sequence

import numpy as np

from raftsched.model.retry import CHILD_FAILED_CLASS
from raftsched.model.transitions import Event, ExecutionState, next_state
from raftsched.state.context import ApplyContext
from raftsched.state.rules.children import journal, parents
from raftsched.state.rules.executions import batch_failures, completions, failures
from raftsched.state.rules.executions.transitions import SNOOZE, status
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Mask
from raftsched.store.executions import families, journals
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.families import NEVER_MS, Counts, Family, Spawn, Wait

# An Ack cannot stop halfway, so it reads at most this many spawns of a parent. A parent with more is suspended even if
# its children have all ended. `waiting.recheck`, whose work per log entry is limited, then reads them and ends it.
_MOST_SPAWNS_READ = 10


def succeed_or_suspend(context: ApplyContext, returned: ExecutionBatch, results: Sequence[bytes]) -> None:
    """Lets executions succeed whose handlers have returned, except for the parents that return too early.

    `returned` is not empty, is in order of id, and has left its lease blocks. `results` is parallel to it, or empty.
    """
    if not context.writer.has_rows(context.tables.families):
        completions.succeed(context, returned, results)
        return
    for one in journals.among(context.writer, returned.ids.tolist()):
        journal.go_past_failures(context, one, returned["token"].item(returned.ids.searchsorted(one.execution)))
    if early := [family for family in parents.among(context, returned) if _may_be_too_early(context, family)]:
        positions = returned.ids.searchsorted([family.execution for family in early])
        for family, at in zip(early, positions.tolist(), strict=True):
            _suspend(context, family, returned.row(at), results[at] if results else b"")
        others = np.delete(np.arange(len(returned)), positions)
        returned, results = returned.take(others), results and [results[at] for at in others.tolist()]
    if returned:
        completions.succeed(context, returned, results)


def _may_be_too_early(context: ApplyContext, family: Family) -> bool:
    if family.spawns > _MOST_SPAWNS_READ:
        return True
    spawns = families.spawns(context.writer, family.id)
    return family.replaying or any(spawn.unfinished for spawn in spawns) or _has_unshown_failure(spawns)


def _suspend(context: ApplyContext, family: Family, execution_row: bytes, result: bytes) -> None:
    row, execution_key = rows.ExecutionRow.unpack(execution_row), keys.pack_id(family.execution)
    if own := journals.of_execution(context.writer, family.execution):
        journal.on_orderly_end(context, own, row.token)
    wait = Wait(row.token, context.now_ms, returned=True, result=result)
    context.writer.put(context.tables.families, families.wait_key(family), wait.pack())
    failures.schedule_retry(context, execution_key, execution_row, SNOOZE[row.status], NEVER_MS, 0, row.error)
    families.recheck_later(context.writer, family.id)


def are_held(context: ApplyContext, batch: ExecutionBatch) -> Mask:
    """Returns whether each execution has returned, and is waiting for its children."""
    found = parents.among(context, batch)
    held = [one.execution for one in found if (wait := families.wait_of(context.writer, one)) and wait.returned]
    return arrays.is_among(batch.ids, arrays.ints(held)) if held else np.zeros(len(batch), np.bool_)


def end(context: ApplyContext, execution_key: bytes, execution_row: bytes, result: bytes, spawns: list[Spawn]) -> None:
    """Ends a parent that has returned, and whose children have all ended. The caller has removed its due entry."""
    # The last attempt resumes without a worker, only to end by the usual rules.
    resumed = next_state(ExecutionState(execution_row[rows.EXECUTION_STATUS]), Event.CHILDREN_ENDED)
    execution_row = rows.changed_execution(execution_row, status=status(resumed), changed_ms=0)
    ended = ExecutionBatch.of_rows([execution_key], [execution_row]).changed(ended_ms=context.now_ms)
    if _has_unshown_failure(spawns):
        counts = Counts.of(spawn for spawn in spawns if not spawn.cancelled)
        error = f"{counts.failed:,} of {counts.total:,} children failed"
        failure = failures.Failure(0, context.now_ms, error, permanent=True, classes=(CHILD_FAILED_CLASS,))
        batch_failures.fail(context, ended, [error.encode()], [failure])
    else:
        completions.succeed(context, ended, [result] if result else [])


def _has_unshown_failure(spawns: Sequence[Spawn]) -> bool:
    return any(spawn.shown < spawn.failed and not spawn.cancelled for spawn in spawns)
