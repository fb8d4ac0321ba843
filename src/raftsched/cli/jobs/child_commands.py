"""The commands `tree` and `signal` of the groups `job` and `execution`."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Any

import click

from raftsched.cli.connection import Connection, connects
from raftsched.cli.option_groups import option_group
from raftsched.cli.parsing.names import JOB, chosen_job, job_argument, namespace_option
from raftsched.cli.parsing.values import NON_EMPTY, WholeNumber
from raftsched.cli.printing.children import counts_text
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import print_facts, print_json, print_table, shortened
from raftsched.cli.printing.responses import print_response
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.client import Child, SyncClient
from raftsched.model.error_patterns import cause_line


@dataclass(frozen=True, slots=True)
class _Descendant:
    """A row of a tree. A direct child has the depth 1."""

    depth: int
    child: Child


_tree_options = option_group(
    click.option("--failed", is_flag=True, help="Show only failed children, and their failed children."),
    click.option("--depth", type=WholeNumber(1), help="Number of generations to show.  [default: all]"),
    click.option("--limit", type=WholeNumber(1), default=100, show_default=True, help="Maximum number of rows."),
)


@click.command("tree", epilog=EXIT_CODES_HELP)
@job_argument
@_tree_options
@connects_and_watches
def job_tree(
    connection: Connection, job_id: int | str | None, name: str | None, namespace: str, **options: Any
) -> None:
    """Show the jobs that a job has spawned.

    The command lists the children of the job's newest execution in the order of spawning, each followed by its own
    descendants.

    \b
    Examples:
      raftsched job tree 42
      raftsched job tree nightly --failed
    """
    with connection.client(namespace) as client:
        found = client.get(chosen_job(job_id, name), linearizable=True)
        _print_tree(connection, client, found.last_execution_id if found.children else None, **options)


@click.command("tree", epilog=EXIT_CODES_HELP)
@click.argument("execution_id", type=WholeNumber(1))
@_tree_options
@connects_and_watches
def execution_tree(connection: Connection, execution_id: int, **options: Any) -> None:
    """Show the jobs that an execution has spawned.

    \b
    Examples:
      raftsched execution tree 1201 --depth 1
    """
    with connection.client() as client:
        _print_tree(connection, client, execution_id, **options)


def _print_tree(
    connection: Connection, client: SyncClient, root: int | None, *, limit: int, depth: int | None, failed: bool
) -> None:
    def below(execution_id: int, generation: int) -> Iterator[_Descendant]:
        for child in client.children(execution_id, failed_only=failed, linearizable=True):
            yield _Descendant(generation, child)
            if child.children and child.execution_id and generation != depth:
                yield from below(child.execution_id, generation + 1)

    counts = client.get_execution(root, linearizable=True).children if root else None
    found = list(islice(below(root, 1), limit + 1)) if root else []
    if connection.as_json:
        print_json({"children": counts, "descendants": found[:limit], "more": len(found) > limit})
        return
    print_facts([("children", counts and counts_text(counts))])
    print_table(
        ("handler", "job", "state", "spawn key", "children", "error"),
        map(_row, found[:limit]),
        empty="no failed children" if failed else "no children",
    )
    if len(found) > limit:
        click.echo("there are more; raise --limit, or narrow the tree with --failed or --depth", err=True)


def _row(descendant: _Descendant) -> tuple[Any, ...]:
    child = descendant.child
    return (
        "  " * (descendant.depth - 1) + child.handler,
        child.job_id,
        child.state,
        child.key or None,
        child.children and counts_text(child.children),
        shortened("handled: " * child.handled + cause_line(child.error)) or None,
    )


def _json_value(_context: click.Context, _parameter: click.Parameter, text: str | None) -> Any:
    try:
        return None if text is None else json.loads(text)
    except (ValueError, RecursionError):
        raise click.BadParameter("""is not JSON; write a string in double quotes, as in '"yes"'""") from None


@click.command("signal", epilog=EXIT_CODES_HELP)
@click.argument("job_id", metavar="JOB", type=JOB)
@click.argument("signal", type=NON_EMPTY)
@click.argument("value", required=False, callback=_json_value)
@namespace_option
@connects
def signal_job(connection: Connection, job_id: int | str, signal: str, value: Any, namespace: str) -> None:
    """Send a signal to a job that runs once.

    The handler's wait for SIGNAL returns VALUE, which is JSON. The signal is kept, so the job need not be waiting yet.
    Repeating the command is harmless, but another value for the same signal is refused. For a recurring job, use
    `raftsched execution signal`.

    \b
    Examples:
      raftsched job signal 42 approved
      raftsched job signal order-17 paid '{"amount": 120}'
    """
    with connection.client(namespace) as client:
        _print_signal(connection, f"job {job_id}", signal, is_new=client.signal(job_id, signal, value))


@click.command("signal", epilog=EXIT_CODES_HELP)
@click.argument("execution_id", type=WholeNumber(1))
@click.argument("signal", type=NON_EMPTY)
@click.argument("value", required=False, callback=_json_value)
@connects
def signal_execution(connection: Connection, execution_id: int, signal: str, value: Any) -> None:
    """Send a signal to an execution.

    The command works like `raftsched job signal`, and also for one run of a recurring job.

    \b
    Examples:
      raftsched execution signal 1201 approved true
    """
    with connection.client() as client:
        is_new = client.signal_execution(execution_id, signal, value)
    _print_signal(connection, f"execution {execution_id}", signal, is_new=is_new)


def _print_signal(connection: Connection, receiver: str, signal: str, *, is_new: bool) -> None:
    line = f"sent the signal {signal!r} to {receiver}" if is_new else f"{receiver} already has the signal {signal!r}"
    print_response(connection, {"signal": signal, "existed": not is_new}, line)
