"""`raftsched backfill`: runs a recurring job for the ticks of a past time range that it has not run for."""

from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import click

from raftsched.cli.connection import Connection, connects, connects_to_read
from raftsched.cli.connection_options import F
from raftsched.cli.jobs.waiting import finish_command, wait_option
from raftsched.cli.parsing.names import chosen_job, job_argument
from raftsched.cli.parsing.values import DURATION, NON_EMPTY, ZONE, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import print_facts, print_json
from raftsched.cli.printing.responses import print_list, print_response, table
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.schedules.options import parse_time_option
from raftsched.client import Backfill


def _range_options(command: F) -> F:
    start = "Start of the range, such as 2030-01-31T00:00Z or '2d ago'."
    end = "End of the range; this time is not included."
    command = click.option("--tz", type=ZONE, metavar="ZONE", help="Time zone of times without an offset.")(command)
    command = click.option("--end", default="now", show_default=True, metavar="TIME", help=end)(command)
    return click.option("--start", required=True, metavar="TIME", help=start)(command)


@click.group("backfill", epilog=EXIT_CODES_HELP)
def backfill() -> None:
    """Run a recurring job for past times that it missed."""


@backfill.command("preview", epilog=EXIT_CODES_HELP)
@job_argument
@_range_options
@connects_to_read
def preview(
    connection: Connection,
    job_id: int | str | None,
    name: str | None,
    namespace: str,
    start: str,
    end: str,
    tz: ZoneInfo | None,
) -> None:
    """Count the runs that a backfill would start.

    The command shows how many scheduled times are in the range, and how many of them have already run or are waiting to
    run. It changes nothing.

    \b
    Examples:
      raftsched backfill preview 42 --start 2026-01-01T00:00Z --end 2026-02-01T00:00Z
    """
    first, last = _range(start, end, tz)
    with connection.client(namespace) as client:
        found = client.preview_backfill(chosen := chosen_job(job_id, name), first, last, linearizable=True)
        paused = client.get(chosen).pause_time
    if paused and paused < last:
        click.echo("The job is paused. To backfill the times since its pause, resume it first.", err=True)
    if connection.as_json:
        print_json(found)
        return
    click.echo(
        f"{found.total} scheduled times; {found.passed_over} have run or wait to run, "
        f"{found.total - found.passed_over} would be run"
    )


@backfill.command("create", epilog=EXIT_CODES_HELP)
@job_argument
@_range_options
@click.option(
    "--interval", type=DURATION, metavar="DURATION", help="Shortest time between two executions.  [default: 1s]"
)
@click.option(
    "--priority", type=WholeNumber(0, 9), default=0, show_default=True, help="Priority of the backfill's executions."
)
@click.option(
    "--request-id", type=NON_EMPTY, metavar="KEY", help="Idempotency key: repeated commands create one backfill."
)
@wait_option
@connects
def create(
    connection: Connection,
    job_id: int | str | None,
    name: str | None,
    namespace: str,
    start: str,
    end: str,
    tz: ZoneInfo | None,
    interval: int | None,
    priority: int,
    request_id: str | None,
    wait: bool,
) -> None:
    """Run a job for the missed times of a range.

    The runs start one after the other, oldest first.

    \b
    Examples:
      raftsched backfill create 42 --start 2026-01-01T00:00Z --end 2026-02-01T00:00Z --interval 10s
    """
    first, last = _range(start, end, tz)
    with connection.client(namespace) as client:
        created = client.create_backfill(
            chosen_job(job_id, name),
            first,
            last,
            interval=None if interval is None else timedelta(milliseconds=interval),
            priority=priority,
            request_id=request_id,
        )
    if not connection.as_json:
        click.echo(f"backfill {created.id} of job {created.job_id} runs: {created.total} scheduled times")
    finish_command(connection, created, lambda waiter: waiter.backfill(created), wait=wait)


@backfill.command("get", epilog=EXIT_CODES_HELP)
@click.argument("backfill_id", type=WholeNumber(1))
@connects_and_watches
def get(connection: Connection, backfill_id: int) -> None:
    """Show the progress of a backfill.

    \b
    Examples:
      raftsched backfill get 3
    """
    with connection.client() as client:
        found = client.get_backfill(backfill_id, linearizable=True)
    if connection.as_json:
        print_json(found)
        return
    print_facts(
        [
            ("id", found.id),
            ("job", found.job_id),
            ("state", found.state),
            ("start", found.start),
            ("end", found.end),
            ("interval", found.interval),
            ("priority", found.priority),
            ("scheduled times", found.total),
            ("fired", found.fired),
            ("passed over", found.passed_over),
            ("created", found.create_time),
        ]
    )


@backfill.command("list", epilog=EXIT_CODES_HELP)
@job_argument
@click.option("--limit", type=WholeNumber(1), default=100, show_default=True, help="Maximum number of rows.")
@connects_and_watches
def list_backfills(
    connection: Connection, job_id: int | str | None, name: str | None, namespace: str, limit: int
) -> None:
    """List the backfills of a job, newest first.

    \b
    Examples:
      raftsched backfill list nightly
    """
    with connection.client(namespace) as client:
        found = client.backfills(chosen_job(job_id, name), linearizable=True)
        columns = ("backfill", "state", "start", "end", "times", "fired", "passed over")
        print_list(connection, "backfills", found, limit, table(columns, _row, empty="it has none"))


@backfill.command("cancel", epilog=EXIT_CODES_HELP)
@click.argument("backfill_id", type=WholeNumber(1))
@connects
def cancel(connection: Connection, backfill_id: int) -> None:
    """Stop a backfill.

    Executions that have already fired continue. Repeating the command is harmless.

    \b
    Examples:
      raftsched backfill cancel 3
    """
    with connection.client() as client:
        found = client.cancel_backfill(backfill_id)
    print_response(
        connection, found, f"backfill {found.id} is {found.state}: {found.fired} of {found.total} have fired"
    )


def _range(start: str, end: str, tz: ZoneInfo | None) -> tuple[datetime, datetime]:
    return parse_time_option(start, tz, "--start"), parse_time_option(end, tz, "--end")


def _row(one: Backfill) -> tuple[object, ...]:
    return one.id, one.state, one.start, one.end, one.total, one.fired, one.passed_over
