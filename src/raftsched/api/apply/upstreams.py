"""Resolves the upstreams of a requested job to job ids, as they will be after the whole Apply request.

An upstream's name may refer to an existing job, to a job that the request has yet to create, or to a one-off that has
run and that retention has removed. `jobs.py` calls this while it plans a job.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

from raftsched.api.apply.plans import PlanContext, Upstream
from raftsched.api.jobs.names import upstream_names
from raftsched.model.dag import check_upstream_rule
from raftsched.model.errors import InvalidField, JobNotFound
from raftsched.state.queries.jobs import JobRecord, find_job_by_name
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import declared_keys, job_table, retirement_flags
from raftsched.store.jobs.declarations import get_declaration
from raftsched.store.jobs.dependency_rows import Wait
from raftsched.store.records import tombstones
from raftsched.v1 import apply_pb2, job_pb2


@dataclass(slots=True)
class Upstreams:
    """The resolved upstreams of one requested job.

    `job` is the requested job with every upstream name replaced by an id. An upstream that does not exist yet has a
    placeholder id. `recurs` says whether any upstream that was given by name is recurring.
    """

    job: job_pb2.Job
    recurs: bool = False
    # The names of the upstreams that the request has yet to create, by placeholder id.
    coming: dict[int, str] = field(default_factory=dict)
    # The final state of each one-off upstream that retention has removed, by id.
    removed: dict[int, int] = field(default_factory=dict)
    # Set if an upstream is missing, or if this request would prune (remove) it. `jobs.py` raises this error, unless the
    # job is a one-off that has already run and so no longer needs its upstreams.
    error: InvalidField | JobNotFound | None = None


def find_upstreams(
    job: job_pb2.Job, stored: JobRecord | None, names_before: Sequence[str], ctx: PlanContext
) -> Upstreams:
    """Resolves the job's upstream names. Raises InvalidField for a malformed name.

    `stored` is the existing job with the same name as `job`, if any. `names_before` are the upstream names in the
    previous request for this job, or empty if they are unknown.
    """
    found = Upstreams(job)
    for place, number in enumerate(job.dependencies.job_ids):
        if number in ctx.pruned:
            found.error = InvalidField(f"job {number} would be pruned", field=f"dependencies.job_ids[{place}]")
    if not job.dependencies.job_names:
        return found
    found.job = job_pb2.Job()
    found.job.CopyFrom(job)
    found.job.dependencies.ClearField("job_names")
    named = {(name, path): _upstream(job.namespace, name, ctx) for (_, name), path in upstream_names(job).items()}
    known = {*job.dependencies.job_ids, *(one.id for one in named.values() if one is not None)}
    # The stored job still lists the ids of removed upstreams, whose names no longer resolve. Reuse those ids for such
    # names, so that an unchanged request still compares as unchanged.
    had = id_columns.unpack_ids(stored.wait.upstreams) if stored is not None and stored.wait else ()
    gone = [one for one in had if one not in known and not _exists(ctx, one)]
    for place, ((name, path), upstream) in enumerate(named.items()):
        may_be_gone = gone and (not names_before or name in names_before)
        number = upstream.id if upstream is not None else gone.pop() if may_be_gone else 0
        if upstream is None and not number:
            message = f"There is no job named {name!r} in the namespace {job.namespace}."
            found.error = JobNotFound(message, field=path, namespace=job.namespace, name=name)
        elif number in ctx.pruned:
            found.error = InvalidField(f"the job {name!r} would be pruned", field=path)
        if not number:
            number = keys.MAX_ID - place
            found.coming[number] = name
        elif upstream is not None and upstream.ended is not None:
            found.removed[number] = upstream.ended
        found.recurs |= upstream is not None and upstream.recurs
        found.job.dependencies.job_ids.append(number)
    return found


def require_existing(upstreams: Upstreams, ctx: PlanContext) -> None:
    """Raises JobNotFound unless each upstream exists, will be created by this request, or is a removed one-off that
    ran. Raises InvalidField if an upstream is an error step.
    """
    for place, upstream in enumerate(upstreams.job.dependencies.job_ids):
        has_run = upstream in upstreams.removed or tombstones.find(ctx.view, tombstones.JOB, upstream)
        if upstream not in upstreams.coming and not has_run and not _exists(ctx, upstream):
            raise JobNotFound(field=f"dependencies.job_ids[{place}]", job_id=str(upstream))
        if upstream in upstreams.coming:
            check_upstream_rule(ctx.planned[upstreams.coming[upstream]].rule, "dependencies")
        elif wait := ctx.view.get(ctx.view.tables.waits, keys.pack_id(upstream)):
            check_upstream_rule(Wait.unpack(wait).rule, "dependencies")


def _upstream(namespace: str, name: str, ctx: PlanContext) -> Upstream | None:
    """Returns the job that the name will refer to after this request, or None if there is none."""
    if name in ctx.planned:
        return ctx.planned[name]
    if (current := find_job_by_name(ctx.view, namespace, name)) is not None:
        is_pruned = retirement_flags.flag_of(ctx.view, keys.pack_id(current.id)) == retirement_flags.PRUNED
        if is_pruned and current.row.state != rows.JOB_FIRED:
            return None
        return Upstream(current.id, current.schedule is not None or bool(current.wait and current.wait.recurring))
    declared = get_declaration(ctx.view, declared_keys.declaration(apply_pb2.RESOURCE_KIND_JOB, namespace, name))
    return Upstream(declared.id, ended=declared.ended) if declared is not None and declared.has_run else None


def _exists(ctx: PlanContext, job: int) -> bool:
    return job_table.get(ctx.view, keys.pack_id(job)) is not None
