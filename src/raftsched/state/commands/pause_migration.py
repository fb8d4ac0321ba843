"""Pauses the paused workflows again at level 3, since level 2 left out their UPSTREAM_FAILED and COMPLETED steps."""

from raftsched.internal.v1 import command_pb2
from raftsched.state.commands import workflow_operations
from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import workflows
from raftsched.store import keys
from raftsched.store.jobs import retirement_flags
from raftsched.store.jobs.declarations import has_operation_in_progress, workflow_size
from raftsched.store.jobs.dependency_rows import Work, WorkKind


def begin_level(context: ApplyContext) -> None:
    """Call when the cluster reaches level 3."""
    if context.writer.entries(context.tables.workflows):
        context.graph.add(Work(WorkKind.EARLIER_PAUSES, 0, told=context.state.jobs + 1))


def advance(context: ApplyContext, work_key: bytes, work: Work, limit: int) -> int:
    """Looks at about `limit` jobs, newest first, and returns their number. Other work goes before the rest."""
    writer, workflow, steps = context.writer, work.told, 0
    context.graph.done(work_key)
    while steps < limit:
        cursor = writer.cursor(context.tables.workflows)
        if not (cursor.prev() if cursor.set_range(keys.pack_id(workflow)) else cursor.last()):
            return steps
        workflow = keys.unpack_id(cursor.key()[: keys.ID_BYTES])
        size = workflow_size(writer, workflow) or 0
        steps += 1 + size
        # A deployment pauses the roots that it stops, and a walk under way has the last word.
        is_idle = not retirement_flags.is_retired(writer, keys.pack_id(workflow)) and not has_operation_in_progress(
            writer, workflow
        )
        if is_idle and workflows.has_only_paused_steps(context, workflow):
            workflow_operations.start(
                context, command_pb2.Walk(action=command_pb2.WALK_ACTION_PAUSE, first=workflow, count=size)
            )
    context.graph.add(Work(WorkKind.EARLIER_PAUSES, 0, told=workflow))
    return steps
