"""The network between the nodes is cut while jobs run; clients and workers still reach every node."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.harness import Cluster
from tests.cluster.ledger import Ledger
from tests.cluster.load import finish, start_workers_and_load, wait_progress
from tests.cluster.processes import now_ms
from tests.waiting import until


@pytest.fixture
def linked_cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path / "cluster", breakable_links=True).running() as cluster:
        yield cluster


def wait_without_quorum(cluster: Cluster, number: int) -> None:
    until(lambda: (status := cluster.status(number)) and not status.has_quorum, f"node {number} reports no quorum")


@pytest.mark.suite("short")
def test_every_job_runs_though_the_leader_is_isolated_again_and_again(linked_cluster: Cluster) -> None:
    cluster = linked_cluster
    ledger = start_workers_and_load(cluster, seconds=10)
    for _ in range(3):
        isolated = cluster.leader()
        cluster.links.isolate(isolated)
        wait_without_quorum(cluster, isolated)
        cluster.wait_other_leader(isolated)
        wait_progress(ledger, 10)
        cluster.links.heal_all()
        cluster.wait_serving()
    finish(ledger)


def test_a_follower_that_was_isolated_does_not_depose_the_leader(linked_cluster: Cluster) -> None:
    cluster = linked_cluster
    ledger = Ledger(cluster)
    cluster.start_worker("worker-1")
    leader = cluster.leader()
    before = cluster.status(leader)
    follower = next(number for number in cluster.nodes if number != leader)
    cluster.links.isolate(follower)
    isolated_at_ms = now_ms()
    ledger.batch({f"meanwhile-{index}": now_ms() + 200 for index in range(300)})
    until(lambda: now_ms() > isolated_at_ms + 6_000, "it has wanted to be elected for a while", 10.0)
    cluster.links.heal_all()
    cluster.wait_serving()
    cluster.wait_equal_digests()
    after = cluster.status(leader)
    assert before is not None
    assert after is not None
    assert (after.leader, after.term) == (leader, before.term)
    finish(ledger)


def test_two_nodes_that_only_see_the_third_do_not_elect_without_end(linked_cluster: Cluster) -> None:
    cluster = linked_cluster
    cluster.start_worker("worker-1")
    ledger = Ledger(cluster)
    leader = cluster.leader()
    other = next(number for number in cluster.nodes if number != leader)
    cluster.links.cut(leader, other)
    cut_at_ms = now_ms()
    ledger.batch({f"cut-{index}": now_ms() + 200 for index in range(300)})
    until(lambda: now_ms() > cut_at_ms + 6_000, "it has been so for a while", 10.0)
    until(ledger.one_offs_done, "all ran meanwhile")
    terms = {status.term for status in cluster.statuses().values()}
    cluster.links.heal_all()
    cluster.wait_serving()
    assert max(terms) <= min(terms) + 2
    finish(ledger)


def test_all_jobs_run_though_a_shard_owner_can_send_but_not_receive(linked_cluster: Cluster) -> None:
    cluster = linked_cluster
    leader = cluster.leader()
    blocked = next(number for number in cluster.nodes if number != leader)
    cluster.start_worker("worker-1", addresses=[cluster.addresses[leader]])
    # The node owns shards, because a worker is connected to it.
    cluster.start_worker("worker-2", addresses=[cluster.addresses[blocked]])
    ledger = Ledger(cluster)
    cluster.links.block_inbound(blocked)
    # Every call to the partitioned node would take five seconds.
    cluster.node(blocked).exclude()
    # These are enough jobs to put some into every shard.
    ledger.batch({f"deaf-{index}": now_ms() + 1_000 for index in range(3_000)})
    until(ledger.one_offs_done, "all ran meanwhile")
    cluster.links.heal_all()
    cluster.wait_serving()
    finish(ledger)
