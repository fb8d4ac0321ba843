"""A node with a size budget keeps accepting jobs on a small disk, and only a new cluster adopts the initial budget."""

import json
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.client import JobSpec, Storage, SyncClient
from tests.cluster.disks import Disk, require_disks
from tests.cluster.harness import Cluster, Machine
from tests.waiting import until

MIB = 1 << 20
DISK_MEBIBYTES = 96


def storage(client: SyncClient) -> Storage:
    return until(lambda: (found := client.health().storage) and found.disks and found, "a measured disk")


@pytest.mark.soak
def test_a_disk_takes_more_jobs_than_fit_on_it(tmp_path: Path) -> None:
    require_disks()
    settings = {"RAFTSCHED_RETENTION_INITIAL_MAX_SIZE": "26MiB", "RAFTSCHED_RETENTION_MIN_AGE": "1s"}
    payload = json.dumps({"key": "large", "sleep_ms": 0, "failures": 0, "filler": "x" * (MIB // 8)}).encode()
    with closing(Disk(tmp_path / "disk", mebibytes=DISK_MEBIBYTES)) as disk:
        machines = {1: Machine(disk.path / "data", settings)}
        cluster = Cluster(tmp_path / "cluster", nodes=1, machines=machines, log_keep_entries=16, disk_reserve="8MiB")
        with cluster.running(), SyncClient([cluster.addresses[1]]) as client:
            cluster.start_worker("worker")
            for _ in range(3 * DISK_MEBIBYTES):
                client.create_many([JobSpec("record", payload=payload)] * 8)
                # The jobs of the last second must stay, so a fast machine could otherwise fill the disk with them.
                until(lambda: client.status().jobs < 300, "the eviction of old jobs")
            found = storage(client)
            assert "The budget has shortened the history" in found.summary
            assert client.status(linearizable=True).jobs > 150


@pytest.mark.parametrize(
    ("first", "later", "budget_bytes"),
    [
        ({}, {"INITIAL_MAX_SIZE": "9MiB"}, None),
        ({"INITIAL_MAX_SIZE": "9MiB"}, {}, 9 * MIB),
        pytest.param({"INITIAL_MAX_SIZE": "9MiB"}, {"MAX_SIZE": "0%"}, None, marks=pytest.mark.soak),
    ],
)
def test_the_first_start_decides_the_default_budget(
    tmp_path: Path, first: dict[str, str], later: dict[str, str], budget_bytes: int | None
) -> None:
    for name, settings in (("first", first), ("later", later)):
        machine = Machine(tmp_path / "data", {f"RAFTSCHED_RETENTION_{key}": one for key, one in settings.items()})
        cluster = Cluster(tmp_path / name, nodes=1, machines={1: machine})
        with cluster.running(), SyncClient([cluster.addresses[1]]) as client:
            found = storage(client)
    assert found.budget_bytes == budget_bytes
