"""Client methods for workflows, and for reading an execution's result."""

from collections.abc import AsyncIterator, Iterable
from datetime import datetime
from functools import partial
from typing import Any

from raftsched.client.attempt import current
from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import ExecutionNotFound
from raftsched.client.messages import convert, removed
from raftsched.client.messages.fields import build, member_name, set_time, time_value, within
from raftsched.client.messages.names import key_fields
from raftsched.client.messages.results import decoder_of, with_encoding
from raftsched.client.messages.task_payloads import retry_source_of
from raftsched.client.transport.creates import create_or_repeat
from raftsched.client.types.values import Node, NodeState, Workflow
from raftsched.client.types.workflow_values import (
    NodeRun,
    WorkflowInfo,
    WorkflowRun,
    WorkflowState,
    node_run_value,
    run_value,
    workflow_value,
)
from raftsched.v1 import execution_pb2, workflow_pb2


def _node(number: int, node: Node, namespace: str) -> workflow_pb2.WorkflowNode:
    with within(f"nodes[{number}]"):
        return convert.node_message(node, namespace)


class WorkflowCalls(ClientPart):
    """The workflow methods of Client, and `get_result`."""

    async def create_workflow(self, nodes: Iterable[Node], *, request_id: str | None = None) -> Workflow:
        """Registers a workflow atomically, as one job per step. It may have up to 10,000 steps and 50,000 dependencies.

        `request_id` is an idempotency key, as in `create`. Raises DependencyCycle and UnknownNode, whose metadata names
        the steps involved, and InvalidField, NameTaken and IdempotencyConflict.
        """
        nodes = list(nodes)
        request = build(
            workflow_pb2.CreateWorkflowRequest,
            nodes=[_node(number, node, self.namespace) for number, node in enumerate(nodes)],
            request_id=self._request_id(request_id),
        )
        current.note_send("a workflow", request_id)
        response = await create_or_repeat(
            self,
            partial(self._mutate, lambda stubs: stubs.workflows.CreateWorkflow),
            request,
            [retry_source_of(node.job.payload) for node in nodes],
        )
        jobs = dict(zip((node.name for node in request.nodes), response.job_ids, strict=True))
        return Workflow(id=response.workflow_id, job_ids=jobs, existed=response.existed)

    def workflow(
        self, workflow_id: int | str, *, page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[NodeState]:
        """Lists the steps of the workflow with this id or name, in their order at creation, each with its job.

        Raises WorkflowNotFound.
        """
        request = build(workflow_pb2.GetWorkflowRequest, **key_fields(workflow_id, self.namespace), page_size=page_size)
        pages = self._pages(lambda stubs: stubs.workflows.GetWorkflow, request, linearizable)
        return self._items(pages, lambda page: map(convert.node_value, page.nodes))

    def workflows(
        self,
        *,
        namespace: str | None = None,
        state: WorkflowState = WorkflowState.UNSPECIFIED,
        search: str = "",
        page_size: int = 0,
        linearizable: bool = False,
    ) -> AsyncIterator[WorkflowInfo]:
        """Lists workflows, newest first. `search` is a substring of the name.

        `namespace` defaults to the client's namespace, and "" means all namespaces.
        """
        request = build(
            workflow_pb2.ListWorkflowsRequest,
            namespace=self.namespace if namespace is None else namespace,
            state=f"WORKFLOW_STATE_{member_name(WorkflowState, state, 'state')}",
            search=search,
            page_size=page_size,
        )
        pages = self._pages(lambda stubs: stubs.workflows.ListWorkflows, request, linearizable)
        return self._items(pages, lambda page: map(workflow_value, page.workflows))

    async def get_workflow(self, workflow: int | str, *, linearizable: bool = False) -> WorkflowInfo:
        """Returns the workflow with this id or name. Raises WorkflowNotFound."""
        key = key_fields(workflow, self.namespace)
        request = build(workflow_pb2.GetWorkflowRunRequest, **key, page_size=1, read=self._read(linearizable))
        return workflow_value((await self._call(lambda stubs: stubs.workflows.GetWorkflowRun, request)).workflow)

    async def workflow_run(
        self, workflow: int | str, scheduled_for: datetime | None = None, *, linearizable: bool = False
    ) -> WorkflowRun:
        """Returns the newest run at or before `scheduled_for`, with each step's state and dependencies.

        By default it returns the newest run of all, or the upcoming run if the workflow has not run yet. Raises
        WorkflowNotFound.
        """
        request = build(workflow_pb2.GetWorkflowRunRequest, **key_fields(workflow, self.namespace))
        if scheduled_for is not None:
            set_time(request.scheduled_for, scheduled_for, "scheduled_for")
        nodes: list[NodeRun] = []
        while True:
            request.read.CopyFrom(self._read(linearizable))
            page = await self._call(lambda stubs: stubs.workflows.GetWorkflowRun, request)
            nodes += map(node_run_value, page.nodes)
            if not page.next_page_token:
                return run_value(page.run, tuple(nodes))
            request = workflow_pb2.GetWorkflowRunRequest(id=page.workflow.id, page_token=page.next_page_token)

    def workflow_runs(
        self, workflow: int | str, *, page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[WorkflowRun]:
        """Lists a workflow's runs, newest first. Raises WorkflowNotFound.

        A name covers the last 50 workflows that had it.
        """
        request = build(
            workflow_pb2.ListWorkflowRunsRequest, **key_fields(workflow, self.namespace), page_size=page_size
        )
        pages = self._pages(lambda stubs: stubs.workflows.ListWorkflowRuns, request, linearizable)
        return self._items(pages, lambda page: map(run_value, page.runs))

    async def pause_workflow(
        self, workflow: int | str, *, note: str = "", request_id: str | None = None
    ) -> WorkflowInfo:
        """Pauses every step that can still run. Executions in progress continue."""
        key = key_fields(workflow, self.namespace)
        request = build(workflow_pb2.PauseWorkflowRequest, **key, note=note, request_id=self._request_id(request_id))
        response = await self._mutate(lambda stubs: stubs.workflows.PauseWorkflow, request)
        return workflow_value(response.workflow)

    async def resume_workflow(self, workflow: int | str, *, request_id: str | None = None) -> WorkflowInfo:
        """Resumes every paused step.

        The catch-up policy of the steps without upstreams decides which missed ticks run.
        """
        key = key_fields(workflow, self.namespace)
        request = build(workflow_pb2.ResumeWorkflowRequest, **key, request_id=self._request_id(request_id))
        response = await self._mutate(lambda stubs: stubs.workflows.ResumeWorkflow, request)
        return workflow_value(response.workflow)

    async def cancel_workflow(self, workflow: int | str, *, request_id: str | None = None) -> WorkflowInfo:
        """Cancels every step and its unfinished executions. Running handlers are asked to stop."""
        key = key_fields(workflow, self.namespace)
        request = build(workflow_pb2.CancelWorkflowRequest, **key, request_id=self._request_id(request_id))
        response = await self._mutate(lambda stubs: stubs.workflows.CancelWorkflow, request)
        return workflow_value(response.workflow)

    async def delete_workflow(self, workflow: int | str, *, request_id: str | None = None) -> None:
        """Cancels a workflow, and removes its jobs with their history."""
        key = key_fields(workflow, self.namespace)
        request = build(workflow_pb2.DeleteWorkflowRequest, **key, request_id=self._request_id(request_id))
        await self._mutate(lambda stubs: stubs.workflows.DeleteWorkflow, request)

    async def trigger_workflow(
        self, workflow: int | str, *, ignore_overlap: bool = False, request_id: str | None = None
    ) -> datetime:
        """Starts a run now, and returns its scheduled time, which identifies the run for `workflow_run`.

        Raises OverlapRefused if the overlap policy of a step without upstreams forbids the run, and `ignore_overlap` is
        not set. Raises JobStateForbids if the workflow is paused, is cancelled, or has already had its only run.
        """
        key = key_fields(workflow, self.namespace)
        request = build(
            workflow_pb2.TriggerWorkflowRequest,
            **key,
            ignore_overlap=ignore_overlap,
            request_id=self._request_id(request_id),
        )
        current.note_send(f"a run of the workflow {workflow}", request_id)
        response = await self._mutate(lambda stubs: stubs.workflows.TriggerWorkflow, request)
        return time_value(response.scheduled_for)

    async def get_result(self, execution_id: int, *, linearizable: bool = False) -> bytes:
        """Returns the result of an execution's handler, as bytes; empty if the handler returned nothing.

        Raises ExecutionNotFound, and NoResult unless the execution has succeeded.
        """
        return bytes(await self._encoded_result(execution_id, linearizable=linearizable))

    async def get_value(self, execution_id: int, kind: type = object, *, linearizable: bool = False) -> Any:
        """Like `get_result`, but returns what the handler returned: None, bytes, a str or a JSON value.

        With `str` or `bytes` as `kind`, returns that type, or raises InvalidField. That also avoids a guess for a
        result without an encoding.
        """
        return decoder_of(kind)(await self._encoded_result(execution_id, linearizable=linearizable))

    async def _encoded_result(self, execution_id: int, *, linearizable: bool = False) -> bytes:
        request = build(execution_pb2.GetResultRequest, execution_id=execution_id, read=self._read(linearizable))
        try:
            response = await self._call(lambda stubs: stubs.executions.GetResult, request)
        except ExecutionNotFound as error:
            return removed.result_from(error)
        return with_encoding(response.result, response.encoding)
