"""`raftsched apply`: sends the resources that files declare to the cluster, and prints what changed.

A resource is a named job, workflow, calendar or limit. It belongs to the application that the files name under their
top-level key `application`. The files are validated here. The cluster compares them with its state and makes the
changes (`api/apply/`).
"""

import json
from pathlib import Path

import click

from raftsched.cli.apply.file_schema import json_schema
from raftsched.cli.apply.hosts import host_problems
from raftsched.cli.apply.interpreted_times import interpret_times
from raftsched.cli.apply.manifest import Manifest
from raftsched.cli.apply.report import print_results
from raftsched.cli.connection import Connection, connects
from raftsched.cli.parsing.input_warnings import warn, warn_about_months
from raftsched.cli.parsing.scope import OneValue
from raftsched.cli.parsing.values import NON_EMPTY
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP, USAGE, Failure, exit_on_failure, failure_of
from raftsched.cli.printing.output import print_json
from raftsched.client import JobSpec, RaftschedError, WorkflowSpec
from raftsched.client.calls.ensure_calls import SLICE


def _print_schema(context: click.Context, _option: click.Parameter, is_wanted: bool) -> None:
    if is_wanted and not context.resilient_parsing:
        click.echo(json.dumps(json_schema(), indent=2))
        context.exit()


@click.command("apply", epilog=EXIT_CODES_HELP)
@click.argument(
    "files",
    metavar="FILE...",
    nargs=-1,
    required=True,
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
)
@click.option("--dry-run", is_flag=True, help="Show the differences and how times were read, and change nothing.")
@click.option("--prune", is_flag=True, help="Remove the application's resources that are not in these files.")
@click.option("--take-over", is_flag=True, help="Take ownership of resources that belong to another application.")
@click.option(
    "--namespace", cls=OneValue, type=NON_EMPTY, help="Namespace to work in, instead of the one that the files name."
)
@click.option("--request-id", type=NON_EMPTY, metavar="KEY", help="Idempotency key: each change is made once.")
@click.option(
    "--no-payload-check", is_flag=True, help="Accept any payload for shell.run, if that is your own handler's name."
)
@click.option(
    "--schema",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_schema,
    help="Print the JSON Schema of the files, and exit.",
)
@connects
def apply(
    connection: Connection,
    files: tuple[Path, ...],
    dry_run: bool,
    prune: bool,
    take_over: bool,
    namespace: str | None,
    request_id: str | None,
    no_payload_check: bool,
) -> None:
    """Create or update the jobs of TOML, YAML or JSON files.

    The files declare jobs, workflows, calendars and limits by name. Files named *.toml are TOML, and *.json are JSON.
    Any other file is YAML, as is standard input (-). Everything is validated before anything changes. Settings that a
    file omits are reset to their defaults. Paused jobs stay paused, and finished one-off jobs do not run again. With
    --prune, pass all files of the application, because whatever they do not declare is removed. A job with `hosts`
    becomes one job for each host; see `raftsched hosts`.

    \b
    Example of shop.toml:
      application = "shop"
      [jobs.nightly-report]
      handler = "reports.nightly"
      cron = "0 2 * * *"

    \b
    Examples:
      raftsched apply shop.toml --dry-run
      raftsched apply schedules/*.yaml --prune
    """
    with exit_on_failure(as_json=connection.as_json):
        manifest = Manifest(files, checks_shell_payloads=not no_payload_check)
        application, resources = manifest.top_level("application"), manifest.resources
        if (prune or take_over) and not application:
            message = f"{files[0]}: --prune and --take-over need the key `application` at the top of a file"
            raise Failure(message, exit_code=USAGE, reason="INVALID_FIELD", field="application")
    jobs = [one for one in resources if isinstance(one, JobSpec)]
    jobs += [node.job for one in resources if isinstance(one, WorkflowSpec) for node in one.nodes]
    warn_about_months({text for job in jobs for text in (job.cron or "", *job.more_crons, *job.exclude)})
    if len(resources) > SLICE and not connection.as_json:
        click.echo(f"checking {len(resources):,} resources", err=True)
    with connection.client(namespace or manifest.top_level("namespace")) as client:
        try:
            results = client.apply(
                resources,
                application=application,
                dry_run=dry_run,
                prune=prune,
                take_over=take_over,
                progress=None if connection.as_json else _show_progress,
                request_id=request_id,
            )
        except RaftschedError as error:
            raise manifest.locate_failure(failure_of(error, connection.addresses)) from error
        for problem in host_problems(client, jobs):
            warn(problem)
    read = interpret_times(resources) if dry_run else {}
    if connection.as_json:
        shown = {"read": [{"kind": kind, "name": name, "values": read[kind, name]} for kind, name in read]}
        print_json({"application": application, "dry_run": dry_run, "results": results, **(shown if dry_run else {})})
    else:
        print_results(results, dry_run=dry_run, read=read)


def _show_progress(done: int, total: int) -> None:
    click.echo(f"made {done:,} of {total:,} changes", err=True)
