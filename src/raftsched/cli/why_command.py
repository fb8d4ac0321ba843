"""`raftsched why`: prints the cluster's explanation of why a job, an execution or a queue is not running.

The explanations are composed by the node, in `api/explain/`.
"""

import textwrap
from zoneinfo import ZoneInfo

import click

from raftsched.cli.connection import Connection
from raftsched.cli.parsing.names import JOB, QUEUE, chosen_job, name_option, namespace_option
from raftsched.cli.parsing.values import NON_EMPTY, ZONE, WholeNumber
from raftsched.cli.printing.escapes import escape_controls
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import console, print_json
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.schedules.options import parse_time_option
from raftsched.client import Explanation
from raftsched.model.zones import zone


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

    JOB is an id or a name. The output gives the cause, the remedy, and the command to run next. The command works
    without a quorum.

    \b
    Examples:
      raftsched why nightly
      raftsched why nightly --on sunday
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
        else:
            subject = chosen_job(job, name)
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


def _print(explanation: Explanation, prefix: str) -> None:
    """Prints an explanation, wrapped if on a terminal.

    The suggested command stays on one line so that it can be copied.
    """
    output = console()
    for text in filter(None, map(escape_controls, (prefix + explanation.summary, explanation.remedy))):
        click.echo(textwrap.fill(text, output.width, break_on_hyphens=False) if output.is_terminal else text)
    if explanation.command:
        click.secho(f"  {escape_controls(explanation.command)}", bold=True)
