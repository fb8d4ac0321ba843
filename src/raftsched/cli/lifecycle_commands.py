"""`raftsched job pause`, `resume` and their like: commands that change a job which is registered already."""

from datetime import UTC, datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import click

from raftsched.cli.bulk_options import connects_in_bulk
from raftsched.cli.connection import Connection, connects
from raftsched.cli.failures import EXIT_CODES_HELP
from raftsched.cli.job_commands import find_id
from raftsched.cli.job_spec import read_payload
from raftsched.cli.output import local_time, print_json
from raftsched.cli.schedule_options import moment
from raftsched.cli.values import GIVEN, ZONE, JobId
from raftsched.client import BulkKind, Job


@click.command("pause", epilog=EXIT_CODES_HELP)
@click.argument("job_id", type=JobId(1), required=False)
@click.option("--name", type=GIVEN, help="Find the job by its name instead of its id.")
@click.option("--note", default="", help="Reason for the pause, shown by `job get`.")
@connects_in_bulk(BulkKind.PAUSE_JOBS, "job_id", "name")
def pause(connection: Connection, job_id: int | None, name: str | None, namespace: str, note: str) -> None:
    """Stop a job from firing until it is resumed.

    Executions under way continue. Repeating the command is harmless; a new --note replaces the old note.

    With a filter, the command counts the matches, asks, and starts a bulk action; see `raftsched bulk`.

    \b
    Examples:
      raftsched job pause 42 --note "the mail server is down"
      raftsched job pause --name nightly
      raftsched job pause --label team=billing
    """
    with connection.client() as client:
        paused = client.pause(find_id(client, job_id, name, namespace), note)
    _tell(connection, paused, "is paused")


@click.command("resume", epilog=EXIT_CODES_HELP)
@click.argument("job_id", type=JobId(1), required=False)
@click.option("--name", type=GIVEN, help="Find the job by its name instead of its id.")
@connects_in_bulk(BulkKind.RESUME_JOBS, "job_id", "name")
def resume(connection: Connection, job_id: int | None, name: str | None, namespace: str) -> None:
    """Let a paused job fire again.

    The job's catch-up policy decides which missed occurrences run. A job that is not paused stays unchanged. A job that
    will never run again cannot be resumed.

    With a filter, the command counts the matches, asks, and starts a bulk action; see `raftsched bulk`.

    \b
    Examples:
      raftsched job resume 42
      raftsched job resume --name nightly
      raftsched job resume --label team=billing
    """
    with connection.client() as client:
        resumed = client.resume(find_id(client, job_id, name, namespace))
    _tell(connection, resumed, "goes on")


@click.command("delete", epilog=EXIT_CODES_HELP)
@click.argument("job_id", type=JobId(1), required=False)
@click.option("--name", type=GIVEN, help="Find the job by its name instead of its id.")
@connects_in_bulk(BulkKind.DELETE_JOBS, "job_id", "name")
def delete(connection: Connection, job_id: int | None, name: str | None, namespace: str) -> None:
    """Delete a job with its history and dead letters.

    The command is refused while an execution of the job is leased or running. Pause a busy recurring job first.

    With a filter, the command counts the matches, asks, and starts a bulk action; see `raftsched bulk`.

    \b
    Examples:
      raftsched job delete 42
      raftsched job delete --name nightly
      raftsched job delete --state cancelled --dry-run
    """
    with connection.client() as client:
        number = find_id(client, job_id, name, namespace)
        client.delete(number)
    if connection.as_json:
        print_json({"id": number, "deleted": True})
    else:
        click.echo(f"job {number} is deleted")


@click.command("reschedule", epilog=EXIT_CODES_HELP)
@click.argument("job_id", type=JobId(1), required=False)
@click.option("--name", type=GIVEN, help="Find the job by its name instead of its id.")
@click.option("--namespace", default="", help="Namespace for --name.  [default: default]")
@click.option("--run-at", required=True, metavar="TIME", help="New time: ISO 8601, 'in 5m' or 'now'.")
@click.option("--tz", type=ZONE, metavar="ZONE", help="Time zone of a time without an offset.")
@connects
def reschedule(
    connection: Connection, job_id: int | None, name: str | None, namespace: str, run_at: str, tz: ZoneInfo | None
) -> None:
    """Move a one-off job that has not run yet to another time.

    \b
    Examples:
      raftsched job reschedule 42 --run-at "in 1h"
      raftsched job reschedule --name launch --run-at 2027-01-01T09:00 --tz Europe/Berlin
    """
    time = moment(run_at, tz, "--run-at")
    with connection.client() as client:
        rescheduled = client.reschedule(find_id(client, job_id, name, namespace), time)
    _tell(connection, rescheduled, "is rescheduled")


@click.command("trigger", epilog=EXIT_CODES_HELP)
@click.argument("job_id", type=JobId(1), required=False)
@click.option("--name", type=GIVEN, help="Find the job by its name instead of its id.")
@click.option("--namespace", default="", help="Namespace for --name.  [default: default]")
@click.option("--payload", metavar="TEXT", help="Payload for this run, instead of the job's payload.")
@click.option(
    "--payload-file",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    help="File with the payload; - reads standard input.",
)
@click.option("--ignore-overlap", is_flag=True, help="Run even if the job has unfinished executions.")
@click.option(
    "--refuse-overlap", is_flag=True, help="Fail instead of recording a skip if the overlap policy forbids the run."
)
@click.option("--request-id", type=GIVEN, metavar="KEY", help="Idempotency key: repeated commands run the job once.")
@connects
def trigger(
    connection: Connection,
    job_id: int | None,
    name: str | None,
    namespace: str,
    payload: str | None,
    payload_file: Path | None,
    ignore_overlap: bool,
    refuse_overlap: bool,
    request_id: str | None,
) -> None:
    """Run a job now, in addition to its schedule.

    A paused job can be triggered too. The job's overlap policy applies unless you give --ignore-overlap.

    \b
    Examples:
      raftsched job trigger 42
      raftsched job trigger --name nightly --payload '{"day": "2026-01-31"}' --refuse-overlap
    """
    given = read_payload(payload, payload_file) if payload is not None or payload_file is not None else None
    with connection.client() as client:
        number = find_id(client, job_id, name, namespace)
        started = client.trigger(
            number,
            payload=given,
            ignore_overlap=ignore_overlap,
            refuse_overlap=refuse_overlap,
            request_id=request_id,
        )
    if connection.as_json:
        print_json(started)
    elif started.execution_id is not None:
        click.echo(f"job {number} runs as execution {started.execution_id}")
    elif started.skipped:
        click.echo(f"job {number} does not run: its overlap policy forbids it now (recorded as skipped)")
    else:
        click.echo(f"job {number} waits in its overlap queue until the earlier runs have ended")


def _tell(connection: Connection, job: Job, what: str) -> None:
    if connection.as_json:
        print_json(job)
        return
    click.echo(f"job {job.id} {what}", nl=False)
    next_time = job.next_run_time
    # One that has passed is what the job may catch up with, or not.
    click.echo(f", next run {local_time(next_time)}" if next_time and next_time > datetime.now(UTC) else "")
