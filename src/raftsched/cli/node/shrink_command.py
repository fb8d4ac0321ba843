"""`raftsched shrink`: the command-line front end of `node/shrink.py`."""

from pathlib import Path

import click

from raftsched.cli.connection import chosen_connection
from raftsched.cli.node.repair_command import data_option, stopped_node
from raftsched.cli.printing.exit_codes import Failure, exit_on_failure
from raftsched.cli.printing.output import print_json
from raftsched.model.errors import StoreCorrupt


@click.command("shrink")
@data_option
@click.option("--json", "as_json", is_flag=True, help="Print the response as one JSON document.")
def shrink(data_dir: Path, as_json: bool) -> None:
    """Return a stopped node's unused space to the disk.

    Stop the node, run this command, and start the node again. Wait until it serves before you stop the next node.

    The command replaces the state file by a verified copy without free pages. It needs free disk space of 1.25 times
    the size of that copy. If the command fails or is interrupted, the node still starts with all its data.

    \b
    Exit codes: 0 done; 1 the disk is too full, the state is corrupt, or the directory is in use or invalid.

    \b
    Example:
      raftsched shrink --data /var/lib/raftsched
    """
    # Imported here so that client commands start without loading Raft and the storage layer.
    from raftsched.node.shrink import shrink as shrink_state

    as_json = chosen_connection(as_json=as_json).as_json
    with exit_on_failure(as_json=as_json), stopped_node(data_dir):
        try:
            shrunk = shrink_state(data_dir)
        except StoreCorrupt as error:
            raise Failure(error.message, reason=error.reason, advice="see docs/operating/corruption.md") from error
    if as_json:
        print_json(shrunk._asdict())
    else:
        before_mib, after_mib = shrunk.before_bytes / 2**20, shrunk.after_bytes / 2**20
        click.echo(f"The state took {before_mib:,.2f} MiB, and now takes {after_mib:,.2f} MiB.")
