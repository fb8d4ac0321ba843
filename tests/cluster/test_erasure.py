"""After the steps in docs/operating/erasure.md, no file of any node has a deleted job's data."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.client import SyncClient
from tests.cluster.commands import command
from tests.cluster.disks import Disk, require_disks
from tests.cluster.harness import Cluster, Machine
from tests.cluster.runbooks import blocks_of, files_in, follow
from tests.waiting import until

MARKER = "card-number-4000"


def files_with_marker(directory: Path) -> set[str]:
    return {name for name, data in files_in(directory).items() if MARKER.encode() in data}


def backup_has_marker(cluster: Cluster) -> bool:
    backup = cluster.directory / "backup"
    backup.unlink(missing_ok=True)
    command("cluster", "backup", backup, nodes=cluster.addresses.values())
    return MARKER.encode() in backup.read_bytes()


def delete_and_erase(cluster: Cluster, kept_jobs: int) -> None:
    delete, erase = blocks_of("erasure.md")
    worker = cluster.start_worker("worker")
    with SyncClient(list(cluster.addresses.values())) as client:
        # The handler returns the key as its result.
        names = {f"customer-{size}": {"key": MARKER * size, "card": MARKER} for size in (1, 40, 1_000)}
        for name, payload in names.items():
            client.create("record", name=name, payload=payload)
        kept = {client.create("record", payload=bytes(200_000), delay=86_400).id for _ in range(kept_jobs)}
    until(lambda: len(cluster.runs()) >= len(names), "the jobs have run")
    cluster.wait_drained()
    worker.kill()
    assert backup_has_marker(cluster)
    command("job", "cancel", "--text", MARKER, "--yes", "--wait", "--json", nodes=cluster.addresses.values())
    follow(delete, cluster, 1, {"email=ann@example.org": f"card={MARKER} --yes"})
    until(lambda: not backup_has_marker(cluster), "the data has left the state")
    cluster.wait_equal_digests()
    for number in cluster.nodes:
        directory = cluster.data_dir(number)
        for leftover in ("damaged-20260101T000000Z-x/state/data.mdb", "snapshots/1.snapshot", "state/data.mdb.new"):
            (directory / leftover).parent.mkdir(parents=True, exist_ok=True)
            (directory / leftover).write_text(MARKER)
        assert files_with_marker(directory) & {"log/data.mdb", "state/data.mdb"}
        follow(erase, cluster, number)
    assert not any(files_with_marker(cluster.data_dir(number)) for number in cluster.nodes)
    assert {job.id for job in cluster.api.list_jobs()} == kept
    verification = command("cluster", "verify", "--json", nodes=cluster.addresses.values()).document
    assert {node["verdict"] for node in verification["nodes"]} == {"SAME"}


@pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.soak)])
def test_no_file_keeps_a_deleted_payload_or_result(tmp_path: Path, nodes: int) -> None:
    with Cluster(tmp_path / "cluster", nodes=nodes, drain_grace_s=0).running() as cluster:
        delete_and_erase(cluster, kept_jobs=2)


@pytest.mark.soak
def test_the_state_may_take_more_than_half_of_the_disk(tmp_path: Path) -> None:
    require_disks()
    with closing(Disk(tmp_path / "disk", mebibytes=256)) as disk:
        machines = {1: Machine(data_dir=disk.path / "data")}
        cluster = Cluster(tmp_path / "cluster", nodes=1, machines=machines, log_keep_entries=16, disk_reserve="1MiB")
        with cluster.running():
            delete_and_erase(cluster, kept_jobs=650)
            assert (disk.path / "data/state/data.mdb").stat().st_size > shutil.disk_usage(disk.path).total // 2
