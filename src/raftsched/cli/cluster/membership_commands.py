"""`raftsched cluster add`, `remove` and `transfer`: Raft membership changes and leadership transfer."""

from collections.abc import Sequence

import click

from raftsched.cli.connection import Connection, connects
from raftsched.cli.parsing.values import NON_EMPTY, PEER, WholeNumber
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import print_json, print_table, to_json_value
from raftsched.cli.printing.responses import print_response
from raftsched.client import NodeRole, NodeStatus

_NODE_ID = WholeNumber(1, 65_535)
_request_id = click.option(
    "--request-id", type=NON_EMPTY, metavar="KEY", help="Idempotency key: repeated commands make the change once."
)


@click.command("add", epilog=EXIT_CODES_HELP)
@click.argument("node", type=PEER, metavar="ID=HOST:PORT")
@_request_id
@connects
def add(connection: Connection, node: tuple[int, str], request_id: str | None) -> None:
    """Add a node to the cluster.

    Give the node an id that no other node ever had, and an address that all other nodes can reach. Start the node
    before or after this command, with a --peer for itself and for each existing node.

    The new node is a non-voting learner until it has caught up, and then becomes a voter. Add one node at a time.

    \b
    Examples:
      raftsched cluster add 4=10.0.0.4:7100
      raftsched cluster status
    """
    node_id, address = node
    with connection.client() as client:
        nodes = client.add_node(node_id, address, request_id=request_id)
    is_learner = any(one.id == node_id and one.role == NodeRole.LEARNER for one in nodes)
    message = "is added; it votes once it has caught up" if is_learner else "is a member"
    if all(one.id != node_id for one in nodes):
        message = "was added by this request, and has been removed since"
    _print_members(connection, nodes, f"node {node_id} {message}", "connected")


@click.command("remove", epilog=EXIT_CODES_HELP)
@click.argument("node_id", type=_NODE_ID, metavar="ID")
@_request_id
@connects
def remove(connection: Connection, node_id: int, request_id: str | None) -> None:
    """Remove a node from the cluster, whether it runs or not.

    If the node is the leader, it transfers leadership first. The command is refused if too few of the remaining nodes
    are connected. The removed node keeps its data but no longer participates. Stop it, and empty its data directory
    before you reuse the directory.

    \b
    Example:
      raftsched cluster remove 2
    """
    with connection.client() as client:
        was_member = any(one.id == node_id for one in client.status(linearizable=True).nodes)
        nodes = client.remove_node(node_id, request_id=request_id)
    message = "is no longer a member" if was_member else "is not a member"
    if any(one.id == node_id for one in nodes):
        message = "was removed by this request, and has been added again since"
    _print_members(connection, nodes, f"node {node_id} {message}")


@click.command("transfer", epilog=EXIT_CODES_HELP)
@click.argument("to", type=_NODE_ID, required=False, metavar="[ID]")
@_request_id
@connects
def transfer(connection: Connection, to: int | None, request_id: str | None) -> None:
    """Transfer leadership to another node.

    Without an ID, the node with the most complete log becomes the leader.

    \b
    Example:
      raftsched cluster transfer 3
    """
    with connection.client() as client:
        leader = client.transfer_leadership(to, request_id=request_id)
    print_response(connection, {"leader": leader}, f"node {leader} leads")


def _print_members(connection: Connection, nodes: Sequence[NodeStatus], message: str, *more: str) -> None:
    """Prints a message and the table of members. `more` names extra NodeStatus fields to show as columns."""
    if connection.as_json:
        print_json({"nodes": [to_json_value(one) for one in nodes]})
        return
    click.echo(message)
    # `remove` omits the "connected" column: the response may come from the removed node, which has no connections left.
    rows = ((one.id, one.address, str(one.role).lower(), *(getattr(one, name) for name in more)) for one in nodes)
    print_table(("node", "address", "role", *more), rows, empty="", title="\nnodes")
