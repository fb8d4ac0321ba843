"""A cluster has grown from one node, whose `peers` setting still names only itself. That node then loses its data.

It must rejoin the cluster instead of bootstrapping a second one.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsched.client import NodeRole, SyncClient
from tests.cluster.commands import command
from tests.cluster.harness import Cluster, Machine
from tests.waiting import until


@pytest.fixture
def grown(tmp_path: Path) -> Iterator[Cluster]:
    """A cluster that grew from one node to three. All nodes are stopped, and node 1 has lost its data."""
    cluster = Cluster(tmp_path / "cluster", nodes=1, machines={1: Machine(environment={"RAFTSCHED_NEW_CLUSTER": ""})})
    try:
        cluster.start()
        with SyncClient([cluster.addresses[1]]) as client:
            client.create("echo", cron="@yearly")
            for _ in range(2):
                number = cluster.start_joining()
                client.add_node(number, cluster.addresses[number])
                until(
                    lambda: all(node.role != NodeRole.LEARNER for node in client.status(linearizable=True).nodes),
                    "it votes",
                )
            assert "could bootstrap a second cluster" in " ".join(client.status().warnings)
        cluster.wait_equal_digests()
        for node in cluster.nodes.values():
            node.kill()
        cluster.empty_data_dir(1)
        cluster.nodes[1].log_path.unlink()
        yield cluster
    finally:
        cluster.close()


def rejoins(cluster: Cluster) -> None:
    cluster.wait_serving()
    cluster.wait_equal_digests()
    assert '"jobs": 1' in command("--json", "cluster", "status", nodes=[cluster.addresses[1]]).output


def test_an_emptied_first_node_waits_for_slow_members_instead_of_bootstrapping(grown: Cluster) -> None:
    for number in (2, 3):
        grown.nodes[number].start()
    grown.wait_serving([2, 3])
    for number in (2, 3):
        grown.nodes[number].freeze()
    grown.nodes[1].start()
    until(lambda: "members get 5 s to connect" in grown.nodes[1].tail(), "node 1 would have stood for election")
    for number in (2, 3):
        grown.nodes[number].thaw()
    rejoins(grown)


def test_a_node_that_bootstrapped_a_second_cluster_stops_and_no_new_cluster_prevents_that(grown: Cluster) -> None:
    first = grown.nodes[1]
    first.command.append("--new-cluster")
    first.start()
    until(lambda: (status := grown.node(1).status()) and status.has_quorum, "node 1 leads alone")
    for number in (2, 3):
        grown.nodes[number].start()
    until(lambda: not first.alive, "node 1 stops")
    assert "has bootstrapped its own cluster" in " ".join(first.tail().split())

    for number in (2, 3):
        grown.nodes[number].freeze()
    grown.empty_data_dir(1)
    first.command[-1] = "--no-new-cluster"
    first.start()
    until(lambda: "new_cluster is false" in first.tail(), "node 1 declines to stand for election")
    for number in (2, 3):
        grown.nodes[number].thaw()
    rejoins(grown)
