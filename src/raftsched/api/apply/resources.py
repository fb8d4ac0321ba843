"""Splits an Apply request into its resources (named jobs, workflows, calendars and limits), and plans each of them.

`rollout.py` calls `plan_all`. Calendars, limits and prunes are planned here, jobs in `jobs.py`, and workflows in
`workflows.py`. A *prune* removes a resource that an earlier request with the same `application` name listed, and that
this request omits.
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, cast

from google.protobuf.message import Message

from raftsched.api.apply import differences, stages
from raftsched.api.apply.jobs import plan_job
from raftsched.api.apply.plans import Plan, PlanContext
from raftsched.api.apply.workflows import plan_workflow
from raftsched.api.calls.field_paths import within
from raftsched.api.calls.unknown_fields import refuse_unknown_fields
from raftsched.api.jobs.creation import COMMAND_MAX_BYTES
from raftsched.api.queues.limit_service import put_command
from raftsched.api.schedules.calendar_service import checked_calendar
from raftsched.inputs import validate
from raftsched.inputs.canonical import canonical_bytes
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import IdempotencyConflict, InvalidField, RaftschedError
from raftsched.model.limits import APPLY_MAX_RESOURCES
from raftsched.state.queries.calendars import count_users, get_calendar
from raftsched.state.rules.requests.generated_ids import tags_of
from raftsched.state.rules.requests.idempotency_keys import FINGERPRINT_BYTES
from raftsched.state.rules.requests.request_ids import was_applied
from raftsched.state.scheduler.limits import DEFAULT_KEY
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys
from raftsched.store.jobs import names as job_names
from raftsched.store.jobs.declarations import get_declaration, limit_name, owned_keys
from raftsched.store.queues.limit_rows import LimitRow, burst_of
from raftsched.v1 import apply_pb2, calendar_pb2, job_pb2, limit_pb2

# The size limit of a planned change. The margin leaves space in the command for the request id and the caller.
_CHANGE_MAX_BYTES = COMMAND_MAX_BYTES - 4_096

# A kind of resource, a namespace, and a name in it.
Name = tuple[apply_pb2.ResourceKind, str, str]


@dataclass(frozen=True, slots=True)
class Resource:
    """One resource of a request, with the function that plans it.

    It is planned again whenever another caller changes it between the planning and the command.
    """

    # The resource's field path in the request, such as "jobs[3]". Empty for a resource that is to be pruned.
    path: str
    name: Name
    planner: Callable[[Any, PlanContext], Plan]
    wanted: Message
    # Resources are changed in ascending order of stage; see stages.py.
    stage: int
    uses_calendars: bool = False

    @property
    def key(self) -> bytes:
        return declared_keys.declaration(*self.name)

    def plan(self, ctx: PlanContext) -> Plan:
        """Returns the resource's plan. If this request id was applied to the resource before, see `_repeat`."""
        try:
            with within(self.path):
                plan = self.planner(self.wanted, ctx)
                if plan.command.ByteSize() > _CHANGE_MAX_BYTES:
                    raise InvalidField(f"makes a log entry of more than {_CHANGE_MAX_BYTES:,} bytes")
        except RaftschedError:
            # The upstreams, calendars or names that an applied request needed may be gone by now.
            if not (ctx.is_answered or (ctx.request_id and was_applied(ctx.view, self._once(ctx)))):
                raise
            return self._repeat(Plan(ctx, *self.name), ctx, has_changed=True)
        if plan.writes and ctx.request_id:
            plan.command.once.CopyFrom(self._once(ctx))
            if ctx.is_answered or was_applied(ctx.view, plan.command.once):
                return self._repeat(plan, ctx, has_changed=self._has_changed(plan, ctx))
        if plan.writes:
            ctx.replaced.update(plan.retiring_jobs)
        return plan

    def _once(self, ctx: PlanContext) -> command_pb2.Once:
        asked = canonical_bytes(self.wanted) if self.path else b""
        fingerprint = keys.digest_key((ctx.owner.encode(), asked))[:FINGERPRINT_BYTES]
        return command_pb2.Once(about=declared_keys.about(self.key), key=ctx.request_id, fingerprint=fingerprint)

    def _has_changed(self, plan: Plan, ctx: PlanContext) -> bool:
        """Whether the resource differs from the request, which may have had the default retry policy of any level."""
        if plan.result.outcome != apply_pb2.ENSURE_OUTCOME_UNCHANGED and plan.result.differences:
            with suppress(RaftschedError):
                plan = self.planner(self.wanted, replace(ctx, compared_level=levels.LOWEST))
        return plan.result.outcome != apply_pb2.ENSURE_OUTCOME_UNCHANGED

    def _repeat(self, plan: Plan, ctx: PlanContext, *, has_changed: bool) -> Plan:
        """Turns the plan into a no-op, because an earlier call with the same request id has already applied it.

        A generated id proves that the call is a retry or a late copy. Under an id that the caller has chosen it may be
        a rollback, so this raises IdempotencyConflict if the resource has changed since.

        The planner may have noted in `ctx.planned` that the resource's job names will refer to new jobs. This removes
        those notes, so that later plans resolve upstream names to the jobs that exist.
        """
        if has_changed and not tags_of(ctx.request_id):
            problem = f"has already been applied to {self.name[-1]!r}, which has changed since"
            raise IdempotencyConflict(f"{problem}; use a new id to apply it again", field="request_id")
        plan.drop()
        nodes = self.wanted.nodes if isinstance(self.wanted, apply_pb2.WorkflowDefinition) else ()
        for job in [self.wanted] if isinstance(self.wanted, job_pb2.Job) else [node.job for node in nodes]:
            ctx.planned.pop(job.name, None)
        return plan


