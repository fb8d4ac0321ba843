"""The WorkflowService methods that list workflows and runs, or pause, resume, cancel, delete or trigger a workflow.

They form a mixin of `WorkflowService` in `service.py`. The responses of the reads are built in `reads.py`.
"""

from typing import Any

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of, once
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.messages import timestamp
from raftsched.api.workflows import reads as workflow_reads
from raftsched.inputs import validate
from raftsched.inputs.settings import DEFAULT_NAMESPACE
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.state.queries.workflow_runs import Graph
from raftsched.state.results import WorkflowChanged
from raftsched.store.environment import View
from raftsched.store.jobs.declarations import find_workflow, has_operation_in_progress
from raftsched.v1 import job_pb2, workflow_pb2


class WorkflowLifecycle:
    """A mixin of WorkflowService, whose constructor sets `_gate`."""

    _gate: CoreGate

    async def ListWorkflows(
        self, request: workflow_pb2.ListWorkflowsRequest, context: RpcContext
    ) -> workflow_pb2.ListWorkflowsResponse:
        return await self._gate.read(lambda view: workflow_reads.list_workflows(view, request), request.read, context)

    async def GetWorkflowRun(
        self, request: workflow_pb2.GetWorkflowRunRequest, context: RpcContext
    ) -> workflow_pb2.GetWorkflowRunResponse:
        key = workflow_key(request)
        return await self._gate.read(
            lambda view: workflow_reads.get_run(_graph(view, key), request), request.read, context
        )

    async def ListWorkflowRuns(
        self, request: workflow_pb2.ListWorkflowRunsRequest, context: RpcContext
    ) -> workflow_pb2.ListWorkflowRunsResponse:
        key = workflow_key(request)
        return await self._gate.read(
            lambda view: workflow_reads.list_runs(_graph(view, key), request), request.read, context
        )

    async def PauseWorkflow(
        self, request: workflow_pb2.PauseWorkflowRequest, context: RpcContext
    ) -> workflow_pb2.PauseWorkflowResponse:
        validate.check_text(request.note, limits.PAUSE_NOTE_MAX_LENGTH, "note")
        await self._change(request, command_pb2.WORKFLOW_ACTION_PAUSE, context, request.note)
        workflow = await self._summary(request, context)
        return workflow_pb2.PauseWorkflowResponse(workflow=workflow, index=self._gate.response_index)

    async def ResumeWorkflow(
        self, request: workflow_pb2.ResumeWorkflowRequest, context: RpcContext
    ) -> workflow_pb2.ResumeWorkflowResponse:
        await self._change(request, command_pb2.WORKFLOW_ACTION_RESUME, context)
        workflow = await self._summary(request, context)
        return workflow_pb2.ResumeWorkflowResponse(workflow=workflow, index=self._gate.response_index)

    async def CancelWorkflow(
        self, request: workflow_pb2.CancelWorkflowRequest, context: RpcContext
    ) -> workflow_pb2.CancelWorkflowResponse:
        await self._change(request, command_pb2.WORKFLOW_ACTION_CANCEL, context)
        workflow = await self._summary(request, context)
        return workflow_pb2.CancelWorkflowResponse(workflow=workflow, index=self._gate.response_index)

    async def DeleteWorkflow(
        self, request: workflow_pb2.DeleteWorkflowRequest, context: RpcContext
    ) -> workflow_pb2.DeleteWorkflowResponse:
        await self._change(request, command_pb2.WORKFLOW_ACTION_DELETE, context)
        return workflow_pb2.DeleteWorkflowResponse(index=self._gate.response_index)

    async def TriggerWorkflow(
        self, request: workflow_pb2.TriggerWorkflowRequest, context: RpcContext
    ) -> workflow_pb2.TriggerWorkflowResponse:
        key = workflow_key(request)
        request_id = key_of(request)
        validate.check_request_id(request_id)
        trigger = command_pb2.TriggerWorkflow(workflow=key, key=request_id, ignore_overlap=request.ignore_overlap)
        started = await self._gate.submit(command_pb2.Command(trigger_workflow=trigger), context)
        assert isinstance(started, WorkflowChanged)
        return workflow_pb2.TriggerWorkflowResponse(
            id=started.workflow, scheduled_for=timestamp(started.scheduled_for_ms), index=self._gate.response_index
        )

    async def _change(
        self, request: Any, action: command_pb2.WorkflowAction, context: RpcContext, note: str = ""
    ) -> None:
        """Starts an operation on every step of the workflow, and waits for it to finish.

        A large workflow takes several commands. The cluster completes the operation even if the client disconnects.
        """
        key = workflow_key(request)
        command = command_pb2.Command(
            change_workflow=command_pb2.ChangeWorkflow(workflow=key, action=action, note=note),
            once=once(request, "workflow", key.id, key.namespace, key.name),
        )
        result = await self._gate.submit(command, context)
        if isinstance(result, WorkflowChanged):
            await wait_for_operations(self._gate, result.workflow, context)

    async def _summary(self, request: Any, context: RpcContext) -> workflow_pb2.Workflow:
        key, options = workflow_key(request), job_pb2.ReadOptions()
        return await self._gate.read(lambda view: workflow_reads.workflow_message(_graph(view, key)), options, context)


def workflow_key(request: Any) -> command_pb2.WorkflowKey:
    """Returns the key of the workflow that a request gives by `id` or `name`. Raises InvalidField."""
    if not request.HasField("name"):
        validate.check_id(request.id)
        return command_pb2.WorkflowKey(id=request.id)
    if request.id or not request.name.name:
        raise InvalidField("give either the workflow's id or its name", field="name")
    key = command_pb2.WorkflowKey(namespace=request.name.namespace or DEFAULT_NAMESPACE, name=request.name.name)
    validate.check_namespace(key.namespace, "name.namespace")
    validate.check_text(key.name, limits.NAME_MAX_LENGTH, "name.name")
    return key


async def wait_for_operations(gate: CoreGate, workflow: int, context: RpcContext) -> None:
    """Waits until no operation on the workflow's steps, such as a pause or a delete, is in progress."""
    options = job_pb2.ReadOptions()
    while True:
        await gate.wait_readable(options, context)
        with gate.core.store.read() as view:
            if not has_operation_in_progress(view, workflow):
                return
            options.min_index = view.state().applied_index + 1


def _graph(view: View, key: command_pb2.WorkflowKey) -> Graph:
    return Graph(view, find_workflow(view, key))
