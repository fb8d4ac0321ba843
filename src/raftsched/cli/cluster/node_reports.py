"""Collects each member's own status, for `cluster status`, `cluster verify` and `cluster backup`.

A member is contacted at its cluster address, and at the addresses that the user gave. The latter matter when the
cluster addresses are unreachable, as through a forwarded port.
"""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from raftsched.cli.connection import Connection
from raftsched.client import ClusterStatus, NodeHealth, NodeStatus, SyncClient
from raftsched.client.errors import RaftschedError, Unavailable

# The timeout is short, so that one hung node does not keep an operator waiting.
NODE_TIMEOUT_S = 3.0
_SILENT = "does not respond"


@dataclass(frozen=True)
class NodeAnswer:
    """One member's status. If the member did not respond, `status` is None and `error` says why.

    `address` is the member's address in the cluster. `dial_address` is where this command reached it, or tried to.
    """

    id: int
    address: str
    way: str
    status: ClusterStatus | None
    error: str = ""
    # True if no member is reachable at its cluster address from here, but a node that did respond is connected to this
    # one.
    is_out_of_reach: bool = False

    @property
    def is_unwell(self) -> bool:
        return self.status.health != NodeHealth.SERVING if self.status else not self.is_out_of_reach


def ask_nodes(known: ClusterStatus, connection: Connection) -> list[NodeAnswer]:
    """Requests the status of every member listed in `known`, in parallel. Returns the reports in order of node id."""
    members = sorted(known.nodes, key=lambda node: node.id)
    addresses = list(dict.fromkeys([*(node.address for node in members), *connection.nodes]))
    with SyncClient(addresses, timeout_s=NODE_TIMEOUT_S, credentials=connection.credentials()) as client:

        def ask(address: str) -> ClusterStatus | str:
            try:
                status = client.status(address)
            except RaftschedError as error:
                return _SILENT if isinstance(error, Unavailable) else error.message
            return status if status.cluster_id == known.cluster_id else _SILENT

        with ThreadPoolExecutor(len(addresses)) as threads:
            said = dict(zip(addresses, threads.map(ask, addresses), strict=True))
    answers = [_answer_of(node, said) for node in members]
    heard = [(one, one.status) for one in answers if one.status]
    if any(one.way == one.address for one, _ in heard):
        return answers
    witnesses = {node.id: one.id for one, status in heard for node in status.nodes if node.connected}
    return [
        NodeAnswer(one.id, one.address, one.way, None, f"connected to node {witnesses[one.id]}", is_out_of_reach=True)
        if one.error == _SILENT and one.id in witnesses
        else one
        for one in answers
    ]


def _answer_of(node: NodeStatus, said: dict[str, ClusterStatus | str]) -> NodeAnswer:
    """Finds the node's status among the responses by address, preferring the one from its cluster address."""
    own = said[node.address]
    for way, status in ((node.address, own), *said.items()):
        if not isinstance(status, str) and status.node == node.id:
            return NodeAnswer(node.id, node.address, way, status)
    return NodeAnswer(node.id, node.address, node.address, None, own if isinstance(own, str) else _SILENT)
