"""The order in which the resources of a request change. A stage begins when the one before is complete."""

from collections.abc import Sequence

from raftsched.model.dag import ordered
from raftsched.model.errors import DependencyCycle
from raftsched.state.queries.jobs import find_job_by_name
from raftsched.store.environment import View
from raftsched.store.jobs import declared_keys
from raftsched.store.jobs.declarations import get_declaration
from raftsched.v1 import apply_pb2

# Jobs need their calendars. FREEING holds the prunes that free a name for the stages after it.
CALENDARS, LIMITS, FREEING, JOBS, WORKFLOWS = range(5)
# Workflows and followers each take as many stages as they need.
FOLLOWERS = 1 << 24
# Jobs and workflows leave before the calendars that they use. The resource's kind is added.
PRUNES = 1 << 32


def of_jobs(request: apply_pb2.ApplyRequest, view: View) -> Sequence[int]:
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
        holder = find_job_by_name(view, request.namespace, job.name) if request.workflows else None
        if job.HasField("dependencies") or (holder is not None and holder.workflow):
            stages[number] = max([FOLLOWERS, *(stages[upstream] + 1 for upstream in upstreams[number])])
    return stages


def of_workflows(request: apply_pb2.ApplyRequest, view: View) -> Sequence[int]:
    """The stage of each workflow: after the workflows whose steps give up a job's name to it."""
    kind, namespace = apply_pb2.RESOURCE_KIND_WORKFLOW, request.namespace
    found = (get_declaration(view, declared_keys.declaration(kind, namespace, one.name)) for one in request.workflows)
    numbers = {declared.id: number for number, declared in enumerate(found) if declared is not None}
    givers = []
    for number, workflow in enumerate(request.workflows):
        holders = (find_job_by_name(view, namespace, node.job.name) for node in workflow.nodes if node.job.name)
        givers.append([*{numbers.get(holder.workflow, number) for holder in holders if holder is not None} - {number}])
    stages = [WORKFLOWS] * len(givers)
    try:
        order = ordered(givers, [one.name for one in request.workflows], "workflows")
    except DependencyCycle:
        # No order serves workflows that exchange names. Their plans refuse a name that is still held.
        return stages
    for number in order:
        stages[number] = max([WORKFLOWS, *(stages[giver] + 1 for giver in givers[number])])
    return stages
