"""Migrates paused workflows when the cluster reaches level 3, by pausing each of them again.

At level 2, pausing a workflow omitted its UPSTREAM_FAILED and COMPLETED steps. From level 3 on those are paused too.
The migration is an item of the dependency work queue: a stored FIFO queue of background work, of which each log entry
processes a bounded part.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import workflows
from raftsched.state.rules.jobs import operation_queue
from raftsched.store import keys
from raftsched.store.jobs import retirement_flags
from raftsched.store.jobs.declarations import has_operation_in_progress, workflow_size
from raftsched.store.jobs.dependency_rows import Work, WorkKind


def begin_level(context: ApplyContext) -> None:
    """Queues the migration if there are any workflows. SetLevel calls this when the cluster reaches level 3."""
    if context.writer.entries(context.tables.workflows):
        context.graph.add(Work(WorkKind.EARLIER_PAUSES, 0, resume_after=context.state.jobs + 1))


def advance(context: ApplyContext, work_key: bytes, work: Work, limit: int) -> int:
    """Migrates workflows with about `limit` jobs in all, newest first, and returns how many workflows and jobs it read.

    If workflows remain, the item returns to the back of the work queue, with the id of the last workflow read.
    """
    writer, workflow, steps = context.writer, work.resume_after, 0
    context.graph.done(work_key)
    while steps < limit:
        cursor = writer.cursor(context.tables.workflows)
        if not (cursor.prev() if cursor.set_range(keys.pack_id(workflow)) else cursor.last()):
            return steps
        workflow = keys.unpack_id(cursor.key()[: keys.ID_BYTES])
        size = workflow_size(writer, workflow) or 0
        steps += 1 + size
        # Two cases are skipped. A replaced or pruned workflow only looks paused, because retirement pauses its steps
        # without upstreams. And an action that is still being applied to the workflow's steps, such as a resume, takes
        # precedence.
        is_idle = not retirement_flags.is_retired(writer, keys.pack_id(workflow)) and not has_operation_in_progress(
            writer, workflow
        )
        if is_idle and workflows.has_only_paused_steps(context, workflow):
            operation_queue.start(
                context,
                command_pb2.WorkflowOperation(action=command_pb2.WORKFLOW_ACTION_PAUSE, first=workflow, count=size),
            )
    context.graph.add(Work(WorkKind.EARLIER_PAUSES, 0, resume_after=workflow))
    return steps
