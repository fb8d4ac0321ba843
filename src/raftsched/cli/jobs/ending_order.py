"""Orders the jobs that one command ends. An ended job counts as skipped, which could start its followers."""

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

# An id or a name of the command line.
Word = int | str

_ENDED = (JobState.SUCCEEDED, JobState.DEAD_LETTER, JobState.CANCELLED)


def followers_first(client: SyncClient, words: Sequence[Word]) -> Iterator[Word]:
    """Yields each word when its turn has come. End its job before asking for the next word."""
    reached = {word: jobs for word in words if (jobs := [*_reached(client, word)])}
    # The change itself reports these words.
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
    """The job of an id. A name also stands for its replaced jobs."""
    with suppress(InvalidField, JobNotFound):
        yield (job := client.get(word, linearizable=True))
        for number in job.earlier_ids:
            yield from _reached(client, number)


def _places(client: SyncClient, jobs: Iterable[Job]) -> dict[int, tuple[int, int]]:
    """Followers have higher places than their upstreams. Outside a workflow, they are newer."""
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
    """The graph above the words, since an end passes through unlisted jobs."""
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
    """For each word, the other words with a job whose overlap queue waits for its runs."""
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
    """Keeps the order as far as it can. Raises CycleError if the old and the new jobs of names need opposite orders."""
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
    """Yields each word in the place of its last job, and cancels its other jobs by id in their own places."""
    last = {word: min(places[job.id] for job in jobs) for word, jobs in reached.items()}
    turns = [(job.id, word) for word, jobs in reached.items() for job in jobs]
    for number, word in sorted(turns, key=lambda turn: places[turn[0]], reverse=True):
        if places[number] == last[word]:
            yield word
        else:
            # The change by name reports a refusal.
            with suppress(JobFinished, JobNotFound, JobRunning):
                client.cancel(number)
