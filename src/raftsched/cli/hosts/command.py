"""`raftsched hosts`: lists jobs by host with the outcome of their latest tick, problems first."""

import sys
from collections import Counter, defaultdict
from contextlib import suppress

import click

from raftsched.cli.connection import Connection
from raftsched.cli.hosts.labels import DECLARED_AS_LABEL
from raftsched.cli.hosts.statuses import RECENT_RUNS, HostStatus, host_statuses
from raftsched.cli.parsing.input_warnings import print_warnings, warn
from raftsched.cli.parsing.names import QUEUE, namespace_option
from raftsched.cli.parsing.scope import OneValue, required_labels
from raftsched.cli.parsing.values import NON_EMPTY, PAIR
from raftsched.cli.printing.exit_codes import ERROR, EXIT_CODES_HELP, NOT_FOUND, Failure
from raftsched.cli.printing.output import print_json, print_table, shortened
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.search.searching import ProgressLine
from raftsched.client import AlertKind, Host, Job, NodeTooOld, SyncClient
from raftsched.model.limits import PAGE_SIZE_MAX

_DETAIL_LENGTH = 400


@click.command("hosts", epilog=EXIT_CODES_HELP)
@click.argument("name", type=NON_EMPTY, required=False)
@click.option("--host", cls=OneValue, type=QUEUE, metavar="HOST", help="Match the jobs on this host's queue.")
@click.option(
    "--label",
    "labels",
    type=PAIR,
    multiple=True,
    metavar="KEY=VALUE",
    help="Match this label; repeat to require several.",
)
@namespace_option
@connects_and_watches
def hosts(
    connection: Connection, name: str | None, host: str | None, labels: tuple[tuple[str, str], ...], namespace: str
) -> None:
    """Show on which hosts jobs failed or did not run.

    NAME is a job that an `apply` file declares with `hosts`. Without NAME or --label, the command lists recurring
    jobs. Each line shows a job's latest tick, and problems come first. The exit code is 1 if a job has failed, has
    written to standard error, was skipped, is paused or has no worker, and 3 if no job matches.

    \b
    Examples:
      raftsched hosts
      raftsched hosts backup --watch
      raftsched hosts --host db1
      raftsched hosts --label team=billing --json
    """
    wanted = required_labels([*labels, *([(DECLARED_AS_LABEL, name)] if name else [])])
    with connection.client(namespace) as client, ProgressLine(connection) as progress:
        jobs = client.list(
            labels=wanted,
            queue=host or "",
            recurring=not wanted,
            recent_runs=RECENT_RUNS,
            page_size=PAGE_SIZE_MAX,
            linearizable=True,
            on_progress=progress.show,
        )
        errors = {}
        with suppress(NodeTooOld):
            errors = {one.job_id: one.error for one in client.alerts() if one.kind is AlertKind.STANDARD_ERROR}
        statuses = host_statuses(listed := list(jobs), _hosts_of(client, listed), errors)
        if not statuses:
            advice = "NAME is a job with `hosts` in an apply file; for a single job, use `raftsched why`"
            raise Failure("no job matches", exit_code=NOT_FOUND, reason="JOB_NOT_FOUND", advice=advice if name else "")
    problems = sum(one.is_problem for one in statuses)
    if connection.as_json:
        print_json({"problems": problems, "jobs": statuses})
    else:
        _print(statuses)
    if problems:
        print_warnings()
        sys.exit(ERROR)


def _hosts_of(client: SyncClient, jobs: list[Job]) -> dict[tuple[str, str], Host]:
    queues = defaultdict[str, set[str]](set)
    for job in jobs:
        queues[job.handler].add(job.queue)
    try:
        return {
            (host.name, handler): host
            for handler, names in queues.items()
            for host in client.hosts(sorted(names), handler=handler)
        }
    except NodeTooOld:
        warn("missing workers and paused queues are not shown, because that needs raftsched 0.7.0 on the nodes")
        return {}


def _print(statuses: list[HostStatus]) -> None:
    rows = [
        (
            one.host,
            one.job_name or one.job_id,
            one.status,
            one.scheduled_for,
            one.execution_id,
            shortened(one.detail, _DETAIL_LENGTH),
        )
        for one in statuses
    ]
    print_table(("host", "job", "status", "latest tick", "execution", "detail"), rows, empty="")
    counts = Counter(one.status.lower().replace("_", " ") for one in statuses)
    click.echo(", ".join(f"{count:,} {words}" for words, count in counts.items()))
