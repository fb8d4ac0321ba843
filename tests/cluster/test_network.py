"""Partitions with real packet loss, in network namespaces. Workers reach every node unless it is unplugged."""

import random
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftsched.v1 import execution_pb2, job_pb2
from tests.cluster.harness import SESSION_TTL_MS, Cluster
from tests.cluster.ledger import timestamp
from tests.cluster.load import finish, start_workers_and_load, wait_progress
from tests.cluster.namespaces import require_namespaces
from tests.cluster.processes import now_ms
from tests.cluster.raw_worker import RawWorker
from tests.waiting import sleep_while, until

BEYOND_THE_LEASE_S = 2 * SESSION_TTL_MS / 1_000
# Each partition lasts this long before the next one begins.
PARTITION_S = 4.0


def network_of(tmp_path: Path, nodes: int) -> Iterator[Cluster]:
    require_namespaces()
    with Cluster(tmp_path / "cluster", nodes=nodes, namespaces=True).running() as cluster:
        yield cluster


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    yield from network_of(tmp_path, 3)


@pytest.fixture
def five(tmp_path: Path) -> Iterator[Cluster]:
    yield from network_of(tmp_path, 5)


def sessions_at(cluster: Cluster, number: int) -> set[str]:
    status = cluster.status(number)
    assert status is not None
    return {worker.name for worker in status.workers}


def test_an_ack_for_an_isolated_leaders_expired_lease_is_refused(cluster: Cluster) -> None:
    queue = "isolated"
    isolated = cluster.leader()
    job_id = cluster.api.create(job_pb2.Job(handler="raw", queue=queue, run_at=timestamp(now_ms()))).job.id
    with RawWorker(cluster.node(isolated)) as late:
        late.hello("late", queue)
        late.credit(1)
        lease = late.lease()
        cluster.namespaces.isolate(isolated)
        new_leader = cluster.wait_other_leader(isolated)
        until(lambda: not sessions_at(cluster, new_leader), "its session is over")
        with RawWorker(cluster.node(new_leader)) as second:
            second.hello("second", queue)
            second.credit(1)
            new_lease = second.lease()
            assert list(new_lease.execution_ids) == list(lease.execution_ids)
            assert new_lease.token > lease.token
            # The isolated node receives the ack, but cannot commit it.
            late.send_ack(lease.token, *lease.execution_ids)
            assert not second.ack(new_lease.token, *new_lease.execution_ids).stale_execution_ids
        cluster.namespaces.heal_all()
        cluster.wait_serving()
        with RawWorker(cluster.node(isolated)) as returned:
            returned.hello("late", queue)
            refused = returned.ack(lease.token, *lease.execution_ids).stale_execution_ids
            assert list(refused) == list(lease.execution_ids)
    (execution,) = cluster.api.executions(job_id)
    assert execution.state == execution_pb2.EXECUTION_STATE_SUCCEEDED
    assert (execution.token, execution.lost_leases, execution.worker) == (new_lease.token, 1, "second")


def isolate(cluster: Cluster, node: int) -> None:
    cluster.namespaces.isolate(node)


def unplug(cluster: Cluster, node: int) -> None:
    cluster.namespaces.unplug(node)


def block_inbound(cluster: Cluster, node: int) -> None:
    """Drops the packets from the other nodes to `node`. Its outgoing packets still arrive."""
    for other in cluster.nodes:
        if other != node:
            cluster.namespaces.cut_one_way(other, node)


# In CI, the series of partitions below isolates the leader, and so does test_partitions.py.
@pytest.mark.parametrize(
    "fault",
    [block_inbound, pytest.param(isolate, marks=pytest.mark.soak), pytest.param(unplug, marks=pytest.mark.soak)],
)
def test_every_job_runs_though_the_leader_is_cut_off_beyond_the_lease(
    cluster: Cluster, fault: Callable[[Cluster, int], None]
) -> None:
    ledger = start_workers_and_load(cluster, seconds=10)
    leader = cluster.leader()
    fault(cluster, leader)
    cluster.wait_other_leader(leader)
    wait_progress(ledger, 20)
    sleep_while("the leader is cut off beyond the lease", BEYOND_THE_LEASE_S)
    cluster.namespaces.heal_all()
    cluster.wait_serving()
    wait_progress(ledger, 5)
    finish(ledger)


def halves(cluster: Cluster, rng: random.Random) -> list[list[int]]:
    """Splits the nodes in two, with the leader in the minority."""
    leader = cluster.leader()
    others = [number for number in cluster.nodes if number != leader]
    rng.shuffle(others)
    return [[leader, others[0]], others[1:]]


def majorities_ring(cluster: Cluster, rng: random.Random) -> list[list[int]]:
    """Connects the nodes in a ring, so that each node reaches a different majority."""
    ring = list(cluster.nodes)
    rng.shuffle(ring)
    return [[ring[index], ring[(index + 1) % len(ring)]] for index in range(len(ring))]


def bridge(cluster: Cluster, rng: random.Random) -> list[list[int]]:
    """Splits the nodes into two groups that have one node in common."""
    line = list(cluster.nodes)
    rng.shuffle(line)
    return [line[:3], line[2:]]


def alone(cluster: Cluster, _rng: random.Random) -> list[list[int]]:
    """Isolates the leader."""
    leader = cluster.leader()
    return [[leader], [number for number in cluster.nodes if number != leader]]


PARTITIONS = (halves, majorities_ring, alone, bridge)


def partition_again_and_again(cluster: Cluster, *, seconds: int, seed: int) -> None:
    """Runs a series of partitions under load, and heals the network after every second one."""
    rng = random.Random(seed)
    ledger = start_workers_and_load(cluster, seconds=seconds // 2)
    for round_number in range(round(seconds / PARTITION_S)):
        partition = PARTITIONS[round_number % len(PARTITIONS)]
        cluster.namespaces.split(partition(cluster, rng))
        sleep_while(partition.__name__, PARTITION_S)
        if round_number % 2:
            cluster.namespaces.heal_all()
            wait_progress(ledger, 3)
    cluster.namespaces.heal_all()
    cluster.wait_serving()
    finish(ledger)


def test_recurring_jobs_meet_every_tick_though_partitions_follow_one_another(five: Cluster) -> None:
    partition_again_and_again(five, seconds=round(len(PARTITIONS) * PARTITION_S), seed=1)


@pytest.mark.soak
@pytest.mark.parametrize("seed", [2, 3])
def test_recurring_jobs_meet_every_tick_though_partitions_follow_one_another_for_long(five: Cluster, seed: int) -> None:
    partition_again_and_again(five, seconds=200, seed=seed)