def plan_all(request: apply_pb2.ApplyRequest, ctx: PlanContext) -> list[tuple[Resource, Plan]]:
    """Validates and plans a whole request. Returns the resources with their plans, in the order of the response."""
    if len(request.jobs) + len(request.workflows) + len(request.calendars) + len(request.limits) > APPLY_MAX_RESOURCES:
        raise InvalidField(
            f"a request holds at most {APPLY_MAX_RESOURCES:,} resources", field="jobs", limit=str(APPLY_MAX_RESOURCES)
        )
    refuse_unknown_fields(request)
    named: dict[bytes, Resource] = {}
    for resource in _resources(request, ctx):
        if (first := named.setdefault(resource.key, resource)) is not resource:
            raise InvalidField(f"{first.path} has the same name", field=f"{resource.path}.name")
    unlisted = [key for key in owned_keys(ctx.view, ctx.owner) if key not in named] if request.prune else []
    found = [declared for key in unlisted if (declared := get_declaration(ctx.view, key))]
    found.sort(key=lambda declared: (declared.kind, declared.name))
    ctx.calendars.update({one.name: None for one in found if one.kind == apply_pb2.RESOURCE_KIND_CALENDAR})
    _check_jobs_together(request, ctx)
    ctx.listed.update(job.name for job in request.jobs)
    ctx.pruned.update(job for one in found for job in range(one.id, one.id + one.count))
    resources = [*named.values(), *_prunes(request, found, ctx)]
    plans = {resource.key: resource.plan(ctx) for resource in sorted(resources, key=lambda one: one.stage)}
    if request.dry_run:
        _predict_calendars_in_use(plans.values(), request.namespace, ctx)
    return [(resource, plans[resource.key]) for resource in resources]


def _predict_calendars_in_use(plans: Collection[Plan], namespace: str, ctx: PlanContext) -> None:
    """Reports as IN_USE each calendar that a dry run would prune although jobs still use it.

    A real run needs no such prediction: the state machine rejects the deletion.
    """
    if deleting := [plan for plan in plans if plan.change.HasField("delete_calendar")]:
        users = count_users(ctx.view, namespace, without=(job for plan in plans for job in plan.unscheduled_jobs))
        for plan in deleting:
            if users[plan.result.name]:
                plan.result.outcome = apply_pb2.ENSURE_OUTCOME_IN_USE


