"""Says that a node, and not the number of workers, is the bottleneck. The health report uses the same words."""

from collections.abc import Sequence

from raftsched.api.explain.context import make_explanation, reason_of
from raftsched.dispatch.cluster_view import ClusterView, PeerView
from raftsched.model.phrases import listed
from raftsched.v1.explain_pb2 import Explanation

OVERLOAD_REMEDY = (
    "More workers will not help. If this outlasts a burst, give the nodes faster CPUs or disks, or run fewer workers"
    " with more slots each."
)
# The reasons whose usual remedy is to add workers.
_BACKLOGS = ("WORKERS_BUSY", "HIGHER_PRIORITY_FIRST", "FIRE_BACKLOG")


def overloaded_nodes(known: ClusterView) -> list[PeerView]:
    """Returns the overloaded members. Without a quorum there are none, because workers then wait for another reason."""
    return [peer for peer in known.peers if peer.is_overloaded and peer.connected and known.has_quorum]


def describe_overload(nodes: Sequence[PeerView]) -> str:
    names = listed([str(node.node_id) for node in nodes])
    subject = f"Node {names} is" if len(nodes) == 1 else f"Nodes {names} are"
    delay_ms = max(node.worker_delay_ms for node in nodes)
    return f"{subject} overloaded: workers wait up to {delay_ms:,} ms for leases and confirmations."


def add_overload(found: list[Explanation], known: ClusterView) -> None:
    """Inserts an overload before the first explanation of a backlog, and removes the advice to add workers."""
    backlogs = [one for one in found if reason_of(one) in _BACKLOGS]
    if backlogs and (nodes := overloaded_nodes(known)):
        first = backlogs[0]
        overload = make_explanation("NODE_OVERLOADED", describe_overload(nodes), OVERLOAD_REMEDY, "cluster status")
        overload.job_id, overload.execution_id, overload.queue = first.job_id, first.execution_id, first.queue
        found.insert(found.index(first), overload)
        for one in backlogs:
            one.remedy = ""
