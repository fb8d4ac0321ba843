"""`raftsched execution logs` and `raftsched job logs`, which print what a command or a handler has written."""

import json
from collections.abc import Iterator

import click

from raftsched.cli.connection import Connection, connects
from raftsched.cli.parsing.names import chosen_job, job_argument
from raftsched.cli.parsing.values import WholeNumber
from raftsched.cli.printing.attempt_output import print_output
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import print_json, to_json_value
from raftsched.client import ExecutionState, OutputPart, SyncClient
from raftsched.common.escapes import escape_json_controls

_follow_option = click.option(
    "--follow", "-f", is_flag=True, help="Keep printing new output, through all retries, until the execution has ended."
)
_attempt_option = click.option("--attempt", type=WholeNumber(1), help="Print only the attempt with this number.")


@click.command("logs", epilog=EXIT_CODES_HELP)
@click.argument("execution_id", type=WholeNumber(1))
@_follow_option
@_attempt_option
@connects
def execution_logs(connection: Connection, execution_id: int, follow: bool, attempt: int | None) -> None:
    """Print an execution's output, also while it runs.

    A terminal shows colours and progress bars, and a pipe gets plain text. Headings and remarks go to standard error.
    With --follow and --json, each part of the output is one line of JSON. The exit code does not depend on the
    execution's outcome.

    \b
    Examples:
      raftsched execution logs 1201 --follow
      raftsched execution logs 1201 --attempt 2 | grep ERROR
    """
    with connection.client() as client:
        _print_parts(connection, execution_id, _parts(client, execution_id, follow, attempt), follow)


@click.command("logs", epilog=EXIT_CODES_HELP)
@job_argument
@_follow_option
@_attempt_option
@connects
def job_logs(
    connection: Connection,
    job_id: int | str | None,
    name: str | None,
    namespace: str,
    follow: bool,
    attempt: int | None,
) -> None:
    """Print the output of a job's newest execution.

    The command works like `raftsched execution logs`.

    \b
    Examples:
      raftsched job logs nightly --follow
    """
    with connection.client(namespace) as client:
        if execution_id := client.get(chosen_job(job_id, name), linearizable=True).last_execution_id:
            _print_parts(connection, execution_id, _parts(client, execution_id, follow, attempt), follow)
        elif connection.as_json and not follow:
            print_json({"execution_id": None, "parts": []})
        else:
            click.echo("the job has not run yet", err=True)


def _parts(client: SyncClient, execution_id: int, follow: bool, attempt: int | None) -> Iterator[OutputPart]:
    if attempt is None:
        yield from client.output(execution_id, follow=follow)
        return
    execution = client.get_execution(execution_id, linearizable=True)
    number_of = {one.token: one.number for one in execution.attempts}
    # An attempt has no record if the cluster has stopped it, or while it has returned and waits for its children.
    if execution.token and execution.state in (ExecutionState.CANCELLED, ExecutionState.SNOOZED):
        number_of.setdefault(execution.token, execution.attempt)
    # After a lost lease or a snooze, several leases have the same number.
    if not (tokens := [token for token, number in number_of.items() if number == attempt]):
        numbers = ", ".join(dict.fromkeys(map(str, number_of.values()))) or "none"
        raise click.BadParameter(f"the attempts on record are: {numbers}", param_hint="--attempt")
    for token in tokens:
        yield from client.output(execution_id, follow=follow, attempt_token=token)


def _print_parts(connection: Connection, execution_id: int, parts: Iterator[OutputPart], follow: bool) -> None:
    if not connection.as_json:
        print_output(parts)
    elif follow:
        for part in parts:
            click.echo(escape_json_controls(json.dumps(to_json_value(part), ensure_ascii=False)))
    else:
        print_json({"execution_id": execution_id, "parts": [*parts]})
