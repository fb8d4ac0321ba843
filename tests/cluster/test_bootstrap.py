"""A cluster grows from one node, whose settings name no peers. That node must never bootstrap a second cluster."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.client import NodeRole, RaftschedError, SyncClient
from tests.cluster.commands import command
from tests.cluster.harness import Cluster, Machine
from tests.cluster.processes import Process
from tests.waiting import until

REFUSAL = "list all members in its peers, or set new_cluster = false"


@pytest.fixture
def single(tmp_path: Path) -> Iterator[Cluster]:
    """One node with default settings and one job, and two running nodes that have not been added."""
    machines = {1: Machine(environment={"RAFTSCHED_NEW_CLUSTER": ""})}
    with closing(Cluster(tmp_path / "cluster", nodes=1, machines=machines)) as cluster:
        with SyncClient([cluster.start().addresses[1]]) as client:
            client.create("echo", cron="@yearly")
        cluster.start_joining()
        cluster.start_joining()
        yield cluster


def grow(cluster: Cluster, *options: str) -> None:
    """Restarts node 1 with these options, and adds the others. The next start of node 1 lacks the options again."""
    first, original = cluster.nodes[1], list(cluster.nodes[1].command)
    assert first.terminate() == 0
    first.command = [*original, *options]
    first.start()
    first.command = original
    cluster.wait_serving([1])
    with SyncClient([cluster.addresses[1]]) as client:
        for number in (2, 3):
            client.add_node(number, cluster.addresses[number])
            until(
                lambda: all(node.role != NodeRole.LEARNER for node in client.status(linearizable=True).nodes),
                "it votes",
            )
    cluster.wait_equal_digests()


def peer_options(cluster: Cluster) -> list[str]:
    return [f"--peer={number}={address}" for number, address in cluster.addresses.items()]


def last_words(node: Process) -> str:
    until(lambda: not node.alive, "the node stops")
    return " ".join(node.tail().split())


def rejoins(cluster: Cluster) -> None:
    cluster.wait_serving()
    cluster.wait_equal_digests()
    assert '"jobs": 1' in command("--json", "cluster", "status", nodes=[cluster.addresses[1]]).output


@pytest.mark.parametrize("names_peers", [True, False])
def test_a_node_grows_only_with_settings_that_survive_the_loss_of_its_disk(single: Cluster, names_peers: bool) -> None:
    with SyncClient([single.addresses[1]]) as client:
        with pytest.raises(RaftschedError, match=REFUSAL) as refused:
            client.add_node(2, single.addresses[2])
        assert (refused.value.reason, len(client.status().nodes)) == ("PEERS_MISSING", 1)

    options = peer_options(single) if names_peers else ["--no-new-cluster"]
    grow(single, *options)
    first = single.nodes[1]
    first.kill()
    for number in (2, 3):
        single.nodes[number].freeze()
    single.empty_data_dir(1)
    first.command += options
    first.start()
    assert not until(single.node(1).status, "node 1 responds").has_quorum
    for number in (2, 3):
        single.nodes[number].thaw()
    rejoins(single)


def test_a_member_stops_if_its_settings_name_no_peers_again(single: Cluster) -> None:
    grow(single, "--no-new-cluster")
    first = single.nodes[1]
    for has_lost_its_disk in (False, True):
        first.kill()
        first.log_path.unlink()
        if has_lost_its_disk:
            single.empty_data_dir(1)
        first.start()
        assert REFUSAL in last_words(first)
        assert "error: peers: names only this node" in last_words(first)
    first.command += peer_options(single)
    first.start()
    rejoins(single)


def test_a_node_that_was_told_to_bootstrap_a_second_cluster_stops_when_the_first_connects(single: Cluster) -> None:
    grow(single, "--no-new-cluster")
    for node in single.nodes.values():
        node.kill()
    single.empty_data_dir(1)
    first = single.nodes[1]
    first.command.append("--new-cluster")
    first.start()
    until(lambda: (status := single.node(1).status()) and status.has_quorum, "node 1 leads alone")
    for number in (2, 3):
        single.nodes[number].start()
    assert "has bootstrapped its own cluster" in last_words(first)
