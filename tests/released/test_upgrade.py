"""Clusters that mix an earlier release and the current code: upgrade, rollback, and the end of rollback at
a new level.
"""

import json
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.client import Broadcast, SyncClient
from raftsched.common.version import VERSION
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model.levels import HIGHEST, LOWEST, RELEASE_OF_LEVEL
from raftsched.raft.entries import content_of
from raftsched.raft.log import RaftLog
from raftsched.store import keys
from raftsched.store.environment import Store
from raftsched.store.formats import format_of_level
from raftsched.store.meta import meta_keys
from tests.cluster.ledger import recorded_job, timestamp
from tests.cluster.processes import forked_output, now_ms
from tests.released.load import Load
from tests.released.mixed import NEW, MixedCluster, each_release
from tests.released.releases import FIRST, PREVIOUS, Released
from tests.waiting import until

pytestmark = pytest.mark.cluster

BEFORE = PREVIOUS.level
PIN_LEVEL = "--upgrade-hold"
HEAVY = (pytest.mark.soak, pytest.mark.needs_cores)


@pytest.mark.parametrize(
    ("leader_goes", "per_second"),
    [
        ("first", 200),
        ("last", 200),
        pytest.param("first", 2_000, marks=HEAVY),
        pytest.param("last", 2_000, marks=HEAVY),
    ],
)
def test_nodes_are_upgraded_one_by_one_under_load(
    cluster: MixedCluster, release: Released, old: str, leader_goes: str, per_second: int
) -> None:
    cluster.start_all(old)
    cluster.wait_level(release.level)
    load = Load(cluster, old, per_second=per_second)
    leader = cluster.leader()
    order = sorted(cluster.nodes, key=lambda number: (number == leader) == (leader_goes == "last"))
    for number in order:
        assert cluster.levels() == {release.level}
        cluster.replace(number, NEW)
        load.wait_progress()
        if number == order[0]:
            # In the first case the killed node may be the new leader.
            cluster.replace(order[1], old, kill=True)
            load.wait_progress()
        elif number == order[1] and leader_goes == "first":
            cluster.operate("transfer", number)
            load.wait_progress()
    cluster.wait_level(HIGHEST)
    load.finish()


@pytest.mark.parametrize("cluster", [{"nodes": 2}], indirect=True)
def test_a_new_cluster_starts_at_the_level_of_its_old_member(
    cluster: MixedCluster, release: Released, old: str
) -> None:
    # The option keeps the old node from becoming the first leader.
    cluster.install(1, old, "--no-new-cluster")
    cluster.start()
    cluster.wait_level(release.level)
    cluster.wait_equal_digests()
    cluster.nodes[2].kill()
    with closing(RaftLog(cluster.data_dir(2) / "log")) as log:
        commands = map(Command.FromString, content_of(log.entry(1).command).commands)
    assert [command.set_level.level for command in commands] == [*range(2, release.level + 1)]
    cluster.nodes[2].start()
    cluster.wait_serving()


@pytest.mark.parametrize("cluster", [{"nodes": 2}], indirect=True)
def test_either_release_leads_the_other_under_load(cluster: MixedCluster, release: Released, old: str) -> None:
    """With two nodes, every vote and every commit needs both releases."""
    cluster.install(1, old)
    cluster.start()
    cluster.wait_level(release.level)
    load = Load(cluster, old, per_second=200)
    for number in (1, 2, 1):
        cluster.operate("transfer", number)
        load.wait_progress()
    for address in cluster.addresses.values():
        with SyncClient([address]) as client:
            client.publish_broadcasts([Broadcast("topic", b"")])
    load.wait_progress()
    load.finish()


