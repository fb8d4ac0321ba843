"""`raftsched hosts`: lists jobs by host with the outcome of their latest tick, problems first."""

import sys
from collections import Counter, defaultdict
from collections.abc import Callable
from functools import partial

import click

from raftsched.cli.connection import Connection
from raftsched.cli.hosts.labels import DECLARED_AS_LABEL
from raftsched.cli.hosts.statuses import RECENT_RUNS, HostStatus, host_statuses
from raftsched.cli.parsing.input_warnings import print_warnings, warn
from raftsched.cli.parsing.names import QUEUE, any_namespace
from raftsched.cli.parsing.scope import OneValue, required_labels
from raftsched.cli.parsing.values import NON_EMPTY, PAIR
from raftsched.cli.printing.exit_codes import ERROR, EXIT_CODES_HELP, NOT_FOUND, Failure
from raftsched.cli.printing.output import print_json, print_table, shortened
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.search.searching import ProgressLine
from raftsched.client import AlertKind, Host, Job, SyncClient
from raftsched.model.limits import PAGE_SIZE_MAX

_DETAIL_LENGTH = 400
# A search of all jobs recommends --host-jobs once it has taken this many pages.
_MANY_PAGES = 5
_ONLY_BY_NAME = "Jobs that are not named after their queue are listed only without --host-jobs."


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
@click.option(
    "--host-jobs",
    is_flag=True,
    help="Read only the jobs that are named after their host, such as db1/backup; fast in any cluster.",
)
@click.option(
    "--namespace", cls=OneValue, default="", help="Namespace to work in.  [default: that of the token, or default]"
)
@connects_and_watches
def hosts(
    connection: Connection,
    name: str | None,
    host: str | None,
    labels: tuple[tuple[str, str], ...],
    host_jobs: bool,
    namespace: str,
) -> None:
    """Show on which hosts jobs failed or did not run.

    NAME is a job that an `apply` file declares with `hosts`. Without NAME or --label, the command lists recurring
    jobs. Each line shows a job's latest tick, and problems come first. The exit code is 1 if a job has failed, has
    written to standard error, was skipped, is paused or has no worker, and 3 if no job matches. A failed or cancelled
    run is a problem until a run succeeds, also while the next one is in progress.

    \b
    Examples:
      raftsched hosts --host-jobs
      raftsched hosts --host-jobs backup --watch
      raftsched hosts --host-jobs --host db1
      raftsched hosts --label team=billing --json
    """
    wanted = required_labels([*labels, *([(DECLARED_AS_LABEL, name)] if name else [])])
    namespace = namespace or _namespace_of_token(connection)
    with connection.client(namespace) as client, ProgressLine(connection) as progress:
        search = partial(
            client.list,
            labels=wanted,
            queue=host or "",
            recurring=not wanted,
            recent_runs=RECENT_RUNS,
            page_size=PAGE_SIZE_MAX,
            linearizable=True,
        )
        jobs = list(search(host_jobs=True) if host_jobs else search(on_progress=_advising(connection, progress)))
        errors = {one.job_id: one.error for one in client.alerts() if one.kind is AlertKind.STANDARD_ERROR}
        statuses = host_statuses(jobs, _hosts_of(client, jobs), errors)
        if not statuses:
            advice = "NAME is a job with `hosts` in an apply file; for a single job, use `raftsched why`"
            advice = advice if name else _ONLY_BY_NAME if host_jobs else ""
            raise Failure("no job matches", exit_code=NOT_FOUND, reason="JOB_NOT_FOUND", advice=advice)
    problems = sum(one.is_problem for one in statuses)
    if connection.as_json:
        print_json({"problems": problems, "jobs": statuses})
    else:
        _print(statuses)
        if host_jobs:
            click.echo(_ONLY_BY_NAME)
    if problems:
        print_warnings()
        sys.exit(ERROR)


def _namespace_of_token(connection: Connection) -> str:
    """Returns the namespace to which the caller is restricted, or ""."""
    with connection.client() as client:
        grant = client.who_am_i(linearizable=True).grant
    return any_namespace(grant.namespace) if grant else ""


def _advising(connection: Connection, progress: ProgressLine) -> Callable[[float], None]:
    """Returns a callback that shows a search's progress, and recommends --host-jobs while a long search still runs."""
    pages = 0
    advice = "this cluster has many jobs; `raftsched hosts --host-jobs` reads only those of hosts"
    # The client calls back on its own thread, which lacks the command's context.
    context = click.get_current_context()

    def on_progress(fraction: float) -> None:
        nonlocal pages
        pages += 1
        if pages == _MANY_PAGES:
            with context.scope(cleanup=False):
                warn(advice)
                # With --json, a failure must leave nothing but its document on standard error.
                if not connection.as_json:
                    progress.erase()
                    print_warnings()
        progress.show(fraction)

    return on_progress


def _hosts_of(client: SyncClient, jobs: list[Job]) -> dict[tuple[str, str], Host]:
    queues = defaultdict[str, set[str]](set)
    for job in jobs:
        queues[job.handler].add(job.queue)
    return {
        (host.name, handler): host
        for handler, names in queues.items()
        for host in client.hosts(sorted(names), handler=handler)
    }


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
