"""Nodes are killed, frozen and restarted under load. Every occurrence runs on schedule, or is recorded as skipped."""

from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from raftsched.v1 import job_pb2
from tests.cluster.api import RETRYABLE
from tests.cluster.harness import Cluster
from tests.cluster.ledger import Ledger, recorded_job, timestamp
from tests.cluster.load import add_one_offs, finish, run_new_jobs, start_workers_and_load, wait_completed, wait_one_offs
from tests.cluster.processes import now_ms
from tests.waiting import until


def others(cluster: Cluster, number: int) -> list[int]:
    return [other for other in cluster.nodes if other != number]


def kill_the_leader(cluster: Cluster, ledger: Ledger) -> None:
    leader = cluster.leader()
    cluster.nodes[leader].kill()
    # A create that is sent during the election is accepted once there is a leader.
    ledger.once("created-meanwhile", now_ms() + 500)
    cluster.wait_serving(others(cluster, leader))
    run_new_jobs(ledger)

    cluster.nodes[leader].start()


def kill_a_dispatching_follower(cluster: Cluster, ledger: Ledger) -> None:
    leader = cluster.leader()

    def dispatching_follower() -> int | None:
        status = cluster.status(leader)
        owners = set() if status is None else set(status.shard_owners)
        return max(owners - {leader, 0}, default=None)

    follower = until(dispatching_follower, "a follower owns shards")
    cluster.nodes[follower].kill()

    def shards_have_moved() -> bool:
        status = cluster.status(cluster.leader())
        return status is not None and follower not in status.shard_owners

    until(shards_have_moved, "its shards belong to living nodes")
    run_new_jobs(ledger)
    cluster.nodes[follower].start()


def freeze_the_leader(cluster: Cluster, ledger: Ledger) -> None:
    frozen = cluster.leader()
    frozen_at_ms = now_ms()
    cluster.nodes[frozen].freeze()
    cluster.wait_serving(others(cluster, frozen))
    created = ledger.once("created-while-frozen", now_ms() + 500)
    until(lambda: now_ms() >= frozen_at_ms + 6_000, "it was frozen for 6 s", 10.0)
    # The thawed node still believes that it leads. These linearizable reads must not return its stale state.
    request = job_pb2.GetJobRequest(id=created, read=job_pb2.ReadOptions(linearizable=True))
    reads = [cluster.node(frozen).jobs.GetJob.future(request, timeout=20) for _ in range(50)]
    cluster.nodes[frozen].thaw()
    for read in reads:
        if (error := read.exception()) is None:
            assert read.result().job.id == created
        else:
            assert error.code() in RETRYABLE, error


def kill_all_nodes(cluster: Cluster, _ledger: Ledger) -> None:
    for node in cluster.nodes.values():
        node.kill()
    for node in cluster.nodes.values():
        node.start()


def drain_the_leader(cluster: Cluster, ledger: Ledger) -> None:
    leader = cluster.leader()
    # A load balancer keeps such a health watch open. It must not delay the node's exit for the whole `drain_grace`.
    watch = health_pb2_grpc.HealthStub(cluster.node(leader).channel).Watch(health_pb2.HealthCheckRequest())
    assert next(watch).status == health_pb2.HealthCheckResponse.SERVING
    assert cluster.nodes[leader].terminate() == 0
    assert next(watch).status == health_pb2.HealthCheckResponse.NOT_SERVING
    cluster.wait_serving(others(cluster, leader))
    run_new_jobs(ledger)
    cluster.nodes[leader].start()


