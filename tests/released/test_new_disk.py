"""A current node with an empty disk recovers among nodes of an earlier release, which lack the recovery protocol."""

import pytest

from tests.cluster.api import Node
from tests.cluster.commands import command
from tests.cluster.ledger import recorded_job, timestamp
from tests.cluster.processes import now_ms
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import SECOND
from tests.waiting import until

# Release 0.2.0 is the last without recovery.
pytestmark = [pytest.mark.cluster, pytest.mark.parametrize("release", [SECOND], ids=str)]


def create(cluster: MixedCluster, key: str, node: Node) -> int:
    job = recorded_job(key)
    job.run_at.CopyFrom(timestamp(now_ms() + 3_600_000))
    return cluster.api.create(job, node=node).job.id


def replace_disk(cluster: MixedCluster, number: int) -> None:
    cluster.nodes[number].kill()
    cluster.empty_data_dir(number)
    cluster.install(number, NEW)
    cluster.nodes[number].start()


@pytest.mark.parametrize("cluster", [{"breakable_links": True}], indirect=True)
def test_an_emptied_node_gives_an_old_leader_no_quorum_until_it_reaches_the_third_node(
    cluster: MixedCluster, old: str
) -> None:
    cluster.start_all(old)
    leader = cluster.leader()
    emptied, third = (number for number in cluster.nodes if number != leader)
    job_id = create(cluster, "before", cluster.node(leader))
    cluster.links.isolate(third)
    replace_disk(cluster, emptied)
    until(lambda: (status := cluster.status(emptied)) and list(status.waits_for) == [third], "it waits for the third")
    until(lambda: not any(status.has_quorum for status in cluster.statuses().values()), "there is no quorum")
    output = command("cluster", "status", nodes=[cluster.addresses[emptied]], exit_code=5).output
    assert f"waits for node {third}" in " ".join(output.split())
    cluster.links.heal_all()
    cluster.wait_serving()
    assert cluster.api.get(job_id).id == job_id


@pytest.mark.parametrize("cluster", [{"breakable_links": True}], indirect=True)
def test_an_emptied_node_recovers_from_an_old_leader_that_commits_without_it(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(old)
    leader = cluster.leader()
    emptied, third = (number for number in cluster.nodes if number != leader)
    cluster.links.cut(emptied, third)
    replace_disk(cluster, emptied)
    cluster.wait_serving()
    cluster.nodes[third].kill()
    job_id = create(cluster, "after", cluster.node(emptied))
    assert cluster.api.get(job_id).id == job_id
