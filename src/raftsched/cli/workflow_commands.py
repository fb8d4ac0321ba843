"""`raftsched workflow`: registers jobs that depend on each other, and shows how far they are."""

from collections import Counter
from pathlib import Path

import click

from raftsched.cli.connection import Connection, connects
from raftsched.cli.failures import EXIT_CODES_HELP, USAGE, Failure, report
from raftsched.cli.input_warnings import warn_about_weekdays
from raftsched.cli.output import print_json, print_table
from raftsched.cli.text_files import read_file
from raftsched.cli.values import GIVEN, WholeNumber
from raftsched.cli.workflow_file import TooManyNodes, parse_workflow
from raftsched.client import Job

# A request holds 16 MiB; indentation and escapes make its JSON larger.
_MAX_FILE_MIB = 128


@click.group("workflow", epilog=EXIT_CODES_HELP)
def workflow() -> None:
    """Register and inspect jobs that depend on each other."""


@workflow.command("create", epilog=EXIT_CODES_HELP)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False, allow_dash=True))
@click.option(
    "--request-id", type=GIVEN, metavar="KEY", help="Idempotency key: repeated commands register one workflow."
)
@connects
def create(connection: Connection, file: Path, request_id: str | None) -> None:
    """Register the workflow that a JSON file describes.

    The command registers all jobs of FILE or none; - reads standard input. Each node has a name and a job, and may have
    depends_on and a rule. A job has the fields of the SDK's JobSpec. Write durations as "5m", calendars as
    ["NAME:RULE"], and retry and retention as objects. Times without an offset are read in the job's time_zone.

    Nodes without depends_on are the roots. Each root runs now, at its run_at or after its delay, unless all roots have
    the same cron or every.

    \b
    Example of a file:
      {"nodes": [
        {"name": "extract", "job": {"handler": "etl.extract", "cron": "0 2 * * *", "time_zone": "Europe/Berlin"}},
        {"name": "load", "depends_on": ["extract"], "job": {"handler": "etl.load", "run_timeout": "30m"}},
        {"name": "mail", "depends_on": ["load"], "rule": "all_done", "job": {"handler": "mail.send"}}
      ]}
    """
    try:
        nodes = parse_workflow(read_file(file, _MAX_FILE_MIB))
    except TooManyNodes as error:
        report(Failure(str(error), exit_code=USAGE, reason="INVALID_FIELD", field="nodes"), as_json=connection.as_json)
    except ValueError as error:
        raise click.BadParameter(f"{file}: {error}", param_hint="'FILE'") from None
    warn_about_weekdays(
        {text for node in nodes for text in (node.job.cron or "", *node.job.more_crons, *node.job.exclude)}
    )
    with connection.client() as client:
        created = client.create_workflow(nodes, request_id=request_id)
    if connection.as_json:
        print_json(created)
        return
    verb = "was registered before as" if created.existed else "registered as"
    click.echo(f"{verb} workflow {created.id}, {len(created.job_ids)} jobs")


@workflow.command("get", epilog=EXIT_CODES_HELP)
@click.argument("workflow_id", type=WholeNumber(1))
@connects
def get(connection: Connection, workflow_id: int) -> None:
    """Show a workflow's nodes, their states and dependencies.

    \b
    Examples:
      raftsched workflow get 17
      raftsched workflow get 17 --json
    """
    with connection.client() as client:
        nodes = list(client.workflow(workflow_id, page_size=1_000, linearizable=True))
    if connection.as_json:
        print_json({"id": workflow_id, "nodes": nodes})
        return
    print_table(
        ("node", "state", "job", "handler", "depends on", "rule", "next run", "last execution"),
        (
            (node.name, *_job(node.job), node.depends_on, node.rule if node.depends_on else "", *_times(node.job))
            for node in nodes
        ),
        empty="",
    )
    counts = Counter(str(node.job.state.value) if node.job else "removed" for node in nodes)
    click.echo(f"{len(nodes)} nodes: " + ", ".join(f"{count} {state}" for state, count in sorted(counts.items())))


def _job(job: Job | None) -> tuple[object, object, object]:
    return (job.state, job.id, job.handler) if job is not None else ("removed", None, "")


def _times(job: Job | None) -> tuple[object, object]:
    return (job.next_run_time, job.last_execution_id) if job is not None else (None, None)