@pytest.fixture
def graceful_cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Three nodes whose `drain_grace` is longer than the time that a test waits for a node to exit."""
    with Cluster(tmp_path / "cluster", drain_grace_s=300).running() as cluster:
        yield cluster


FAULTS = {
    "killed": (kill_the_leader, kill_a_dispatching_follower, kill_all_nodes),
    "drained and frozen": (drain_the_leader, freeze_the_leader),
}


@pytest.mark.parametrize(
    "faults", [pytest.param(name, marks=pytest.mark.suite("short") if name == "killed" else ()) for name in FAULTS]
)
def test_every_job_runs_despite_faults_of_nodes(graceful_cluster: Cluster, faults: str) -> None:
    ledger = start_workers_and_load(graceful_cluster, seconds=3)
    for number, fault in enumerate(FAULTS[faults]):
        if number:
            wait_one_offs(ledger)
            before = ledger.completed()
            add_one_offs(ledger, seconds=3)
            wait_completed(ledger, before + 30)
        fault(graceful_cluster, ledger)
        graceful_cluster.wait_serving()
    finish(ledger)


def test_nodes_that_start_one_after_the_other_agree_on_what_was_written_before_the_last(cluster: Cluster) -> None:
    ledger = Ledger(cluster)
    cluster.start_worker("worker-1")
    ledger.batch({f"before-{index}": now_ms() + 200 for index in range(200)})
    for node in cluster.nodes.values():
        node.kill()

    cluster.nodes[1].start()
    cluster.nodes[2].start()
    cluster.wait_serving([1, 2])
    ledger.batch({f"between-{index}": now_ms() + 200 for index in range(200)})
    cluster.nodes[3].start()
    cluster.wait_serving()
    finish(ledger)


def test_a_single_node_of_three_accepts_nothing_and_says_why(cluster: Cluster) -> None:
    for number in (1, 2):
        cluster.nodes[number].kill()
    job = recorded_job("never")
    job.run_at.CopyFrom(timestamp(now_ms()))

    def refusal() -> grpc.RpcError | None:
        try:
            cluster.node(3).jobs.CreateJob(job_pb2.CreateJobRequest(job=job, request_id="never"), timeout=15)
        except grpc.RpcError as error:
            return error
        pytest.fail("a node without a quorum accepted a job")

    error = until(refusal, "the create is refused")
    assert error.code() is grpc.StatusCode.UNAVAILABLE
    for number in (1, 2):
        cluster.nodes[number].start()
    cluster.wait_serving()


@pytest.fixture
def short_log_cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Three nodes with a Raft log so short that a node that was down needs a snapshot."""
    with Cluster(tmp_path / "cluster", log_keep_entries=32).running() as cluster:
        yield cluster


@pytest.mark.suite("short")
@pytest.mark.parametrize("emptied", [False, True], ids=["was away", "lost its disk"])
def test_a_node_behind_the_start_of_the_log_catches_up_by_snapshot_and_joins_the_quorum(
    short_log_cluster: Cluster, emptied: bool
) -> None:
    cluster = short_log_cluster
    cluster.start_worker("worker-1")
    ledger = Ledger(cluster)
    ledger.batch({f"early-{index}": now_ms() + 500 for index in range(300)})

    leader = cluster.leader()
    away = others(cluster, leader)[0]
    status = cluster.status(away)
    assert status is not None
    known = status.applied_index
    cluster.nodes[away].kill()
    if emptied:
        cluster.empty_data_dir(away)

    def log_begins_later() -> bool:
        key = f"meanwhile-{len(ledger.entries)}"
        ledger.once(key, now_ms() + 100)
        status = cluster.status(cluster.leader())
        return status is not None and status.first_log_index > known + 1

    until(log_begins_later, "the others' logs begin after what it knows", 60.0, every_s=0.0)
    cluster.nodes[away].start()
    cluster.wait_serving()
    cluster.wait_equal_digests()

    # With the third node dead, the node that caught up is needed for a quorum.
    third = next(number for number in others(cluster, leader) if number != away)
    cluster.nodes[third].kill()
    cluster.wait_serving(others(cluster, third))
    ledger.batch({f"late-{index}": now_ms() + 200 for index in range(100)})
    cluster.nodes[third].start()
    cluster.wait_serving()
    finish(ledger)
