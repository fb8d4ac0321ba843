"""A hot bucket, thousands of jobs due in the same second, is worked off while nodes freeze, die or run out of disk."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cluster.disks import Disk, require_disks
from tests.cluster.harness import Cluster, Machine
from tests.cluster.ledger import Ledger
from tests.cluster.links import Routes
from tests.cluster.load import ALLOWANCE_MS, finish, wait_progress
from tests.cluster.processes import now_ms
from tests.waiting import sleep_while, until

BUCKET = 2_000
# The workers' 128 slots then need sixteen seconds, which is much longer than the three seconds to detect a fault.
HANDLER_MS = 1_020
# Even without a fault, the last job waits about this long for a slot.
DRAIN_MS = BUCKET * HANDLER_MS // 128
# Responses to workers are stalled for this long before the connections break, so that acks are in flight then.
RESPONSES_STALLED_S = 0.4
DISK_MEBIBYTES = 64


def fill_bucket(ledger: Ledger) -> None:
    """Creates jobs that are all due at one moment. Their handlers sleep, so that many are running at any time."""
    due_ms = now_ms() + 1_000
    ledger.batch({f"hot-{index}": due_ms for index in range(BUCKET)}, sleep_ms=HANDLER_MS)


def busiest_follower(cluster: Cluster) -> int:
    """Returns the follower that owns the most shards of the due index."""
    leader = cluster.leader()

    def find() -> int | None:
        status = cluster.status(leader)
        owners = [] if status is None else [owner for owner in status.shard_owners if owner not in (0, leader)]
        return max(owners, key=owners.count, default=None)

    return until(find, "a follower dispatches")


def wait_without_shards(cluster: Cluster, number: int) -> None:
    def moved() -> bool:
        status = cluster.statuses().get(cluster.leader())
        return status is not None and number not in status.shard_owners

    until(moved, f"no shard belongs to node {number}")


def test_a_node_that_is_frozen_during_a_hot_bucket_completes_nothing_twice(
    cluster: Cluster,
) -> None:
    for name in ("worker-1", "worker-2"):
        cluster.start_worker(name, "--concurrency=64")
    ledger = Ledger(cluster)
    fill_bucket(ledger)
    paused = busiest_follower(cluster)
    wait_progress(ledger, BUCKET // 10)

    cluster.nodes[paused].freeze()
    wait_without_shards(cluster, paused)
    assert ledger.completed() < BUCKET, "it was to be paused in the middle"
    wait_progress(ledger, BUCKET // 10)
    cluster.nodes[paused].thaw()
    cluster.wait_serving()
    report = finish(ledger, DRAIN_MS + ALLOWANCE_MS)
    assert report.matched_by_run == BUCKET


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    require_disks()
    disk = Disk(tmp_path / "disk", mebibytes=DISK_MEBIBYTES)
    try:
        yield disk
    finally:
        disk.close()


def test_a_hot_bucket_completes_once_despite_a_leader_kill_a_full_disk_and_lost_confirmations(
    tmp_path: Path, disk: Disk
) -> None:
    with ExitStack() as stack:
        cluster = Cluster(tmp_path / "cluster", machines={3: Machine(data_dir=disk.path / "data")})
        stack.callback(cluster.close)
        cluster.start()
        routes = Routes(cluster.addresses)
        stack.callback(routes.close)
        for name in ("worker-1", "worker-2"):
            cluster.start_worker(name, "--concurrency=64", addresses=routes.addresses)
        ledger = Ledger(cluster)
        fill_bucket(ledger)
        wait_progress(ledger, BUCKET // 10)

        routes.stall_responses()
        sleep_while("responses to workers are stalled", RESPONSES_STALLED_S)
        routes.drop_responses()

        def has_stopped() -> bool:
            # This also takes the space that the node frees in order to stay alive.
            disk.fill()
            return not cluster.nodes[3].alive

        until(has_stopped, "the node whose disk is full has stopped")
        assert "the node stops" in cluster.nodes[3].tail(200)
        cluster.wait_serving([1, 2])
        wait_progress(ledger, BUCKET // 10)

        leader = cluster.leader()
        cluster.nodes[leader].kill()
        cluster.nodes[leader].start()
        cluster.wait_serving([1, 2])
        routes.stall_responses()
        sleep_while("responses to workers are stalled", RESPONSES_STALLED_S)
        routes.drop_responses()
        disk.free_space()
        cluster.nodes[3].start()
        cluster.wait_serving()
        report = finish(ledger, DRAIN_MS + ALLOWANCE_MS)
        assert report.matched_by_run == BUCKET
