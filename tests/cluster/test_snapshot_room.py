"""Disks that are 80 % full have no room for a second state. Followers catch up anyway, and backups succeed."""

import shutil
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from raftsched.store.files.disk_space import allocate
from raftsched.v1 import cluster_pb2, job_pb2
from tests.cluster.commands import command
from tests.cluster.disks import Disk, require_disks
from tests.cluster.harness import Cluster, Machine
from tests.cluster.ledger import timestamp
from tests.cluster.processes import now_ms
from tests.waiting import until


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    require_disks()
    with ExitStack() as stack:
        disks = [stack.enter_context(closing(Disk(tmp_path / f"disk-{one}", mebibytes=64))) for one in (1, 2, 3)]
        machines = {number: Machine(data_dir=disk.path / "data") for number, disk in enumerate(disks, 1)}
        cluster = Cluster(tmp_path / "cluster", machines=machines, log_keep_entries=16, disk_reserve="2MiB")
        stack.enter_context(cluster.running())
        # Most of the data comes in batches, which are small enough to keep the log small.
        for _ in range(64):
            cluster.api.create_batch([later(128 << 10)] * 3)
        while any((usage := shutil.disk_usage(disk.path)).free > usage.total // 5 for disk in disks):
            cluster.api.create(later(128 << 10))
        yield cluster


def later(payload_bytes: int) -> job_pb2.Job:
    return job_pb2.Job(handler="later", payload=bytes(payload_bytes), run_at=timestamp(now_ms() + 3_600_000))


@contextmanager
def load(cluster: Cluster) -> Iterator[None]:
    def create_jobs() -> None:
        while not done.wait(0.02):
            cluster.api.create(later(10))

    done = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(create_jobs)
        try:
            yield
        finally:
            done.set()
        running.result()


def test_a_follower_catches_up_and_a_backup_succeeds(cluster: Cluster, tmp_path: Path) -> None:
    leader = cluster.leader()
    follower = cluster.nodes[leader % 3 + 1]
    with load(cluster):
        follower.kill()
        lacking = cluster.node(leader).status().commit_index + 10
        command("cluster", "backup", tmp_path / "backup", nodes=[cluster.addresses[leader]])
        until(lambda: all(one.first_log_index > lacking for one in cluster.statuses().values()), "the log has moved on")
        follower.start()
        cluster.wait_serving()
        verification = command("cluster", "verify", "--json", nodes=cluster.addresses.values()).document
    assert [node["verdict"] for node in verification["nodes"]] == ["SAME"] * 3
    assert "discarding the outdated state" in follower.log_path.read_text()


@pytest.mark.soak
def test_a_repaired_node_names_a_disk_that_is_too_small_and_needs_room_for_one_state(cluster: Cluster) -> None:
    leader = cluster.leader()
    number = leader % 3 + 1
    data = cluster.data_dir(number)
    cluster.nodes[number].kill()
    for _ in range(24):
        cluster.api.create(later(128 << 10))
    command("repair", "--data", data)
    (set_aside,) = data.glob("damaged-*/state/data.mdb")
    allocate(data.parent / "other", shutil.disk_usage(data).free - (2 << 20))
    cluster.nodes[number].start()

    def health() -> str:
        return str(cluster.node(leader).cluster.GetHealth(cluster_pb2.GetHealthRequest()))

    until(lambda: f"Node {number} cannot catch up: its disk lacks" in health(), "the cause is named")
    shown = command("cluster", "status", nodes=cluster.addresses.values(), exit_code=1).output
    assert "cannot catch up" in shown
    assert "Wait for it" not in shown
    assert set_aside.exists()
    (data.parent / "other").unlink()
    cluster.wait_serving()
    assert not set_aside.exists()
    until(lambda: "cannot catch up" not in health(), "the problem has ended")