def test_a_pinned_level_allows_the_rollback_of_one_node_and_of_all(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(old)
    cluster.wait_level(BEFORE)
    load = Load(cluster, old, per_second=100)
    cluster.replace(1, NEW, PIN_LEVEL)
    assert upgrade_blockers(cluster) == [
        "node 1 has [upgrade] hold = true",
        *(f"node {number} runs raftsched {PREVIOUS}" for number in (2, 3)),
    ]
    cluster.replace(2, NEW)
    cluster.replace(3, NEW)
    load.wait_progress()
    assert upgrade_blockers(cluster) == ["node 1 has [upgrade] hold = true"]
    cluster.replace(3, old, kill=True)
    cluster.operate("verify")
    cluster.replace(2, old)
    cluster.replace(1, old)
    assert {status.version for status in cluster.statuses().values()} == {str(PREVIOUS)}
    load.finish()


@pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)
def test_a_new_cluster_with_a_pinned_level_can_be_rolled_back(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(NEW, PIN_LEVEL)
    cluster.wait_level(BEFORE)
    (job := recorded_job("kept")).run_at.CopyFrom(timestamp(now_ms() + 3_600_000))
    job = cluster.api.create(job).job
    cluster.replace(1, old)
    assert ([one.id for one in cluster.api.list_jobs()], cluster.levels()) == ([job.id], {BEFORE})


def test_a_cluster_that_was_pinned_at_the_lowest_level_rises_through_all(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(old, PIN_LEVEL)
    # Today's SDK does not work at that level.
    load = Load(cluster, old, per_second=100, new=old)
    for number in cluster.nodes:
        cluster.wait_level(LOWEST)
        cluster.replace(number, NEW)
        load.wait_progress()
    cluster.wait_level(HIGHEST)
    load.finish()


@pytest.mark.parametrize("cluster", [{"log_keep_entries": 16}], indirect=True)
@pytest.mark.parametrize("joining", ["new", "old"])
def test_an_empty_node_installs_a_snapshot_from_the_other_release(
    cluster: MixedCluster, old: str, joining: str
) -> None:
    for number in cluster.nodes if joining == "new" else [1]:
        cluster.install(number, old)
    cluster.start()
    cluster.wait_level(BEFORE)
    if joining == "old":
        cluster.replace(1, NEW, PIN_LEVEL)
    job = recorded_job("waits")
    job.run_at.CopyFrom(timestamp(now_ms() + 3_600_000))
    until(
        lambda: cluster.api.create(job) and all(status.first_log_index > 1 for status in cluster.statuses().values()),
        "only a snapshot can fill a node",
    )
    number = cluster.start_joining(NEW if joining == "new" else old)
    cluster.operate("add", f"{number}={cluster.addresses[number]}")
    cluster.wait_serving()
    assert "installed snapshot" in cluster.nodes[number].log_path.read_text()
    cluster.operate("verify")
    assert cluster.levels() == {BEFORE}


@each_release(by_default=(FIRST, PREVIOUS))
def test_the_old_release_is_kept_out_once_the_level_has_risen(
    cluster: MixedCluster, release: Released, old: str
) -> None:
    cluster.start_all(NEW)
    cluster.wait_level(HIGHEST)
    node = cluster.nodes[3]
    assert node.terminate() == 0
    cluster.install(3, old)
    needed = RELEASE_OF_LEVEL[HIGHEST]
    expected = f"has format {format_of_level(HIGHEST)}" if release == FIRST else f"install raftsched {needed} or later"
    refusal = cluster.refusal_to_start(3)
    assert expected in refusal
    reassurance = "this is no damage" if release == FIRST else "the folder is not damaged"
    assert ("the directory is not corrupt" if release.has("0.4.0") else reassurance) in refusal

    cluster.empty_data_dir(3)
    node.start()
    alarm = f"node 3 runs raftsched {release} and is shut out at level {HIGHEST}: install {needed} or later on it"
    until(lambda: alarm in alarms(cluster), "an alarm names the node")
    until(lambda: release == FIRST or f"runs raftsched {needed}" in node.tail(), "the node's log names the release")
    assert cluster.statuses()[3].applied_index == 0
    cluster.replace(3, NEW, kill=True)
    cluster.wait_level(HIGHEST)
    until(lambda: not alarms(cluster), "the alarm is over")


@pytest.mark.parametrize("cluster", [{"nodes": 2}], indirect=True)
def test_an_old_node_stops_at_an_unapplied_level_change_in_its_log(
    cluster: MixedCluster, release: Released, old: str, tmp_path: Path
) -> None:
    node, state = cluster.nodes[2], cluster.data_dir(2) / "state"
    cluster.install(2, old)
    cluster.start()
    cluster.wait_level(release.level)
    node.kill()
    shutil.copytree(state, tmp_path / "before")
    cluster.replace(2, NEW, kill=True)
    cluster.wait_level(HIGHEST)
    with SyncClient([cluster.addresses[2]]) as client:
        client.create("later", delay=3_600)
    # A crash between the log's write and the state's commit leaves such a directory.
    node.kill()
    shutil.copytree(tmp_path / "before", state, dirs_exist_ok=True)

    cluster.install(2, old)
    printed = cluster.run_until_exit(2)
    assert node.exit_code != 0
    assert f"install raftsched {RELEASE_OF_LEVEL[HIGHEST]}" in printed
    cluster.replace(2, NEW, kill=True)
    cluster.wait_level(HIGHEST)
    cluster.wait_equal_digests()
    cluster.operate("verify")


@pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)
def test_a_node_refuses_the_state_of_a_later_release_and_names_it(cluster: MixedCluster) -> None:
    cluster.start_all(NEW)
    cluster.nodes[1].kill()
    with closing(Store(cluster.data_dir(1) / "state")) as store:
        store.write.put(meta_keys.META_FORMAT, keys.pack_small_id(format_of_level(HIGHEST + 1)), db=store.tables.meta)
        store.write.put(meta_keys.META_LEVEL_RELEASE, b"9.0.0", db=store.tables.meta)
        store.commit()
    assert "install raftsched 9.0.0 or later" in cluster.refusal_to_start(1)


def test_status_shows_releases_and_a_node_that_stays_behind(cluster: MixedCluster, old: str, tmp_path: Path) -> None:
    cluster.configure(1, '[upgrade]\nalarm_after = "1s"\n')
    cluster.install(3, old)
    cluster.start()
    cluster.wait_level(BEFORE)
    cluster.operate("transfer", 3)
    expected = f"node 3 runs raftsched {PREVIOUS} and keeps the cluster at level {BEFORE}"
    until(lambda: [alarm[: len(expected)] for alarm in alarms(cluster)] == [expected], "an alarm names the node")
    shown = cluster.operate("status")
    for text in (VERSION, str(PREVIOUS), f"{BEFORE} of {HIGHEST}", "upgrade blocked"):
        assert text in shown
    # The old command line reads the new alarm, and restores a backup that a new node made at the old level.
    old_command = (old, "-m", "raftsched.cli.main")
    assert expected in forked_output(*old_command, "--json", "cluster", "status", "--node", cluster.addresses[1])
    backup = tmp_path / "backup"
    forked_output(*old_command, "cluster", "backup", backup, "--node", cluster.addresses[1])
    forked_output(*old_command, "restore", backup, "--data", tmp_path / "restored", "--id=1", "--cluster-id=other")
    with SyncClient([cluster.addresses[1]]) as client:
        assert [node.version for node in client.status().nodes] == [VERSION, VERSION, str(PREVIOUS)]


def upgrade_blockers(cluster: MixedCluster) -> list[str]:
    def once_connected() -> list[str] | None:
        obstacles = _cluster_status(cluster)["level_held_back_by"]
        return None if "not connected" in str(obstacles) else obstacles

    return until(once_connected, "all nodes are connected, and some hold the level back")


def alarms(cluster: MixedCluster) -> list[str]:
    return [alarm["message"] for alarm in _cluster_status(cluster)["alarms"] if alarm["kind"] == "NODE_BEHIND"]


def _cluster_status(cluster: MixedCluster) -> dict:
    return json.loads(cluster.operate("status", "--json", exit_code=None))["cluster"]
