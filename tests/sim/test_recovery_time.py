"""The time limit for a recovery excuses a node that is busy applying a long log, but not one that waits."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from tests.sim.simulation import Settings, Simulation, quiet_logs
from tests.sim.world.timeline import SECOND_US, Violation

ENTRIES = 150
LIMIT_US = SECOND_US
NO_CHANGE = command_pb2.Command(close_session={"session": 1 << 62})


@pytest.fixture
def emptied(tmp_path: Path) -> Iterator[Simulation]:
    """Yields a cluster of slow machines with an uncompacted log. Its first node has just started on an empty disk."""
    settings = Settings(nodes=3, workers=0, clients=0, log_keep_entries=None, round_us=(15_000, 20_000))
    with quiet_logs(), closing(Simulation(1, tmp_path, settings)) as simulation:
        first, second, _ = simulation.nodes
        for node in simulation.nodes:
            node.start()
        simulation.await_recovery(10 * SECOND_US)
        while simulation.witness.applied_index < ENTRIES:
            second.live.submit_nowait(NO_CHANGE, 1, lambda _result: None)
            second.wake(0)
            simulation.timeline.run_until(simulation.timeline.now_us + 100_000)
        first.crash()
        first.empty()
        first.start()
        yield simulation


def test_an_emptied_node_gets_the_time_to_apply_the_whole_log(emptied: Simulation) -> None:
    began_us = emptied.timeline.now_us
    emptied.await_recovery(LIMIT_US)
    assert emptied.timeline.now_us - began_us > 2 * LIMIT_US
    assert emptied.witness.counts.snapshots == 0


def test_a_node_that_waits_between_entries_is_not_excused(emptied: Simulation, monkeypatch: pytest.MonkeyPatch) -> None:
    core = emptied.nodes[0].live
    iterate = core.iterate
    monkeypatch.setattr(core, "iterate", lambda: max(iterate(), 0.1))
    with pytest.raises(Violation, match="no liveness"):
        emptied.await_recovery(LIMIT_US)
    assert 0 < core.machine.applied_index < ENTRIES
