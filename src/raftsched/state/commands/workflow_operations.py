"""Runs workflow operations: one action, such as a pause or a cancel, applied to each step of a workflow.

A workflow can have too many steps for one log entry, so the operation is an item of the dependency work queue, and
`advance` continues it across entries. That queue is FIFO, so no step learns of another step's outcome until the
operation is done. Cancelling a root therefore never starts an `all_done` step.

rules/jobs/operation_queue.py starts operations. The action DRAIN is the retirement of a replaced or pruned job or
workflow; its rules are in rules/replacement/retirement.py.
"""

from itertools import islice

from raftsched.internal.v1 import command_pb2
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import cancel, delete, pause
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.rules.dependencies import suppression
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.executions.revoke import revoke
from raftsched.state.rules.jobs import completed_pause, declarations
from raftsched.state.rules.occurrences import overlap, predecessor_runs
from raftsched.state.rules.replacement import instance_transfer, retired
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys, retirement_flags
from raftsched.store.jobs.backfill_rows import running_backfills
from raftsched.store.jobs.declarations import operation_actions, queued_dependency_work, with_prefix
from raftsched.store.jobs.dependency_rows import Work, WorkKind
from raftsched.v1 import execution_pb2, worker_pb2

# The most items of the work queue that a retirement scans. If there are more, it requeues itself behind them.
_MAX_WORK_SCANNED = 1_000
# Reading this many items of the work queue counts as one step of work.
_READS_PER_STEP = 4
# The states in which a job may have instances to start. That includes a job whose upstreams are all cancelled.
WAITING_STATES = (rows.JOB_BLOCKED, rows.JOB_UPSTREAM_FAILED)
_STOPPING = {command_pb2.WALK_ACTION_PAUSE, command_pb2.WALK_ACTION_CANCEL, command_pb2.WALK_ACTION_DELETE}
_REPLAY = execution_pb2.EXECUTION_CAUSE_REPLAY


def begin(context: ApplyContext, action: command_pb2.WalkAction, first: int, count: int, note: str = "") -> None:
    """Starts an operation on the `count` jobs from the id `first` on, identified by the current command's token."""
    start(context, command_pb2.Walk(action=action, first=first, count=count, note=note, token=context.token))


def start(context: ApplyContext, walk: command_pb2.Walk) -> None:
    """Stores and queues the operation, unless it exists.

    Unlike `begin`, this works outside a command, which has no token.
    """
    if context.writer.get(context.tables.declared, key_of(walk)) is None:
        save(context, walk)
        enqueue(context, walk)


def start_retirement(context: ApplyContext, declared: command_pb2.Declaration, *, drops_unbegun: bool = False) -> None:
    """Starts the retirement of the declared jobs. Until it ends, commands that use their name also affect them.

    With `drops_unbegun`, the retirement does not wait for the roots' unstarted executions. From level 3 on.
    """
    walk = command_pb2.Walk(
        action=command_pb2.WALK_ACTION_DRAIN,
        first=declared.id,
        count=declared.count,
        token=context.token,
        declaration=declared_keys.key_of(declared),
        drops_unbegun=drops_unbegun,
    )
    context.writer.put(context.tables.declared, retiring_key(walk), b"")
    declarations.index_retired_steps(context, declared, retiring_key(walk))
    save(context, walk)
    enqueue(context, walk)


