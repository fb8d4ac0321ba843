"""Applies CreateBulkAction, CancelBulkAction and BulkSlice.

A bulk action applies one operation, such as pause or replay, to every item (job or execution) that matches a filter.
The leader searches for the items (dispatch/bulk_loop.py) and proposes them in BulkSlice commands, so replicas never
evaluate a filter. Each item is changed by the same function as in the single-item command.

An action covers the ids up to its `newest_id`, the newest job or execution that it may change. It visits them in a
fixed order, and an item's rank is its position in that order. The action stores the rank that it has reached
(`passed`), so a new leader can continue it.
"""

from collections.abc import Callable
from itertools import islice

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model import errors, levels, limits
from raftsched.model.bulk_kinds import ENDS_JOBS, ON_EXECUTIONS, due_job_rank, scan_length
from raftsched.model.errors import InvalidField, TooManyBulkActions
from raftsched.state.commands import delete
from raftsched.state.commands.cancel import apply_cancel_job
from raftsched.state.commands.cancel_execution import apply_cancel_execution
from raftsched.state.commands.dead_letters import apply_discard_dead_letters, apply_replay_dead_letters
from raftsched.state.commands.pause import resume_job
from raftsched.state.context import ApplyContext
from raftsched.state.results import BulkActionCreated, CancelNeedsWorker, Done
from raftsched.state.rules import audit, search_texts
from raftsched.state.rules.dependencies import workflows
from raftsched.state.rules.due_index import due_entry
from raftsched.state.rules.firing import fire_singly
from raftsched.state.rules.jobs import bulk_actions, operation_queue
from raftsched.state.rules.requests import idempotency_keys
from raftsched.state.rules.row_budget import Budget
from raftsched.state.rules.stopping.pausing import pause_job
from raftsched.store import keys, rows
from raftsched.store.executions import superseded
from raftsched.store.jobs import bulk_rows, counted_items, job_table
from raftsched.store.jobs.declarations import workflow_size
from raftsched.store.meta import id_gaps
from raftsched.v1 import bulk_pb2, execution_pb2

MAX_RUNNING = 100
MAX_KEPT = 1_000
REFUSALS_KEPT = 20
# One BulkSlice ends after this many items or written rows, which takes about 5 to 10 ms.
SLICE_ITEMS = 100
SLICE_ROWS = 600
# The end of the year 9999, beyond which a Timestamp is not valid.
_LAST_SECOND = 253_402_300_800

# These errors mean that the item has finished or been deleted since the leader found it. It is silently skipped.
_NO_LONGER_MATCHES = (errors.JobNotFound, errors.JobFinished, errors.ExecutionNotFound, errors.ExecutionFinished)
_REFUSED = (errors.JobRunning, errors.JobStateForbids, errors.IllegalTransition, errors.NotDeadLetter)

# The most occurrences of one job that one call of `_fire_overdue` fires. It then reads at most twice that many of the
# job's newest executions: those that it has created, and as many again that a Fire command may have created before.
_OVERDUE_AT_ONCE = 100
_OF_SCHEDULE = (0, execution_pb2.EXECUTION_CAUSE_SCHEDULE)


def apply_create_bulk_action(context: ApplyContext, command: command_pb2.CreateBulkAction) -> BulkActionCreated:
    """Stores a new running action. Raises InvalidField, IdempotencyConflict or TooManyBulkActions."""
    asked = _decode_and_check(command)
    check_due_jobs(asked, context.state.jobs)
    counted = command.counted.split(maxsplit=counted_items.MAX_LINES) if context.level >= levels.COUNTED_ITEMS else []
    if len(counted) > counted_items.MAX_LINES:
        raise InvalidField(f"must have at most {counted_items.MAX_LINES:,} pages; narrow the filter", field="counted")
    view, table = context.writer.view(), context.tables.bulk_actions
    if known := bulk_actions.action_of_request(view, command.key, command.fingerprint):
        return BulkActionCreated(known)
    running = bulk_actions.running(view)
    if len(running) >= MAX_RUNNING:
        raise TooManyBulkActions(limit=str(MAX_RUNNING))
    newest = context.state.executions if asked.kind in ON_EXECUTIONS else context.state.jobs
    status = bulk_pb2.BulkAction(
        id=max([next(bulk_actions.newest_first(view), 0), *(gap.end for gap in id_gaps.read(view))]) + 1,
        state=bulk_pb2.BULK_STATE_RUNNING,
        newest_id=min(newest, asked.newest_id) if asked.HasField("newest_id") else newest,
        caller=context.caller,
    )
    status.create_time.FromMilliseconds(context.now_ms)
    _put(context, command_pb2.StoredBulkAction(asked=command.action, status=status, record=context.token))
    context.writer.put(table, bulk_rows.running(status.id), b"")
    if counted:
        counted_items.put(context.writer, status.id, counted)
    old = islice(bulk_actions.newest_first(view), MAX_KEPT, None)
    context.writer.delete_many(table, [bulk_rows.action(number) for number in old if number not in running])
    idempotency_keys.put(
        context, bulk_rows.request(command.key), command.fingerprint + keys.pack_id(status.id), command.key
    )
    return BulkActionCreated(status.id)


