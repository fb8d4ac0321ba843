"""A leadership ends while nodes are far behind in applying the log. A current node must lead soon, if there is one."""

import random
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from raftsched.internal.v1 import command_pb2
from tests.sim.simulation import Settings, Simulation, quiet_logs
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US, Violation

NO_CHANGE = command_pb2.Command(close_session={"session": 1 << 62})
# The time that a node needs to apply what it has missed, and the time from which it counts as far behind.
BACKLOG_S, FAR_S = 20, 3


class LaggingCluster:
    """A cluster without clients, in which the seed draws the cost of an entry: its backlog is 66 to 133 entries."""

    def __init__(self, simulation: Simulation, rng: random.Random) -> None:
        self._simulation, self._rng, self._nodes = simulation, rng, simulation.nodes
        self._entry_ms = rng.choice((150, 200, 300))
        for node in self._nodes:
            node.on_stopped = lambda: None
            node.start()
        simulation.until(20 * SECOND_US, simulation.is_healthy, "all nodes ready under one leader")
        self._leader, *self._followers = sorted(self._nodes, key=lambda node: (not node.leads, rng.random()))

    def crash(self) -> None:
        lagging = self._leave_one_behind()
        self._leader.crash()
        # The second round is for a split vote.
        self._await_current_leader(within_s=3, never=lagging)

    def freeze(self) -> None:
        lagging = self._leave_one_behind()
        self._leader.pause()
        self._await_current_leader(within_s=4.5, never=lagging)

    def drain(self) -> None:
        lagging = self._leave_one_behind()
        self._leader.live.drain()
        self._await_current_leader(within_s=1, never=lagging)

    def longest_log(self) -> None:
        """Only the lagging node has the last entry, and the others need its vote."""
        lagging = self._leave_one_behind()
        others = self._followers[1:]
        for node in others:
            node.stop()
        self._leader.live.submit_nowait(NO_CHANGE, 1, lambda _result: None)
        self._wait(0.8)
        self._leader.crash()
        for node in others[: len(self._nodes) // 2]:
            node.start()
        self._await_current_leader(within_s=7)
        if not self._is_far_behind(lagging):
            raise Violation("the backlog was too short for this scenario")

    def all_behind(self) -> None:
        half = len(self._followers) // 2
        # The first half works off much of its backlog while the second half is away.
        self._leave_behind(*self._followers[:half], backlog_s=4 * BACKLOG_S)
        self._leave_behind(*self._followers[half:])
        self._leader.crash()
        self._simulation.until(7 * SECOND_US, self._simulation.leader, "a leader among nodes that are all behind")
        if not all(map(self._is_far_behind, self._followers)):
            raise Violation("the backlog was too short for this scenario")

    def _leave_one_behind(self) -> SimNode:
        self._leave_behind(self._followers[0])
        return self._followers[0]

    def _leave_behind(self, *lagging: SimNode, backlog_s: int = BACKLOG_S) -> None:
        """Lets these nodes miss a backlog. They come back and fetch the whole log, but apply little of it."""
        for node in lagging:
            node.stop()
        for node in self._nodes:
            node.cpu.slowdown = self._entry_ms
        self._append_backlog(backlog_s)
        self._wait(2)
        for node in lagging:
            node.start()
        self._wait(self._rng.uniform(2, 4))
        if not all(node.replica.last_log_index >= self._backlog_end and self._is_far_behind(node) for node in lagging):
            raise Violation("a node that has come back lacks the backlog")

    def _append_backlog(self, backlog_s: int) -> None:
        for _ in range(backlog_s * 1000 // self._entry_ms):
            results: list[object] = []
            self._leader.live.submit_nowait(NO_CHANGE, 1, results.append)
            self._simulation.timeline.run_until(self._simulation.timeline.now_us + 5 * SECOND_US, results.__len__)
        self._backlog_end = self._leader.replica.commit_index

    def _is_far_behind(self, node: SimNode) -> bool:
        return (self._backlog_end - node.live.machine.applied_index) * self._entry_ms > FAR_S * 1000

    def _await_current_leader(self, *, within_s: float, never: SimNode | None = None) -> None:
        def has_taken_over() -> bool:
            if never is not None and never.leads:
                raise Violation(f"node {never.number} takes the lead, though it is far behind and another is current")
            leader = self._simulation.leader()
            return leader not in (None, self._leader) and leader.live.machine.applied_term == leader.replica.term

        timeline = self._simulation.timeline
        if not timeline.run_until(timeline.now_us + int(within_s * SECOND_US), has_taken_over):
            raise Violation(f"no current node leads within {within_s} s\n{timeline.shown()}")

    def _wait(self, seconds: float) -> None:
        self._simulation.timeline.run_until(self._simulation.timeline.now_us + int(seconds * SECOND_US))


Scenario = Callable[[LaggingCluster], None]
SCENARIOS: tuple[Scenario, ...] = (
    LaggingCluster.crash,
    LaggingCluster.freeze,
    LaggingCluster.drain,
    LaggingCluster.longest_log,
    LaggingCluster.all_behind,
)


def run_lagging(scenario: Scenario, seed: int, directory: Path) -> None:
    """Raises Violation. Every fourth seed has five nodes."""
    settings = Settings(nodes=3 if seed % 4 else 5, workers=0, clients=0, log_keep_entries=None)
    with quiet_logs(), closing(Simulation(seed, directory, settings)) as simulation:
        scenario(LaggingCluster(simulation, random.Random(f"lagging {seed}")))
