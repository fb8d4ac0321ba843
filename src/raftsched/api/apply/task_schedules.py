"""Serves SyncSchedules: records a worker's tasks, and makes the changes that state/queries/task_schedules.py decides.

The changes are an ordinary rollout, so they keep every tick, and are authorized and audited like those of an Apply.
"""

import asyncio
import hashlib
import re
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from raftsched.api.apply import stages
from raftsched.api.apply.comparison import recurs
from raftsched.api.apply.jobs import plan_job
from raftsched.api.apply.plans import Plan, PlanContext
from raftsched.api.apply.resources import Resource, plan_all, plan_prune
from raftsched.api.apply.rollout import Rollout
from raftsched.api.calls.field_paths import within
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.creation import COMMAND_MAX_BYTES
from raftsched.inputs import validate
from raftsched.inputs.canonical import canonical_bytes
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.task_versions_pb2 import DeclareTasks, TaskSchedule, TaskVersion
from raftsched.model import levels, limits
from raftsched.model.errors import InvalidField, PermissionDenied
from raftsched.state.queries import audit
from raftsched.state.queries.jobs import get_job
from raftsched.state.queries.task_schedules import Change, Decision, application_of
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs import task_versions
from raftsched.store.jobs.names import current_job
from raftsched.v1 import apply_pb2, job_pb2
from raftsched.v1.apply_pb2 import RESOURCE_KIND_JOB, SyncSchedulesRequest, SyncSchedulesResponse

# The workers of one version share a check for this long, so that the cost of polls does not grow with the fleet.
_CHECK_EVERY_MS = 2_000
_CURRENT = job_pb2.ReadOptions(linearizable=True)
# The applications that own the schedules of tasks.
_APPLICATIONS = re.compile(r"tasks(\..+|-leaving)?")


class TaskSchedules:
    """The SyncSchedules calls of one node. The arguments are those of `Rollout`."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int], planners: asyncio.Semaphore) -> None:
        self._gate, self._wall_ms, self._planners = gate, wall_ms, planners
        self._rollout = partial(Rollout, gate, wall_ms, planners)
        # The orphans of each (namespace, version) that had nothing to change in the period of checks `_period`.
        self._unchanged: dict[tuple[str, bytes], list[str]] = {}
        self._period = 0

    async def sync(self, request: SyncSchedulesRequest, context: RpcContext) -> SyncSchedulesResponse:
        """Serves a request whose namespace has been validated."""
        is_poll = not request.HasField("tasks")
        await self._gate.wait_readable(job_pb2.ReadOptions() if is_poll else _CURRENT, context)
        with self._gate.core.store.read() as view:
            if not task_versions.serves(view, request.session, request.namespace):
                raise PermissionDenied("The worker's session is restricted to another namespace.")
            declared = task_versions.of_session(view, request.session).get(request.namespace)
            may_declare = not request.session or task_versions.may_declare(view, request.session, request.namespace)
        if is_poll and declared is not None:
            return await self._poll(request.namespace, declared, context)
        if is_poll or not may_declare:
            return SyncSchedulesResponse(wants_tasks=True)
        with within("tasks"):
            return await self._declare_and_apply(request, declared, context)

    async def _poll(self, namespace: str, digest: bytes, context: RpcContext) -> SyncSchedulesResponse:
        def check(view: View) -> SyncSchedulesResponse:
            decision = Decision(view, namespace, digest)
            differs = bool(decision.changes) or any(map(decision.applies, decision.version.schedules))
            return SyncSchedulesResponse(wants_tasks=differs, orphans=decision.orphans)

        async with self._planners:
            if (period := self._wall_ms() // _CHECK_EVERY_MS) != self._period:
                self._period, self._unchanged = period, {}
            if (namespace, digest) in self._unchanged:
                return SyncSchedulesResponse(orphans=self._unchanged[namespace, digest])
            response = await self._gate.read(check, job_pb2.ReadOptions(), context)
            if not response.wants_tasks:
                self._unchanged[namespace, digest] = [*response.orphans]
            return response

    async def _declare_and_apply(
        self, request: SyncSchedulesRequest, declared: bytes | None, context: RpcContext
    ) -> SyncSchedulesResponse:
        async with self._planners:
            version = await asyncio.to_thread(_checked_version, request)
        apply = partial(
            apply_pb2.ApplyRequest,
            namespace=request.namespace,
            application=application_of(version),
            jobs=request.tasks.jobs,
            take_over=True,
        )
        if declared != task_versions.digest_of(version):
            # A version with an invalid or forbidden schedule must not become the newest.
            await self._rollout(apply(dry_run=True), context).run()
            declare = DeclareTasks(namespace=request.namespace, session=request.session, version=version)
            await self._gate.submit(command_pb2.Command(declare_tasks=declare), context)
        planner = _Planner(request, version)
        results = await self._rollout(apply(), context, planner.plan_all).run()
        return SyncSchedulesResponse(results=results, orphans=planner.orphans, index=self._gate.response_index)


def plan_apply(request: apply_pb2.ApplyRequest, ctx: PlanContext) -> list[tuple[Resource, Plan]]:
    """Plans an Apply. Raises InvalidField if it changes a task's schedule as its owner, as only SyncSchedules may."""
    planned = plan_all(request, ctx)
    if _APPLICATIONS.fullmatch(request.application):
        for _, plan in planned:
            if plan.writes and plan.declared.task_definition:
                raise InvalidField(
                    f"{request.application} is the name under which workers register schedules, such as "
                    f"{plan.result.name}; choose another name. If a worker has sent this request, upgrade its SDK to "
                    f"{levels.RELEASE_OF_LEVEL[levels.LOWEST]} or later, and restart it",
                    field="application",
                )
    return planned


