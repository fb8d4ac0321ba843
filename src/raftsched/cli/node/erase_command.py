"""`raftsched erase`: the command-line front end of `node/erasure.py`."""

from datetime import UTC, datetime
from pathlib import Path

import click

from raftsched.cli.connection import chosen_connection
from raftsched.cli.node.repair_command import data_option, stopped_node
from raftsched.cli.printing.exit_codes import Failure, exit_on_failure
from raftsched.cli.printing.output import local_time, print_json
from raftsched.model.errors import NodeNotReady, StoreCorrupt

_KEPT_SEARCH_TEXTS = (
    "warning: the state may still have a text that a bulk action has searched for; erase again once all bulk actions "
    "have ended, and the upgraded cluster has run for 10 minutes"
)


@click.command("erase")
@data_option
@click.option("--json", "as_json", is_flag=True, help="Print the response as one JSON document.")
def erase(data_dir: Path, as_json: bool) -> None:
    """Erase deleted data from a stopped node's files.

    Stop the node, run this command, and start the node again. Wait until it serves before you stop the next node.

    The command deletes the applied entries of the Raft log, leftover snapshots and damaged-TIME directories, and
    overwrites the unused space in the node's files. It deletes no job, and needs no room for a copy. If it is
    interrupted, the node still starts with all its data. See docs/operating/erasure.md.

    \b
    Exit codes: 0 done; 1 the node is corrupt or has not caught up, or the directory is in use or invalid.

    \b
    Example:
      raftsched erase --data /var/lib/raftsched
    """
    # Imported here so that client commands start without loading Raft and the storage layer.
    from raftsched.node import erasure

    as_json = chosen_connection(as_json=as_json).as_json
    with exit_on_failure(as_json=as_json), stopped_node(data_dir):
        try:
            erased = erasure.erase(data_dir)
        except StoreCorrupt as error:
            raise Failure(error.message, reason=error.reason, advice="see docs/operating/corruption.md") from error
        except NodeNotReady as error:
            advice = "start the node, wait until it is SERVING, and repeat"
            raise Failure(error.message, reason=error.reason, advice=advice) from error
    time = datetime.fromtimestamp(erased.now_ms / 1000, UTC)
    if erased.keeps_search_texts:
        click.echo(_KEPT_SEARCH_TEXTS, err=True)
    if as_json:
        print_json({"index": erased.index, "time": time, "removed": erased.removed})
        return
    for name in erased.removed:
        click.echo(f"removed {data_dir / name}")
    click.echo(f"Erased what had left the state by {local_time(time)} (entry {erased.index}).")