def apply_cancel_bulk_action(context: ApplyContext, command: command_pb2.CancelBulkAction) -> Done:
    """Stops a running action; items that it has already changed stay changed. Raises BulkActionNotFound."""
    stored = bulk_actions.get_action(context.writer, command.action)
    if stored.status.state == bulk_pb2.BULK_STATE_RUNNING:
        _end(context, stored, bulk_pb2.BULK_STATE_CANCELLED)
    return Done()


def apply_bulk_slice(context: ApplyContext, command: command_pb2.BulkSlice) -> Done:
    """Applies the action to the command's items. Ignores a stale or duplicate slice. Raises BulkActionNotFound."""
    stored = bulk_actions.get_action(context.writer, command.action)
    status = stored.status
    if status.state != bulk_pb2.BULK_STATE_RUNNING or command.passed_before != stored.passed:
        return Done()
    action = bulk_actions.with_progress(stored)
    budget = Budget(context.writer, SLICE_ROWS)
    if stored.passed >= action.newest_id and action.HasField("due_jobs"):
        return _slice_of_due_jobs(context, command, stored, action, budget)
    changed: list[int] = []
    ends_jobs, workflow = action.kind in ENDS_JOBS, stored.suppressed_workflow
    namespaces: set[str] = set()
    deleted = command.items[:SLICE_ITEMS] if action.kind == bulk_pb2.BULK_KIND_DELETE_JOBS else []
    with delete.batch(context, deleted) as deferred:
        for count, item in enumerate(command.items):
            if budget.is_spent or count == SLICE_ITEMS:
                break
            if stored.passed < (rank := bulk_actions.rank(action, item)) <= action.newest_id:
                stored.passed = rank
                if ends_jobs:
                    workflow = workflows.workflow_of(context, keys.pack_id(item))
                # The audit trail needs the job's namespace. It is read before the change, which may delete the job.
                reached = set() if action.kind in ON_EXECUTIONS else audit.namespaces_of(context, [item])
                if _change(context, action, status, item, deferred):
                    changed.append(item)
                    namespaces |= reached
        else:
            stored.passed = max(stored.passed, command.passed_after)
    _suppress_workflow(
        context, stored, workflow if workflow and stored.passed < bulk_actions.rank(action, workflow) else 0
    )
    status.changed += len(changed)
    if action.kind in ON_EXECUTIONS:
        changed = audit.jobs_of_executions(context, [*map(keys.pack_id, changed)])
        namespaces = audit.namespaces_of(context, changed)
    audit.link_jobs(context, stored.record, changed, namespaces)
    return _end_slice(context, stored, action)


def _slice_of_due_jobs(
    context: ApplyContext,
    command: command_pb2.BulkSlice,
    stored: command_pb2.StoredBulkAction,
    action: bulk_pb2.BulkAction,
    budget: Budget,
) -> Done:
    """Applies a BulkSlice of a bulk cancel of executions that has passed all execution ids, and now covers due jobs.

    These jobs were due at the action's preview (its dry run), but had not fired, and so had no execution to cancel. The
    items are job ids, and their ranks follow those of the executions. Each job is fired if it is still waiting. Then
    the executions of its overdue occurrences are cancelled; their ids are above the action's `newest_id`.
    """
    due_ms, changed = action.due_jobs.due_time.ToMilliseconds(), []
    for count, job in enumerate(command.items):
        if budget.is_spent or count == SLICE_ITEMS:
            break
        if stored.passed < (rank := due_job_rank(action, job)) <= scan_length(action):
            stored.passed = rank
            fired = _fire_overdue(context, keys.pack_id(job), due_ms, after_execution=action.newest_id)
            changed += [job for execution in fired if _change(context, action, stored.status, execution)]
    else:
        stored.passed = max(stored.passed, command.passed_after)
    stored.status.changed += len(changed)
    jobs = list(dict.fromkeys(changed))
    audit.link_jobs(context, stored.record, jobs, audit.namespaces_of(context, jobs))
    return _end_slice(context, stored, action)


