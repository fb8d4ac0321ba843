"""Collects each member's own status, for `cluster status`, `cluster verify` and `cluster backup`.

The command calls each member's cluster address, which is the one in the membership list, and also the addresses that
the user gave. The latter matter when the cluster addresses are unreachable, as through a forwarded port.
"""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from raftsched.cli.connection import Connection
from raftsched.client import ClusterStatus, NodeHealth, NodeStatus, SyncClient
from raftsched.client.errors import RaftschedError, Unavailable

# The timeout is short, so that one hung node does not keep an operator waiting.
NODE_TIMEOUT_S = 3.0
_NO_RESPONSE = "does not respond"


@dataclass(frozen=True)
class NodeReport:
    """One member's status. If the member did not respond, `status` is None and `error` says why.

    `address` is the member's address in the cluster. `dial_address` is where this command reached it, or tried to.
    """

    id: int
    address: str
    dial_address: str
    status: ClusterStatus | None
    error: str = ""
    # True if this member did not respond, but a responding node is connected to it. It is set only if no member is
    # reachable at its cluster address, as through a forwarded port.
    is_seen_by_peer: bool = False

    @property
    def is_unhealthy(self) -> bool:
        return self.status.health != NodeHealth.SERVING if self.status else not self.is_seen_by_peer


def ask_nodes(known: ClusterStatus, connection: Connection) -> list[NodeReport]:
    """Requests the status of every member listed in `known`, in parallel. Returns the reports in order of node id."""
    members = sorted(known.nodes, key=lambda node: node.id)
    addresses = list(dict.fromkeys([*(node.address for node in members), *connection.nodes]))
    with SyncClient(addresses, timeout_s=NODE_TIMEOUT_S, credentials=connection.credentials()) as client:

        def ask(address: str) -> ClusterStatus | str:
            try:
                status = client.status(address)
            except RaftschedError as error:
                return _NO_RESPONSE if isinstance(error, Unavailable) else error.message
            return status if status.cluster_id == known.cluster_id else _NO_RESPONSE

        with ThreadPoolExecutor(len(addresses)) as threads:
            responses = dict(zip(addresses, threads.map(ask, addresses), strict=True))
    reports = [_report_of(node, responses) for node in members]
    responding = [(one, one.status) for one in reports if one.status]
    if any(one.dial_address == one.address for one, _ in responding):
        return reports
    witnesses = {node.id: one.id for one, status in responding for node in status.nodes if node.connected}
    return [
        NodeReport(
            one.id, one.address, one.dial_address, None, f"connected to node {witnesses[one.id]}", is_seen_by_peer=True
        )
        if one.error == _NO_RESPONSE and one.id in witnesses
        else one
        for one in reports
    ]


def _report_of(node: NodeStatus, responses: dict[str, ClusterStatus | str]) -> NodeReport:
    """Builds the report of `node` from the response that carries its node id.

    `responses` maps each address that was called to the status that it returned, or to an error text. If the node
    responded at several addresses, its cluster address is preferred.
    """
    own = responses[node.address]
    for dial_address, status in ((node.address, own), *responses.items()):
        if not isinstance(status, str) and status.node == node.id:
            return NodeReport(node.id, node.address, dial_address, status)
    return NodeReport(node.id, node.address, node.address, None, own if isinstance(own, str) else _NO_RESPONSE)
