"""Jobs fill the disks of all nodes. New jobs are refused, existing jobs wait in time, and deleting jobs frees space."""

import itertools
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest

from raftsched.store.files.disk_space import allocate
from raftsched.v1 import cluster_pb2, execution_pb2, job_pb2
from tests.cluster.api import error_of
from tests.cluster.disks import FILLER, Disk, require_disks
from tests.cluster.harness import Cluster, Machine
from tests.cluster.ledger import timestamp
from tests.cluster.processes import now_ms
from tests.cluster.raw_worker import RawWorker
from tests.waiting import DEADLINE_S, TIMEOUT_SCALE, until

DISK_MEBIBYTES = 112
QUEUE = "registered"
# These batches fit on a disk. Later jobs are created one by one, until one is refused.
BATCHES, BATCH = 4, 32
BATCH_PAYLOAD, PAYLOAD = bytes(224 << 10), bytes(32 << 10)
HOUR_MS = 3_600_000


@pytest.fixture
def disks(tmp_path: Path) -> Iterator[list[Disk]]:
    require_disks()
    disks: list[Disk] = []
    try:
        for number in (1, 2, 3):
            disks.append(Disk(tmp_path / f"disk-{number}", mebibytes=DISK_MEBIBYTES))
        yield disks
    finally:
        for disk in disks:
            disk.close()


@pytest.fixture
def cluster(tmp_path: Path, disks: list[Disk], reserve: str) -> Iterator[Cluster]:
    """Three nodes, each on a separate small disk."""
    machines = {number: Machine(data_dir=disk.path / "data") for number, disk in enumerate(disks, 1)}
    # The Raft log is kept short, because a log of the default length would fill these disks.
    with Cluster(
        tmp_path / "cluster", machines=machines, log_keep_entries=16, disk_reserve=reserve
    ).running() as cluster:
        yield cluster


def later(payload: bytes) -> job_pb2.Job:
    return job_pb2.Job(handler="later", payload=payload, run_at=timestamp(now_ms() + HOUR_MS))


def one_more(payload: bytes = PAYLOAD) -> job_pb2.CreateJobRequest:
    return job_pb2.CreateJobRequest(job=later(payload), request_id=uuid.uuid4().hex)


def refusal_by(cluster: Cluster, number: int, request: job_pb2.CreateJobRequest) -> str:
    """Sends the request to one node. Returns the reason of the refusal, or "" if the job was accepted."""
    try:
        cluster.node(number).jobs.CreateJob(request, timeout=DEADLINE_S)
    except grpc.RpcError as error:
        code, reason, _ = error_of(error)
        assert code is grpc.StatusCode.RESOURCE_EXHAUSTED
        return reason
    return ""


def delete(cluster: Cluster, job: int) -> None:
    cluster.api.call(lambda node: node.jobs.DeleteJob(job_pb2.DeleteJobRequest(id=job), timeout=10 * TIMEOUT_SCALE))


def alarms(cluster: Cluster) -> list[set[int]]:
    return [{alarm.kind for alarm in status.alarms} for status in cluster.statuses().values()]


@pytest.mark.parametrize("reserve", ["50MiB"])
def test_full_disks_refuse_new_jobs_until_old_ones_are_deleted(cluster: Cluster, disks: list[Disk]) -> None:
    registered = job_pb2.Job(handler="raw", queue=QUEUE, run_at=timestamp(now_ms()))
    registered_id = cluster.api.create(registered).job.id
    accepted = one_more()
    assert not refusal_by(cluster, 1, accepted)
    for _ in range(BATCHES // 2):
        cluster.api.create_batch([later(BATCH_PAYLOAD)] * BATCH)
    reasons = (refusal_by(cluster, number, one_more(BATCH_PAYLOAD)) for number in itertools.cycle((1, 2, 3)))
    assert next(filter(None, reasons)) == "DISKS_NEARLY_FULL"
    # The log gives up some space now, which must not end the refusal.
    for disk in disks:
        allocate(disk.path / FILLER, 8 << 20)
    expected = {cluster_pb2.ALARM_KIND_DISK, cluster_pb2.ALARM_KIND_NO_NEW_WORK}
    until(lambda: all(expected <= kinds for kinds in alarms(cluster)), "all nodes know of it")
    assert [refusal_by(cluster, number, one_more()) for number in (1, 2, 3)] == ["DISKS_NEARLY_FULL"] * 3

    assert cluster.api.create(accepted.job, accepted.request_id).existed
    with RawWorker(cluster.node(cluster.leader())) as worker:
        worker.hello("runs what there is", QUEUE)
        worker.credit(1)
        lease = worker.lease()
        assert not worker.ack(lease.token, *lease.execution_ids).stale_execution_ids
    (execution,) = cluster.api.executions(registered_id)
    assert execution.state == execution_pb2.EXECUTION_STATE_SUCCEEDED

    for disk in disks:
        disk.free_space()
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(lambda job: delete(cluster, job.id), cluster.api.list_jobs(handler="later")))
    until(lambda: not refusal_by(cluster, 1, one_more()), "new jobs are accepted again")
    for node in cluster.nodes.values():
        node.require_alive()


@pytest.mark.parametrize("reserve", ["16MiB"])
def test_nodes_start_on_completely_full_disks_and_reopen_once_jobs_are_deleted(
    cluster: Cluster, disks: list[Disk]
) -> None:
    # The logs must stay smaller than the reserve. Otherwise their compaction ends the refusal before a job is deleted.
    old: list[int] = []
    while len(old) < BATCHES * BATCH:
        old += cluster.api.create_batch([later(BATCH_PAYLOAD)] * 2)
        cluster.commit_states()
    small = cluster.api.create_batch([later(b"")] * 100)
    cluster.wait_equal_digests()
    ballasts = {number: cluster.data_dir(number) / "ballast" for number in cluster.nodes}
    for number in cluster.nodes:
        # A linearizable read waits until the jobs are in that node's file.
        cluster.node(number).jobs.GetJob(
            job_pb2.GetJobRequest(id=small[-1], read={"linearizable": True}), timeout=10 * TIMEOUT_SCALE
        )
    for node in cluster.nodes.values():
        node.kill()
    ballasts[3].unlink()
    for disk in disks:
        disk.fill()
    cluster.start()
    until(lambda: all(cluster_pb2.ALARM_KIND_NO_NEW_WORK in kinds for kinds in alarms(cluster)), "work is refused")

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(lambda job: delete(cluster, job), old))
    until(lambda: not refusal_by(cluster, 1, one_more()), "new jobs are accepted again")
    until(lambda: all(ballast.exists() for ballast in ballasts.values()), "the ballast is back")
    for node in cluster.nodes.values():
        node.require_alive()
