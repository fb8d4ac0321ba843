"""Carries out ChangeSchedules, ListSchedules, RefreshSchedules and CheckSchedules for JobService."""

from collections.abc import Callable
from contextlib import aclosing
from functools import partial

from raftsched.api.calls.abandonment import run_until_abandoned
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.creation import THREAD_FROM_JOBS
from raftsched.api.named_schedules import listing, refreshing
from raftsched.api.named_schedules.edits import Changes, job_name
from raftsched.api.named_schedules.submitting import Submitter
from raftsched.api.search.paging import page_size
from raftsched.inputs import validate
from raftsched.inputs.settings import DEFAULT_NAMESPACE
from raftsched.internal.v1.command_pb2 import Once
from raftsched.model import limits
from raftsched.model.errors import InvalidField, PermissionDenied
from raftsched.store.environment import View, level_of
from raftsched.store.jobs import declared_keys
from raftsched.v1 import job_pb2

_CURRENT = job_pb2.ReadOptions(linearizable=True)


class NamedSchedules:
    """The named schedules of one server. `wall_ms` is the clock that defines "now" in requests."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate, self._wall_ms = gate, wall_ms
        self._submitter = Submitter(gate, wall_ms)

    async def change(
        self, request: job_pb2.ChangeSchedulesRequest, context: RpcContext
    ) -> job_pb2.ChangeSchedulesResponse:
        validate.check_request_id(request_id := key_of(request))
        is_large = len(request.changes) >= THREAD_FROM_JOBS
        changes = await run_until_abandoned(partial(Changes, request)) if is_large else Changes(request)
        # The key is that of an Ensure, under which earlier releases wrote the request ids of such changes.
        about = declared_keys.about_job(changes.namespace, changes.edits[0].name) + changes.edits[0].after.hex()
        return await self.apply(changes, Once(about=about, key=request_id, fingerprint=changes.fingerprint), context)

    async def apply(self, changes: Changes, once: Once, context: RpcContext) -> job_pb2.ChangeSchedulesResponse:
        if changes.ambiguous:
            await self._gate.read(changes.check_weekdays, _CURRENT, context)
        if changes.relative:
            await self._gate.read(lambda view: changes.keep_stored_bounds(view, self._wall_ms()), _CURRENT, context)
        elif changes.uses_calendars:
            await self._gate.wait_readable(_CURRENT, context)
        common = await self._submitter.request_for(changes.namespace, changes.edits, context)
        response, edits = job_pb2.ChangeSchedulesResponse(), iter(changes.edits)
        portions = self._submitter.portions(
            common, changes.edits, once, context, is_slow=changes.has_exclusions, omits_jobs=changes.omits_jobs
        )
        add_result = response.results.add
        async with aclosing(portions):
            async for outcome, jobs in portions:
                for found, (job, next_ms), edit in zip(outcome.found, jobs, edits, strict=False):
                    result = add_result()
                    result.existed = found > 0
                    if job and not changes.omits_jobs:
                        result.job_id = job
                    if next_ms is not None and not changes.omits_jobs:
                        time = result.next_run_time
                        time.seconds, time.nanos = next_ms // 1000, next_ms % 1000 * 1_000_000
                    elif edit.removes:
                        result.removed, result.next_page_token = found, listing.token_of(outcome.after)
                if (error := outcome.error) is not None:
                    if error.field != "request_id":
                        error.field = f"changes[{len(response.results)}].{error.field}".rstrip(".")
                    error.metadata["index"] = str(self._gate.response_index)
                    raise error
        response.index = self._gate.response_index
        return response

    async def list(self, request: job_pb2.ListSchedulesRequest, context: RpcContext) -> job_pb2.ListSchedulesResponse:
        request.namespace = _checked_namespace(request.namespace)
        job_name(request.handler, "any")
        validate.check_text(request.prefix, limits.NAME_MAX_LENGTH, "prefix")
        return await self._gate.read(
            partial(listing.list_page, request, page_size(request.page_size)), request.read, context
        )

    async def refresh(
        self, request: job_pb2.RefreshSchedulesRequest, context: RpcContext
    ) -> job_pb2.RefreshSchedulesResponse:
        request.namespace = _checked_namespace(request.namespace)
        refreshing.check_task(request.task, request.namespace, "task", self._gate.level)
        for at, name in enumerate(request.settings):
            if name not in refreshing.TASK_SETTINGS:
                known = ", ".join(sorted(refreshing.TASK_SETTINGS))
                raise InvalidField(f"is not a setting of a task; those are {known}", field=f"settings[{at}]")
        response = job_pb2.RefreshSchedulesResponse()
        edits = await self._gate.read(
            partial(refreshing.plan_page, request, response, self._wall_ms()), _CURRENT, context
        )
        common, position = await self._submitter.request_for(request.namespace, edits, context), 0
        async with aclosing(self._submitter.portions(common, edits, None, context)) as portions:
            async for outcome, _ in portions:
                response.changed += sum(outcome.found)
                position += len(outcome.found)
                if isinstance(outcome.error, PermissionDenied):
                    raise outcome.error
                if outcome.error is not None:
                    response.conflicts[edits[position].name.partition("@")[2]] = outcome.error.message
                    position += 1
        response.index = self._gate.response_index
        return response

    async def check(
        self, request: job_pb2.CheckSchedulesRequest, context: RpcContext
    ) -> job_pb2.CheckSchedulesResponse:
        namespace, groups_of = _checked_namespace(request.namespace), self._gate.core.machine.worker_groups_of

        def read(view: View) -> job_pb2.CheckSchedulesResponse:
            needs = [
                refreshing.needs_of(
                    view,
                    groups_of,
                    task.version,
                    refreshing.check_task(task, namespace, f"tasks[{at}]", level_of(view)),
                )
                for at, task in enumerate(request.tasks)
            ]
            return job_pb2.CheckSchedulesResponse(needs=[one for one in needs if one.refresh or one.queues])

        return await self._gate.read(read, job_pb2.ReadOptions(), context)


def _checked_namespace(namespace: str) -> str:
    validate.check_namespace(namespace or DEFAULT_NAMESPACE)
    return namespace or DEFAULT_NAMESPACE
