"""A new cluster applies its first entry, and so every command, at its members' highest common level."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from raftsched.model import levels
from raftsched.model.levels import Release
from raftsched.v1 import job_pb2
from tests.released.releases import EIGHTH, PREVIOUS
from tests.sim.faults.upgrades import NEW, PINNED, simulated
from tests.sim.simulation import Settings, Simulation
from tests.sim.world.calls import CallResult
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US

pytestmark = pytest.mark.suite("short")


class NewCluster:
    """Three nodes that have not started. `levels` has the level after each applied entry."""

    def __init__(self, directory: Path) -> None:
        simulation = Simulation(1, directory, Settings())
        self.nodes, self._timeline = simulation.nodes, simulation.timeline
        self.levels: set[int] = set()
        simulation.witness.on_new_entry = lambda machine, _entry: self.levels.add(machine.level)
        for node in self.nodes:
            node.on_stopped = lambda: None

    def reaches(self, condition: Callable[[], bool]) -> bool:
        return self._timeline.run_until(self._timeline.now_us + 20 * SECOND_US, condition)

    def serves(self) -> bool:
        return self.reaches(lambda: all(one.live.engine.machine.shard_owners[0] for one in self.nodes if one.is_up))

    def elect(self) -> SimNode:
        for node in self.nodes:
            node.start()
        assert self.reaches(lambda: any(node.leads for node in self.nodes))
        return next(node for node in self.nodes if node.leads)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[NewCluster]:
    made = NewCluster(tmp_path)
    yield made
    for node in made.nodes:
        if node.is_up:
            node.crash()


@pytest.mark.parametrize(
    ("release", "level"),
    [
        (simulated(EIGHTH), levels.LEVEL_8),
        (simulated(PREVIOUS), PREVIOUS.level),
        (replace(simulated(PREVIOUS), pins_level=True), PREVIOUS.level - 1),
        (PINNED, PREVIOUS.level),
        (NEW, levels.HIGHEST),
    ],
    ids=str,
)
def test_a_member_that_starts_late_counts(cluster: NewCluster, release: Release, level: int) -> None:
    *early, late = cluster.nodes
    for node in early:
        node.start()
    assert not cluster.serves()
    late.release = release
    late.start()
    assert cluster.serves()
    assert cluster.levels == {level}


def test_a_member_that_dies_after_its_vote_does_not_lower_the_level(cluster: NewCluster) -> None:
    leader = cluster.elect()
    next(node for node in cluster.nodes if node is not leader).crash()
    assert cluster.serves()
    assert cluster.levels == {levels.HIGHEST}


def test_the_level_outlives_the_first_leader(cluster: NewCluster) -> None:
    leader = cluster.elect()
    assert cluster.reaches(lambda: all(node.replica.has_joined for node in cluster.nodes if node is not leader))
    leader.crash()
    assert cluster.serves()
    assert cluster.levels == {levels.HIGHEST}


@pytest.mark.parametrize("copies", [0, 1, 2, 3])
def test_a_power_loss_while_the_first_entry_is_replicated(cluster: NewCluster, copies: int) -> None:
    cluster.elect()
    assert cluster.reaches(lambda: sum(node.term_on_disk(1) is not None for node in cluster.nodes) >= copies)
    for node in cluster.nodes:
        node.crash(loses_power=True)
    cluster.elect()
    assert cluster.serves()
    assert cluster.levels == {levels.HIGHEST}


def test_a_node_with_an_empty_disk_gets_the_level_from_the_log(cluster: NewCluster) -> None:
    node = cluster.elect()
    assert cluster.serves()
    node.crash()
    node.empty()
    node.start()
    assert cluster.serves()
    assert (node.replica.first_log_index, node.live.engine.machine.level) == (1, levels.HIGHEST)


def test_a_call_before_the_first_entry_succeeds(cluster: NewCluster) -> None:
    job = job_pb2.Job(handler="mail", delay={"seconds": 1}, concurrency_key="a", concurrency_rate_per_s=1)
    results: list[CallResult] = []
    cluster.elect().serve("batch", job_pb2.BatchCreateJobsRequest(jobs=[job], request_id="a"), 10.0, results.append)
    assert not cluster.levels
    assert cluster.reaches(lambda: bool(results))
    assert results[0].response is not None, results[0].error
