"""Finds the health problems of the cluster's nodes and of the links between them, from all nodes' reports."""

from collections.abc import Iterator

from raftsched.api.explain.overload import OVERLOAD_REMEDY, describe_overload, overloaded_nodes
from raftsched.api.health.problems import problem
from raftsched.dispatch.cluster_view import ClusterView, PeerView, link_faults
from raftsched.v1 import cluster_pb2
from raftsched.v1.cluster_pb2 import HealthProblem

_WAIT = "Wait for it, and stop no other node meanwhile."
# For each NodeHealth: the phrase that follows "Node N" in the summary, and the suggested next step.
_WORDS: dict[int, tuple[str, str]] = {
    cluster_pb2.NODE_HEALTH_NO_QUORUM: (
        "has no leader with a quorum",
        "Start the nodes that are down, and check the network between them.",
    ),
    cluster_pb2.NODE_HEALTH_DRAINING: ("is stopping", "Start it again before you stop another node."),
    cluster_pb2.NODE_HEALTH_DIVERGED: ("has corrupt data", "Stop it, and rebuild it with `raftsched repair`."),
    cluster_pb2.NODE_HEALTH_NOT_A_MEMBER: ("is not a member of the cluster", "Add it, or ask another node."),
    cluster_pb2.NODE_HEALTH_JOINING: ("has a new disk, and still lacks data", _WAIT),
    cluster_pb2.NODE_HEALTH_BEHIND: ("is behind the leader", _WAIT),
    cluster_pb2.NODE_HEALTH_STALLED: ("has stalled", "Check its disk and its log."),
}
_TRANSIENT = (cluster_pb2.NODE_HEALTH_DRAINING, cluster_pb2.NODE_HEALTH_JOINING, cluster_pb2.NODE_HEALTH_BEHIND)
_MAKE_ROOM = "Free space on its disk, or enlarge the disk. The transfer then starts again by itself."
_REPAIR_LINK = "Check the firewall, the routes and the MTU between their peer ports. Stop no node meanwhile."
_CHECK = "Check its process, its log and the network before another node fails."


def node_problems(known: ClusterView) -> Iterator[HealthProblem]:
    """Yields blocked snapshots, the problems of this node and of its peers, and then one for all overloaded nodes.

    Peers are omitted if this node is diverged, stalled or not a member, since its view of them is then unreliable.
    """
    blocked = {
        peer.node_id: f"Node {peer.node_id} {peer.snapshot_problem}."
        for peer in known.peers
        if peer.snapshot_problem and not peer.is_down
    }
    for node, summary in blocked.items():
        yield problem("NODE", summary, _MAKE_ROOM, node=node)
    for found in _other_problems(known):
        # Waiting does not help a node whose snapshot is blocked.
        if found.next_step != _WAIT or blocked.keys().isdisjoint((found.node, known.leader_id)):
            yield found


def _other_problems(known: ClusterView) -> Iterator[HealthProblem]:
    if known.health != cluster_pb2.NODE_HEALTH_SERVING:
        yield _unhealthy_node(known.node_id, known.health)
    if known.health in (*_TRANSIENT, cluster_pb2.NODE_HEALTH_SERVING, cluster_pb2.NODE_HEALTH_NO_QUORUM):
        for peer in known.peers:
            if peer.node_id != known.node_id and (found := _peer_problem(peer, known.node_id)):
                yield found
        for node, summary in link_faults(known.peers):
            yield problem("LINK", summary, _REPAIR_LINK, node=node)
        if nodes := overloaded_nodes(known):
            slowest = max(nodes, key=lambda node: node.worker_delay_ms).node_id
            yield problem("NODE_OVERLOADED", describe_overload(nodes), OVERLOAD_REMEDY, node=slowest, severe=False)


def _peer_problem(peer: PeerView, this_node: int) -> HealthProblem | None:
    if peer.is_down and peer.health != cluster_pb2.NODE_HEALTH_DIVERGED:
        summary = f"Node {peer.node_id} at {peer.address} does not respond to node {this_node}."
        return problem("NODE", summary, _CHECK, node=peer.node_id)
    return _unhealthy_node(peer.node_id, peer.health) if peer.health in _WORDS else None


def _unhealthy_node(node: int, health: int) -> HealthProblem:
    condition, next_step = _WORDS[health]
    return problem("NODE", f"Node {node} {condition}.", next_step, node=node, severe=health not in _TRANSIENT)
