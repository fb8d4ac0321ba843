"""The risks that a node reports in its status. Unlike alarms, an operator may choose to live with them."""

from raftsched.dispatch.cluster_view import VerificationView
from raftsched.node.config import NodeConfig
from raftsched.node.http_settings import is_loopback
from raftsched.raft.peer_connection import split_address
from raftsched.v1 import cluster_pb2


def warnings_of(config: NodeConfig, verification: VerificationView | None = None) -> tuple[str, ...]:
    """A sentence for each risk. `verification` is the node's newest."""
    found = []
    if config.tls is None and not is_loopback(split_address(config.listen)[0]):
        found.append(
            f"node {config.node_id} listens on {config.listen} without TLS, so anyone who reaches it can read and run"
            " jobs: see docs/operating/security.md"
        )
    if missing := config.http.missing_protection:
        found.append(
            f"node {config.node_id} serves HTTP on {config.http.listen} and lacks {missing}: see"
            " docs/operating/security.md"
        )
    if verification and verification.state == cluster_pb2.VERIFICATION_STATE_CANCELLED and verification.problem:
        found.append(f"node {config.node_id} could not finish its last verification: {verification.problem}")
    return tuple(found)
