"""Orders the changes of an Apply request, by giving each resource a stage number.

`rollout.py` completes one stage before it starts the next. The order is: calendars, limits, prunes that free a job name
which the request reuses, independent jobs, workflows, dependent jobs, and the remaining prunes. A *prune* removes a
resource that the request no longer lists. The constants are far apart because several of these groups need more than
one stage.

A *successor* is the job that took over the name of a replaced job, its *predecessor*.
"""

from collections.abc import Iterator, Sequence, Set

from raftsched.internal.v1 import command_pb2
from raftsched.model.dag import topological_order
from raftsched.model.errors import DependencyCycle
from raftsched.state.queries.jobs import find_job_by_name, get_job
from raftsched.store import id_columns, keys
from raftsched.store.environment import View
from raftsched.store.jobs import declared_keys, predecessors
from raftsched.store.jobs.declarations import get_declaration, retiring_ids, workflow_size
from raftsched.v1 import apply_pb2, job_pb2

# Calendars come first, because jobs refer to them.
CALENDARS, LIMITS = range(2)
# FREEING is the stage of prunes that free a name for a later stage. Prunes that must precede one of those (see
# `prune_stages`) take the stages just below FREEING. Workflows take as many stages from WORKFLOWS up as they need.
FREEING, JOBS, WORKFLOWS = range(1 << 20, (1 << 20) + 3)
# The first stage of dependent jobs. Each comes at least one stage after its upstreams.
DEPENDENT_JOBS = 1 << 24
# The remaining prunes have the stage PRUNES + ResourceKind, so jobs and workflows are removed before the calendars that
# they use.
PRUNES = 1 << 32


def job_stages(request: apply_pb2.ApplyRequest, view: View) -> Sequence[int]:
    """Returns the stage of each job in the request. Raises DependencyCycle.

    A job comes after its upstreams. If a workflow's step currently has the job's name, the job also comes after the
    workflows, since a change to that workflow may free the name.
    """
    numbers = {job.name: number for number, job in enumerate(request.jobs)}
    upstreams = [[numbers[name] for name in job.dependencies.job_names if name in numbers] for job in request.jobs]
    try:
        order = topological_order(upstreams, [job.name for job in request.jobs], "jobs")
    except DependencyCycle as error:
        error.field = error.field.replace("depends_on", "dependencies.job_names")
        raise
    stages = [JOBS] * len(upstreams)
    for number in order:
        job = request.jobs[number]
        current = find_job_by_name(view, request.namespace, job.name) if request.workflows else None
        if job.HasField("dependencies") or (current is not None and current.workflow):
            stages[number] = max([DEPENDENT_JOBS, *(stages[upstream] + 1 for upstream in upstreams[number])])
    return stages


def workflow_stages(request: apply_pb2.ApplyRequest, view: View) -> Sequence[int]:
    """Returns the stage of each workflow.

    If a step of workflow B is to have a job name that a step of workflow A has now, B comes after A, which must free
    it.
    """
    kind, namespace = apply_pb2.RESOURCE_KIND_WORKFLOW, request.namespace
    found = (get_declaration(view, declared_keys.declaration(kind, namespace, one.name)) for one in request.workflows)
    numbers = {declared.id: number for number, declared in enumerate(found) if declared is not None}
    name_sources = []
    for number, workflow in enumerate(request.workflows):
        current_jobs = (find_job_by_name(view, namespace, node.job.name) for node in workflow.nodes if node.job.name)
        name_sources.append(
            [*{numbers.get(current.workflow, number) for current in current_jobs if current is not None} - {number}]
        )
    stages = [WORKFLOWS] * len(name_sources)
    try:
        order = topological_order(name_sources, [one.name for one in request.workflows], "workflows")
    except DependencyCycle:
        # No order works for workflows that swap job names. Their plans will reject a name that is still in use.
        return stages
    for number in order:
        stages[number] = max([WORKFLOWS, *(stages[source] + 1 for source in name_sources[number])])
    return stages


def prune_stages(found: Sequence[command_pb2.Declaration], wanted: Set[int], view: View) -> Sequence[int]:
    """Returns the stage of each prune in `found`. `wanted` has the ids of the jobs whose names the request reuses.

    Suppose a replaced step of a workflow is still running, and its successor has the overlap policy QUEUE, so the
    successor's ticks wait for that run. If both are pruned, the successor goes first. Otherwise pruning the workflow
    would cancel the run, and the waiting ticks would start just before their own job is pruned.
    """
    stages = [PRUNES + one.kind if wanted.isdisjoint(range(one.id, one.id + one.count)) else FREEING for one in found]
    numbers = {declared_keys.key_of(one): number for number, one in enumerate(found)}
    name_sources: list[list[int]] = [[] for _ in found]
    for number, one in enumerate(found):
        for successor in {numbers.get(key, number) for key in _queued_successors(one, view)} - {number}:
            name_sources[successor].append(number)
    try:
        order = topological_order(name_sources, [one.name for one in found], "prune")
    except DependencyCycle:
        # No order works for workflows that have each taken a job name from the other.
        return stages
    for number in order:
        stages[number] = min([stages[number], *(stages[source] - 1 for source in name_sources[number])])
    return stages


def _queued_successors(declared: command_pb2.Declaration, view: View) -> Iterator[bytes]:
    """Yields the declaration keys of the jobs and workflows whose ticks may wait for a replaced step of this workflow.

    These are the successors, with the overlap policy QUEUE, of the steps that are still retiring.
    """
    is_workflow = declared.kind == apply_pb2.RESOURCE_KIND_WORKFLOW
    for first in retiring_ids(view, declared_keys.key_of(declared)) if is_workflow else ():
        steps = id_columns.pack_id_range(first, workflow_size(view, first) or 0)
        for successor in (successor for step in steps for successor in predecessors.successors_of(view, step)):
            job = get_job(view, keys.unpack_id(successor))
            if job is None or job.profile.overlap != job_pb2.OVERLAP_POLICY_QUEUE:
                continue
            if not job.workflow:
                yield declared_keys.declaration(apply_pb2.RESOURCE_KIND_JOB, declared.namespace, job.row.name)
            elif (named := get_declaration(view, declared_keys.workflow_name(job.workflow))) is not None:
                yield declared_keys.key_of(named)
