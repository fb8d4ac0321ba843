"""The log keeps recent entries while the disk has room, and keeps no entry beyond its maximum age."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.raft import log_compaction, log_records
from raftsched.raft.config import MIB, LogWindow
from raftsched.raft.log import RaftLog
from raftsched.store.files.pages import Pages
from tests.unit.raft.support import SimCluster, SimNode

KEPT = 5
WINDOW = LogWindow()


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[SimCluster]:
    with closing(SimCluster(tmp_path, nodes=3, seed=1, log_keep_entries=KEPT, log_window=WINDOW)) as cluster:
        yield cluster


def leader_of(cluster: SimCluster) -> SimNode:
    cluster.run_until(lambda: cluster.leader() is not None, 10)
    leader = cluster.leader()
    assert leader is not None
    return leader


def append(cluster: SimCluster, count: int, size: int = 10) -> None:
    leader = leader_of(cluster).live
    for index in range(leader.last_log_index + 1, leader.last_log_index + count + 1):
        leader.propose(bytes(size), 1)
        assert cluster.run_until(lambda index=index: leader.commit_index >= index, 5)


def skip_ahead(cluster: SimCluster, duration_ms: int) -> None:
    for node in cluster.nodes.values():
        node.clock.skew_ms += duration_ms
    cluster.run(4)


def lengths(cluster: SimCluster) -> set[int]:
    return {node.live.last_log_index + 1 - node.live.first_log_index for node in cluster.up()}


def test_a_follower_needs_no_snapshot_after_ten_minutes_and_restarts_of_the_others(cluster: SimCluster) -> None:
    append(cluster, 1)
    absent = leader_of(cluster).number
    cluster.crash(absent)
    for other in sorted(cluster.nodes.keys() - {absent}):
        append(cluster, 3 * KEPT)
        cluster.crash(other)
        cluster.start(other)
        skip_ahead(cluster, 5 * 60_000)
    cluster.start(absent)
    assert cluster.run_until(cluster.all_applied_the_same, 10)
    assert {node.live.first_log_index for node in cluster.up()} == {1}


def test_an_idle_cluster_deletes_entries_by_age(cluster: SimCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    append(cluster, 2 * KEPT)
    skip_ahead(cluster, WINDOW.recent_ms // 2)
    append(cluster, 2 * KEPT)
    skip_ahead(cluster, WINDOW.recent_ms // 2)
    assert lengths(cluster) == {2 * KEPT}
    skip_ahead(cluster, WINDOW.max_age_ms)
    assert lengths(cluster) == {KEPT}, "the nodes have only just started"
    monkeypatch.setattr(log_compaction, "START_GRACE_S", 0.0)
    cluster.run(4)
    for number in cluster.nodes:
        cluster.crash(number, loses_power=True)
        cluster.start(number)
    assert lengths(cluster) == {0}
    append(cluster, 1)
    assert cluster.run_until(cluster.all_applied_the_same, 10)


def test_recent_entries_give_their_space_back_when_it_is_short(
    cluster: SimCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_compaction, "SPARE_BYTES", 100_000)
    append(cluster, 40, size=30_000)
    node = leader_of(cluster)
    assert node.log is not None
    before_bytes = node.log.file_bytes
    node.live.set_spare_disk_bytes(100 * MIB)
    cluster.run(3)
    assert node.log.first_index == 1
    node.live.set_spare_disk_bytes(-MIB)
    cluster.run(4)
    assert node.log.check() == KEPT
    assert node.log.file_bytes < before_bytes // 2


def test_large_entries_are_deleted_in_small_steps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_records, "STEP_BYTES", 100_000)
    with closing(RaftLog(tmp_path, cache_bytes=0)) as log:
        log.set_term(1, 0)
        for index in range(1, 31):
            log.append(index, 1, bytes(60_000))
        log.set_commit_index(29)
        log.flush()
        assert log.compaction_target(0, 0, 1_000) == 2
        log.reset(100, 1)
        log.flush()
        assert (log.check(), log.size_bytes) == (0, 0)
    with (tmp_path / "data.mdb").open("rb") as file:
        pages = Pages(file.fileno())
        freed = pages.free_pages(max(pages.roots(), key=lambda root: root.commit))
        assert max(len(numbers) for _, numbers in freed) * pages.page_bytes < 300_000
