"""Orders the jobs of one `job cancel` or `job delete`, so that cancelling one does not start another.

Downstream jobs treat a cancelled upstream as skipped, which can satisfy a rule such as all_done and start them.
Likewise, cancelling a replaced job can start a tick that waits in its successor's overlap queue. So downstreams and
such successors are cancelled first. A name on the command line covers the name's current job and its predecessors, the
earlier jobs that `apply` has replaced.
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
Word = int | str

_ENDED = (JobState.SUCCEEDED, JobState.DEAD_LETTER, JobState.CANCELLED)


def followers_first(client: SyncClient, words: Sequence[Word]) -> Iterator[Word]:
    """Yields `refs` in a safe order. The caller must cancel or delete each job before it takes the next item.

    If no order of the refs is safe, this generator cancels some of their jobs itself; see `_job_by_job`.
    """
    reached = {word: jobs for word in words if (jobs := [*_reached(client, word)])}
    # Unknown refs come last. The caller's cancel or delete reports them.
    unknown = [word for word in words if word not in reached]
    places = _places(client, [job for jobs in reached.values() for job in jobs])
    order = sorted(reached, key=lambda word: places[reached[word][0].id], reverse=True)
    if any(len(jobs) > 1 for jobs in reached.values()):
        try:
            order = _behind_followers(order, _followers(client, reached))
        except CycleError:
            yield from _job_by_job(client, reached, places)
            order = []
    yield from order + unknown


def _reached(client: SyncClient, word: Word) -> Iterator[Job]:
    """Yields the job that `ref` identifies and, for a name, its predecessors.

    Yields nothing if there is no such job.
    """
    with suppress(InvalidField, JobNotFound):
        yield (job := client.get(word, linearizable=True))
        for number in job.earlier_ids:
            yield from _reached(client, number)


def _places(client: SyncClient, jobs: Iterable[Job]) -> dict[int, tuple[int, int]]:
    """Returns a sort key for each job id, such that a downstream job sorts after its upstreams.

    Workflow steps are sorted topologically. Outside a workflow the id suffices, since a job is newer than its
    upstreams.
    """
    places: dict[int, tuple[int, int]] = {}
    for job in jobs:
        if (workflow := job.workflow_id) and job.id not in places:
            with suppress(WorkflowNotFound):
                nodes = client.workflow(workflow, linearizable=True)
                graph = {node.job.id: node.job.depends_on for node in nodes if node.job}
                steps = (step for step in TopologicalSorter(graph).static_order() if step in graph)
                places |= {int(step): (workflow, at) for at, step in enumerate(steps)}
        places.setdefault(job.id, (job.id, 0))
    return places


def _followers(client: SyncClient, reached: Mapping[Word, Sequence[Job]]) -> dict[Word, list[Word]]:
    """Returns, for each ref, the refs that must be cancelled before it: its downstreams and its waiting successors.

    The graph also includes unfinished upstreams that are not on the command line, because a cancellation can propagate
    through them.
    """
    words: dict[Word, list[Word]] = defaultdict(list)
    for word, jobs in reached.items():
        for job in jobs:
            words[job.id].append(word)
    followers = _queued_behind(reached)
    unread = [job for jobs in reached.values() for job in jobs]
    while unread:
        job = unread.pop()
        for upstream in job.depends_on:
            if upstream not in words:
                words[upstream] = [upstream]
                unread += [above for above in _reached(client, upstream) if above.state not in _ENDED]
            for word in words[upstream]:
                followers[word] += words[job.id]
    return followers


def _queued_behind(reached: Mapping[Word, Sequence[Job]]) -> defaultdict[Word, list[Word]]:
    """Maps each ref to the other refs that include a successor of one of its jobs with the overlap policy QUEUE.

    A successor is a newer job with the same name, or the same step of the same named workflow. Its queued ticks wait
    for the older job's executions.
    """
    holders: dict[str | tuple[str, str], list[tuple[Word, Job]]] = defaultdict(list)
    for word, jobs in reached.items():
        for job in jobs:
            if job.name:
                holders[job.name].append((word, job))
            if job.workflow_name:
                holders[job.workflow_name, job.step].append((word, job))
    behind: defaultdict[Word, list[Word]] = defaultdict(list)
    for same in holders.values():
        for (word, job), (other, heir) in permutations(same, 2):
            if word != other and heir.id > job.id and heir.overlap == OverlapPolicy.QUEUE:
                behind[word].append(other)
    return behind


def _behind_followers(order: Sequence[Word], followers: Mapping[Word, list[Word]]) -> list[Word]:
    """Reorders the refs so that each comes after its downstreams, and otherwise keeps `order`.

    Raises CycleError if no such order exists, as when an old job a depended on b, and the new b depends on a.
    """
    TopologicalSorter(followers).prepare()
    ended: dict[Word, None] = {}
    waiting = [*reversed(order)]
    while waiting:
        if first := [one for one in followers.get(waiting[-1], ()) if one not in ended]:
            waiting += first
        else:
            ended[waiting.pop()] = None
    listed = {*order}
    return [word for word in ended if word in listed]


def _job_by_job(
    client: SyncClient, reached: Mapping[Word, Sequence[Job]], places: Mapping[int, tuple[int, int]]
) -> Iterator[Word]:
    """Orders individual jobs instead of refs, for the case that the refs have no safe order.

    Each ref is yielded at the position of its last job. Its other jobs are cancelled here by id, each at its own
    position.
    """
    last = {word: min(places[job.id] for job in jobs) for word, jobs in reached.items()}
    turns = [(job.id, word) for word, jobs in reached.items() for job in jobs]
    for number, word in sorted(turns, key=lambda turn: places[turn[0]], reverse=True):
        if places[number] == last[word]:
            yield word
        else:
            # Errors are ignored here. The caller meets and reports them when it cancels the name.
            with suppress(JobFinished, JobNotFound, JobRunning):
                client.cancel(number)