def schedule_of(job: job_pb2.Job) -> TaskSchedule:
    """Returns what the cluster records of a task's schedule. The job must have its namespace."""
    series = job.cron if job.HasField("cron") else job.interval
    is_finite = bool(job.max_runs) or series.HasField("end") or job.HasField("end_delay")
    return TaskSchedule(name=job.name, definition=keys.digest_key((canonical_bytes(job),)), is_finite=is_finite)


def _checked_version(request: SyncSchedulesRequest) -> TaskVersion:
    """Returns the version of the request's tasks, and fills in the namespaces of its jobs. Raises InvalidField."""
    tasks = request.tasks
    version = TaskVersion(
        application=tasks.application,
        application_is_derived=tasks.application_is_derived,
        tasks=sorted({*tasks.names}),
        packages=sorted({*tasks.packages}),
    )
    validate.check_queue(application_of(version), "application")
    if len(tasks.jobs) > limits.SESSION_HANDLERS_MAX:
        raise InvalidField(f"has more than {limits.SESSION_HANDLERS_MAX:,} schedules", field="jobs")
    for number, job in enumerate(tasks.jobs):
        if not recurs(job):
            raise InvalidField("needs a cron or an interval", field=f"jobs[{number}].schedule")
        job.namespace = job.namespace or request.namespace
        version.schedules.append(schedule_of(job))
    version.schedules.sort(key=lambda one: one.name)
    if version.ByteSize() > COMMAND_MAX_BYTES:
        raise InvalidField(f"make a log entry of more than {COMMAND_MAX_BYTES:,} bytes", field="names")
    return version


