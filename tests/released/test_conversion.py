"""Real nodes convert the data of earlier releases, or refuse to start and change nothing."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import grpc
import pytest

from raftsched.client import NodeHealth, NodeNotReady, SyncClient
from raftsched.model import levels
from raftsched.node.conversion.archive import PACKAGE
from raftsched.node.conversion.machine import STAND_IN
from raftsched.v1 import job_pb2
from tests.cluster.commands import command
from tests.cluster.harness import SESSION_TTL_MS, Machine
from tests.cluster.ledger import recorded_job, timestamp
from tests.cluster.processes import now_ms
from tests.cluster.raw_worker import Message, RawWorker
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import EIGHTH, FIRST, FOURTH, PREVIOUS, SEVENTH, Released
from tests.released.tails import kill_under_load, require_confirmed
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.cluster

PIN_LEVEL = "--upgrade-hold"
BOTH_WAYS = "Either stop all nodes, and start them with this release"
CONVERTS = "converts the data of an earlier release"
# With these, the migrations take many entries.
WAITING_JOBS = 20_000


def create_waiting_jobs(cluster: MixedCluster, count: int) -> list[int]:
    """Creates jobs that are due in an hour, on a queue of their own."""
    jobs = [recorded_job(f"waiting {number}") for number in range(count)]
    for job in jobs:
        job.queue = "later"
        job.run_at.CopyFrom(timestamp(now_ms() + 3_600_000))
    return [job for start in range(0, count, 1_000) for job in cluster.api.create_batch(jobs[start : start + 1_000])]


def require_waiting(cluster: MixedCluster, jobs: list[int]) -> None:
    found = cluster.api.list_jobs(queue="later")
    assert sorted((job.id, job.state) for job in found) == [(job, job_pb2.JOB_STATE_SCHEDULED) for job in jobs]
    cluster.operate("verify")


@contextmanager
def nearly_full_disks(cluster: MixedCluster) -> Iterator[None]:
    """The nodes that start in the block have so large a reserve that checksums wait."""
    settings = {file: file.read_text() for file in cluster.directory.glob("node-*.toml")}
    for file, text in settings.items():
        file.write_text(f'disk_reserve = "{shutil.disk_usage(file).free * 3 // 4 >> 20}MiB"\n{text}')
    yield
    for file, text in settings.items():
        file.write_text(text)


def kill_nodes(cluster: MixedCluster) -> None:
    for node in cluster.nodes.values():
        node.kill()


def progress(cluster: MixedCluster, number: int) -> str:
    """Returns what the node's status says about its conversion, or "" if it does not convert."""
    status = cluster.status(number)
    return next((warning for warning in status.warnings if CONVERTS in warning), "") if status else ""


def wait_for_applied_entry(cluster: MixedCluster, numbers: list[int], *, level: int) -> None:
    """Waits until one of the nodes has reached the level, and has applied an entry since its start."""

    def has_applied(number: int) -> bool:
        cluster.nodes[number].require_alive()
        status = cluster.status(number)
        return bool(status and status.level >= level and not any("applied 0 " in one for one in status.warnings))

    until(lambda: any(map(has_applied, numbers)), f"a node applies entries at level {level}", 60, every_s=0.01)


@pytest.mark.parametrize("is_one_late", [False, True], ids=["together", "one late"])
@pytest.mark.parametrize("release", [FIRST, FOURTH, SEVENTH], ids=str)
def test_kills_under_load_and_during_the_conversion_lose_nothing(
    cluster: MixedCluster, old: str, is_one_late: bool
) -> None:
    cluster.start_all(old)
    waiting = create_waiting_jobs(cluster, WAITING_JOBS)
    confirmed = kill_under_load(cluster)
    for number in cluster.nodes:
        cluster.install(number, NEW, f"--session-ttl={SESSION_TTL_MS}ms")
    # The former leader comes last, so it must discard the create that no other node has received.
    *followers, leader = confirmed.stopped
    for number in followers:
        cluster.nodes[number].start()
    for level in (0, levels.LOWEST, levels.LOWEST):
        wait_for_applied_entry(cluster, followers, level=level)
        for number in followers:
            cluster.nodes[number].kill()
        if level and not is_one_late and leader not in followers:
            followers.append(leader)
        for number in followers:
            cluster.nodes[number].start()
    cluster.wait_serving(followers)
    if is_one_late:
        waiting += create_waiting_jobs(cluster, 10)
        assert cluster.levels() == {levels.LOWEST}
        cluster.nodes[leader].start()
    cluster.wait_serving()
    require_confirmed(cluster, confirmed)
    require_waiting(cluster, waiting)
    assert not any((cluster.data_dir(number) / STAND_IN).exists() for number in cluster.nodes)


