"""The order in which the resources of a request change. A stage begins when the one before is complete."""

from collections.abc import Iterator, Sequence, Set

from raftsched.internal.v1 import command_pb2
from raftsched.model.dag import ordered
from raftsched.model.errors import DependencyCycle
from raftsched.state.queries.jobs import find_job_by_name, get_job
from raftsched.store import id_columns, keys
from raftsched.store.environment import View
from raftsched.store.jobs import declared_keys, predecessors
from raftsched.store.jobs.declarations import get_declaration, retiring_ids, workflow_size
from raftsched.v1 import apply_pb2, job_pb2

# Jobs need their calendars.
CALENDARS, LIMITS = range(2)
# FREEING holds the prunes that free a name for the stages after it. The prunes of their heirs take the stages before.
FREEING, JOBS, WORKFLOWS = range(1 << 20, (1 << 20) + 3)
# Workflows and followers each take as many stages as they need.
DEPENDENT_JOBS = 1 << 24
# Jobs and workflows leave before the calendars that they use. The resource's kind is added.
PRUNES = 1 << 32


def job_stages(request: apply_pb2.ApplyRequest, view: View) -> Sequence[int]:
    """The stage of each job: after its upstreams, and after a workflow that has its name. Raises DependencyCycle."""
    numbers = {job.name: number for number, job in enumerate(request.jobs)}
    upstreams = [[numbers[name] for name in job.dependencies.job_names if name in numbers] for job in request.jobs]
    try:
        order = ordered(upstreams, [job.name for job in request.jobs], "jobs")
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
    """The stage of each workflow: after the workflows whose steps give up a job's name to it."""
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
        order = ordered(name_sources, [one.name for one in request.workflows], "workflows")
    except DependencyCycle:
        # No order serves workflows that exchange names. Their plans refuse a name that is still held.
        return stages
    for number in order:
        stages[number] = max([WORKFLOWS, *(stages[source] + 1 for source in name_sources[number])])
    return stages


def prune_stages(found: Sequence[command_pb2.Declaration], wanted: Set[int], view: View) -> Sequence[int]:
    """The stage of each prune. `wanted` are the jobs whose names the request gives to others.

    A workflow goes after its heirs, since the cancel of its runs would start the ticks in their overlap queues.
    """
    stages = [PRUNES + one.kind if wanted.isdisjoint(range(one.id, one.id + one.count)) else FREEING for one in found]
    numbers = {declared_keys.key_of(one): number for number, one in enumerate(found)}
    name_sources: list[list[int]] = [[] for _ in found]
    for number, one in enumerate(found):
        for successor in {numbers.get(key, number) for key in _queued_successors(one, view)} - {number}:
            name_sources[successor].append(number)
    try:
        order = ordered(name_sources, [one.name for one in found], "prune")
    except DependencyCycle:
        # No order serves workflows that have each taken a name from the other.
        return stages
    for number in order:
        stages[number] = min([stages[number], *(stages[source] - 1 for source in name_sources[number])])
    return stages


def _queued_successors(declared: command_pb2.Declaration, view: View) -> Iterator[bytes]:
    """The keys of the declarations whose jobs queue behind the replaced steps of a workflow."""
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