class _Planner:
    """Plans the changes of one call. A change that has met a conflict is decided again, in the newer view."""

    def __init__(self, request: SyncSchedulesRequest, version: TaskVersion) -> None:
        self._request, self._digest = request, task_versions.digest_of(version)
        self._schedules: dict[str, TaskSchedule] = {one.name: one for one in version.schedules}
        self._decisions: dict[View, Decision] = {}
        self.orphans: list[str] = []

    def plan_all(self, apply: apply_pb2.ApplyRequest, ctx: PlanContext) -> list[tuple[Resource, Plan]]:
        self.orphans = self._decide(ctx).orphans
        applied = {job.name for job in apply.jobs if self._applies(job, ctx)}
        resources = [
            Resource(
                f"jobs[{number}]", (RESOURCE_KIND_JOB, apply.namespace, job.name), self._plan_job, job, stages.JOBS
            )
            for number, job in enumerate(apply.jobs)
            if job.name in applied
        ]
        # Applying a definition wakes its job too.
        others = [command_pb2.Declaration(name=name) for name in self._decide(ctx).changes if name not in applied]
        resources += [
            Resource("", (RESOURCE_KIND_JOB, apply.namespace, one.name), self._plan_change, one, stages.PRUNES)
            for one in others
        ]
        return [(one, one.plan(ctx)) for one in resources]

    def _decide(self, ctx: PlanContext) -> Decision:
        if ctx.view not in self._decisions:
            decision = Decision(ctx.view, self._request.namespace, self._digest, at_once=not self._request.session)
            self._decisions = {ctx.view: decision}
        return self._decisions[ctx.view]

    def _applies(self, job: job_pb2.Job, ctx: PlanContext) -> bool:
        return self._decide(ctx).applies(self._schedules[job.name], is_starting=self._request.is_starting)

    def _plan_job(self, job: job_pb2.Job, ctx: PlanContext) -> Plan:
        if not self._applies(job, ctx):
            return Plan(ctx, RESOURCE_KIND_JOB, job.namespace, job.name)
        plan, definition = plan_job(job, ctx), self._schedules[job.name].definition
        if not self._request.is_starting and self._request.session and _undoes_update(plan, job, ctx):
            # Only the definition is recorded, because an update by hand lasts until a worker starts.
            plan = Plan(ctx, RESOURCE_KIND_JOB, job.namespace, job.name)
            plan.result.id = plan.declared.id
        if plan.declared.task_definition != definition and not plan.writes:
            plan.writes = True
            plan.finish(ctx)
        plan.declared.task_definition, plan.change.task_revision = definition, self._decide(ctx).revision
        if plan.result.outcome in (apply_pb2.ENSURE_OUTCOME_CREATED, apply_pb2.ENSURE_OUTCOME_REVIVED):
            _keep_pause(plan, ctx)
        for pause in plan.change.pauses:
            plan.command.audit.changes.add(field="note", after=pause.note)
        return plan

    def _plan_change(self, listed: command_pb2.Declaration, ctx: PlanContext) -> Plan:
        plan = Plan(ctx, RESOURCE_KIND_JOB, self._request.namespace, listed.name)
        if (change := self._decide(ctx).changes.get(listed.name)) is None:
            return plan
        as_owner = replace(ctx, owner=plan.declared.owner)
        if change is Change.REMOVE:
            plan = plan_prune(plan.declared, as_owner)
        else:
            plan.set_dormant(change is Change.MAKE_DORMANT)
            plan.finish(as_owner)
        plan.change.task_revision = self._decide(ctx).revision
        return plan


def _undoes_update(plan: Plan, wanted: job_pb2.Job, ctx: PlanContext) -> bool:
    """Whether the job's label shows this very definition, so that the plan would undo an update by hand.

    Rows that earlier releases wrote have no `task_definition`. Their label has the digests of the definitions instead,
    separated by spaces, with the current one first.
    """
    job = get_job(ctx.view, plan.declared.id)
    if job is None or plan.declared.task_definition or not plan.declared.version or not plan.change.updates:
        return False
    labelled = job_pb2.Job()
    labelled.CopyFrom(wanted)
    labelled.ClearField("namespace")
    digest = hashlib.sha256(labelled.SerializeToString(deterministic=True)).hexdigest()[:8]
    return job.row.labels.get("raftsched.definitions", "").startswith(digest) and any(
        not one.field.startswith(("labels.raftsched.", "application")) for one in plan.result.differences
    )


def _keep_pause(plan: Plan, ctx: PlanContext) -> None:
    """Pauses the new job if, by the audit trail, the name's last job was cancelled or pruned while paused."""
    packed_job = current_job(ctx.view, plan.declared.namespace, plan.declared.name)
    if packed_job and (record := audit.unresumed_pause(ctx.view, keys.unpack_id(packed_job))):
        plan.change.pauses.add(note=next((one.after for one in record.changes if one.field == "note"), ""))
        plan.result.paused = True
