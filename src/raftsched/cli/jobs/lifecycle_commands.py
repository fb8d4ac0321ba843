"""`raftsched job pause`, `resume`, `delete`, `reschedule` and `trigger`: the commands that act on an existing job."""

import math
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path
from zoneinfo import ZoneInfo

import click

from raftsched.cli.apply.payload_checks import check_payload
from raftsched.cli.bulk.options import connects_in_bulk
from raftsched.cli.connection import Connection, connects
from raftsched.cli.executions.replay_previews import confirm_new_run
from raftsched.cli.jobs.several_jobs import change_each
from raftsched.cli.jobs.spec import read_payload
from raftsched.cli.jobs.waiting import check_follow, finish_command, follow_option, wait_option
from raftsched.cli.parsing.input_warnings import print_warnings, warn
from raftsched.cli.parsing.names import chosen_job, job_argument, jobs_argument, shown_job
from raftsched.cli.parsing.values import NON_EMPTY, ZONE
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import local_time
from raftsched.cli.printing.responses import print_response
from raftsched.cli.schedules.options import parse_time_option
from raftsched.client import BulkKind, ExecutionState, Job, RaftschedError, SyncClient, Triggered
from raftsched.model.sleeps import is_pause

# `job trigger` checks this many of the job's newest executions for unfinished ones.
_SCAN_LIMIT = 100
_ENDED = (ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED)


@click.command("pause", epilog=EXIT_CODES_HELP)
@jobs_argument
@click.option("--note", default="", help="Reason for the pause, shown by `job get`.")
@connects_in_bulk(BulkKind.PAUSE_JOBS, "job_id", "name")
def pause(
    connection: Connection,
    job_id: tuple[int | str, ...],
    name: str | None,
    namespace: str,
    request_id: str | None,
    note: str,
) -> None:
    """Stop a job from firing until it is resumed.

    Executions in progress continue. Repeating the command is harmless; a new --note replaces the old note.

    With a filter, the command counts the matches, asks for confirmation, and starts a bulk action; see `raftsched
    bulk`.

    \b
    Examples:
      raftsched job pause 42 --note "the mail server is down"
      raftsched job pause nightly
      raftsched job pause --label team=billing
    """
    change_each(
        connection,
        lambda client, job: client.pause(job, note, request_id=request_id),
        lambda job: _line(job, "is paused"),
        job_id=job_id,
        name=name,
        namespace=namespace,
    )


@click.command("resume", epilog=EXIT_CODES_HELP)
@jobs_argument
@connects_in_bulk(BulkKind.RESUME_JOBS, "job_id", "name")
def resume(
    connection: Connection, job_id: tuple[int | str, ...], name: str | None, namespace: str, request_id: str | None
) -> None:
    """Let a paused job fire again.

    The job's catch-up policy decides which missed occurrences run; by default, a recurring named schedule runs none. A
    job that is not paused stays unchanged. A job that will never run again cannot be resumed.

    With a filter, the command counts the matches, asks for confirmation, and starts a bulk action; see `raftsched
    bulk`.

    \b
    Examples:
      raftsched job resume 42
      raftsched job resume nightly
      raftsched job resume --label team=billing
    """
    change_each(
        connection,
        lambda client, job: client.resume(job, request_id=request_id),
        lambda job: _line(job, "is resumed"),
        job_id=job_id,
        name=name,
        namespace=namespace,
    )


@click.command("delete", epilog=EXIT_CODES_HELP)
@jobs_argument
@connects_in_bulk(BulkKind.DELETE_JOBS, "job_id", "name")
def delete(
    connection: Connection, job_id: tuple[int | str, ...], name: str | None, namespace: str, request_id: str | None
) -> None:
    """Delete a job with its history, dead letters and descendants.

    The command is refused while an execution of the job is leased or running. Pause a busy recurring job first.

    With a filter, the command counts the matches, asks for confirmation, and starts a bulk action; see `raftsched
    bulk`.

    \b
    Examples:
      raftsched job delete 42
      raftsched job delete nightly
      raftsched job delete --state cancelled --dry-run
    """

    def remove(client: SyncClient, job: int | str) -> dict[str, object]:
        shown = shown_job(client, job, request_id)
        client.delete(job, request_id=request_id)
        return {"name" if isinstance(shown, str) else "id": shown, "deleted": True}

    change_each(
        connection,
        remove,
        lambda job: f"job {job.get('id') or job['name']} is deleted",
        job_id=job_id,
        name=name,
        namespace=namespace,
        ends_jobs=True,
    )


@click.command("reschedule", epilog=EXIT_CODES_HELP)
@job_argument
@click.option("--run-at", required=True, metavar="TIME", help="New time: ISO 8601, 'in 5m' or 'now'.")
@click.option("--tz", type=ZONE, metavar="ZONE", help="Time zone of a time without an offset.")
@connects
def reschedule(
    connection: Connection, job_id: int | str | None, name: str | None, namespace: str, run_at: str, tz: ZoneInfo | None
) -> None:
    """Move a one-off job that has not run yet to another time.

    \b
    Examples:
      raftsched job reschedule 42 --run-at "in 1h"
      raftsched job reschedule launch --run-at 2027-01-01T09:00 --tz Europe/Berlin
    """
    time = parse_time_option(run_at, tz, "--run-at")
    with connection.client(namespace) as client:
        rescheduled = client.reschedule(chosen_job(job_id, name), time)
    print_response(connection, rescheduled, _line(rescheduled, "is rescheduled"))


