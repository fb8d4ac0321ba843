"""WorkflowService: creates workflows and returns their definitions.

A workflow is a graph of jobs, its steps, that are registered together. Its id is the job id of its first step. The
service's other methods are in `lifecycle.py`.
"""

import asyncio
from collections.abc import Callable

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of
from raftsched.api.calls.unknown_fields import refuse_unknown_fields
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.creation import check_entry_size, creation_command
from raftsched.api.jobs.equivalent_retries import describes_workflow
from raftsched.api.jobs.messages import node_message
from raftsched.api.search.paging import Listing, Paging
from raftsched.api.workflows.convert import create_workflow_command
from raftsched.api.workflows.lifecycle import WorkflowLifecycle, workflow_key
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import IdempotencyConflict, RaftschedError, WorkflowNotFound
from raftsched.state.queries.workflows import list_nodes
from raftsched.state.results import JobsCreated, KeyConflict
from raftsched.state.rules.occurrences.calendars import FindCalendar
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs.declarations import find_workflow, workflow_size
from raftsched.v1 import job_pb2, workflow_pb2, workflow_pb2_grpc


class WorkflowService(WorkflowLifecycle, workflow_pb2_grpc.WorkflowServiceServicer):
    """The gRPC servicer for workflows. `wall_ms` is the clock that defines "now" in requests."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._core = gate.core
        self._wall_ms = wall_ms

    async def CreateWorkflow(
        self, request: workflow_pb2.CreateWorkflowRequest, context: RpcContext
    ) -> workflow_pb2.CreateWorkflowResponse:
        request_id = key_of(request)

        def convert(now_ms: int, find: FindCalendar, level: int) -> command_pb2.Command:
            refuse_unknown_fields(request)
            return create_workflow_command(request.nodes, request_id, now_ms, find, level=level)

        jobs = [node.job for node in request.nodes]
        command = await creation_command(self._gate, context, convert, jobs, request.request_id, self._wall_ms())
        check_entry_size(command, "nodes")
        # `ops` measures the command's size, to limit the work in one log entry. A dependency costs about as much as a
        # job.
        ops = sum(1 + len(node.depends_on) for node in request.nodes)
        try:
            result = await self._gate.submit(command, context, ops=ops)
        except RaftschedError as error:
            error.field = _step_field(error.field)
            raise
        if isinstance(result, KeyConflict):
            await self._gate.wait_readable(job_pb2.ReadOptions(), context)
            result = await asyncio.to_thread(self._repeated, request, result)
        assert isinstance(result, JobsCreated)
        return workflow_pb2.CreateWorkflowResponse(
            workflow_id=result.job_ids[0],
            job_ids=result.job_ids,
            existed=result.existed,
            index=self._gate.response_index,
        )

    def _repeated(self, request: workflow_pb2.CreateWorkflowRequest, conflict: KeyConflict) -> JobsCreated:
        """Returns the original result if the request reuses a request id and describes the workflow that it created.

        Otherwise raises IdempotencyConflict.
        """
        with self._core.store.read() as view:
            if describes_workflow(view, request.nodes, conflict.job_ids):
                return JobsCreated(conflict.job_ids, existed=True)
        raise IdempotencyConflict(
            f"That request_id was used before for a request that differs; it created {len(conflict.job_ids)} jobs.",
            field="request_id",
            first_job_id=str(conflict.job_ids[0]),
        )

    async def GetWorkflow(
        self, request: workflow_pb2.GetWorkflowRequest, context: RpcContext
    ) -> workflow_pb2.GetWorkflowResponse:
        key = workflow_key(request)

        def read_view(view: View) -> workflow_pb2.GetWorkflowResponse:
            workflow = key.id or find_workflow(view, key)
            paging = Paging(request, Listing.WORKFLOW, keys.pack_id(workflow))
            size = workflow_size(view, workflow)
            if size is None:
                raise WorkflowNotFound(workflow_id=str(workflow))
            page = list_nodes(view, workflow, size, first=paging.position or 0, limit=paging.limit)
            return workflow_pb2.GetWorkflowResponse(
                id=workflow,
                nodes=map(node_message, page.items),
                next_page_token=paging.token(page.next),
                index=view.state().applied_index,
            )

        return await self._gate.read(read_view, request.read, context)


def _step_field(field: str) -> str:
    """Rewrites the state machine's field path to the request's: "jobs[3].name" becomes "nodes[3].job.name"."""
    if not field.startswith("jobs["):
        return field
    number, _, rest = field.removeprefix("jobs[").partition("]")
    return f"nodes[{number}].job{rest}"