def _prunes(
    request: apply_pb2.ApplyRequest, found: list[command_pb2.Declaration], ctx: PlanContext
) -> Iterator[Resource]:
    names = ctx.listed.union(node.job.name for workflow in request.workflows for node in workflow.nodes) - {""}
    current_jobs = (job_names.current_job(ctx.view, request.namespace, name) for name in (names if ctx.pruned else ()))
    wanted = {keys.unpack_id(packed_job) for packed_job in current_jobs if packed_job is not None}
    for declared, stage in zip(found, stages.prune_stages(found, wanted, ctx.view), strict=True):
        kind = cast("apply_pb2.ResourceKind", declared.kind)
        yield Resource("", (kind, declared.namespace, declared.name), plan_prune, declared, stage)


def _resources(request: apply_pb2.ApplyRequest, ctx: PlanContext) -> Iterator[Resource]:
    """Validates and yields the resources that the request lists. Also fills in their namespaces, in place."""
    namespace = request.namespace
    for number, given in enumerate(request.calendars):
        with within(path := f"calendars[{number}]", instead_of="calendar"):
            _resolve_namespace(given, namespace)
            calendar = checked_calendar(given)
        yield Resource(
            path,
            (apply_pb2.RESOURCE_KIND_CALENDAR, namespace, given.name),
            _plan_calendar,
            calendar,
            stages.CALENDARS,
        )
    for number, limit in enumerate(request.limits):
        with within(path := f"limits[{number}]", instead_of="limit"):
            put = put_command(limit)
        yield Resource(
            path,
            (apply_pb2.RESOURCE_KIND_LIMIT, "", limit_name(put.scope, put.name)),
            _plan_limit,
            put,
            stages.LIMITS,
        )
    for number, job in enumerate(request.jobs):
        with within(f"jobs[{number}]"):
            _resolve_namespace(job, namespace)
            _check_name(job.name)
    for number, (job, stage) in enumerate(zip(request.jobs, stages.job_stages(request, ctx.view), strict=True)):
        yield Resource(
            f"jobs[{number}]",
            (apply_pb2.RESOURCE_KIND_JOB, namespace, job.name),
            plan_job,
            job,
            stage,
            bool(job.cron.calendars),
        )
    for number, workflow in enumerate(request.workflows):
        with within(f"workflows[{number}]"):
            _resolve_namespace(workflow, namespace)
            _check_name(workflow.name)
            for position, node in enumerate(workflow.nodes):
                with within(f"nodes[{position}].job"):
                    _resolve_namespace(node.job, namespace)
    places = stages.workflow_stages(request, ctx.view)
    for number, (workflow, stage) in enumerate(zip(request.workflows, places, strict=True)):
        uses_calendars = any(node.job.cron.calendars for node in workflow.nodes)
        yield Resource(
            f"workflows[{number}]",
            (apply_pb2.RESOURCE_KIND_WORKFLOW, namespace, workflow.name),
            plan_workflow,
            workflow,
            stage,
            uses_calendars,
        )


def _resolve_namespace(
    resource: job_pb2.Job | calendar_pb2.Calendar | apply_pb2.WorkflowDefinition, namespace: str
) -> None:
    if resource.namespace not in ("", namespace):
        raise InvalidField(f"differs from {namespace!r}, the namespace of the request", field="namespace")
    resource.namespace = namespace


def _check_name(name: str) -> None:
    if not name:
        raise InvalidField("empty; the name identifies the resource to create or update", field="name")
    validate.check_text(name, limits.NAME_MAX_LENGTH, "name")


def _check_jobs_together(request: apply_pb2.ApplyRequest, ctx: PlanContext) -> None:
    """Raises InvalidField if two jobs or steps have the same name, or if one uses a calendar that is to be pruned."""
    jobs = {f"jobs[{number}]": job for number, job in enumerate(request.jobs)}
    for number, workflow in enumerate(request.workflows):
        jobs.update({f"workflows[{number}].nodes[{at}].job": node.job for at, node in enumerate(workflow.nodes)})
    paths: dict[str, str] = {}
    for path, job in jobs.items():
        if job.name and paths.setdefault(job.name, path) != path:
            raise InvalidField(f"{paths[job.name]} has the same name", field=f"{path}.name")
        for use in job.cron.calendars:
            if use.calendar in ctx.calendars:
                raise InvalidField(f"the calendar `{use.calendar}` would be pruned", field=f"{path}.cron.calendars")


