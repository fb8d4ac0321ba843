"""`raftsched failures`: ranks failed executions by task and cause, and prints the command that replays a group."""

import shlex

import click

from raftsched.cli.connection import Connection
from raftsched.cli.parsing.names import JOB
from raftsched.cli.parsing.values import WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import print_facts, print_json, print_table
from raftsched.cli.printing.step_names import step_of
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.cli.search.filter_options import as_options, dead_letter_filter_options
from raftsched.cli.search.searching import ProgressLine
from raftsched.client import Execution, ExecutionState, FailureGroup, Failures
from raftsched.client.messages.filters import DeadLetterFilter
from raftsched.common.escapes import escape_controls
from raftsched.model.failure_groups import LINE_MAX_LENGTH, main_line
from raftsched.model.handler_sets import SHELL_HANDLER

_FAILED = (ExecutionState.FAILED, ExecutionState.DEAD_LETTER)


@click.command("failures", epilog=EXIT_CODES_HELP)
@click.argument("failed_job", metavar="[JOB]", type=JOB, required=False)
@dead_letter_filter_options
@click.option("--limit", type=WholeNumber(1), default=20, show_default=True, help="Maximum number of groups.")
@click.option(
    "--count-up-to",
    type=WholeNumber(1),
    default=100_000,
    show_default=True,
    help="With a filter that needs a search, stop counting after about this many failures.",
)
@connects_and_watches
def failures(
    connection: Connection, failed_job: int | str | None, where: DeadLetterFilter, limit: int, count_up_to: int
) -> None:
    """Show failures by task and cause, the most frequent first.

    The command counts dead letters and executions that wait for a retry. With the id or name of a JOB, it shows that
    job's latest failure in full, and counts the failures with the same task and cause.

    \b
    Examples:
      raftsched failures --since 12h
      raftsched failures nightly-report
    """
    if failed_job and "job" in where:
        raise click.UsageError("give either JOB or --job")
    # The filter is copied before it is changed, because --watch passes the same dictionary to every refresh.
    where = where.copy()
    latest, found = None, Failures(groups=(), complete=True)
    with ProgressLine(connection) as line, connection.client() as client:
        if failed_job:
            of_job: DeadLetterFilter = {**where, "job": failed_job}
            latest = next(client.find_executions(state=_FAILED, page_size=1, linearizable=True, **of_job), None)
        if latest is not None:
            # A `failure_group` that earlier releases stored may span all tasks, so the job's groups are asked.
            own = client.failures(state=_FAILED, count_up_to=1, linearizable=True, **of_job).groups
            where["failure_group"] = next((one.id for one in own if one.example.id == latest.id), latest.failure_group)
            if latest.namespace != client.namespace:
                where.setdefault("namespace", latest.namespace)
        if latest is not None or not failed_job:
            found = client.failures(
                limit=limit, count_up_to=count_up_to, linearizable=True, on_progress=line.show, **where
            )
    if connection.as_json:
        more = found.group_count > limit
        print_json({"latest": latest, "groups": found.groups, "more": more, "complete": found.complete})
        return
    if latest is not None:
        _print_failure(latest)
    elif failed_job:
        click.echo(escape_controls(f"no failed execution of job {failed_job} was found"))
        click.echo(f"if it did not run at all, see: {_command(connection, 'why', str(failed_job), *_namespace(where))}")
        return
    _print_groups(found, title="similar failures" if latest else "")
    if group := next((group for group in found.groups if group.dead_letters), None):
        options = as_options({**where, "failure_group": group.id})
        click.echo(f"\nto run the dead letters of {'this' if found.group_count == 1 else 'a'} group again:")
        click.echo(f"  {_command(connection, 'dead-letter', 'replay', *options)}")


def _namespace(where: DeadLetterFilter) -> list[str]:
    return ["--namespace", where["namespace"]] if "namespace" in where else []


def _print_failure(one: Execution) -> None:
    print_facts(
        [
            ("job", f"{one.job_name} ({one.job_id})" if one.job_name else one.job_id),
            ("step", step_of(one)),
            ("execution", one.id),
            ("state", one.state),
            ("scheduled for", one.scheduled_for),
            ("failed", one.change_time),
            ("attempts", one.attempt),
            ("worker", one.worker),
            ("runs again", one.retry_time),
            ("replayed as", one.replayed_as),
            ("discarded", "yes" if one.discarded else None),
            ("error", one.error),
        ]
    )
    click.echo()


def _print_groups(found: Failures, title: str) -> None:
    has_steps = any(group.steps for group in found.groups)
    print_table(
        ("group", "dead", "retrying", "first", "last", "task", *["steps"] * has_steps, "workers", "error"),
        (
            (
                group.id,
                group.dead_letters,
                group.count - group.dead_letters,
                group.first_time,
                group.last_time,
                group.task or group.handlers,
                *[tuple(map(step_of, group.steps))] * has_steps,
                _workers(group),
                _cause(group),
            )
            for group in found.groups
        ),
        empty="no matching failure waits for a retry or a replay",
        title=title,
    )
    if found.group_count > len(found.groups):
        click.echo(f"there are {found.group_count:,} groups: see --limit")
    if not found.complete:
        click.echo("not all failures were counted: see --count-up-to, or ask again when fewer arrive")


def _workers(group: FailureGroup) -> str:
    named = [f"{one.name} ({one.count:,})" if group.worker_count > 1 else one.name for one in group.workers[:2]]
    others = group.worker_count - len(named)
    return ", ".join(named) + (f" and {others:,} more" if others else "")


def _cause(group: FailureGroup) -> str:
    """Returns the group's error pattern. For a single failure, returns the real error, whose numbers are not masked."""
    if group.count == 1 and group.example.error and not group.message:
        return main_line(group.example.error)[:LINE_MAX_LENGTH]
    # The class of a command's error is the worker's own, and says nothing.
    error_class = "" if group.handlers == (SHELL_HANDLER,) else group.error_class
    return ": ".join(filter(None, (error_class, group.message if group.count == 1 else group.pattern)))


def _command(connection: Connection, *words: str) -> str:
    """Builds a `raftsched` command line that the user can paste, repeating any --node and TLS options of this one."""
    context = click.get_current_context()
    root, typed = context.find_root(), click.core.ParameterSource.COMMANDLINE
    options = []
    if typed in (context.get_parameter_source("nodes"), root.get_parameter_source("nodes")):
        options += [f"--node={node}" for node in connection.nodes]
    for part in ("certificate", "key", "authority"):
        if root.get_parameter_source(f"tls_{part}") is typed:
            options.append(f"--tls-{part}={root.params[f'tls_{part}']}")
    return escape_controls(shlex.join(["raftsched", *options, *words]))
