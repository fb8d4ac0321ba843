"""The `raftsched job` group, with `create`, `get`, `cancel` and `history`. `main.py` adds the other subcommands."""

from itertools import islice
from pathlib import Path
from typing import Any

import click

from raftsched.cli.apply.payload_checks import check_payload
from raftsched.cli.bulk.options import connects_in_bulk
from raftsched.cli.connection import Connection, connects
from raftsched.cli.executions.commands import newest_skipped, print_executions
from raftsched.cli.help_sections import JobCommand
from raftsched.cli.jobs.settings import setting_facts, setting_options
from raftsched.cli.jobs.several_jobs import change_each
from raftsched.cli.jobs.spec import checked_first, job_spec, read_payload
from raftsched.cli.jobs.waiting import check_follow, finish_command, follow_option, wait_option
from raftsched.cli.parsing.names import JOB, chosen_job, job_argument, jobs_argument, namespace_option
from raftsched.cli.parsing.values import DURATION, NON_EMPTY, PAIR, WholeNumber, enum_choice
from raftsched.cli.printing.children import family_facts
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP, failure_of
from raftsched.cli.printing.output import local_time, print_facts, print_json, print_table
from raftsched.cli.printing.step_names import step_of
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.schedules.options import schedule_facts, schedule_options, schedule_text
from raftsched.client import BulkKind, DependencyRule, IfRunning, IfWaiting, Job, SkippedOccurrence, Unavailable


@click.group("job", epilog=EXIT_CODES_HELP)
def job() -> None:
    """Register, inspect, change and cancel jobs.

    JOB is an id or a name.
    """


@job.command("create", cls=JobCommand, epilog=EXIT_CODES_HELP)
@click.argument("handler")
@click.option(
    "--run-at",
    metavar="TIME",
    help="Run once at this time: ISO 8601, 'in 5m', 'now', or 'tomorrow 9am' with --tz. A past time means now.",
)
@schedule_options
@click.option(
    "--depends-on",
    type=JOB,
    multiple=True,
    metavar="JOB",
    help="Run after the job with this id or name has finished; repeat for several.",
)
@click.option(
    "--rule",
    type=enum_choice(DependencyRule),
    help="How the jobs in --depends-on must end for this job to run.  [default: all_success]",
)
@click.option("--payload", metavar="TEXT", help="Input for the handler, such as JSON. It is passed on unchanged.")
@click.option(
    "--payload-file",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    help="File with the payload; - reads standard input.",
)
@click.option("--content-type", default="", metavar="TYPE", help="Media type of the payload, such as application/json.")
@namespace_option
@click.option("--name", type=NON_EMPTY, help="Name of the job; unique among the unfinished jobs of its namespace.")
@click.option(
    "--label",
    "labels",
    type=PAIR,
    multiple=True,
    metavar="KEY=VALUE",
    help="Label for filtering lists; repeat for several.",
)
@setting_options
@click.option(
    "--key",
    type=NON_EMPTY,
    metavar="KEY",
    help="Job key, for unique and debounced jobs. A handler has at most one running and one waiting job per key.",
)
@click.option(
    "--if-waiting",
    type=enum_choice(IfWaiting),
    help="Replace the payload, time and settings of a waiting job with this --key, or keep them.  [default: replace]",
)
@click.option(
    "--if-running",
    type=enum_choice(IfRunning),
    help="If a job with this --key has begun: wait behind it, make no job, or cancel it.  [default: queue]",
)
@click.option(
    "--max-delay",
    type=DURATION,
    help="A job with --key is due at most this long after its creation, however often its time is replaced.",
)
@click.option(
    "--request-id", type=NON_EMPTY, metavar="KEY", help="Idempotency key: repeated commands register one job."
)
@wait_option
@follow_option
@checked_first(lambda options: job_spec("", b"", options))
@connects
def create(
    connection: Connection,
    handler: str,
    payload: str | None,
    payload_file: Path | None,
    request_id: str | None,
    wait: bool,
    follow: bool,
    **options: Any,
) -> None:
    """Register a job that runs HANDLER.

    The job runs once (--run-at), on a cron schedule (--cron), at an interval (--every), or after other jobs
    (--depends-on). Without these options, the job runs once, now.

    \b
    Examples:
      raftsched job create reports.nightly --cron "0 2 * * *" --tz Europe/Berlin --name nightly
      raftsched job create reports.daily --cron "0 9 * * *" --exclude "* * * * sat,sun" --calendar holidays
      raftsched job create mail.send --run-at "in 5m" --payload '{"to": "ada"}'
      raftsched job create posts.refresh --key post-7 --run-at "in 5s" --max-delay 1m
      raftsched job create shell.run --every 1h --payload '{"command": "df -h"}' --queue shell
      git rev-parse HEAD | raftsched job create builds.start --payload-file - --request-id build-42
    """
    check_follow(connection, follow)
    spec = job_spec(handler, read_payload(payload, payload_file), options)
    check_payload(handler, spec.payload)
    with connection.client() as client:
        try:
            created = client.create_spec(spec, request_id=request_id)
        except Unavailable as error:
            failure = failure_of(error, connection.addresses)
            if error.request_id:
                failure.advice = f"repeat it with --request-id {error.request_id}: it will not be done twice"
            raise failure from error
    if not connection.as_json:
        verb = "was registered before as" if created.existed else "registered as"
        if created.merged:
            verb = "was merged before into" if created.existed else "merged into"
        click.echo(f"{verb} job {created.id}", nl=False)
        click.echo(f", next run {local_time(created.next_run_time)}" if created.next_run_time else "")
    finish_command(connection, created, lambda waiter: waiter.job(created.id), wait=wait, prints_output=follow)


