"""Builds the warnings in a node's status.

They describe risks which, unlike alarms, an operator may choose to accept.
"""

from collections.abc import Collection

from raftsched.node.config import NodeConfig
from raftsched.node.http_settings import is_loopback
from raftsched.raft.peer_connection import split_address
from raftsched.v1 import cluster_pb2


def warnings_of(
    config: NodeConfig,
    verification: cluster_pb2.GetVerificationResponse | None = None,
    waits_for: Collection[int] = (),
    election_waits_for: Collection[int] = (),
    *,
    is_open: bool | None = None,
) -> tuple[str, ...]:
    """Returns one sentence for each risk.

    `verification` is the node's latest check of its data for corruption. `waits_for` holds the members that must
    respond before the node can recover from an empty disk, and `election_waits_for` those that must respond before it
    can be elected. `is_open` is False if the cluster enforces roles, and None while its access mode is not known yet.
    """
    found = []
    is_reachable = not is_loopback(split_address(config.listen)[0])
    if (
        is_reachable
        and config.tls
        and not config.tls.require_client_certificate
        and is_open
        and not config.auth.enforce
    ):
        found.append(
            f"node {config.node_id} demands neither certificates nor tokens on {config.listen}, so anyone who reaches"
            " it can read and run jobs: see docs/operating/access.md"
        )
    if is_reachable and config.tls is None:
        risk = (
            "anyone on the network path can read tokens"
            if config.auth.enforce or is_open is False
            else "anyone who reaches it can read and run jobs"
        )
        found.append(
            f"node {config.node_id} listens on {config.listen} without TLS, so {risk}: see docs/operating/security.md"
        )
    if missing := config.http.missing_protection:
        found.append(
            f"node {config.node_id} serves HTTP on {config.http.listen} and lacks {missing}: see"
            " docs/operating/security.md"
        )
    if verification and verification.state == cluster_pb2.VERIFICATION_STATE_CANCELLED and verification.problem:
        found.append(f"node {config.node_id} could not finish its last verification: {verification.problem}")
    if waits_for:
        found.append(
            f"node {config.node_id} has a new or restored disk, and counts towards no quorum while it waits for"
            f" {_names(waits_for)}: see docs/operating/everyday.md"
        )
    if election_waits_for:
        found.append(
            f"the election of node {config.node_id} waits for {_names(election_waits_for)}, because a voter has a new"
            " disk, so that every member must agree, even a learner: see docs/operating/everyday.md"
        )
    return tuple(found)


def _names(nodes: Collection[int]) -> str:
    return " and ".join(f"node {number}" for number in sorted(nodes))
