"""Decides when to cancel replaced or pruned jobs: once they have finished their work.

A retirement is a *workflow operation*: an action, here RETIRE, that commands/workflow_operations.py applies to each
step of a workflow. It runs from the dependency work queue, a stored FIFO of deferred work, of which each log entry
processes a bounded part. A single job is treated as a workflow of one step. The retirement makes passes over its jobs.
At a job that still has work, it *suspends*: it leaves the work queue, and is queued again when that work ends.

While the retirement is suspended, a finished step may start another step that the pass has already visited. Therefore
only a pass that never had to wait proves that all jobs are idle. The operation's action then changes to CANCEL, for a
final pass.

A job with unlimited overlap may have an unfinished execution anywhere in its history. The retirement
searches all of it, in parts. After each part it goes to the back of the work queue, which counts as waiting.

A replaced job's *successor* is the job that has taken its name. A *root* is a job without upstreams.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.memory.ended_executions import EndedExecutions
from raftsched.state.rules.dependencies import suppression, workflows
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.executions.revoke import revoke
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.jobs import declarations, operation_queue
from raftsched.state.rules.occurrences import overlap, predecessor_runs
from raftsched.state.rules.replacement import instance_transfer, late_replays, overlap_links
from raftsched.state.rules.stopping import pausing
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import declared_keys, job_table, predecessors, retirement_flags
from raftsched.store.jobs.backfill_rows import running_backfills
from raftsched.store.jobs.declarations import operation_actions, queued_dependency_work, with_prefix
from raftsched.store.jobs.dependency_rows import WorkKind
from raftsched.v1 import apply_pb2, execution_pb2, worker_pb2

# The most items of the work queue that `end_pass` scans for work that concerns the retiring jobs. If there are more,
# the retirement is queued again behind them.
_MAX_WORK_SCANNED = 1_000
# Reading this many items counts as one unit of the work queue's budget for a log entry.
_READS_PER_UNIT = 4
# The states in which a dependent job may have instances to start. A job is UPSTREAM_FAILED once all its recurring
# upstreams are cancelled, even if it still has such instances.
WAITING_STATES = (rows.JOB_BLOCKED, rows.JOB_UPSTREAM_FAILED)
_STOPPING = {command_pb2.WORKFLOW_ACTION_PAUSE, command_pb2.WORKFLOW_ACTION_CANCEL, command_pb2.WORKFLOW_ACTION_DELETE}
_REPLAY = execution_pb2.EXECUTION_CAUSE_REPLAY
_NOTE = "replaced or pruned"


def start_retirement(context: ApplyContext, declared: command_pb2.Declaration, *, drops_unbegun: bool = False) -> None:
    """Starts the retirement of the declared jobs. Until it ends, commands that use their name also affect them.

    With `drops_unbegun`, the retirement does not wait for the roots' unstarted executions.
    """
    operation = command_pb2.WorkflowOperation(
        action=command_pb2.WORKFLOW_ACTION_RETIRE,
        first=declared.id,
        count=declared.count,
        token=context.token,
        declaration=declared_keys.key_of(declared),
        drops_unbegun=drops_unbegun,
    )
    _begin_pass(context, operation)
    context.writer.put(context.tables.declared, retiring_key(operation), b"")
    declarations.index_retired_steps(context, declared, retiring_key(operation))
    operation_queue.save(context, operation)
    operation_queue.enqueue(context, operation)


def on_executions_ended(context: ApplyContext, ended: EndedExecutions, _status: ExecutionState) -> None:
    """Starts the successors' queued occurrences, and resumes the retirements, that waited for these executions.

    A suspended retirement is indexed under the profile of the execution that it waits for, so unrelated executions cost
    only one seek per profile.
    """
    for _, execution_row in ended.items if context.successors else ():
        start_queued_successors(context, execution_row[rows.EXECUTION_JOB])
    for packed_job in sorted(set(ended.batch.packed_jobs())) if context.successors else ():
        late_replays.on_execution_ended(context, packed_job)
    writer, table, prefix = context.writer, context.tables.declared, declared_keys.AWAITED_EXECUTIONS
    if not writer.has_rows(table, prefix):
        return
    if not any(any(with_prefix(writer, table, prefix + profile)) for profile in ended.profiles):
        return
    for place, key in writer.get_many(table, {_awaited_key(execution_row): None for _, execution_row in ended.items}):
        writer.delete(table, place)
        operation_queue.enqueue(context, operation_queue.load(context, key))


def start_queued_successors(context: ApplyContext, packed_job: bytes) -> None:
    for successor in predecessor_runs.linked_successors(context, packed_job):
        # If an operation is about to pause, cancel or delete the successor, the occurrence must not start first.
        if _STOPPING.isdisjoint(operation_actions(context.writer, workflows.workflow_of(context, successor))):
            overlap.start_next_queued(context, successor)


def suspend_if_busy(
    context: ApplyContext, operation: command_pb2.WorkflowOperation, packed_job: bytes, job_row: bytes
) -> bool:
    """Suspends the retirement if the job has an unfinished execution, orphans or pending runs.

    Returns whether the retirement must leave the head of the work queue. `on_executions_ended` or `wake_retirement`
    queues it again, unless the search of a long history has already done so.
    """
    if operation.search_at:
        return _search_history(context, operation, packed_job, job_row)
    executions, has_older = unfinished.in_flight(context, packed_job, job_row)
    if operation.drops_unbegun and not context.catalog.profile(job_row[rows.JOB_PROFILE]).depends:
        # Unstarted executions of a root are ignored, except replays. The prune has already handled the replays that
        # existed then, so a person has requested this one since, and the retirement waits for it.
        executions = [
            one for one in executions if not unfinished.is_unstarted(one[1]) or rows.cause_of(one[1]) == _REPLAY
        ]
    if executions or unfinished.has_orphans(context, packed_job) or _has_pending_runs(context, packed_job, job_row):
        place = _awaited_key(executions[0][1]) if executions else declared_keys.awaited_job(packed_job)
        _suspend(context, operation, place)
        return True
    if not has_older:
        return False
    operation.search_at = rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
    return _search_history(context, operation, packed_job, job_row)


def _search_history(
    context: ApplyContext, operation: command_pb2.WorkflowOperation, packed_job: bytes, job_row: bytes
) -> bool:
    """Searches the next part of the job's history, newest first. The result is that of `suspend_if_busy`.

    It also cancels the unstarted executions that were too old for the job's prune.
    """
    depends = context.catalog.profile(job_row[rows.JOB_PROFILE]).depends
    is_pruned = retirement_flags.flag_of(context.writer, packed_job) == retirement_flags.PRUNED
    drops_unstarted = is_pruned and not (depends and workflows.workflow_of(context, packed_job))
    for _ in range(unfinished.MAX_EXECUTIONS):
        execution_key = keys.pack_id(operation.search_at)
        # Retention removes an execution only if all older ones have finished, so a missing one ends the search.
        execution_row = context.executions.get(execution_key)
        if execution_row is None or operation.search_at <= operation.searched_until:
            return False
        # Each read counts against the work queue's budget.
        context.writer.written_rows += 1
        if drops_unstarted and unfinished.is_unstarted(execution_row):
            revoke(context, execution_key, execution_row, worker_pb2.CANCEL_REASON_REQUESTED)
        elif execution_row[rows.EXECUTION_STATUS] not in IS_TERMINAL:
            _suspend(context, operation, _awaited_key(execution_row))
            return True
        operation.search_at = rows.number_at(execution_row, rows.EXECUTION_PREVIOUS)
        if not operation.search_at:
            return False
    operation.has_waited = True
    operation_queue.save(context, operation)
    operation_queue.enqueue(context, operation)
    return True


def is_searching(context: ApplyContext, first: int) -> bool:
    """Whether a retirement of the jobs from the id `first` on is in the middle of a long history."""
    found = with_prefix(context.writer, context.tables.declared, declared_keys.operations_of(first))
    return any(command_pb2.WorkflowOperation.FromString(value).search_at for _, value in found)


def _suspend(context: ApplyContext, operation: command_pb2.WorkflowOperation, place: bytes) -> None:
    if context.writer.get(context.tables.declared, place) is not None:
        # An earlier retirement of the same jobs already waits for the same execution or job, and will cancel those jobs
        # afterwards. This retirement is redundant, and is deleted.
        context.writer.delete(context.tables.declared, operation_queue.key_of(operation))
        return
    operation.has_waited = True
    operation_queue.save(context, operation)
    context.writer.put(context.tables.declared, place, operation_queue.key_of(operation))


def _has_pending_runs(context: ApplyContext, packed_job: bytes, job_row: bytes) -> bool:
    """Whether a job without unfinished executions may still start one that the retirement must wait for.

    That is so if its overlap queue waits for a predecessor or a resume, or if it is suppressed while a bulk action
    works on its workflow. A replaced job, unlike a pruned job, also waits for its backfills, and for the runs that are
    stopped at a paused step.
    """
    if job_row[rows.JOB_STATE] not in rows.PAUSED_STATES and predecessor_runs.has_stalled_queue(context, packed_job):
        return True
    if job_row[rows.JOB_STATE] in WAITING_STATES and suppression.is_suppressed_by_bulk_action(context, packed_job):
        return True
    if retirement_flags.flag_of(context.writer, packed_job) != retirement_flags.REPLACED:
        return False
    if job_row[rows.JOB_STATE] == rows.JOB_BLOCKED_PAUSED:
        return bool(workflows.workflow_of(context, packed_job)) and instance_transfer.has_unstarted(context, packed_job)
    return job_row[rows.JOB_STATE] != rows.JOB_CANCELLED and bool(running_backfills(context.writer, packed_job))


def unblock_successors(context: ApplyContext, operation: command_pb2.WorkflowOperation, packed_job: bytes) -> None:
    """Starts the successors' occurrences that were queued behind this job, which has no unfinished execution left.

    The final pass, which cancels the job, also removes the links by which the successors' overlap policies count this
    job.
    """
    for successor in predecessor_runs.linked_successors(context, packed_job):
        if operation.action != command_pb2.WORKFLOW_ACTION_RETIRE:
            overlap_links.unlink(context, packed_job, successor)
        overlap.start_next_queued(context, successor)


def end_pass(context: ApplyContext, operation: command_pb2.WorkflowOperation, work_key: bytes) -> int:
    """Ends one pass of a retirement over its jobs, and returns the units of the work queue's budget that it used.

    If the pass never waited and no queued work concerns these jobs, the retirement turns into a cancel. Otherwise it is
    queued for another pass.
    """
    is_quiet, scanned, others = not operation.has_waited, 0, 0
    for work in queued_dependency_work(context.writer) if is_quiet and operation.count > 1 else ():
        scanned += 1
        if work.kind != WorkKind.WORKFLOW_OPERATION:
            others += 1
            if others > _MAX_WORK_SCANNED or operation.first <= work.job < operation.first + operation.count:
                is_quiet = False
                break
    operation.position, operation.has_waited = 0, False
    if is_quiet:
        operation.action = command_pb2.WORKFLOW_ACTION_CANCEL
    else:
        _begin_pass(context, operation)
        context.graph.done(work_key)
        operation_queue.enqueue(context, operation)
    operation_queue.save(context, operation)
    return scanned // _READS_PER_UNIT


def _begin_pass(context: ApplyContext, operation: command_pb2.WorkflowOperation) -> None:
    operation.searched_until, operation.newest_at_pass = operation.newest_at_pass, context.state.executions


def _awaited_key(execution_row: bytes) -> bytes:
    return declared_keys.AWAITED_EXECUTIONS + execution_row[rows.EXECUTION_PROFILE] + execution_row[rows.EXECUTION_JOB]


def retiring_key(operation: command_pb2.WorkflowOperation) -> bytes:
    return declared_keys.RETIRING + operation.declaration + keys.pack_id(operation.first)


def jobs_in_range(context: ApplyContext, first: int, count: int) -> dict[bytes, bytes]:
    return dict(job_table.get_many(context.writer, id_columns.pack_id_range(first, count)))


def is_recurring(job_row: bytes) -> bool:
    return job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE and job_row[rows.JOB_STATE] != rows.JOB_CANCELLED


def stop_one_off(context: ApplyContext, declared: command_pb2.Declaration, packed_job: bytes, job_row: bytes) -> None:
    """Keeps a retired job without a schedule from starting, by pausing it until the retirement cancels it.

    A workflow's steps with upstreams are not paused, because they must finish the runs that have begun.
    """
    state = job_row[rows.JOB_STATE]
    is_single = declared.kind == apply_pb2.RESOURCE_KIND_JOB
    if state == rows.JOB_WAITING or (is_single and pausing.is_pausable(job_row)):
        pausing.pause_job(context, command_pb2.PauseJob(job=keys.unpack_id(packed_job), note=_NOTE))


def retiring_predecessors(context: ApplyContext, packed_job: bytes, job_row: bytes) -> dict[bytes, bytes]:
    """Returns the rows, by key, of the retiring jobs that had this job's name.

    The newest comes first, and callers must end the jobs in that order: ending an older job's execution first would
    start an occurrence from its successor's overlap queue.
    """
    if job_row[rows.JOB_NAME_BYTES] == rows.NO_NAME:
        return {}
    namespace = context.catalog.profile(job_row[rows.JOB_PROFILE]).message.namespace
    found = predecessors.of_job(context.writer, namespace, rows.job_name(job_row), keys.unpack_id(packed_job))
    return dict(sorted(job_table.get_many(context.writer, [*map(keys.pack_id, found)]), reverse=True))
