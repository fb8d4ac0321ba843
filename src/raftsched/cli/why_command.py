"""`raftsched why`: prints the cluster's explanation of why a job, an execution or a queue is not running.

The explanations are composed by the node, in `api/explain/`.
"""

import shlex
import textwrap
import time
from zoneinfo import ZoneInfo

import click

from raftsched.cli.connection import Connection
from raftsched.cli.parsing.input_warnings import warn
from raftsched.cli.parsing.names import JOB, QUEUE, chosen_job, name_option, namespace_option
from raftsched.cli.parsing.values import NON_EMPTY, ZONE, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP, NOT_FOUND, Failure
from raftsched.cli.printing.output import console, print_json
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.schedules.options import parse_time_option
from raftsched.client import ExplainReason, Explanation, JobNotFound, JobOrder, SyncClient
from raftsched.common.escapes import escape_controls
from raftsched.model.celery_tasks import ID_LABEL
from raftsched.model.zones import zone

# Labels have no index, and a mistyped name is searched for as well.
_SEARCH_S = 5.0


@click.command("why", epilog=EXIT_CODES_HELP)
@click.argument("job", type=JOB, required=False)
@name_option
@namespace_option
@click.option("--execution", type=WholeNumber(1), metavar="ID", help="Explain this execution instead of a job.")
@click.option("--queue", type=QUEUE, help="Explain this queue instead of a job.")
@click.option("--on", "day", type=NON_EMPTY, metavar="DAY", help="Ask about a day: sunday, yesterday or 2030-01-31.")
@click.option("--at", type=NON_EMPTY, metavar="TIME", help="Ask about one scheduled minute, such as 2030-01-31T02:00Z.")
@click.option("--tz", type=ZONE, metavar="ZONE", help="Time zone of --on, --at and the output.  [default: the job's]")
@connects_and_watches
def why(
    connection: Connection,
    job: int | str | None,
    name: str | None,
    namespace: str,
    execution: int | None,
    queue: str | None,
    day: str | None,
    at: str | None,
    tz: ZoneInfo | None,
) -> None:
    """Say why a job does not run, did not run, or failed.

    JOB is an id, a name, or the id of a Celery task. If the latter has only digits, pass it with --name. The output
    gives the cause, the remedy, and the command to run next. The command works without a quorum.

    \b
    Examples:
      raftsched why nightly
      raftsched why nightly --on sunday
      raftsched why 5b0e3c1a-7d42-4f6b-9a18-c2e4d6f80b37
      raftsched why --execution 1201
      raftsched why --queue mail --json
    """
    if sum(subject is not None for subject in (job, name, execution, queue)) != 1:
        raise click.UsageError("give exactly one of JOB, --name, --execution and --queue")
    if (day and at) or ((day or at) and not (job or name)):
        raise click.UsageError("give either --on or --at, and only for a job")
    time_zone = tz.key if tz else ""
    with connection.client(namespace) as client:
        if execution is not None:
            response = client.explain_execution(execution, time_zone=time_zone)
        elif queue is not None:
            response = client.explain_queue(queue, time_zone=time_zone)
        elif isinstance(subject := chosen_job(job, name), str) and not (day or at):
            response = _explain_name(client, subject, time_zone)
        else:
            if at and tz is None:
                found = client.get(subject)
                tz = zone(found.time_zone) if found.time_zone else None
            when = parse_time_option(at, tz, "--at") if at else day
            response = client.explain(subject, when=when, time_zone=time_zone)
    if connection.as_json:
        print_json(response)
        return
    _print(response, "")
    for other in response.also:
        click.echo()
        _print(other, "Also: ")


def _explain_name(client: SyncClient, name: str, time_zone: str) -> Explanation:
    """Explains the job with this name, or else the newest job of the Celery task with this id, or else its state."""
    known: Explanation | JobNotFound
    try:
        known = client.explain(name, time_zone=time_zone)
        if known.job_id or known.reason == ExplainReason.NO_QUORUM:
            return known
    except JobNotFound as error:
        known = error
    try:
        if job := _newest_job_of_task(client, name):
            return client.explain(job, time_zone=time_zone)
    except TimeoutError:
        message = f"gave up the search for a job with the Celery id {name!r} after {_SEARCH_S:g} s"
        label = shlex.quote(f"{ID_LABEL}={name}")
        advice = f"search all jobs with: raftsched job list --namespace {client.namespace} --label {label}"
        if isinstance(known, JobNotFound):
            message = f"no job has this name; {message}"
            raise Failure(message, exit_code=NOT_FOUND, reason=known.reason, advice=advice) from None
        warn(f"{message}; {advice}")
    if isinstance(known, JobNotFound):
        raise known
    return known


def _newest_job_of_task(client: SyncClient, task_id: str) -> int | None:
    """Raises TimeoutError after _SEARCH_S."""
    end_s = time.monotonic() + _SEARCH_S

    def stop_in_time(_fraction: float) -> None:
        if time.monotonic() > end_s:
            raise TimeoutError

    labels = {ID_LABEL: task_id}
    jobs = client.list(labels=labels, order=JobOrder.NEWEST, page_size=1, linearizable=True, on_progress=stop_in_time)
    return next((job.id for job in jobs), None)


def _print(explanation: Explanation, prefix: str) -> None:
    """Prints an explanation, wrapped if on a terminal.

    The suggested command stays on one line so that it can be copied.
    """
    output = console()
    for text in filter(None, map(escape_controls, (prefix + explanation.summary, explanation.remedy))):
        click.echo(textwrap.fill(text, output.width, break_on_hyphens=False) if output.is_terminal else text)
    if explanation.command:
        click.secho(f"  {escape_controls(explanation.command)}", bold=True)
