"""`raftsched execution retry` and `job retry`: run a pending retry now, instead of after its backoff."""

import click

from raftsched.cli.connection import Connection, connects
from raftsched.cli.parsing.names import chosen_job, job_argument, namespace_option
from raftsched.cli.parsing.values import NON_EMPTY, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.responses import print_response

_request_id_option = click.option(
    "--request-id",
    type=NON_EMPTY,
    metavar="KEY",
    help="Idempotency key: repeating the command does not affect a later retry.",
)


@click.command("retry", epilog=EXIT_CODES_HELP)
@click.argument("execution_id", type=WholeNumber(1))
@namespace_option
@_request_id_option
@connects
def retry_execution(connection: Connection, execution_id: int, namespace: str, request_id: str | None) -> None:
    """Start an execution's next attempt now.

    The execution must be FAILED or SNOOZED. It keeps its id and its idempotency key, and gets no extra attempt. In a
    flow, this ends the pause before a step's next try, but no sleep or wait. For a dead letter, use
    `raftsched dead-letter replay`.

    \b
    Examples:
      raftsched execution retry 1201
    """
    with connection.client(namespace) as client:
        found = client.retry_execution(execution_id, request_id=request_id)
    print_response(connection, found, _line(found.id))


@click.command("retry", epilog=EXIT_CODES_HELP)
@job_argument
@_request_id_option
@connects
def retry_job(
    connection: Connection, job_id: int | str | None, name: str | None, namespace: str, request_id: str | None
) -> None:
    """Start a job's waiting retries now.

    Each FAILED or SNOOZED execution of the job gets its next attempt at once. Unlike `job trigger`, the command adds no
    execution. In a flow, it ends the pause before a step's next try, but no sleep or wait.

    \b
    Examples:
      raftsched job retry 42
      raftsched job retry nightly
    """
    with connection.client(namespace) as client:
        retried = client.retry(chosen_job(job_id, name), request_id=request_id)
    print_response(connection, {"execution_ids": retried}, "\n".join(map(_line, retried)))


def _line(execution_id: int) -> str:
    return f"execution {execution_id} is retried now"