def _fire_overdue(context: ApplyContext, packed_job: bytes, due_ms: int, *, after_execution: int) -> list[int]:
    """Fires the job's occurrences that are due by `due_ms`, and returns the ids of their executions, newest first.

    A bulk cancel of executions also covers occurrences that are due but have not fired. It fires them here, and then
    cancels the resulting executions.

    `after_execution` is the newest execution that existed when the bulk action began. Occurrences that were overdue
    then may have been fired by a Fire command since, so the result also includes their executions.
    """
    fired_before = context.state.executions
    job_row = job_table.get(context.writer, packed_job)
    if job_row is None:
        return []
    for _ in range(_OVERDUE_AT_ONCE):
        if job_row[rows.JOB_STATE] != rows.JOB_WAITING:
            break
        if keys.due_ms_of(due_entry.key_of(context, packed_job, job_row)) > min(due_ms, context.now_ms):
            break
        due_entry.remove(context, packed_job, job_row)
        fire_singly.fire_job(context, packed_job)
        (job_row,) = job_table.get_all(context.writer, [packed_job])
    found, execution = [], rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
    for _ in range(2 * _OVERDUE_AT_ONCE):
        execution_row = context.executions.get(keys.pack_id(execution)) if execution > after_execution else None
        if execution_row is None:
            break
        profile = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE])
        tick_ms = rows.number_at(execution_row, rows.EXECUTION_SCHEDULED_FOR)
        was_due = profile.due_ms(keys.unpack_id(packed_job), tick_ms) <= due_ms
        if execution > fired_before or (was_due and rows.cause_of(execution_row) in _OF_SCHEDULE):
            found.append(execution)
        execution = rows.number_at(execution_row, rows.EXECUTION_PREVIOUS)
    return found


def _end_slice(context: ApplyContext, stored: command_pb2.StoredBulkAction, action: bulk_pb2.BulkAction) -> Done:
    if stored.passed >= scan_length(action):
        _end(context, stored, bulk_pb2.BULK_STATE_DONE)
    else:
        _put(context, stored)
    return Done()


def _suppress_workflow(context: ApplyContext, stored: command_pb2.StoredBulkAction, workflow: int) -> None:
    """Records the workflow of which the action has cancelled or deleted only some steps so far; 0 for none.

    The steps of that workflow are suppressed: cancelling one step must not start a downstream step that the action is
    about to cancel too. If another workflow was recorded before, its suppression ends.
    """
    if (before := stored.suppressed_workflow) not in (0, workflow):
        operation_queue.begin(
            context, command_pb2.WORKFLOW_ACTION_RELEASE, before, workflow_size(context.writer, before) or 0
        )
    stored.suppressed_workflow = workflow


def _change(
    context: ApplyContext,
    action: bulk_pb2.BulkAction,
    status: bulk_pb2.BulkAction,
    item: int,
    deferred: delete.Deferred = None,
) -> bool:
    """Applies the action to one item, and returns whether the item changed. Records a rejection in `status`."""
    written = context.writer.written_rows
    try:
        if action.kind == bulk_pb2.BULK_KIND_DELETE_JOBS:
            delete.apply_delete_job(context, command_pb2.DeleteJob(job=item), deferred)
        else:
            _ACTIONS[action.kind](context, action, item)
    except _NO_LONGER_MATCHES:
        return False
    except _REFUSED as error:
        status.refused += 1
        if len(status.refusals) < REFUSALS_KEPT:
            status.refusals.add(id=item, reason=error.reason)
        return False
    return context.writer.written_rows > written


def _replay(context: ApplyContext, action: bulk_pb2.BulkAction, execution: int) -> None:
    replay = command_pb2.ReplayDeadLetters(
        executions=keys.pack_id(execution),
        keep_progress=action.keep_progress,
        afresh=action.afresh,
        keep_journal=action.keep_journal,
    )
    execution_row = context.executions.get(replay.executions)
    if execution_row and (reason := superseded.reason(context.writer, context.executions, execution, execution_row)):
        raise errors.IllegalTransition(reason)
    apply_replay_dead_letters(context, replay)


