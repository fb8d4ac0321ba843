"""Checks bulk actions against a full scan of the store.

An action must process every item that matches its filter from start to end, and no item that does not match. With a
preview's count, both hold for the counted items only, and it may process no other.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from unittest import mock

from raftsched.dispatch import bulk_loop
from raftsched.internal.v1 import command_pb2
from raftsched.model.bulk_kinds import ON_EXECUTIONS
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.rules.jobs import bulk_actions
from raftsched.state.rules.search_texts import HIDDEN
from raftsched.store import keys, rows
from raftsched.store.jobs import counted_items, job_table
from raftsched.v1 import bulk_pb2
from tests.sim.world.timeline import Violation

_WAITING = (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS, rows.JOB_BLOCKED)


def small_steps() -> AbstractContextManager[object]:
    """Shrinks the steps of bulk actions, so that faults and other commands interleave with them."""
    return mock.patch.multiple(bulk_loop, SLICE_ITEMS=2, PAUSE_S=0.2)


class BulkWatch:
    """Wraps the first application of each audited command and bulk step. Raises Violation."""

    def __init__(self) -> None:
        # By action id: the items that matched when the action started.
        self._required: dict[int, set[int]] = {}
        # By action id: the items that its preview has counted, if it had one.
        self._counted: dict[int, set[int]] = {}

    def is_idle(self) -> bool:
        return not self._required

    @contextmanager
    def applying(self, context: ApplyContext, command: command_pb2.Command) -> Iterator[None]:
        step = command.bulk_slice
        before = _action(context, step.action) if step.action else None
        dead_letters = context.state.dead_letters
        yield
        if before is not None:
            self._stepped(context, step, before, dead_letters - context.state.dead_letters)
        elif command.HasField("create_bulk_action"):
            for number in set(bulk_actions.running(context.writer.view())) - self._required.keys():
                action = _action(context, number)
                items = set(range(action.newest_id + 1))
                if line := command.create_bulk_action.counted:
                    items = self._counted[number] = set(counted_items._items(line[2 * keys.ID_BYTES :]).tolist())
                self._required[number] = {item for item in items if _is_required(context, action, item)}
        self._required.pop(command.cancel_bulk_action.action, None)
        if job := command.pause_job.job or command.resume_job.job or command.update_job.job:
            self._exempt({job})

    def _exempt(self, items: set[int]) -> None:
        """Stops requiring these jobs.

        A job that others change may not match when the action reaches it, yet match later.
        """
        for required in self._required.values():
            required -= items

    def _stepped(
        self, context: ApplyContext, step: command_pb2.BulkSlice, before: bulk_pb2.BulkAction, resolved: int
    ) -> None:
        action = _action(context, step.action)
        if before.state != bulk_pb2.BULK_STATE_RUNNING:
            if action != before or resolved:
                raise Violation(f"bulk action {action.id} continues after its end")
            return
        if strangers := [
            item for item in step.items if item > action.newest_id or _fails_filter(context, before, item)
        ]:
            raise Violation(f"bulk action {action.id} takes {strangers}, which do not match")
        if action.id in self._counted and (uncounted := set(step.items) - self._counted[action.id]):
            raise Violation(f"bulk action {action.id} takes {uncounted}, which its preview has not counted")
        on_dead_letters = bulk_pb2.BulkKind.Name(action.kind).endswith("DEAD_LETTERS")
        if on_dead_letters and resolved != action.changed - before.changed:
            raise Violation(f"bulk action {action.id} has resolved {resolved} dead letters, but its count differs")
        if action.kind in (bulk_pb2.BULK_KIND_PAUSE_JOBS, bulk_pb2.BULK_KIND_RESUME_JOBS):
            self._exempt(set(step.items))
        if action.state == bulk_pb2.BULK_STATE_DONE:
            if action.jobs.name_contains not in ("", HIDDEN):
                raise Violation(f"bulk action {action.id} is done, and keeps the text that it has searched for")
            left = [item for item in self._required.pop(action.id) if _is_required(context, before, item)]
            if len(left) > action.refused:
                raise Violation(f"bulk action {action.id} is done, and has missed some of {left}")


def _action(context: ApplyContext, number: int) -> bulk_pb2.BulkAction:
    return bulk_actions.with_progress(bulk_actions.get_action(context.writer, number))


def _row(context: ApplyContext, action: bulk_pb2.BulkAction, item: int) -> bytes | None:
    if action.kind in ON_EXECUTIONS:
        return context.executions.get(keys.pack_id(item))
    return job_table.get(context.writer, keys.pack_id(item))


def _fails_filter(context: ApplyContext, action: bulk_pb2.BulkAction, item: int) -> bool:
    """Whether the item exists and fails the action's filter. Only the filters of bulk_calls.py are supported."""
    if (row := _row(context, action, item)) is None:
        return False
    if action.kind in ON_EXECUTIONS:
        return context.catalog.profile(row[rows.EXECUTION_PROFILE]).message.handler != action.executions.handler
    return action.jobs.name_contains not in rows.JobRow.unpack(row).name


def _is_required(context: ApplyContext, action: bulk_pb2.BulkAction, item: int) -> bool:
    if (row := _row(context, action, item)) is None or _fails_filter(context, action, item):
        return False
    if action.kind in ON_EXECUTIONS:
        execution = rows.ExecutionRow.unpack(row)
        if action.kind == bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS:
            return execution.status not in TERMINAL and not execution.cancel_requested
        return execution.status == ExecutionState.DEAD_LETTER and not execution.replayed_as
    if action.kind == bulk_pb2.BULK_KIND_RESUME_JOBS:
        return row[rows.JOB_STATE] in rows.PAUSED_STATES
    if row[rows.JOB_STATE] == rows.JOB_UPSTREAM_FAILED:
        return True
    return action.kind == bulk_pb2.BULK_KIND_DELETE_JOBS or row[rows.JOB_STATE] in _WAITING
