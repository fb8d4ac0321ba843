"""Stores workflow operations, and schedules them in the dependency work queue (dependencies/work_queue.py).

That queue is a stored FIFO of deferred work, of which each log entry processes a bounded part. A workflow operation
applies one action, such as a pause, to each step of a workflow over several log entries. Its row records the step that
it has reached. commands/workflow_operations.py runs it. The retirement of a replaced or pruned job is such an operation
too; see rules/replacement/.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.store.jobs import declared_keys
from raftsched.store.jobs.dependency_rows import Work, WorkKind


def begin(context: ApplyContext, action: command_pb2.WorkflowAction, first: int, count: int, note: str = "") -> None:
    """Starts an operation on the `count` jobs from the id `first` on.

    The operation is identified by `first` and by `context.token`, a number unique to the current command.
    """
    start(
        context, command_pb2.WorkflowOperation(action=action, first=first, count=count, note=note, token=context.token)
    )


def start(context: ApplyContext, operation: command_pb2.WorkflowOperation) -> None:
    """Stores and queues the operation, unless it exists.

    Unlike `begin`, this does not read `context.token`, so work that runs after an entry's commands can call it.
    """
    if context.writer.get(context.tables.declared, key_of(operation)) is None:
        save(context, operation)
        enqueue(context, operation)


def enqueue(context: ApplyContext, operation: command_pb2.WorkflowOperation) -> None:
    """Appends an item to the work queue that continues the stored operation."""
    context.graph.add(Work(WorkKind.WORKFLOW_OPERATION, operation.first, execution=operation.token))


def key_of(operation: command_pb2.WorkflowOperation) -> bytes:
    return declared_keys.operation(operation.first, operation.token)


def load(context: ApplyContext, key: bytes) -> command_pb2.WorkflowOperation:
    return command_pb2.WorkflowOperation.FromString(context.writer.get_all(context.tables.declared, [key])[0])


def save(context: ApplyContext, operation: command_pb2.WorkflowOperation) -> None:
    context.writer.put(context.tables.declared, key_of(operation), operation.SerializeToString(deterministic=True))


def wake_retirement(context: ApplyContext, packed_job: bytes) -> None:
    """Resumes the retirement that waits for this job's work, if there is one, so that it checks the job again.

    Call whenever the job's pending work may have ended: the job is paused, resumed, cancelled or no longer suppressed,
    a backfill ends, or an occurrence leaves its overlap queue.
    """
    place = declared_keys.awaited_job(packed_job)
    if (operation_key := context.writer.get(context.tables.declared, place)) is not None:
        context.writer.delete(context.tables.declared, place)
        first, token = declared_keys.unpack_operation(operation_key)
        context.graph.add(Work(WorkKind.WORKFLOW_OPERATION, first, execution=token))
