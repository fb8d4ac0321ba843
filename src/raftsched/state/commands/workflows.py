"""Applies ChangeWorkflow (pause, resume, cancel or delete) and TriggerWorkflow, which act on a whole workflow.

A workflow is a dependency graph of jobs, called steps, that have consecutive ids. Its id is that of its first step, and
its roots are the steps without upstreams. ChangeWorkflow only starts a workflow operation, which visits the steps over
one or more entries.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import IdempotencyConflict, InvalidField, JobStateForbids, OverlapRefused, WorkflowNotFound
from raftsched.model.limits import PAUSE_NOTE_MAX_LENGTH
from raftsched.state.commands import trigger, update
from raftsched.state.context import ApplyContext
from raftsched.state.results import WorkflowChanged
from raftsched.state.rules.jobs import declarations, operation_queue
from raftsched.state.rules.occurrences import overlap
from raftsched.state.rules.replacement import retired
from raftsched.state.rules.requests import idempotency_keys
from raftsched.state.rules.stopping import pausing
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import declared_keys, job_table, predecessors
from raftsched.store.jobs.declarations import find_workflow, has_operation_in_progress, retiring_ids, workflow_size
from raftsched.v1 import execution_pb2
from raftsched.v1.apply_pb2 import RESOURCE_KIND_WORKFLOW

_ACTIONS = (
    command_pb2.WORKFLOW_ACTION_PAUSE,
    command_pb2.WORKFLOW_ACTION_RESUME,
    command_pb2.WORKFLOW_ACTION_CANCEL,
    command_pb2.WORKFLOW_ACTION_DELETE,
)
_OVER = (rows.JOB_CANCELLED, rows.JOB_FIRED, rows.JOB_UPSTREAM_FAILED)


def apply_change_workflow(context: ApplyContext, command: command_pb2.ChangeWorkflow) -> WorkflowChanged:
    """Starts the action on every step of the workflow. Raises InvalidField, WorkflowNotFound or JobStateForbids."""
    if command.action not in _ACTIONS:
        raise InvalidField("is not an action on a workflow", field="action")
    if len(command.note) > PAUSE_NOTE_MAX_LENGTH:
        raise InvalidField(f"is longer than {PAUSE_NOTE_MAX_LENGTH} characters", field="note")
    workflow = find_workflow(context.writer, command.workflow)
    size = workflow_size(context.writer, workflow) or 0
    name = declared_keys.declaration(RESOURCE_KIND_WORKFLOW, command.workflow.namespace, command.workflow.name)
    # A name also refers to the replaced workflows of that name that still have runs in progress.
    earlier = [first for first in retiring_ids(context.writer, name) if first != workflow]
    if not command.workflow.name and command.action in (
        command_pb2.WORKFLOW_ACTION_PAUSE,
        command_pb2.WORKFLOW_ACTION_RESUME,
    ):
        # A pause carries over from a replaced workflow to its successor, so pausing or resuming the successor by id
        # also affects its predecessors.
        earlier = predecessors.of_workflow(context.writer, workflow)
    if command.action == command_pb2.WORKFLOW_ACTION_DELETE:
        # The declaration is removed here rather than with the steps, because retention may already have removed all
        # steps of a one-off workflow.
        if command.workflow.name:
            declarations.forget(context, name)
        elif (declared := declarations.of_workflow(context, workflow)) is not None:
            declarations.forget(context, declared_keys.key_of(declared))
    else:
        is_over = all(
            job_row[rows.JOB_STATE] in _OVER and not pausing.is_pausable(job_row)
            for job_row in _jobs(context, workflow).values()
        )
        if is_over and not earlier and command.action != command_pb2.WORKFLOW_ACTION_CANCEL:
            raise JobStateForbids("no step of the workflow is left to run", workflow_id=str(workflow))
    for first in earlier:
        operation_queue.begin(context, command.action, first, workflow_size(context.writer, first) or 0, command.note)
    operation_queue.begin(context, command.action, workflow, size, command.note)
    return WorkflowChanged(workflow)


def apply_trigger_workflow(context: ApplyContext, command: command_pb2.TriggerWorkflow) -> WorkflowChanged:
    """Starts a run of the workflow now. For a one-off workflow, this moves its only run to the present.

    Raises WorkflowNotFound, IdempotencyConflict, JobStateForbids or OverlapRefused.
    """
    remembered = declared_keys.triggered(command)
    known = context.writer.get(context.tables.idempotency, remembered)
    if known is not None:
        workflow, time_ms, ignored_overlap = id_columns.unpack_ids(known)
        if ignored_overlap != command.ignore_overlap:
            raise IdempotencyConflict(field="request_id", workflow_id=str(workflow))
        return WorkflowChanged(workflow, time_ms)
    workflow = find_workflow(context.writer, command.workflow)
    roots = {
        packed_job: job_row
        for packed_job, job_row in _jobs(context, workflow).items()
        if job_row[rows.JOB_STATE] not in _OVER and not context.catalog.profile(job_row[rows.JOB_PROFILE]).depends
    }
    if not roots:
        raise JobStateForbids("the workflow is cancelled or has had its only run", workflow_id=str(workflow))
    retired.refuse_new_work(context, next(iter(roots)))
    if has_operation_in_progress(context.writer, workflow):
        raise JobStateForbids("the workflow is being changed; try again", workflow_id=str(workflow))
    if any(job_row[rows.JOB_STATE] == rows.JOB_PAUSED for job_row in roots.values()):
        raise JobStateForbids("the workflow is paused; resume it first", workflow_id=str(workflow))
    if all(job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE for job_row in roots.values()):
        time_ms = context.now_ms
        for packed_job in roots:
            update.apply_reschedule_job(
                context, command_pb2.RescheduleJob(job=keys.unpack_id(packed_job), due_ms=time_ms)
            )
    else:
        time_ms = _start(context, roots, ignore_overlap=command.ignore_overlap)
    idempotency_keys.put(
        context, remembered, id_columns.pack_ids((workflow, time_ms, command.ignore_overlap)), command.key
    )
    return WorkflowChanged(workflow, time_ms)


def _jobs(context: ApplyContext, workflow: int) -> dict[bytes, bytes]:
    size = workflow_size(context.writer, workflow)
    if size is None:
        raise WorkflowNotFound(workflow_id=str(workflow))
    return dict(job_table.get_many(context.writer, id_columns.pack_id_range(workflow, size)))


def _start(context: ApplyContext, roots: dict[bytes, bytes], *, ignore_overlap: bool) -> int:
    """Starts all roots with one scheduled time, and returns it. Downstream steps match upstream runs by that time."""
    time_ms = context.now_ms
    for packed_job, job_row in roots.items():
        if not ignore_overlap and overlap.is_refused(context, packed_job, job_row):
            raise OverlapRefused(
                "A step without upstreams has not finished the workflow's last run; wait for it, or set "
                "ignore_overlap.",
                job=str(keys.unpack_id(packed_job)),
            )
        time_ms = trigger.free_time_ms(context, packed_job, job_row, time_ms)
    cause = execution_pb2.EXECUTION_CAUSE_TRIGGER
    for packed_job, job_row in roots.items():
        overlap.start(context, packed_job, job_row, time_ms, cause, ignore_overlap=ignore_overlap)
        context.writer.put(
            context.tables.extras, keys.extra(packed_job, keys.EXTRA_LAST_TRIGGER), keys.pack_id(time_ms)
        )
    return time_ms
