"""`raftsched repair`: moves a stopped node's corrupt files aside, so that it rebuilds them from the other nodes.

This module is the command-line front end of `node/repair.py`.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftsched.cli.connection import chosen_connection
from raftsched.cli.node.data_directory import locked
from raftsched.cli.parsing.values import HomePath
from raftsched.cli.printing.exit_codes import Failure, exit_on_failure
from raftsched.cli.printing.output import print_json
from raftsched.model.errors import OtherFormat
from raftsched.node import identity

if TYPE_CHECKING:
    from raftsched.node.repair import Findings, Repaired

data_option = click.option(
    "--data",
    "data_dir",
    type=HomePath(path_type=Path, file_okay=False),
    envvar="RAFTSCHED_DATA",
    required=True,
    help="The node's data directory.",
)


@click.command("repair")
@data_option
@click.option("--all", "everything", is_flag=True, help="Move the log aside too, even if it is intact.")
@click.option("--check", is_flag=True, help="Only check for corruption: change nothing, exit with 1 if there is any.")
@click.option("--json", "as_json", is_flag=True, help="Print the response as one JSON document.")
def repair(data_dir: Path, everything: bool, check: bool, as_json: bool) -> None:
    """Prepare a corrupt node to be rebuilt by the others.

    Stop the node, run this command, and start the node again. The command moves the node's state into a new
    subdirectory, damaged-TIME, along with the log if the log is corrupt. The restarted node remains a member of the
    cluster and fetches the missing data from the leader. Delete the subdirectory once the node serves again. The node
    itself deletes the state in it if the leader's snapshot does not fit otherwise.

    The other nodes must have the data that this node discards. A node without its log does not count towards a quorum
    until it has recovered. Repair one node at a time. Never move aside the logs of a majority, or the state of all
    nodes.

    \b
    Exit codes: 0 done, or --check found nothing; 1 --check found corruption, or the directory is in use or invalid.

    \b
    Examples:
      raftsched repair --data /var/lib/raftsched --check
      raftsched repair --data /var/lib/raftsched
    """
    # Imported here so that client commands start without loading Raft and the storage layer.
    from raftsched.node.repair import examine, set_aside

    as_json = chosen_connection(as_json=as_json).as_json
    with exit_on_failure(as_json=as_json), stopped_node(data_dir):
        if check:
            _print_findings(examine(data_dir), as_json)
        else:
            _print_repaired(set_aside(data_dir, everything=everything), as_json)


@contextmanager
def stopped_node(data_dir: Path) -> Iterator[None]:
    """Locks a node's data directory for the `with` block, or raises Failure.

    An OtherFormat or OSError from inside the block is converted to Failure too.
    """
    try:
        if not (data_dir / identity.NAME).exists():
            raise Failure(f"{data_dir} is not the data directory of a node: it has no {identity.NAME}")
        with locked(data_dir):
            yield
    except OtherFormat as error:
        raise other_format_failure(error) from error
    except OSError as error:
        raise Failure(str(error)) from error


def other_format_failure(error: OtherFormat) -> Failure:
    """Returns the failure for files in another release's format. They are intact, and a repair would discard them."""
    return Failure(
        error.message,
        reason=error.reason,
        advice="the directory is not corrupt, so do not repair it: run a release that reads these files "
        "(docs/operating/upgrade.md)",
    )


def _print_findings(findings: "Findings", as_json: bool) -> None:
    if as_json:
        print_json(findings)
    else:
        click.echo(f"log: {findings.log_problem or 'intact'}")
        click.echo(f"state: {findings.state_problem or 'its structure is intact; compare it with: cluster verify'}")
    if findings.log_problem or findings.state_problem:
        raise SystemExit(1)


def _print_repaired(repaired: "Repaired", as_json: bool) -> None:
    if as_json:
        directory = str(repaired.directory) if repaired.directory else None
        print_json(
            {"folder": directory, "moved": repaired.moved, "bytes": repaired.size, "findings": repaired.findings}
        )
        return
    for problem in (repaired.findings.log_problem, repaired.findings.state_problem):
        if problem:
            click.echo(f"found: {problem}")
    if repaired.directory is None:
        click.echo("nothing to set aside: the directory holds neither state nor log")
        return
    click.echo(f"set aside: {', '.join(repaired.moved)} in {repaired.directory}, {repaired.size >> 10} KiB")
    if "log" in repaired.moved:
        click.echo("The node does not count towards a quorum yet. Stop or repair no other node until it is SERVING.")
    else:
        click.echo("The log is intact and stays: the node votes as before.")
    click.echo(f"Start the node. When it serves again, delete {repaired.directory}.")
