"""All nodes agree on a broken worker's ejection, also after a crash, and find its recovery."""

from contextlib import closing
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.queries.ejections import ejected_workers
from tests.sim.simulation import Settings, Simulation, quiet_logs
from tests.sim.world.timeline import SECOND_US
from tests.unit.state.support.machines import create_command


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(2, 8))])
def test_a_broken_worker_is_ejected_until_it_recovers(tmp_path: Path, seed: int) -> None:
    settings = Settings(nodes=3, workers=3, clients=0, bad_workers=0, session_ttl_ms=10_000)
    with quiet_logs(), closing(Simulation(seed, tmp_path, settings)) as simulation:
        nodes, broken = simulation.nodes, simulation.workers[0]

        def blamed() -> set[int]:
            return {sum(one.is_proven for one in ejected_workers(node.live.machine.view())) for node in nodes}

        for node in nodes:
            node.start()
        simulation.until(10 * SECOND_US, simulation.is_healthy, "all nodes ready under one leader")
        broken.is_broken = True
        for worker in simulation.workers:
            worker.start()
        simulation.until(10 * SECOND_US, lambda: len(nodes[0].live.machine.sessions) == 3, "the workers are connected")
        create = create_command(1_000, handler="slow", max_attempts=3, initial_backoff_ms=1_000, run_timeout_ms=0)
        nodes[0].live.submit_nowait(command_pb2.Command(create_jobs=create), 1_000, lambda _result: None)
        simulation.until(15 * SECOND_US, lambda: blamed() == {1}, "each node names one worker")

        nodes[seed % 3].crash()
        nodes[seed % 3].start()
        simulation.until(15 * SECOND_US, lambda: simulation.is_healthy() and blamed() == {1}, "the node has caught up")
        broken.is_broken = False
        simulation.until(40 * SECOND_US, lambda: blamed() == {0}, "the ejection has ended")
        assert nodes[0].live.machine.counters.dead_letters == 0
