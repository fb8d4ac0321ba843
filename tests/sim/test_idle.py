"""An idle cluster does little work. The test counts iterations and messages, since CPU time depends on the machine."""

from collections import Counter
from pathlib import Path

from tests.sim.simulation import Settings, Simulation
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US

WARM_UP_US = 5 * SECOND_US
IDLE_S = 60


def watch(node: SimNode, iterations: Counter[int], messages: Counter[int]) -> None:
    """Counts a node's iterations, and the messages that it sends."""
    core, iterate = node.live, node.live.iterate

    def counted_iteration() -> float:
        iterations[node.number] += 1
        return iterate()

    def counted_message(*_: object) -> None:
        messages[node.number] += 1

    core.iterate = counted_iteration  # type: ignore[method-assign]
    core.engine._transport.on_sent = counted_message  # type: ignore[attr-defined]


def test_an_idle_cluster_does_little_more_than_send_heartbeats(tmp_path: Path) -> None:
    simulation = Simulation(1, tmp_path, Settings(workers=0, clients=0, bad_workers=0))
    iterations: Counter[int] = Counter()
    messages: Counter[int] = Counter()
    for node in simulation.nodes:
        node.start()
    simulation.timeline.run_until(WARM_UP_US)
    leader = simulation.leader()
    assert leader is not None
    heartbeats = 1000 / leader.replica._config.heartbeat_ms
    for node in simulation.nodes:
        watch(node, iterations, messages)
    simulation.timeline.run_until(WARM_UP_US + IDLE_S * SECOND_US)
    simulation.close()

    # Two followers respond to each heartbeat, and occasionally send each other a status report.
    assert 4 * heartbeats * 0.95 < messages.total() / IDLE_S < 4 * heartbeats + 1.5
    # The leader wakes to send heartbeats and for each response. A follower wakes for each heartbeat. Little else wakes
    # either.
    for node in simulation.nodes:
        wakes = 3 if node is leader else 1
        assert iterations[node.number] / IDLE_S < wakes * heartbeats + 3, f"node {node.number}"
