"""Keeps workers of 0.3.0 and 0.4.0, which register schedules with Apply, from undoing the cluster's decisions.

Their requests are recognized by the application's name. A schedule that an open session has declared is reported to
them as unchanged, and is not pruned, so they see no reason to vote. Once those sessions have ended, as after a
rollback, the requests have their full effect again.
"""

import hashlib
import re
from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any

from raftsched.api.apply.plans import Plan, PlanContext
from raftsched.api.apply.resources import Resource, plan_all
from raftsched.state.queries.jobs import get_job
from raftsched.state.queries.task_schedules import running_schedules
from raftsched.store.jobs import task_versions
from raftsched.v1 import apply_pb2, job_pb2

_APPLICATIONS = re.compile(r"tasks(\..+|-leaving)?")


def plan_apply(request: apply_pb2.ApplyRequest, ctx: PlanContext) -> list[tuple[Resource, Plan]]:
    """Plans any Apply request like `plan_all`, but drops the changes that an earlier worker may not make."""
    planned = plan_all(request, ctx)
    if not _APPLICATIONS.fullmatch(request.application):
        return planned
    running, versions = lru_cache(1)(running_schedules), lru_cache(1)(task_versions.of_namespace)

    def restrict(plan: Plan, ctx: PlanContext) -> Plan:
        if plan.writes and plan.result.kind == apply_pb2.RESOURCE_KIND_JOB:
            if plan.result.name in running(ctx.view, request.namespace) or _loses_pause(plan, ctx):
                plan.drop()
            plan.declared.task_definition = b""
            plan.change.task_revision = versions(ctx.view, request.namespace).revision
        return plan

    def plan_again(planner: Callable[[Any, PlanContext], Plan], wanted: Any, ctx: PlanContext) -> Plan:
        return restrict(planner(wanted, ctx), ctx)

    planned = [(replace(one, planner=partial(plan_again, one.planner)), restrict(plan, ctx)) for one, plan in planned]
    return [(one, plan) for one, plan in planned if one.path or plan.writes]


def undoes_update(plan: Plan, wanted: job_pb2.Job, ctx: PlanContext) -> bool:
    """Whether voting workers have registered this very definition, so that the plan would undo an update by hand.

    The label has the digests of the definitions, separated by spaces, with the current one first.
    """
    job = get_job(ctx.view, plan.declared.id)
    if job is None or plan.declared.task_definition or not plan.declared.version or not plan.change.updates:
        return False
    voted = job_pb2.Job()
    voted.CopyFrom(wanted)
    voted.ClearField("namespace")
    digest = hashlib.sha256(voted.SerializeToString(deterministic=True)).hexdigest()[:8]
    return job.row.labels.get("raftsched.definitions", "").startswith(digest) and any(
        not one.field.startswith(("labels.raftsched.", "application")) for one in plan.result.differences
    )


def _loses_pause(plan: Plan, ctx: PlanContext) -> bool:
    """Whether the plan prunes a paused schedule, as workers of 0.3.0 do."""
    job = get_job(ctx.view, plan.declared.id) if plan.change.prunes and plan.declared.task_definition else None
    return job is not None and bool(job.paused_ms)