@job.command("get", epilog=EXIT_CODES_HELP)
@job_argument
@connects_and_watches
def get(connection: Connection, job_id: int | str | None, name: str | None, namespace: str) -> None:
    """Show one job, by its id or name.

    \b
    Examples:
      raftsched job get 42
      raftsched job get nightly --json
    """
    with connection.client(namespace) as client:
        found = client.get(chosen_job(job_id, name), linearizable=True)
    if connection.as_json:
        print_json(found)
    else:
        print_facts(job_facts(found))


@job.command("cancel", epilog=EXIT_CODES_HELP)
@jobs_argument
@connects_in_bulk(BulkKind.CANCEL_JOBS, "job_id", "name", "key")
def cancel(
    connection: Connection,
    job_id: tuple[int | str, ...],
    name: str | None,
    namespace: str,
    request_id: str | None,
    key: str | None,
    handler: str = "",
) -> None:
    """Cancel a job, so that it never runs again.

    The command is refused while an execution of the job is running, unless that execution has spawned children.
    Cancelling a parent cancels all its descendants. Repeating the command is harmless.

    With --handler and --key, the command cancels both the waiting and the running job of that job key.

    With a filter, the command counts the matches, asks for confirmation, and starts a bulk action; see `raftsched
    bulk`.

    \b
    Examples:
      raftsched job cancel 42 43
      raftsched job cancel nightly
      raftsched job cancel --label campaign=spring
      raftsched job cancel --handler posts.refresh --key post-7
    """
    if key:
        if job_id or name:
            raise click.UsageError("give either a job or --key")
        with connection.client(namespace) as client:
            ids = client.cancel_by_key(handler, key, request_id=request_id)
        if connection.as_json:
            print_json({"job_ids": ids})
        else:
            click.echo("\n".join(f"job {one} is cancelled" for one in ids) or "there is no job with this key to cancel")
        return
    change_each(
        connection,
        lambda client, one: client.cancel(one, request_id=request_id),
        lambda one: f"job {one.id} is cancelled",
        job_id=job_id,
        name=name,
        namespace=namespace,
        ends_jobs=True,
    )


@job.command("history", epilog=EXIT_CODES_HELP)
@job_argument
@click.option(
    "--limit", type=WholeNumber(1), default=20, show_default=True, help="Maximum number of rows in each table."
)
@connects_and_watches
def history(connection: Connection, job_id: int | str | None, name: str | None, namespace: str, limit: int) -> None:
    """Show a job's latest executions and skipped ticks.

    The newest come first. Skipped ticks are listed with their reason, back to the oldest execution shown. Use
    `raftsched job occurrences` to see older ones. If JOB is a name, the history includes earlier jobs of that name that
    `apply` has replaced or pruned.

    \b
    Examples:
      raftsched job history 42
      raftsched job history nightly --limit 200 --json
    """
    with connection.client(namespace) as client:
        chosen = chosen_job(job_id, name)
        found = client.get(chosen, linearizable=True)
        executions = list(islice(client.executions(chosen, linearizable=True), limit))
        skipped = newest_skipped(client, chosen, executions, limit)
    if connection.as_json:
        print_json({"job_id": found.id, "executions": executions, "skipped": skipped})
        return
    print_executions(executions, has_run=bool(found.last_execution_id))
    if skipped:
        _print_skipped(skipped)


def _print_skipped(skipped: list[SkippedOccurrence]) -> None:
    print_table(
        ("skipped from", "to", "count", "reason"),
        ((one.scheduled_for, one.last_scheduled_for, one.count, one.reason) for one in skipped),
        empty="",
        title="\nskipped occurrences",
    )


def job_facts(job: Job) -> list[tuple[str, Any]]:
    """Returns the labels and values that `job get` shows."""
    return [
        ("id", job.id),
        ("name", job.name),
        ("namespace", job.namespace),
        ("state", job.state),
        ("handler", job.handler),
        ("job key", job.key),
        ("sends", job.sends or None),
        ("schedule", schedule_text(job)),
        ("run at", job.run_at),
        *schedule_facts(job),
        ("depends on", job.depends_on),
        ("rule", job.rule if job.depends_on else None),
        ("workflow", job.workflow_id),
        ("step", step_of(job)),
        ("next run", job.next_run_time),
        *setting_facts(job),
        ("labels", job.labels),
        ("paused", job.pause_time),
        ("waits", job.wait_reason.removeprefix("waits ")),
        *family_facts(job),
        ("pause note", job.pause_note),
        ("registered", job.create_time),
        ("cancelled", job.cancel_time),
        ("last execution", job.last_execution_id),
        ("last outcome", job.last_run and job.last_run.outcome),
        ("last error", job.last_run and job.last_run.error),
        ("etag", job.etag),
        ("content type", job.content_type),
        ("payload", f"({job.omitted_payload_bytes:,} bytes)" if job.omitted_payload_bytes else job.payload),
    ]