@click.command("trigger", epilog=EXIT_CODES_HELP)
@job_argument
@click.option("--payload", metavar="TEXT", help="Payload for this run, instead of the job's payload.")
@click.option(
    "--payload-file",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    help="File with the payload; - reads standard input.",
)
@click.option("--content-type", default="", metavar="TYPE", help="Media type of that payload.  [default: the job's]")
@click.option("--ignore-overlap", is_flag=True, help="Run even if the job has unfinished executions.")
@click.option(
    "--refuse-overlap", is_flag=True, help="Fail instead of recording a skip if the overlap policy forbids the run."
)
@click.option(
    "--request-id", type=NON_EMPTY, metavar="KEY", help="Idempotency key: repeated commands run the job once."
)
@wait_option
@follow_option
@connects
def trigger(
    connection: Connection,
    job_id: int | str | None,
    name: str | None,
    namespace: str,
    payload: str | None,
    payload_file: Path | None,
    content_type: str,
    ignore_overlap: bool,
    refuse_overlap: bool,
    request_id: str | None,
    wait: bool,
    follow: bool,
) -> None:
    """Run a job now, in addition to its schedule.

    A paused job can be triggered too. The job's overlap policy applies unless you give --ignore-overlap. The command
    warns if an earlier execution is still unfinished. To run a pending retry now, use `job retry` instead.

    A new run of a flow repeats all its steps. To recover a failed flow, use `dead-letter replay`. If the newest
    execution is such a flow, the command lists those steps, and on a terminal asks first.

    \b
    Examples:
      raftsched job trigger 42 --wait
      raftsched job trigger nightly --follow
      raftsched job trigger nightly --payload '{"day": "2026-01-31"}' --refuse-overlap
    """
    check_follow(connection, follow)
    given = read_payload(payload, payload_file) if payload is not None or payload_file is not None else None
    with connection.client(namespace) as client:
        job = shown_job(client, chosen_job(job_id, name), request_id)
        if given is not None:
            _check_payload(client, job, given)
        confirm_new_run(connection, client, lambda: [*islice(client.executions(job, page_size=1), 1)])
        started = client.trigger(
            chosen_job(job_id, name),
            payload=given,
            content_type=content_type,
            ignore_overlap=ignore_overlap,
            refuse_overlap=refuse_overlap,
            request_id=request_id,
        )
        if not started.skipped:
            _warn_of_unfinished(connection, client, job, started)
    if not connection.as_json:
        click.echo(f"job {job} {_describe_trigger(started)}")
    finish_command(
        connection,
        started,
        lambda waiter: waiter.trigger(job, started),
        wait=wait,
        prints_output=follow,
        namespace=namespace,
    )


def _check_payload(client: SyncClient, job: int | str, payload: bytes) -> None:
    try:
        handler = client.get(job).handler
    except RaftschedError as error:
        # The trigger may still succeed, as the repeat of a request whose job is gone.
        warn(f"the payload was not checked, because the job could not be read: {error}")
    else:
        check_payload(handler, payload)


def _warn_of_unfinished(connection: Connection, client: SyncClient, job: int | str, started: Triggered) -> None:
    """Warns if an earlier execution of the job is unfinished, since the triggered one may then repeat its work.

    An execution that waits for a retry is mentioned in preference to others.
    """
    try:
        newest = list(islice(client.executions(job, page_size=_SCAN_LIMIT), _SCAN_LIMIT))
    except RaftschedError as error:
        # The trigger has succeeded, so the command must not fail.
        warn(f"the job's other executions could not be read: {error}")
        return
    others = [one for one in newest if one.state not in _ENDED and one.id < (started.execution_id or math.inf)]
    retrying = (one for one in others if one.retry_time and (not one.waiting or is_pause([one.waiting.signal])))
    if not started.skipped and (waiting := next(retrying, None)):
        warn(
            f"execution {waiting.id} of this job still waits for its retry, so the work may be done twice. To run it"
            f" once, use `raftsched job retry` in place of a trigger, or `raftsched execution cancel {waiting.id}` now"
        )
    elif others and started.execution_id:
        warn(f"execution {others[0].id} of this job has not finished, so the work may be done twice")
    if not connection.as_json:
        # The warnings are printed now, because the following --wait may take long or fail.
        print_warnings()


def _describe_trigger(started: Triggered) -> str:
    if started.execution_id is not None:
        return f"runs as execution {started.execution_id}"
    if started.skipped:
        return "does not run: its overlap policy forbids it now (recorded as skipped)"
    return "waits in its overlap queue until the earlier runs have ended"


def _line(job: Job, change: str) -> str:
    next_time = job.next_run_time
    # After a pause, the next run time may be in the past. It is not shown then, because the job's catch-up policy may
    # skip that run.
    coming = f", next run {local_time(next_time)}" if next_time and next_time > datetime.now(UTC) else ""
    return f"job {job.id} {change}{coming}"
