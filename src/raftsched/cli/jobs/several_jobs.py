"""Runs a command such as `job pause` or `job cancel` on each of the jobs that the command line lists."""

from collections.abc import Callable, Sequence
from typing import Any, TypeVar

import click

from raftsched.cli.connection import Connection
from raftsched.cli.jobs.cancel_order import downstreams_first
from raftsched.cli.parsing.names import chosen_job
from raftsched.cli.printing.exit_codes import ERROR, failure_of
from raftsched.cli.printing.output import print_json
from raftsched.client import RaftschedError, SyncClient, Unavailable
from raftsched.common.escapes import escape_controls

T = TypeVar("T")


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
    """Calls `change` for each job, and prints the results in command-line order.

    If the cluster refuses one of several jobs, the others are still changed and the exit code is 1. With a single job,
    the error's own exit code is used. `ends_jobs` is for cancel and delete. They must process downstream jobs first,
    because cancelling an upstream can start a downstream that waits for it.
    """
    jobs = [chosen_job(job, name) for job in job_id] or [chosen_job(None, name)]
    changed: dict[int | str, T] = {}
    refused: dict[int | str, dict[str, Any]] = {}
    distinct = list(dict.fromkeys(jobs))
    try:
        with connection.client(namespace) as client:
            for job in downstreams_first(client, distinct) if ends_jobs and len(distinct) > 1 else distinct:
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
                click.echo(escape_controls(f"error: job {job}: {refused[job]['message']}"), err=True)
    if connection.as_json:
        done = [changed[job] for job in distinct if job in changed]
        failed = [refused[job] for job in distinct if job in refused]
        print_json(done[0] if len(jobs) == 1 else {"jobs": done, "refused": failed})
    if refused:
        raise SystemExit(ERROR)
