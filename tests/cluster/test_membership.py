"""The nodes of a cluster under load are replaced one by one, with `cluster add` and `cluster remove`."""

from raftsched.client import SyncClient
from raftsched.v1 import cluster_pb2
from tests.cluster.commands import command
from tests.cluster.harness import Cluster
from tests.cluster.load import finish, run_new_jobs, start_load, wait_progress
from tests.waiting import until

VOTER, NOT_A_MEMBER = cluster_pb2.NODE_ROLE_VOTER, cluster_pb2.NODE_HEALTH_NOT_A_MEMBER


def voters(cluster: Cluster, number: int) -> list[int]:
    """Returns the voters according to node `number`, or an empty list if that node does not respond."""
    status = cluster.status(number)
    return [] if status is None else [node.id for node in status.nodes if node.role == VOTER]


def wait_voters(cluster: Cluster, wanted: list[int]) -> None:
    until(
        lambda: all(voters(cluster, number) == wanted for number in cluster.nodes),
        f"every node knows that {wanted} vote",
    )


def grow(cluster: Cluster) -> None:
    number = cluster.start_joining()
    others = [address for node, address in cluster.addresses.items() if node != number]
    command("cluster", "add", f"{number}={cluster.addresses[number]}", nodes=others)
    wait_voters(cluster, list(cluster.nodes))


def shrink(cluster: Cluster, number: int) -> None:
    command("cluster", "remove", number, nodes=cluster.addresses.values())
    cluster.exclude(number)
    wait_voters(cluster, list(cluster.nodes))
    until(
        lambda: (status := cluster.node(number).status()) is not None and status.health == NOT_A_MEMBER,
        f"node {number} knows that it is removed",
    )
    cluster.former_nodes[number].require_alive()
    with SyncClient([cluster.addresses[node] for node in cluster.nodes]) as client:
        assert [one.name for one in client.audit(action="node.remove", linearizable=True)].count(str(number)) == 1


def test_two_nodes_are_replaced_under_load_and_the_membership_survives_a_restart(cluster: Cluster) -> None:
    for name in ("worker-1", "worker-2"):
        cluster.start_worker(name)
    ledger = start_load(cluster, seconds=8)
    wait_progress(ledger, 20)
    grow(cluster)
    grow(cluster)
    leader = cluster.leader()
    shrink(cluster, leader)
    assert cluster.leader() != leader
    shrink(cluster, next(number for number in (1, 2, 3) if number in cluster.nodes and number != cluster.leader()))
    run_new_jobs(ledger)
    finish(ledger)

    kept = list(cluster.nodes)
    for process in cluster.nodes.values():
        process.kill()
    # A removed node cannot report the cluster's status.
    removed = cluster.node(next(iter(cluster.former_nodes)))
    asked = command("cluster", "status", nodes=[removed.address], exit_code=None)
    assert "is not a member (removed, or not added yet)" in asked.output
    for process in cluster.nodes.values():
        process.start()
    cluster.wait_serving()
    wait_voters(cluster, kept)
    status = cluster.status(cluster.leader())
    assert status is not None
    assert set(status.shard_owners) <= set(kept)