def advance(context: ApplyContext, work_key: bytes, work: Work, limit: int) -> int:
    """Continues the operation at the head of the work queue for about `limit` steps, and returns the steps taken."""
    writer, walk, steps = context.writer, load(context, declared_keys.operation(work.job, work.execution)), 0
    while walk.position < walk.count:
        if steps >= limit:
            save(context, walk)
            return steps
        job_key, written_rows = keys.pack_id(walk.first + walk.position), writer.written_rows
        job_row = writer.get(context.tables.jobs, job_key)
        if job_row is not None:
            steps += _history_steps(context, walk, job_key)
            if walk.action != command_pb2.WALK_ACTION_DRAIN:
                _apply_action(context, walk, job_key, job_row)
            elif suspend_if_busy(context, walk, job_key, job_row):
                context.graph.done(work_key)
                return steps
        if walk.declaration:
            unblock_successors(context, walk, job_key)
        walk.position += 1
        steps += 1 + writer.written_rows - written_rows
    if walk.action == command_pb2.WALK_ACTION_DRAIN:
        return steps + end_pass(context, walk, work_key)
    writer.delete(context.tables.declared, key_of(walk))
    if walk.declaration:
        writer.delete(context.tables.declared, retiring_key(walk))
    context.graph.done(work_key)
    return steps


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, _status: ExecutionState) -> None:
    """Starts the successors' queued occurrences, and resumes the retirements, that waited for these executions.

    Waiting retirements are indexed by profile, so unrelated executions cost only one seek per profile.
    """
    for _, execution_row in ended.items if context.heirs else ():
        for successor in predecessor_runs.linked_successors(context, execution_row[rows.EXECUTION_JOB]):
            # If an operation is about to pause, cancel or delete the successor, the occurrence must not start first.
            if _STOPPING.isdisjoint(operation_actions(context.writer, suppression.workflow_of(context, successor))):
                overlap.start_next_queued(context, successor)
    writer, table, prefix = context.writer, context.tables.declared, declared_keys.AWAITED_EXECUTIONS
    if not any(with_prefix(writer, table, prefix)):
        return
    if not any(any(with_prefix(writer, table, prefix + profile)) for profile in ended.profiles):
        return
    for place, key in writer.get_many(table, {_awaited_key(execution_row): None for _, execution_row in ended.items}):
        writer.delete(table, place)
        enqueue(context, load(context, key))


def _apply_action(context: ApplyContext, walk: command_pb2.Walk, job_key: bytes, job_row: bytes) -> None:
    job, state = keys.unpack_id(job_key), job_row[rows.JOB_STATE]
    if walk.action == command_pb2.WALK_ACTION_PAUSE:
        completed_pause.pause_if_work_pending(context, job_key, job_row)
        if pause.is_pausable(context, job_row) or state in rows.PAUSED_STATES:
            pause.pause_job(context, command_pb2.PauseJob(job=job, note=walk.note))
    elif walk.action == command_pb2.WALK_ACTION_RESUME:
        if state == rows.JOB_BLOCKED_PAUSED or (
            state == rows.JOB_PAUSED and not retirement_flags.is_retired(context.writer, job_key)
        ):
            pause.resume_job(context, command_pb2.ResumeJob(job=job))
        overlap.resume_completed(context, job_key)
    elif walk.action == command_pb2.WALK_ACTION_RELEASE:
        if state in WAITING_STATES:
            context.graph.add(Work(WorkKind.EVALUATE, job))
        retired.wake_retirement(context, job_key)
    else:
        _cancel(context, job_key, job_row)
        if walk.action == command_pb2.WALK_ACTION_DELETE:
            delete.remove_job(context, job_key, context.writer.get_all(context.tables.jobs, [job_key])[0])


def _cancel(context: ApplyContext, job_key: bytes, job_row: bytes) -> None:
    """Cancels a job and its executions, even running ones.

    A one-off that has fired takes its state from its execution.
    """
    overlap.skip_queued(context, job_key, job_row, execution_pb2.SKIP_REASON_CANCELLED)
    executions, has_older = unfinished.in_flight(context, job_key, job_row)
    for execution_key, execution_row in executions:
        revoke(context, execution_key, execution_row, worker_pb2.CANCEL_REASON_REQUESTED)
    if job_row[rows.JOB_STATE] not in (rows.JOB_FIRED, rows.JOB_CANCELLED):
        if has_older:
            cancel.cancel_when_leased(context, job_key)
        cancel.set_cancelled(context, job_key, job_row)


def _history_steps(context: ApplyContext, walk: command_pb2.Walk, job_key: bytes) -> int:
    """Returns the cost, in steps, of searching a dependent job's history for unfinished executions."""
    if walk.action in (command_pb2.WALK_ACTION_PAUSE, command_pb2.WALK_ACTION_RESUME, command_pb2.WALK_ACTION_RELEASE):
        return 0
    history = with_prefix(context.writer, context.tables.extras, keys.extra(job_key, keys.EXTRA_OUT_OF_ORDER))
    return sum(1 for _ in islice(history, unfinished.MAX_EXECUTIONS))