@pytest.mark.parametrize("cluster", [{"log_keep_entries": 16}], indirect=True)
@pytest.mark.parametrize("release", [FOURTH], ids=str)
def test_a_lone_node_says_what_it_waits_for_and_a_late_one_gets_a_snapshot(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(old)
    waiting = create_waiting_jobs(cluster, 10)
    for number, node in cluster.nodes.items():
        node.kill()
        cluster.install(number, NEW)
    cluster.nodes[1].start()
    assert "rising from level 4" in until(lambda: progress(cluster, 1), "the node converts")
    until(lambda: "needs a majority of the nodes" in cluster.nodes[1].tail(), "the log says why the node waits")
    assert cluster.nodes[1].terminate() == 0

    for number in (1, 2):
        cluster.nodes[number].start()
    cluster.wait_serving([1, 2])
    behind = max(status.applied_index for status in cluster.statuses().values())

    def has_compacted() -> bool:
        waiting.extend(create_waiting_jobs(cluster, 1))
        return all(status.first_log_index > behind for status in cluster.statuses().values())

    until(has_compacted, "only a snapshot can fill the third node", 2 * DEADLINE_S)
    cluster.nodes[3].start()
    cluster.wait_serving()
    cluster.wait_level(levels.HIGHEST)
    assert "receiving snapshot" in cluster.nodes[3].log_path.read_text()
    require_waiting(cluster, waiting)


@pytest.mark.parametrize("release", [SEVENTH], ids=str)
def test_a_late_node_converts_its_data_beside_the_previous_release(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(old)
    waiting = create_waiting_jobs(cluster, 10)
    cluster.commit_states()
    kill_nodes(cluster)
    for number in (1, 2):
        cluster.install(number, PREVIOUS.python)
        cluster.nodes[number].start()
    cluster.wait_serving([1, 2])
    cluster.install(3, NEW)
    cluster.nodes[3].start()
    cluster.wait_serving()
    cluster.wait_level(PREVIOUS.level)
    assert CONVERTS in cluster.nodes[3].log_path.read_text()
    require_waiting(cluster, waiting)


def require_refusal(cluster: MixedCluster, old: str, *options: str, saying: str) -> None:
    """Asserts that node 1 refuses to start with this release, and then still runs the old one."""
    assert cluster.nodes[1].terminate() == 0
    old_command = cluster.nodes[1].command
    cluster.install(1, NEW, *options)
    assert saying in " ".join(cluster.refusal_to_start(1).split())
    cluster.nodes[1].command = old_command
    assert old_command[0] == old
    cluster.nodes[1].start()
    cluster.wait_serving()


@pytest.mark.parametrize("cluster", [{"nodes": 2}], indirect=True)
@pytest.mark.parametrize(
    ("release", "options"), [(FIRST, ()), (SEVENTH, ()), (EIGHTH, (PIN_LEVEL,))], ids=["0.1.0", "0.7.0", "pinned"]
)
def test_a_node_does_not_start_beside_an_earlier_cluster(
    cluster: MixedCluster, release: Released, old: str, options: tuple[str, ...]
) -> None:
    cluster.start_all(old, *options)
    create_waiting_jobs(cluster, 1)
    cluster.commit_states()
    # An earlier start without any peer has left this behind.
    (cluster.data_dir(1) / STAND_IN).mkdir()
    require_refusal(cluster, old, saying=f"node 2 runs raftsched {release}. {BOTH_WAYS}")

    cluster.nodes[1].kill()
    cluster.empty_data_dir(1)
    cluster.install(1, NEW)
    printed = " ".join(cluster.run_until_exit(1).split())
    assert (f"node 2 runs raftsched {release}" in printed, BOTH_WAYS in printed) == (True, True), printed


@pytest.mark.parametrize("cluster", [{"nodes": 2}], indirect=True)
@pytest.mark.parametrize("release", [EIGHTH], ids=str)
def test_a_node_does_not_start_while_the_sealed_release_migrates(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(old, PIN_LEVEL)
    waiting = create_waiting_jobs(cluster, WAITING_JOBS)
    kill_nodes(cluster)
    with nearly_full_disks(cluster):
        cluster.start_all(old)
        cluster.wait_level(levels.LOWEST)
        require_refusal(cluster, old, saying=f"still migrating, and node 2 runs raftsched {EIGHTH}. {BOTH_WAYS}")
        kill_nodes(cluster)
        for number, node in cluster.nodes.items():
            cluster.install(number, NEW)
            node.start()
        until(lambda: all("disk is nearly full" in progress(cluster, one) for one in (1, 2)), "the conversion waits")
    with SyncClient([cluster.addresses[cluster.leader()]], timeout_s=2) as client:
        for call in (lambda: client.get(waiting[0]), lambda: list(client.list()), lambda: client.create("h")):
            with pytest.raises(NodeNotReady, match="is converting"):
                call()
        status = client.status()
    assert (status.health, status.jobs) == (NodeHealth.CONVERTING, None)
    # A worker must not learn that its session is lost.
    with RawWorker(cluster.node(1)) as worker:
        worker.send(Message(hello={"worker": "worker", "session": 1, "queues": ["default"]}))
        assert worker.refusal().code() == grpc.StatusCode.UNAVAILABLE
    kill_nodes(cluster)
    cluster.start_all(NEW)
    require_waiting(cluster, waiting)


@pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)
@pytest.mark.parametrize("release", [FOURTH], ids=str)
def test_a_pinned_level_and_a_lack_of_room_refuse_the_conversion(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(old)
    waiting = create_waiting_jobs(cluster, 10)
    require_refusal(cluster, old, PIN_LEVEL, saying="cannot be undone, which [upgrade] hold = true forbids")
    with nearly_full_disks(cluster):
        require_refusal(cluster, old, saying="MiB are free: free some, or enlarge the disk")
    cluster.replace(1, NEW)
    require_waiting(cluster, waiting)


@pytest.mark.parametrize("cluster", [{"nodes": 2}], indirect=True)
@pytest.mark.parametrize("release", [EIGHTH], ids=str)
def test_an_empty_node_joins_the_sealed_release_whose_log_begins_at_level_1(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(old, PIN_LEVEL)
    waiting = create_waiting_jobs(cluster, 2_000)
    assert cluster.levels() == {levels.FIRST}
    for number in cluster.nodes:
        cluster.replace(number, old)
    cluster.wait_level(levels.LOWEST)
    number = cluster.start_joining()
    cluster.operate("add", f"{number}={cluster.addresses[number]}")
    cluster.wait_serving()
    log = cluster.nodes[number].log_path.read_text()
    assert (CONVERTS in log, "snapshot" in log) == (True, False)
    cluster.operate("transfer", number)
    waiting += create_waiting_jobs(cluster, 10)
    # The repaired node replays its own log, and so finds at once that it must convert.
    assert cluster.nodes[number].terminate() == 0
    command("repair", "--data", cluster.data_dir(number))
    cluster.nodes[number].start()
    cluster.wait_serving()
    require_waiting(cluster, waiting)


# Python lists each module that the node imports.
@pytest.mark.parametrize(
    "cluster", [{"nodes": 1, "machines": {1: Machine(environment={"PYTHONPROFILEIMPORTTIME": "1"})}}], indirect=True
)
@pytest.mark.parametrize("release", [SEVENTH, EIGHTH, PREVIOUS], ids=str)
def test_only_a_conversion_loads_the_archive(cluster: MixedCluster, release: Released, old: str) -> None:
    cluster.start_all(old)
    create_waiting_jobs(cluster, 1)
    for loads in (release.level < levels.LOWEST, False):
        assert cluster.nodes[1].terminate() == 0
        cluster.nodes[1].log_path.unlink()
        cluster.start_all(NEW)
        cluster.wait_level(levels.HIGHEST)
        log = cluster.nodes[1].log_path.read_text()
        assert ("raftsched.state.machine" in log, PACKAGE in log) == (True, loads)
