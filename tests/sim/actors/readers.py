"""Makes linearizable reads on every node, in any role and under any fault, and checks each node's readiness."""

import random
from collections import deque

from raftsched.v1 import cluster_pb2
from tests.sim.checks.witness import Witness
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US, Timeline, Violation

# A ready node has applied everything that was confirmed this long ago, unless its process was paused since. The bound
# allows for a deposed leader's last seconds, a slow link, and the node's own read.
READY_WITHIN_US = 15 * SECOND_US
# A node must notice a hanging flush within this time.
HANG_NOTICED_US = 6 * SECOND_US


class Readers:
    """Reads go straight to the replica, so they also reach nodes that no client could, and nodes that just started."""

    def __init__(self, nodes: list[SimNode], timeline: Timeline, witness: Witness, rng: random.Random) -> None:
        self._nodes, self._timeline, self._witness, self._rng = nodes, timeline, witness, rng
        self.is_open = True
        self.completed = 0
        # Pairs of a time and the index that was confirmed by then, oldest first.
        self._confirmed: deque[tuple[int, int]] = deque([(0, 0)])

    def start(self, pause_s: tuple[float, float]) -> None:
        for node in self._nodes:
            self._later(node, pause_s)

    def _later(self, node: SimNode, pause_s: tuple[float, float]) -> None:
        def due() -> None:
            if not self.is_open:
                return
            if node.is_responsive:
                self._read(node)
                self._check_readiness(node)
            self._later(node, pause_s)

        self._timeline.after(int(self._rng.uniform(*pause_s) * SECOND_US), due)

    def _read(self, node: SimNode) -> None:
        confirmed, engine = self._witness.applied_index, node.live.engine

        def done(index: int | None) -> None:
            if index is None:
                return
            self.completed += 1
            if (seen := engine.machine.applied_index) < confirmed:
                raise Violation(f"a stale read: node {node.number} reads at {seen}, after {confirmed} was confirmed")

        node.live.post(lambda: engine.replica.read_barrier(done))

    def _check_readiness(self, node: SimNode) -> None:
        now_us, confirmed = self._timeline.now_us, self._confirmed
        confirmed.append((now_us, self._witness.applied_index))
        while confirmed[1][0] <= now_us - READY_WITHIN_US:
            confirmed.popleft()
        if node.live.health != cluster_pb2.NODE_HEALTH_SERVING or node.resumed_us > now_us - READY_WITHIN_US:
            return
        if (applied := node.live.engine.machine.applied_index) < confirmed[0][1]:
            raise Violation(f"node {node.number} is ready at {applied}, long after {confirmed[0][1]} was confirmed")
        if node.log_work.waited_us > HANG_NOTICED_US:
            raise Violation(f"node {node.number} is ready, though its disk hangs")
