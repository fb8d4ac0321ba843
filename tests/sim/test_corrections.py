"""The cluster recovers when clocks that were ahead are corrected."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from raftsched.model.errors import ClockUnsure
from raftsched.model.limits import HOUR_MS, YEAR_MS
from tests.sim.simulation import Settings, Simulation, simulate
from tests.sim.world.timeline import SECOND_US


@pytest.fixture
def ahead(tmp_path: Path) -> Iterator[Simulation]:
    """An idle cluster that has started with all clocks an hour ahead."""
    simulation = Simulation(1, tmp_path, Settings(workers=0, clients=0, bad_workers=0, ahead_ms=HOUR_MS))
    for node in simulation.nodes:
        node.clock.offset_ms = HOUR_MS
        node.start()
    wait(simulation, 5)
    yield simulation
    simulation.close()


def wait(simulation: Simulation, seconds: int) -> None:
    simulation.timeline.run_until(simulation.timeline.now_us + seconds * SECOND_US)


@pytest.mark.suite("short")
@pytest.mark.parametrize(
    ("offsets_ms", "rewinds", "alarm"),
    [
        ((0, 0, 0), 1, "ahead and have been set back"),
        ((0, 0, HOUR_MS), 1, "the clock of node 3 is 1:00:00 ahead of the cluster's"),
        ((0, HOUR_MS, HOUR_MS), 0, "the clock of node 1 is 1:00:00 behind the cluster's"),
        ((HOUR_MS - 29_000,) * 3, 0, "jobs resume when the nodes' clocks have caught up"),
        ((-50 * YEAR_MS,) * 3, 0, "date is far in the past"),
    ],
)
def test_the_replicated_clock_follows_a_large_and_plausible_step_of_a_majority(
    ahead: Simulation, offsets_ms: tuple[int, ...], rewinds: int, alarm: str
) -> None:
    for node, offset_ms in zip(ahead.nodes, offsets_ms, strict=True):
        node.clock.offset_ms = offset_ms
    wait(ahead, 10)
    for node in ahead.nodes:
        assert node.live.engine.machine.rewind.epoch == rewinds
        assert alarm in "\n".join(node.live.engine.view().clock.alarms)


@pytest.mark.suite("short")
def test_no_request_is_dated_by_the_old_time_even_if_all_nodes_restart(ahead: Simulation) -> None:
    for node in ahead.nodes:
        node.clock.offset_ms = 0
        with pytest.raises(ClockUnsure):
            node.live.wall_ms()
        node.stop()
        node.start()
        with pytest.raises(ClockUnsure):
            node.live.wall_ms()
    wait(ahead, 15)
    assert {node.live.wall_ms() for node in ahead.nodes} == {ahead.timeline.true_ms}


@pytest.mark.parametrize(
    ("seed", "nodes"),
    [(1, 3), *(pytest.param(*case, marks=pytest.mark.soak) for case in ((1, 5), (2, 3), (3, 5), (4, 5)))],
)
def test_jobs_continue_after_a_correction_amid_other_faults(seed: int, nodes: int) -> None:
    settings = replace(Settings.drawn(seed, fault_s=40, corrected=True), nodes=nodes, ahead_ms=HOUR_MS)
    assert not simulate(seed, settings=settings).summary.startswith("0 rewinds")