def _discard(context: ApplyContext, _action: bulk_pb2.BulkAction, execution: int) -> None:
    apply_discard_dead_letters(context, command_pb2.DiscardDeadLetters(executions=keys.pack_id(execution)))


def _cancel_execution(context: ApplyContext, action: bulk_pb2.BulkAction, execution: int) -> None:
    """Cancels the execution, unless its state has changed since the search to one that the filter does not match.

    A LEASED execution is treated as started, so its worker is asked to stop it.
    """
    execution_row, states = context.executions.get(keys.pack_id(execution)), action.executions.states
    if execution_row is not None and (not states or execution_row[rows.EXECUTION_STATUS] in states):
        _, token = keys.unpack_pair(execution_row[rows.EXECUTION_LEASE])
        apply_cancel_execution(context, command_pb2.CancelExecution(execution=execution, begun_token=token))


def _pause(context: ApplyContext, action: bulk_pb2.BulkAction, job: int) -> None:
    pause_job(context, command_pb2.PauseJob(job=job, note=action.note))


def _resume(context: ApplyContext, _action: bulk_pb2.BulkAction, job: int) -> None:
    resume_job(context, command_pb2.ResumeJob(job=job))


def _cancel_job(context: ApplyContext, _action: bulk_pb2.BulkAction, job: int) -> None:
    if isinstance(apply_cancel_job(context, command_pb2.CancelJob(job=job)), CancelNeedsWorker):
        raise errors.JobRunning()


_ACTIONS: dict[int, Callable[[ApplyContext, bulk_pb2.BulkAction, int], None]] = {
    bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS: _replay,
    bulk_pb2.BULK_KIND_DISCARD_DEAD_LETTERS: _discard,
    bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS: _cancel_execution,
    bulk_pb2.BULK_KIND_PAUSE_JOBS: _pause,
    bulk_pb2.BULK_KIND_RESUME_JOBS: _resume,
    bulk_pb2.BULK_KIND_CANCEL_JOBS: _cancel_job,
}


def _decode_and_check(command: command_pb2.CreateBulkAction) -> bulk_pb2.BulkAction:
    try:
        asked = bulk_pb2.BulkAction.FromString(command.action)
    except DecodeError:
        raise InvalidField("is not a serialized BulkAction message", field="action") from None
    if asked.kind not in (*_ACTIONS, bulk_pb2.BULK_KIND_DELETE_JOBS):
        raise InvalidField(
            "must be a value of BulkKind that names an action, such as CANCEL_EXECUTIONS", field="action.kind"
        )
    if len(asked.note) > limits.PAUSE_NOTE_MAX_LENGTH:
        raise InvalidField(f"must be at most {limits.PAUSE_NOTE_MAX_LENGTH} characters", field="action.note")
    if len(command.fingerprint) != idempotency_keys.FINGERPRINT_BYTES:
        raise InvalidField(f"is not {idempotency_keys.FINGERPRINT_BYTES} bytes", field="fingerprint")
    return asked


def check_due_jobs(action: bulk_pb2.BulkAction, newest_job: int) -> None:
    """Validates `due_jobs`, the due but unfired jobs that the action covers, if set.

    Raises InvalidField.
    """
    if not action.HasField("due_jobs"):
        return
    due, field = action.due_jobs, "action.due_jobs"
    if action.kind != bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS:
        raise InvalidField("is only for CANCEL_EXECUTIONS", field=field)
    is_time = 0 <= due.due_time.seconds < _LAST_SECOND and 0 <= due.due_time.nanos < 1_000_000_000
    if not (is_time and 1 <= due.first_job_id <= due.last_job_id <= newest_job):
        raise InvalidField("must be the value that a preview returned", field=field)


def _end(context: ApplyContext, stored: command_pb2.StoredBulkAction, state: bulk_pb2.BulkState) -> None:
    _suppress_workflow(context, stored, 0)
    search_texts.hide_in_action(stored)
    stored.status.state = state
    stored.status.end_time.FromMilliseconds(context.now_ms)
    _put(context, stored)
    context.writer.delete(context.tables.bulk_actions, bulk_rows.running(stored.status.id))
    counted_items.delete(context.writer, stored.status.id)


def _put(context: ApplyContext, stored: command_pb2.StoredBulkAction) -> None:
    context.writer.put(context.tables.bulk_actions, bulk_rows.action(stored.status.id), stored.SerializeToString())
