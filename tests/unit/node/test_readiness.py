"""A node is ready only while it can serve. Whole nodes run here on the simulator's time, disks and network."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import NodeNotReady
from raftsched.node import core as core_module
from raftsched.v1.cluster_pb2 import NODE_HEALTH_BEHIND as BEHIND
from raftsched.v1.cluster_pb2 import NODE_HEALTH_SERVING as SERVING
from raftsched.v1.cluster_pb2 import NODE_HEALTH_STALLED as STALLED
from tests.sim.simulation import Settings, Simulation
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US
from tests.unit.node.core_support import started
from tests.waiting import DEADLINE_S


class Nodes:
    """Three ready nodes, whose leader commits five entries per second."""

    def __init__(self, simulation: Simulation) -> None:
        self.simulation, self.network = simulation, simulation.network
        for node in simulation.nodes:
            node.on_stopped = lambda: None
            node.start()
        assert self.within(10, lambda: all(node.live.health == SERVING for node in simulation.nodes))
        self.leader = simulation.leader()
        self.follower, self.other = (node for node in simulation.nodes if node is not self.leader)
        self._write()

    def _write(self) -> None:
        if (leader := self.simulation.leader()) is not None:
            leader.live.submit_nowait(command_pb2.Command(close_session={"session": 1}), 1, lambda _: None)
        self.simulation.timeline.after(SECOND_US // 5, self._write)

    def within(self, seconds: float, condition: Callable[[], bool]) -> bool:
        timeline = self.simulation.timeline
        return timeline.run_until(timeline.now_us + int(seconds * SECOND_US), condition)

    def becomes(self, node: SimNode, health: int, *, within_s: float) -> bool:
        return self.within(within_s, lambda: node.live.health == health)


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    simulation = Simulation(1, tmp_path, Settings(workers=0, clients=0, bad_workers=0))
    yield Nodes(simulation)
    simulation.close()


@pytest.mark.suite("long")
def test_nodes_that_keep_up_stay_ready(nodes: Nodes) -> None:
    assert not nodes.within(15, lambda: any(node.live.health != SERVING for node in nodes.simulation.nodes))


@pytest.mark.suite("long")
def test_a_node_that_returns_is_ready_only_with_all_that_it_has_missed(nodes: Nodes) -> None:
    nodes.follower.crash()
    nodes.within(10, lambda: False)
    missed = nodes.leader.replica.commit_index
    nodes.follower.disk.latency_us = (SECOND_US // 2, SECOND_US // 2)
    nodes.follower.start()
    assert nodes.becomes(nodes.follower, BEHIND, within_s=2)
    assert nodes.becomes(nodes.follower, SERVING, within_s=5)
    assert nodes.follower.live.machine.committed_index >= missed


@pytest.mark.suite("long")
def test_a_node_is_behind_while_its_entries_come_late_though_steadily(nodes: Nodes) -> None:
    """Every message matches the log and has a commit index that the node has reached, so only the probe's delay reveals
    the lag.
    """
    for seconds in range(1, 6):
        nodes.network.slow_down([(nodes.leader.number, nodes.follower.number)], (seconds * 700_000, seconds * 700_000))
        nodes.within(1, lambda: False)
    assert nodes.becomes(nodes.follower, BEHIND, within_s=7)
    assert not nodes.becomes(nodes.follower, SERVING, within_s=7)
    nodes.network.speed_up()
    assert nodes.becomes(nodes.follower, SERVING, within_s=7)


@pytest.mark.suite("long")
def test_a_node_stays_ready_with_a_round_trip_of_two_seconds(nodes: Nodes) -> None:
    pair = (nodes.leader.number, nodes.follower.number)
    nodes.network.slow_down([pair, pair[::-1]], (SECOND_US, SECOND_US))
    nodes.within(8, lambda: False)
    assert not nodes.within(15, lambda: nodes.follower.live.health != SERVING)


@pytest.mark.suite("long")
def test_a_node_that_was_stopped_is_ready_only_once_it_has_caught_up(nodes: Nodes) -> None:
    nodes.follower.pause()
    nodes.within(9, lambda: False)
    missed = nodes.leader.replica.commit_index
    nodes.follower.disk.latency_us = (SECOND_US, SECOND_US)
    nodes.follower.resume()
    assert nodes.becomes(nodes.follower, SERVING, within_s=10)
    assert nodes.follower.live.machine.committed_index >= missed


@pytest.mark.suite("long")
def test_a_leader_whose_disk_is_too_slow_for_its_probes_transfers_leadership(nodes: Nodes) -> None:
    nodes.leader.disk.latency_us = (2_800_000, 2_900_000)
    assert nodes.within(15, lambda: nodes.simulation.leader() not in (None, nodes.leader))


def test_a_leader_whose_disk_hangs_transfers_leadership_and_is_not_ready(nodes: Nodes) -> None:
    nodes.leader.disk.hangs = True
    assert nodes.becomes(nodes.leader, STALLED, within_s=4)
    assert nodes.within(1, lambda: nodes.simulation.leader() not in (None, nodes.leader))
    nodes.leader.disk.hangs = False
    assert nodes.becomes(nodes.leader, SERVING, within_s=4)


def test_a_leader_whose_disk_hangs_stays_if_the_others_cannot_do_without_it(nodes: Nodes) -> None:
    nodes.other.crash()
    nodes.leader.disk.hangs = True
    assert not nodes.within(8, lambda: not nodes.leader.leads)
    assert nodes.leader.live.health == STALLED


def test_a_follower_whose_disk_hangs_is_not_ready(nodes: Nodes) -> None:
    nodes.follower.disk.hangs = True
    assert nodes.becomes(nodes.follower, STALLED, within_s=4)


@pytest.mark.suite("long")
def test_a_rolling_restart_that_waits_for_readiness_keeps_the_quorum(nodes: Nodes) -> None:
    """Here a restarted node needs longer to catch up than a leader stays in office without a majority."""
    for node in (nodes.follower, nodes.other, nodes.leader):
        node.stop()
        before = nodes.simulation.witness.applied_index
        assert nodes.within(3, lambda before=before: nodes.simulation.witness.applied_index > before + 1)
        nodes.within(5, lambda: False)
        node.disk.hangs = True
        nodes.simulation.timeline.after(5 * SECOND_US, lambda node=node: setattr(node.disk, "hangs", False))
        node.start()
        assert nodes.becomes(node, SERVING, within_s=10)


async def test_a_core_thread_that_hangs_is_stalled_also_in_its_status(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    core, _ = await started(tmp_path)
    resume = threading.Event()
    try:
        core.post(resume.wait)
        with monkeypatch.context() as impatient:
            impatient.setattr(core_module, "STALLED_AFTER_S", 0.0)
            status = await asyncio.wait_for(core.status(), DEADLINE_S)
            with pytest.raises(NodeNotReady):
                await core.vitals()
            assert (status.node_id, status.health, status.has_quorum, core.health) == (1, STALLED, False, STALLED)
        resume.set()
        assert (await core.status()).health != STALLED
    finally:
        resume.set()
        await core.stop()
