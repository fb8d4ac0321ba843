"""Migrates paused workflows when the cluster reaches level 3, by pausing each of them again.

At level 2, pausing a workflow omitted its UPSTREAM_FAILED and COMPLETED steps. From level 3 on those are paused too.
The migration is an item of the dependency work queue: a stored FIFO queue of background work, of which each log entry
processes a bounded part.

Level 2 stored no flag for a paused workflow. Level 3 infers the pause from the steps' states, which is wrong if those
steps were paused singly. If the migration runs at level 4, the audit trail must confirm the pause.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import workflows
from raftsched.state.rules.jobs import operation_queue
from raftsched.store import keys
from raftsched.store.jobs import retirement_flags
from raftsched.store.jobs.declarations import has_operation_in_progress, workflow_size
from raftsched.store.jobs.dependency_rows import Work, WorkKind
from raftsched.store.records import audit_rows

# The most audit records that are read for one workflow.
_MAX_RECORDS = 1_000


def begin_level(context: ApplyContext) -> None:
    """Queues the migration if there are any workflows. SetLevel calls this when the cluster reaches level 3."""
    if context.writer.entries(context.tables.workflows):
        context.graph.add(Work(WorkKind.EARLIER_PAUSES, 0, resume_after=context.state.jobs + 1))


def advance(context: ApplyContext, work_key: bytes, work: Work, limit: int) -> int:
    """Migrates workflows with about `limit` jobs in all, newest first, and returns about how many rows it read.

    If workflows remain, the item returns to the back of the work queue, with the id of the last workflow read.
    """
    writer, workflow, units = context.writer, work.resume_after, 0
    context.graph.done(work_key)
    while units < limit:
        cursor = writer.cursor(context.tables.workflows)
        if not (cursor.prev() if cursor.set_range(keys.pack_id(workflow)) else cursor.last()):
            return units
        workflow = keys.unpack_id(cursor.key()[: keys.ID_BYTES])
        size = workflow_size(writer, workflow) or 0
        units += 1 + size
        # Two cases are skipped. A replaced or pruned workflow only looks paused, because retirement pauses its steps
        # without upstreams. And an action that is still being applied to the workflow's steps, such as a resume, takes
        # precedence.
        is_idle = not retirement_flags.is_retired(writer, keys.pack_id(workflow)) and not has_operation_in_progress(
            writer, workflow
        )
        is_paused = is_idle and workflows.has_only_paused_steps(context, workflow)
        if is_paused and context.level >= levels.AUDITED_PAUSE_MIGRATION:
            actions = _latest_actions(context, workflow)
            units += len(actions)
            # Without a record, as after its retention, the steps stay as they were at level 2.
            is_paused = "workflow.pause" in actions
        if is_paused:
            operation_queue.start(
                context,
                command_pb2.WorkflowOperation(action=command_pb2.WORKFLOW_ACTION_PAUSE, first=workflow, count=size),
            )
    context.graph.add(Work(WorkKind.EARLIER_PAUSES, 0, resume_after=workflow))
    return units


def _latest_actions(context: ApplyContext, workflow: int) -> list[str]:
    """Returns the audited actions on the workflow's first step, back to the workflow's latest pause or resume."""
    actions: list[str] = []
    subject, cursor = audit_rows.job_subject(workflow), context.writer.cursor(context.tables.audit_links)
    found = cursor.prev() if cursor.set_range(audit_rows.job_subject(workflow + 1)) else cursor.last()
    while found and cursor.key().startswith(subject) and len(actions) < _MAX_RECORDS:
        record_key = cursor.key().removeprefix(subject)
        row = context.writer.get(context.tables.audit, record_key)
        actions.append(audit_rows.unpack(record_key, row).action if row is not None else "")
        found = actions[-1] not in ("workflow.pause", "workflow.resume") and cursor.prev()
    return actions
