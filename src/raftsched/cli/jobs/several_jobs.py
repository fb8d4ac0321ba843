"""Makes one change to each job of a command line."""

from collections.abc import Callable, Sequence
from typing import Any, TypeVar

import click

from raftsched.cli.connection import Connection
from raftsched.cli.printing.exit_codes import ERROR, failure_of
from raftsched.cli.printing.output import harmless, print_json
from raftsched.cli.reading.names import chosen_job
from raftsched.client import RaftschedError, SyncClient, Unavailable

T = TypeVar("T")


def change_each(
    connection: Connection,
    change: Callable[[SyncClient, int | str], T],
    describe: Callable[[T], str],
    *,
    job_id: Sequence[int | str],
    name: str | None,
    namespace: str,
) -> None:
    """A refused job does not hold up the others; the command then exits with 1. A single job keeps its exit code."""
    jobs = [chosen_job(job, name) for job in job_id] or [chosen_job(None, name)]
    changed: list[T] = []
    refused: list[dict[str, Any]] = []
    with connection.client(namespace) as client:
        for job in dict.fromkeys(jobs):
            try:
                changed.append(change(client, job))
            except RaftschedError as error:
                if len(jobs) == 1 or isinstance(error, Unavailable):
                    raise
                message = failure_of(error).message
                refused.append({"job": job, "reason": error.reason, "message": message})
                if not connection.as_json:
                    click.echo(harmless(f"error: job {job}: {message}"), err=True)
            else:
                if not connection.as_json:
                    click.echo(describe(changed[-1]))
    if connection.as_json:
        print_json(changed[0] if len(jobs) == 1 else {"jobs": changed, "refused": refused})
    if refused:
        raise SystemExit(ERROR)
