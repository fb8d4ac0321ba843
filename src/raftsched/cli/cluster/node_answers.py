"""Asks each member for its status: at its own address, or else at an address that the user has named."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from raftsched.cli.connection import Connection
from raftsched.client import ClusterStatus, NodeHealth, NodeStatus, SyncClient
from raftsched.client.errors import RaftschedError, Unavailable

# One node that hangs should not keep an operator waiting.
NODE_TIMEOUT_S = 3.0
_SILENT = "does not answer"


@dataclass(frozen=True)
class NodeAnswer:
    """One node's answer, given at the address `way`. If the node gave none, `status` is None and `error` says why."""

    id: int
    address: str
    way: str
    status: ClusterStatus | None
    error: str = ""
    # The members' addresses lead nowhere from here, but a node that has answered is connected to this node.
    is_out_of_reach: bool = False

    @property
    def is_unwell(self) -> bool:
        return self.status.health != NodeHealth.SERVING if self.status else not self.is_out_of_reach


def ask_nodes(known: ClusterStatus, connection: Connection) -> list[NodeAnswer]:
    """Asks every node that `known` lists, all at once."""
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
    own = said[node.address]
    for way, status in ((node.address, own), *said.items()):
        if not isinstance(status, str) and status.node == node.id:
            return NodeAnswer(node.id, node.address, way, status)
    return NodeAnswer(node.id, node.address, node.address, None, own if isinstance(own, str) else _SILENT)
