"""Orders the jobs of one `job cancel` or `job delete`, so that cancelling one does not start another.

Downstream jobs treat a cancelled upstream as skipped, which can satisfy a rule such as all_done and start them.
Likewise, cancelling a replaced job can start a tick that waits in its successor's overlap queue. So downstreams and
such successors are cancelled first. A name on the command line covers the name's current job and its predecessors, the
earlier jobs that `apply` has replaced.

Cancelling a child can end its parent's wait, so children come after all other jobs, each after its ancestors.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from itertools import permutations

from raftsched.client import (
    InvalidField,
    Job,
    JobFinished,
    JobNotFound,
    JobRunning,
    JobState,
    OverlapPolicy,
    SyncClient,
    WorkflowNotFound,
)

# A job id or job name from the command line.
JobRef = int | str

_ENDED = (JobState.SUCCEEDED, JobState.DEAD_LETTER, JobState.CANCELLED)


def downstreams_first(client: SyncClient, refs: Sequence[JobRef]) -> Iterator[JobRef]:
    """Yields `refs` in a safe order, in which no cancellation starts a job that is still to be cancelled.

    The caller must cancel or delete each job before it takes the next item. If no order of the refs is safe, this
    generator cancels some of their jobs itself; see `_job_by_job`.
    """
    jobs_by_ref = {ref: jobs for ref in refs if (jobs := [*_jobs_of(client, ref)])}
    # Unknown refs come last. The caller's cancel or delete reports them.
    unknown = [ref for ref in refs if ref not in jobs_by_ref]
    # A child has no dependencies or predecessors, and is newer than its parent.
    children = sorted((ref for ref, jobs in jobs_by_ref.items() if jobs[0].parent), key=int)
    jobs_by_ref = {ref: jobs for ref, jobs in jobs_by_ref.items() if not jobs[0].parent}
    positions = _positions(client, [job for jobs in jobs_by_ref.values() for job in jobs])
    order = sorted(jobs_by_ref, key=lambda ref: positions[jobs_by_ref[ref][0].id], reverse=True)
    if any(len(jobs) > 1 for jobs in jobs_by_ref.values()):
        try:
            order = _after_downstreams(order, _downstreams(client, jobs_by_ref))
        except CycleError:
            yield from _job_by_job(client, jobs_by_ref, positions)
            order = []
    yield from order + children + unknown


def _jobs_of(client: SyncClient, ref: JobRef) -> Iterator[Job]:
    """Yields the job that `ref` identifies and, for a name, its predecessors.

    Yields nothing if there is no such job.
    """
    with suppress(InvalidField, JobNotFound):
        yield (job := client.get(ref, linearizable=True))
        for number in job.earlier_ids:
            yield from _jobs_of(client, number)


def _positions(client: SyncClient, jobs: Iterable[Job]) -> dict[int, tuple[int, int]]:
    """Returns a sort key for each job id, such that a downstream job sorts after its upstreams.

    Workflow steps are sorted topologically. Outside a workflow the id suffices, since a job is newer than its
    upstreams.
    """
    positions: dict[int, tuple[int, int]] = {}
    for job in jobs:
        if (workflow := job.workflow_id) and job.id not in positions:
            with suppress(WorkflowNotFound):
                nodes = client.workflow(workflow, linearizable=True)
                graph = {node.job.id: node.job.depends_on for node in nodes if node.job}
                steps = (step for step in TopologicalSorter(graph).static_order() if step in graph)
                positions |= {int(step): (workflow, at) for at, step in enumerate(steps)}
        positions.setdefault(job.id, (job.id, 0))
    return positions


def _downstreams(client: SyncClient, jobs_by_ref: Mapping[JobRef, Sequence[Job]]) -> dict[JobRef, list[JobRef]]:
    """Returns, for each ref, the refs that must be cancelled before it: its downstreams and its waiting successors.

    The graph also includes unfinished upstreams that are not on the command line, because a cancellation can propagate
    through them.
    """
    refs: dict[JobRef, list[JobRef]] = defaultdict(list)
    for ref, jobs in jobs_by_ref.items():
        for job in jobs:
            refs[job.id].append(ref)
    downstreams = _waiting_successors(jobs_by_ref)
    unread = [job for jobs in jobs_by_ref.values() for job in jobs]
    while unread:
        job = unread.pop()
        for upstream in job.depends_on:
            if upstream not in refs:
                refs[upstream] = [upstream]
                unread += [above for above in _jobs_of(client, upstream) if above.state not in _ENDED]
            for ref in refs[upstream]:
                downstreams[ref] += refs[job.id]
    return downstreams


def _waiting_successors(jobs_by_ref: Mapping[JobRef, Sequence[Job]]) -> defaultdict[JobRef, list[JobRef]]:
    """Maps each ref to the other refs whose jobs are successors of its jobs and have the overlap policy QUEUE.

    A successor is a newer job with the same name, or the same step of the same named workflow. Its queued ticks wait
    for the older job's executions.
    """
    jobs_by_name: dict[str | tuple[str, str], list[tuple[JobRef, Job]]] = defaultdict(list)
    for ref, jobs in jobs_by_ref.items():
        for job in jobs:
            if job.name:
                jobs_by_name[job.name].append((ref, job))
            if job.workflow_name:
                jobs_by_name[job.workflow_name, job.step].append((ref, job))
    behind: defaultdict[JobRef, list[JobRef]] = defaultdict(list)
    for same in jobs_by_name.values():
        for (ref, job), (other, successor) in permutations(same, 2):
            if ref != other and successor.id > job.id and successor.overlap == OverlapPolicy.QUEUE:
                behind[ref].append(other)
    return behind


def _after_downstreams(order: Sequence[JobRef], downstreams: Mapping[JobRef, list[JobRef]]) -> list[JobRef]:
    """Reorders the refs so that each comes after its downstreams, and otherwise keeps `order`.

    Raises CycleError if no such order exists, as when an old job a depended on b, and the new b depends on a.
    """
    TopologicalSorter(downstreams).prepare()
    ended: dict[JobRef, None] = {}
    waiting = [*reversed(order)]
    while waiting:
        if first := [one for one in downstreams.get(waiting[-1], ()) if one not in ended]:
            waiting += first
        else:
            ended[waiting.pop()] = None
    listed = {*order}
    return [ref for ref in ended if ref in listed]


def _job_by_job(
    client: SyncClient, jobs_by_ref: Mapping[JobRef, Sequence[Job]], positions: Mapping[int, tuple[int, int]]
) -> Iterator[JobRef]:
    """Orders individual jobs instead of refs, for the case that the refs have no safe order.

    A name can cover several jobs. All jobs are visited downstreams first, by `positions`. Each is cancelled here by its
    id, except the last one visited of each ref: for that job the ref is yielded, and the caller cancels it.
    """
    last = {ref: min(positions[job.id] for job in jobs) for ref, jobs in jobs_by_ref.items()}
    pairs = [(job.id, ref) for ref, jobs in jobs_by_ref.items() for job in jobs]
    for number, ref in sorted(pairs, key=lambda pair: positions[pair[0]], reverse=True):
        if positions[number] == last[ref]:
            yield ref
        else:
            # A failure to cancel this job is ignored here. The caller meets and reports it when it cancels the name
            # that covers the job.
            with suppress(JobFinished, JobNotFound, JobRunning):
                client.cancel(number)
