"""Makes one change to each job of a command line."""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from typing import Any, TypeVar

import click

from raftsched.cli.connection import Connection
from raftsched.cli.printing.exit_codes import ERROR, failure_of
from raftsched.cli.printing.output import harmless, print_json
from raftsched.cli.reading.names import chosen_job
from raftsched.client import (
    InvalidField,
    Job,
    JobNotFound,
    JobState,
    RaftschedError,
    SyncClient,
    Unavailable,
    WorkflowNotFound,
)

T = TypeVar("T")

_ENDED = (JobState.SUCCEEDED, JobState.DEAD_LETTER, JobState.CANCELLED)


def change_each(
    connection: Connection,
    change: Callable[[SyncClient, int | str], T],
    describe: Callable[[T], str],
    *,
    job_id: Sequence[int | str],
    name: str | None,
    namespace: str,
    ends_jobs: bool = False,
) -> None:
    """A refused job does not hold up the others; the command then exits with 1. A single job keeps its exit code."""
    jobs = [chosen_job(job, name) for job in job_id] or [chosen_job(None, name)]
    changed: dict[int | str, T] = {}
    refused: dict[int | str, dict[str, Any]] = {}
    distinct = list(dict.fromkeys(jobs))
    try:
        with connection.client(namespace) as client:
            for job in _followers_first(client, distinct) if ends_jobs and len(distinct) > 1 else distinct:
                try:
                    changed[job] = change(client, job)
                except RaftschedError as error:
                    if len(jobs) == 1 or isinstance(error, Unavailable):
                        raise
                    refused[job] = {"job": job, "reason": error.reason, "message": failure_of(error).message}
    finally:
        for job in () if connection.as_json else distinct:
            if job in changed:
                click.echo(describe(changed[job]))
            elif job in refused:
                click.echo(harmless(f"error: job {job}: {refused[job]['message']}"), err=True)
    if connection.as_json:
        done = [changed[job] for job in distinct if job in changed]
        failed = [refused[job] for job in distinct if job in refused]
        print_json(done[0] if len(jobs) == 1 else {"jobs": done, "refused": failed})
    if refused:
        raise SystemExit(ERROR)


def _followers_first(client: SyncClient, jobs: Sequence[int | str]) -> list[int | str]:
    """An ended job counts as skipped, which could start its followers. Outside a workflow, followers are newer."""
    places: dict[int | str, tuple[int, int]] = dict.fromkeys(jobs, (0, 0))
    orders: dict[int, dict[int, int]] = {}
    known: dict[int | str, Job] = {}
    for job in jobs:
        try:
            found = known[job] = client.get(job, linearizable=True)
            if (workflow := found.workflow_id) and workflow not in orders:
                graph = {
                    node.job.id: node.job.depends_on
                    for node in client.workflow(workflow, linearizable=True)
                    if node.job
                }
                orders[workflow] = {number: at for at, number in enumerate(TopologicalSorter(graph).static_order())}
        except (InvalidField, JobNotFound, WorkflowNotFound):
            # The change itself reports this job.
            continue
        places[job] = (workflow, orders[workflow].get(found.id, 0)) if workflow else (found.id, 0)
    order = sorted(jobs, key=places.__getitem__, reverse=True)
    return _behind_old_followers(client, order, known) if any(isinstance(job, str) for job in known) else order


def _behind_old_followers(
    client: SyncClient, order: Sequence[int | str], known: Mapping[int | str, Job]
) -> list[int | str]:
    """A name also ends its replaced jobs, whose followers may be older than the job that has the name."""
    followers = _followers(client, known)
    try:
        TopologicalSorter(followers).prepare()
    except CycleError:
        # A deployment has turned a dependency round, so no order suits both the old and the new jobs.
        return [*order]
    ended: dict[int | str, None] = {}
    waiting = [*reversed(order)]
    while waiting:
        if first := [one for one in followers[waiting[-1]] if one not in ended]:
            waiting += first
        else:
            ended[waiting.pop()] = None
    listed = {*order}
    return [job for job in ended if job in listed]


def _followers(client: SyncClient, known: Mapping[int | str, Job]) -> dict[int | str, list[int | str]]:
    """The graph above the listed jobs, since an end passes through unlisted jobs. A name stands for all its jobs."""
    words: dict[int, int | str] = {found.id: job for job, found in known.items()}
    followers: dict[int | str, list[int | str]] = defaultdict(list)
    unread = [*known.values()]
    while unread:
        found = unread.pop()
        for upstream in (one for one in found.depends_on if isinstance(one, int)):
            if upstream not in words:
                words[upstream] = upstream
                with suppress(JobNotFound):
                    if (old := client.get(upstream, linearizable=True)).state not in _ENDED:
                        unread.append(old)
                        if old.name and old.name in known and old.namespace == known[old.name].namespace:
                            words[upstream] = old.name
            followers[words[upstream]].append(words[found.id])
    return followers
