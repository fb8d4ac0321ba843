"""The nodes of a cluster under load are shrunk one after the other, as docs/operating/full-disks.md describes."""

import pytest

from tests.cluster.commands import command
from tests.cluster.harness import Cluster
from tests.cluster.load import finish, start_workers_and_load, wait_progress


@pytest.mark.soak
def test_shrinking_one_node_after_the_other_loses_no_run(cluster: Cluster) -> None:
    ledger = start_workers_and_load(cluster, seconds=10)
    for number, node in cluster.nodes.items():
        node.terminate()
        sizes = command("shrink", "--json", "--data", cluster.data_dir(number)).document
        assert sizes["after_bytes"] < sizes["before_bytes"]
        node.start()
        cluster.wait_serving()
        wait_progress(ledger, 5)
    finish(ledger)
    verification = command("cluster", "verify", "--json", nodes=cluster.addresses.values()).document
    assert {node["verdict"] for node in verification["nodes"]} == {"SAME"}