def suspend_if_busy(context: ApplyContext, walk: command_pb2.Walk, job_key: bytes, job_row: bytes) -> bool:
    """Suspends the retirement if the job has an unfinished execution or pending runs.

    Returns whether the retirement must leave the work queue. `on_executions_ended` or `wake_retirement` queues it
    again.
    """
    executions, _ = unfinished.in_flight(context, job_key, job_row)
    if walk.drops_unbegun and not context.catalog.profile(job_row[rows.JOB_PROFILE]).depends:
        # The prune has already handled earlier replays. This replay was requested since, so the retirement waits for
        # it.
        executions = [
            one for one in executions if not unfinished.is_unstarted(one[1]) or rows.cause_of(one[1]) == _REPLAY
        ]
    if not executions and not _has_pending_runs(context, job_key, job_row):
        return False
    place = _awaited_key(executions[0][1]) if executions else declared_keys.awaited_job(job_key)
    if context.writer.get(context.tables.declared, place) is not None:
        # An earlier retirement of the same jobs is suspended here and will cancel them, so this one is redundant.
        context.writer.delete(context.tables.declared, key_of(walk))
        return True
    walk.has_waited = True
    save(context, walk)
    context.writer.put(context.tables.declared, place, key_of(walk))
    return True


def _has_pending_runs(context: ApplyContext, job_key: bytes, job_row: bytes) -> bool:
    """Whether a job without unfinished executions may still start one that the retirement must wait for.

    That is so if its overlap queue is stalled, or a bulk action suppresses it. A replaced job, unlike a pruned job,
    also waits for its backfills, and for the runs that are stopped at a paused step.
    """
    if job_row[rows.JOB_STATE] not in rows.PAUSED_STATES and predecessor_runs.has_stalled_queue(context, job_key):
        return True
    if job_row[rows.JOB_STATE] in WAITING_STATES and suppression.is_suppressed_by_bulk_action(context, job_key):
        return True
    if retirement_flags.flag_of(context.writer, job_key) != retirement_flags.REPLACED:
        return False
    if job_row[rows.JOB_STATE] == rows.JOB_BLOCKED_PAUSED:
        return bool(suppression.workflow_of(context, job_key)) and instance_transfer.has_unstarted(context, job_key)
    return job_row[rows.JOB_STATE] != rows.JOB_CANCELLED and bool(running_backfills(context.writer, job_key))


def unblock_successors(context: ApplyContext, walk: command_pb2.Walk, job_key: bytes) -> None:
    """Starts the successors' occurrences that were queued behind this job, which has no unfinished execution left.

    In the final pass, which cancels the job, the links to the successors are removed too.
    """
    for successor in predecessor_runs.linked_successors(context, job_key):
        if walk.action != command_pb2.WALK_ACTION_DRAIN:
            predecessor_runs.unlink(context, job_key, successor)
        overlap.start_next_queued(context, successor)


def end_pass(context: ApplyContext, walk: command_pb2.Walk, work_key: bytes) -> int:
    """Ends one pass of a retirement over its jobs, and returns the steps taken.

    If the pass never waited and no queued work concerns these jobs, the retirement turns into a cancel. Otherwise it is
    queued for another pass.
    """
    is_quiet, scanned, others = not walk.has_waited, 0, 0
    for work in queued_dependency_work(context.writer) if is_quiet and walk.count > 1 else ():
        scanned += 1
        if work.kind != WorkKind.WORKFLOW_OPERATION:
            others += 1
            if others > _MAX_WORK_SCANNED or walk.first <= work.job < walk.first + walk.count:
                is_quiet = False
                break
    walk.position, walk.has_waited = 0, False
    if is_quiet:
        walk.action = command_pb2.WALK_ACTION_CANCEL
    else:
        context.graph.done(work_key)
        enqueue(context, walk)
    save(context, walk)
    return scanned // _READS_PER_STEP


def _awaited_key(execution_row: bytes) -> bytes:
    return declared_keys.AWAITED_EXECUTIONS + execution_row[rows.EXECUTION_PROFILE] + execution_row[rows.EXECUTION_JOB]


def enqueue(context: ApplyContext, walk: command_pb2.Walk) -> None:
    context.graph.add(Work(WorkKind.WORKFLOW_OPERATION, walk.first, execution=walk.token))


def retiring_key(walk: command_pb2.Walk) -> bytes:
    return declared_keys.RETIRING + walk.declaration + keys.pack_id(walk.first)


def key_of(walk: command_pb2.Walk) -> bytes:
    return declared_keys.operation(walk.first, walk.token)


def load(context: ApplyContext, key: bytes) -> command_pb2.Walk:
    return command_pb2.Walk.FromString(context.writer.get_all(context.tables.declared, [key])[0])


def save(context: ApplyContext, walk: command_pb2.Walk) -> None:
    context.writer.put(context.tables.declared, key_of(walk), walk.SerializeToString(deterministic=True))
