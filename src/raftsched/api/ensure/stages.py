"""The order in which the resources of a request change. A stage begins when the one before is complete."""

from collections.abc import Sequence

from raftsched.model.dag import ordered
from raftsched.model.errors import DependencyCycle
from raftsched.state.queries.jobs import find_job_by_name
from raftsched.store.environment import View
from raftsched.v1 import apply_pb2

# Jobs need their calendars. FREEING holds the prunes that free a name for the stages after it.
CALENDARS, LIMITS, FREEING, JOBS, WORKFLOWS, FOLLOWERS = range(6)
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
