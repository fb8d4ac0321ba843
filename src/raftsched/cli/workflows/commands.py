"""The `raftsched workflow` commands that create or change a workflow.

A workflow is a set of jobs, called steps, that depend on each other and are managed as a unit.
"""

from pathlib import Path

import click

from raftsched.cli.apply.report import print_result
from raftsched.cli.connection import Connection, connects, request_id_option
from raftsched.cli.executions.replay_previews import confirm_new_run
from raftsched.cli.jobs.waiting import finish_command, wait_option
from raftsched.cli.parsing.input_warnings import warn_about_months
from raftsched.cli.parsing.names import namespace_option, workflow_argument
from raftsched.cli.parsing.text_files import read_file
from raftsched.cli.parsing.values import NON_EMPTY
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP, USAGE, Failure, print_and_exit
from raftsched.cli.printing.output import local_time
from raftsched.cli.printing.responses import print_response
from raftsched.cli.workflows.file import BadField, parse_workflow
from raftsched.cli.workflows.views import get, history, list_workflows
from raftsched.client import Ensured, Workflow, WorkflowInfo, WorkflowSpec

# A request may be 16 MiB. The file may be larger, because of JSON's indentation and escapes.
_MAX_FILE_MIB = 80


@click.group("workflow", commands=[list_workflows, get, history], epilog=EXIT_CODES_HELP)
def workflow() -> None:
    """Manage jobs that depend on each other.

    WORKFLOW is an id or a name.
    """


@workflow.command("create", epilog=EXIT_CODES_HELP)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False, allow_dash=True))
@click.option(
    "--request-id", type=NON_EMPTY, metavar="KEY", help="Idempotency key: repeated commands register one workflow."
)
@click.option(
    "--name", type=NON_EMPTY, help="Name the workflow, and update or replace an existing workflow of that name."
)
@namespace_option
@wait_option
@connects
def create(
    connection: Connection, file: Path, name: str | None, namespace: str, request_id: str | None, wait: bool
) -> None:
    """Register the workflow that a JSON file describes.

    The command registers all jobs of FILE or none; - reads standard input. Each step has a name and a job, and may have
    depends_on and a rule. A job has the fields of the SDK's JobSpec. Write durations as "5m", calendars as
    ["NAME:RULE"], and retry and retention as objects. Times without an offset are read in the job's time_zone.

    Steps without depends_on are the roots. If all roots have the same cron or every, the workflow recurs on that
    schedule. Otherwise each root runs once: at its run_at, after its delay, or now.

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
    except BadField as error:
        failure = Failure(f"{file}: {error}", exit_code=USAGE, reason="INVALID_FIELD", field=error.field)
        print_and_exit(failure, as_json=connection.as_json)
    except ValueError as error:
        raise click.BadParameter(f"{file}: {error}", param_hint="'FILE'") from None
    warn_about_months(
        {text for node in nodes for text in (node.job.cron or "", *node.job.more_crons, *node.job.exclude)}
    )
    with connection.client(namespace) as client:
        created = (
            client.ensure_workflow(WorkflowSpec(name, nodes), request_id=request_id)
            if name
            else client.create_workflow(nodes, request_id=request_id)
        )
    if not connection.as_json:
        _print_created(created)
    finish_command(
        connection, created, lambda waiter: waiter.workflow(created.id or name or ""), wait=wait, namespace=namespace
    )


def _print_created(created: Ensured | Workflow) -> None:
    if isinstance(created, Ensured):
        print_result(created, dry_run=False)
    else:
        verb = "was registered before as" if created.existed else "registered as"
        click.echo(f"{verb} workflow {created.id}, {len(created.job_ids)} jobs")


@workflow.command("pause", epilog=EXIT_CODES_HELP)
@workflow_argument
@click.option("--note", default="", help="Reason for the pause.")
@request_id_option
@connects
def pause(connection: Connection, workflow_id: int | str, namespace: str, note: str, request_id: str | None) -> None:
    """Pause every step of a workflow.

    Executions in progress continue, but no further step starts.

    \b
    Examples:
      raftsched workflow pause etl
    """
    with connection.client(namespace) as client:
        _show(connection, client.pause_workflow(workflow_id, note=note, request_id=request_id))


@workflow.command("resume", epilog=EXIT_CODES_HELP)
@workflow_argument
@request_id_option
@connects
def resume(connection: Connection, workflow_id: int | str, namespace: str, request_id: str | None) -> None:
    """Resume every paused step of a workflow.

    \b
    Examples:
      raftsched workflow resume etl
    """
    with connection.client(namespace) as client:
        _show(connection, client.resume_workflow(workflow_id, request_id=request_id))


@workflow.command("cancel", epilog=EXIT_CODES_HELP)
@workflow_argument
@request_id_option
@connects
def cancel(connection: Connection, workflow_id: int | str, namespace: str, request_id: str | None) -> None:
    """Cancel a workflow and its unfinished executions.

    Running handlers are asked to stop. The history is kept.

    \b
    Examples:
      raftsched workflow cancel etl
    """
    with connection.client(namespace) as client:
        _show(connection, client.cancel_workflow(workflow_id, request_id=request_id))


@workflow.command("delete", epilog=EXIT_CODES_HELP)
@workflow_argument
@request_id_option
@connects
def delete(connection: Connection, workflow_id: int | str, namespace: str, request_id: str | None) -> None:
    """Cancel a workflow, and delete its jobs and history.

    \b
    Examples:
      raftsched workflow delete etl
    """
    with connection.client(namespace) as client:
        client.delete_workflow(workflow_id, request_id=request_id)
    print_response(connection, {"workflow": workflow_id, "deleted": True}, f"workflow {workflow_id} is deleted")


@workflow.command("trigger", epilog=EXIT_CODES_HELP)
@workflow_argument
@click.option("--ignore-overlap", is_flag=True, help="Start even if a root step has not finished its last run.")
@request_id_option
@wait_option
@connects
def trigger(
    connection: Connection,
    workflow_id: int | str,
    namespace: str,
    ignore_overlap: bool,
    request_id: str | None,
    wait: bool,
) -> None:
    """Start a run of a workflow now.

    A recurring workflow runs in addition to its schedule. A one-off workflow runs now instead of later.

    \b
    Examples:
      raftsched workflow trigger etl --wait
    """
    with connection.client(namespace) as client:
        confirm_new_run(
            connection,
            client,
            lambda: [one.execution for one in client.workflow_run(workflow_id).nodes if one.execution],
        )
        time = client.trigger_workflow(workflow_id, ignore_overlap=ignore_overlap, request_id=request_id)
    if not connection.as_json:
        click.echo(f"workflow {workflow_id} runs for {local_time(time)}")
    response = {"workflow": workflow_id, "scheduled_for": time}
    finish_command(
        connection, response, lambda waiter: waiter.workflow(workflow_id, time), wait=wait, namespace=namespace
    )


def _show(connection: Connection, info: WorkflowInfo) -> None:
    print_response(connection, info, f"workflow {info.id} is {info.state}")
