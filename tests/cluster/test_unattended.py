"""Nodes verify their data periodically, and warn about ports without TLS, with no command from an operator."""

from contextlib import closing
from pathlib import Path

from raftsched.v1 import cluster_pb2
from tests.cluster.commands import command
from tests.cluster.harness import Cluster
from tests.cluster.namespaces import require_namespaces
from tests.waiting import TIMEOUT_SCALE, until


def test_nodes_on_a_network_warn_of_missing_tls_and_verify_again_and_again(tmp_path: Path) -> None:
    require_namespaces()
    with closing(Cluster(tmp_path, namespaces=True, verify_every="1s")) as cluster:
        cluster.start()
        addresses = cluster.addresses.values()
        text = command("cluster", "status", nodes=addresses).output
        report = command("--json", "cluster", "status", nodes=addresses).document["cluster"]
        warnings, of_cluster = report["warnings"][: len(addresses)], report["warnings"][len(addresses) :]
        gaps = [gap for gap in report["protection"]["gaps"] if gap["warning"]]
        assert [gap["kind"] for gap in gaps][:3] == ["PEER_PORT", "ROLES", "ENCRYPTION"]
        for gap, warning in zip(gaps, of_cluster, strict=True):
            assert gap["command"] in warning
        for (number, address), warning in zip(cluster.addresses.items(), warnings, strict=True):
            assert f"node {number} listens on {address} without TLS" in warning
            assert warning in text
            assert warning in cluster.nodes[number].tail(10_000)

        verified_at: dict[int, set[int]] = {number: set() for number in cluster.nodes}

        def all_verified_twice() -> bool:
            for number, indexes in verified_at.items():
                request = cluster_pb2.GetVerificationRequest()
                newest = cluster.node(number).cluster.GetVerification(request, timeout=10 * TIMEOUT_SCALE)
                if newest.state == cluster_pb2.VERIFICATION_STATE_SAME:
                    indexes.add(newest.index)
            return all(len(indexes) >= 2 for indexes in verified_at.values())

        until(all_verified_twice, "every node was verified twice")