def _plan_calendar(calendar: calendar_pb2.Calendar, ctx: PlanContext) -> Plan:
    plan = Plan(ctx, apply_pb2.RESOURCE_KIND_CALENDAR, calendar.namespace, calendar.name)
    stored = get_calendar(ctx.view, calendar.namespace, calendar.name)
    if stored is None:
        plan.result.outcome = apply_pb2.ENSURE_OUTCOME_CREATED
    else:
        plan.result.differences.extend(differences.of_sets("dates", stored.message.dates, calendar.dates))
        plan.result.differences.extend(differences.of_sets("windows", _windows(stored.message), _windows(calendar)))
    if stored is None or plan.result.differences:
        put = plan.change.put_calendar
        put.calendar, put.replaced = calendar.SerializeToString(deterministic=True), stored.version if stored else 0
        ctx.calendars[calendar.name] = rows.CALENDAR.pack(0) + put.calendar
    return plan.finish(ctx)


def _windows(calendar: calendar_pb2.Calendar) -> list[str]:
    return [f"{window.start.ToJsonString()}/{window.end.ToJsonString()}" for window in calendar.windows]


def _plan_limit(put: command_pb2.PutLimit, ctx: PlanContext) -> Plan:
    plan = Plan(ctx, apply_pb2.RESOURCE_KIND_LIMIT, "", limit_name(put.scope, put.name))
    stored = ctx.view.get(ctx.view.tables.limits, keys.limit(put.scope, put.name))
    if stored is None:
        plan.result.outcome = apply_pb2.ENSURE_OUTCOME_CREATED
    else:
        before = _limit_texts(LimitRow.unpack(stored).as_put())
        plan.result.differences.extend(differences.between(before, _limit_texts(put)))
    if stored is None or plan.result.differences:
        plan.change.put_limit.CopyFrom(put)
        is_default = keys.limit(put.scope, put.name) == DEFAULT_KEY
        if is_default and stored is not None and not LimitRow.unpack(stored).is_default:
            plan.result.differences.append(differences.difference("applies_to", "the tenant *", "each tenant"))
    return plan.finish(ctx)


def _limit_texts(limit: LimitRow | command_pb2.PutLimit) -> dict[str, str]:
    message = limit_pb2.Limit(
        concurrency=limit.concurrency,
        rate_per_s=limit.rate / 1000,
        burst=burst_of(limit.rate, limit.burst),
        weight=limit.weight or 1,
    )
    flags = {name: "true" if getattr(limit, name) else "false" for name in ("circuit_breaker", "ignore_streaks")}
    return dict(differences.texts(message), **flags)


def plan_prune(listed: command_pb2.Declaration, ctx: PlanContext) -> Plan:
    plan = Plan(ctx, cast("apply_pb2.ResourceKind", listed.kind), listed.namespace, listed.name)
    if plan.declared.owner != ctx.owner:
        # Another caller has pruned the resource or taken it over since this request was first planned.
        return plan
    plan.result.outcome, plan.result.id, plan.change.prunes = apply_pb2.ENSURE_OUTCOME_PRUNED, plan.declared.id, True
    if listed.kind == apply_pb2.RESOURCE_KIND_LIMIT:
        scope, _, plan.change.delete_limit.name = listed.name.partition("/")
        plan.change.delete_limit.scope = limit_pb2.LimitScope.Value(f"LIMIT_SCOPE_{scope.upper()}")
    elif listed.kind == apply_pb2.RESOURCE_KIND_CALENDAR and (
        stored := get_calendar(ctx.view, listed.namespace, listed.name)
    ):
        delete = plan.change.delete_calendar
        delete.namespace, delete.name, delete.replaced = listed.namespace, listed.name, stored.version
    return plan.finish(ctx)
