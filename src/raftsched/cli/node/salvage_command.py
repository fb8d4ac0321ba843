"""`raftsched salvage`: the command-line front end of `node/salvage.py`."""

import sys
from contextlib import redirect_stdout
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftsched.cli.cluster.backup_commands import backup_document, check_target, print_backup, write_backup
from raftsched.cli.connection import chosen_connection
from raftsched.cli.node.repair_command import data_option, stopped_node
from raftsched.cli.parsing.input_warnings import warn
from raftsched.cli.parsing.values import HomePath, WholeNumber
from raftsched.cli.printing.exit_codes import Failure, exit_on_failure
from raftsched.cli.printing.output import print_json, print_table
from raftsched.model.errors import InvalidField, NodeNotReady, StoreCorrupt

if TYPE_CHECKING:
    from raftsched.node.salvage import Salvaged


@click.command("salvage")
@click.argument("file", type=HomePath(path_type=Path))
@data_option
@click.option(
    "--before",
    type=WholeNumber(1, 2**63 - 1),
    metavar="INDEX",
    help="Leave out this log entry and all later ones.  [default: the first entry that fails]",
)
@click.option("--keep-corrupt", is_flag=True, help="Include corrupt rows that cannot be corrected, and list them.")
@click.option("--json", "as_json", is_flag=True, help="Print the response as one JSON document.")
def salvage(file: Path, data_dir: Path, before: int | None, keep_corrupt: bool, as_json: bool) -> None:
    """Write a backup of a stopped node to FILE.

    Use it when the nodes cannot run, for example because a log entry cannot be applied. The backup has the node's state
    and its log up to the first entry that fails. The command lists the entries that the backup lacks. It leaves the
    node's data unchanged, and makes no local copy. See docs/operating/salvage.md.

    FILE must not exist yet. It may be a pipe, or - for standard output; the summary then goes to standard error.

    \b
    Exit codes: 0 the backup is written, even if it lacks entries; 1 the directory is in use or unusable; 2 wrong usage.

    \b
    Example:
      raftsched salvage /backups/salvaged.backup --data /var/lib/raftsched
    """
    # Imported here so that client commands start without loading Raft and the storage layer.
    from raftsched.node.salvage import salvage as salvage_node

    as_json, is_piped = chosen_connection(as_json=as_json).as_json, check_target(file)
    with exit_on_failure(as_json=as_json), stopped_node(data_dir):
        try:
            salvaged = salvage_node(data_dir, partial(write_backup, file), before=before, keeps_corrupt=keep_corrupt)
        except InvalidField as error:
            raise click.BadParameter(error.message, param_hint="--before") from error
        except (NodeNotReady, StoreCorrupt) as error:
            advice = "use another node's directory, or see docs/operating/corruption.md"
            raise Failure(error.message, reason=error.reason, advice=advice) from error
    for warning in salvaged.warnings:
        warn(warning)
    with redirect_stdout(sys.stderr if is_piped else sys.stdout):
        if as_json:
            names = "commit_index", "last_index", "last_term", "failure", "missing", "warnings"
            of_log = {name: getattr(salvaged, name) for name in names}
            print_json({"file": str(file), **backup_document(salvaged.header, salvaged.contents), **of_log})
        else:
            _print(file, salvaged)


def _print(file: Path, salvaged: "Salvaged") -> None:
    header = salvaged.header
    log = f"term {salvaged.last_term}, entry {salvaged.last_index}; known to be committed up to {salvaged.commit_index}"
    failure = salvaged.failure and f"{header.index + 1}: {salvaged.failure}"
    facts: list[tuple[str, object]] = [("file", file), ("from", f"node {header.node}"), ("end of log", log)]
    print_backup(header, salvaged.contents, [*facts, ("failed entry", failure)])
    rows = [
        (
            str(entry.index),
            entry.time,
            "yes" if entry.is_known_committed else "unknown",
            ", ".join(f"{count} {name}" for name, count in entry.commands.items()) or "none",
        )
        for entry in salvaged.missing
    ]
    click.echo()
    print_table(("missing entry", "time", "committed", "commands"), rows, empty="No entry of this log is missing.")
    click.echo("next: compare the other nodes, and run raftsched restore (docs/operating/salvage.md)")
