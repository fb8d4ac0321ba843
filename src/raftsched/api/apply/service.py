"""ApplyService: creates or updates jobs, workflows, calendars and limits by name.

Apply takes a list of such resources. EnsureJob, EnsureWorkflow, EnsureCalendar and EnsureLimit each take one, and are
converted to an Apply. `rollout.py` compares the request with the stored state (*plans* it), and makes the changes.
"""

import asyncio
from collections.abc import Callable
from typing import Any

from raftsched.api.apply.rollout import Rollout
from raftsched.api.apply.schedule_reports import report_schedules
from raftsched.api.apply.task_schedules import TaskSchedules, plan_apply
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.unknown_fields import refuse_unknown_fields
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.messages import listed_job
from raftsched.api.named_schedules.service import NamedSchedules
from raftsched.api.named_schedules.stored_requests import StoredRequests
from raftsched.inputs import validate
from raftsched.inputs.settings import DEFAULT_NAMESPACE
from raftsched.model.errors import InvalidField, RaftschedError
from raftsched.state.queries.jobs import get_listed_job
from raftsched.v1 import apply_pb2, apply_pb2_grpc, job_pb2

# The number of requests that may be planned concurrently. With two, one large request does not block small ones.
_PLANNERS = 2


class ApplyService(apply_pb2_grpc.ApplyServiceServicer):
    """The gRPC servicer for Apply and the Ensure calls. `wall_ms` is the clock that defines "now" in requests."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._wall_ms = wall_ms
        self._planners = asyncio.Semaphore(_PLANNERS)
        self._task_schedules = TaskSchedules(gate, wall_ms, self._planners)
        self._stored = StoredRequests(gate, NamedSchedules(gate, wall_ms))

    async def Apply(self, request: apply_pb2.ApplyRequest, context: RpcContext) -> apply_pb2.ApplyResponse:
        request.namespace = request.namespace or DEFAULT_NAMESPACE
        validate.check_namespace(request.namespace)
        if request.application:
            validate.check_queue(request.application, "application")
        elif request.prune or request.take_over:
            raise InvalidField("empty; only an application can prune or take over resources", field="application")
        if request.HasField("request_id") or request.remember_request:
            validate.check_request_id(request.request_id)
        if response := await self._stored.apply(request, context):
            return response
        results = await Rollout(self._gate, self._wall_ms, self._planners, request, context, plan_apply).run()
        return apply_pb2.ApplyResponse(results=results, index=self._gate.response_index)

    async def SyncSchedules(
        self, request: apply_pb2.SyncSchedulesRequest, context: RpcContext
    ) -> apply_pb2.SyncSchedulesResponse:
        request.namespace = request.namespace or DEFAULT_NAMESPACE
        validate.check_namespace(request.namespace)
        return await self._task_schedules.sync(request, context)

    async def ReportSchedules(
        self, request: apply_pb2.ReportSchedulesRequest, context: RpcContext
    ) -> apply_pb2.ReportSchedulesResponse:
        request.schedule_namespace = request.schedule_namespace or DEFAULT_NAMESPACE
        return await report_schedules(self._gate, request, context)

    async def EnsureJob(self, request: apply_pb2.EnsureJobRequest, context: RpcContext) -> apply_pb2.EnsureJobResponse:
        result = await self._ensure(request, "job", request.job.namespace, context)
        await self._gate.wait_readable(job_pb2.ReadOptions(), context)
        with self._gate.core.store.read() as view:
            record = get_listed_job(view, result.id)
        job = listed_job(record) if record is not None else None
        return apply_pb2.EnsureJobResponse(result=result, job=job, index=self._gate.response_index)

    async def EnsureWorkflow(
        self, request: apply_pb2.EnsureWorkflowRequest, context: RpcContext
    ) -> apply_pb2.EnsureWorkflowResponse:
        result = await self._ensure(request, "workflow", request.workflow.namespace, context)
        return apply_pb2.EnsureWorkflowResponse(result=result, index=self._gate.response_index)

    async def EnsureCalendar(
        self, request: apply_pb2.EnsureCalendarRequest, context: RpcContext
    ) -> apply_pb2.EnsureCalendarResponse:
        result = await self._ensure(request, "calendar", request.calendar.namespace, context)
        return apply_pb2.EnsureCalendarResponse(result=result, index=self._gate.response_index)

    async def EnsureLimit(
        self, request: apply_pb2.EnsureLimitRequest, context: RpcContext
    ) -> apply_pb2.EnsureLimitResponse:
        result = await self._ensure(request, "limit", "", context)
        return apply_pb2.EnsureLimitResponse(result=result, index=self._gate.response_index)

    async def _ensure(self, request: Any, field: str, namespace: str, context: RpcContext) -> apply_pb2.Ensured:
        await asyncio.to_thread(refuse_unknown_fields, request)
        validate.check_namespace(namespace or DEFAULT_NAMESPACE, f"{field}.namespace")
        request_id = request.request_id if request.HasField("request_id") else None
        whole = apply_pb2.ApplyRequest(namespace=namespace, dry_run=request.dry_run, request_id=request_id)
        getattr(whole, f"{field}s").append(getattr(request, field))
        try:
            return (await self.Apply(whole, context)).results[0]
        except RaftschedError as error:
            error.field = error.field.replace(f"{field}s[0]", field, 1)
            raise
