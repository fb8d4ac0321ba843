"""Network faults. Each fault method starts one fault, schedules its end, and returns whether it could start it."""

import random
from collections.abc import Callable, Iterable
from functools import partial
from itertools import permutations

from tests.sim.world.network import Connection, Network
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import MILLISECOND_US, SECOND_US, Timeline

Later = Callable[[tuple[float, float], Callable[[], None]], None]


class NetworkFaults:
    """Injects partitions, resets, packet loss, latency and stalls into the simulated network."""

    def __init__(
        self,
        timeline: Timeline,
        network: Network,
        rng: random.Random,
        nodes: list[SimNode],
        *,
        everyone: list[int],
        leader: Callable[[], SimNode | None],
        later: Later,
    ) -> None:
        """`everyone` lists the addresses of nodes, workers and clients. `later` schedules the end of a fault."""
        self._timeline, self._network, self._rng, self._nodes = timeline, network, rng, nodes
        self._everyone, self._leader, self._later = everyone, leader, later
        self._stalled: list[Connection] = []

    def end_all(self) -> None:
        self._network.heal()
        self._network.allow_all()
        self._network.speed_up()
        self._network.deliver_all_packets()
        while self._stalled:
            self._stalled.pop().unstall()

    def cut_for(self, seconds: tuple[float, float], directions: list[tuple[int, int]]) -> bool:
        self._timeline.note("cuts", 0, sorted(directions) if len(directions) < 9 else len(directions))
        self._network.cut(directions)
        if self._rng.random() < 0.3:
            # A firewall that rejects packets resets both ends at once.
            for a, b in directions:
                self._network.reset_between(a, b)
        self._later(seconds, lambda: self._heal(directions))
        return True

    def _heal(self, directions: list[tuple[int, int]]) -> None:
        self._timeline.note("heals", 0, len(directions))
        self._network.heal(directions)

    def _between(self, side: set[int], others: set[int]) -> list[tuple[int, int]]:
        return [(a, b) for a, b in permutations(sorted(side | others), 2) if (a in side) != (b in side)]

    def split(self) -> bool:
        """Partitions nodes, workers and clients into two random sides."""
        everyone = self._everyone
        side = {party for party in everyone if self._rng.random() < 0.5}
        return self.cut_for((1.0, 40.0), self._between(side, set(everyone) - side))

    def split_nodes(self, node: SimNode) -> bool:
        """Partitions the nodes, leaving `node` with a bare majority."""
        others = [other.number for other in self._nodes if other is not node]
        side = {node.number, *self._rng.sample(others, len(others) // 2)}
        return self.cut_for((1.0, 20.0), self._between(side, set(others) - side))

    def isolate(self) -> bool:
        return self._isolate_node(self._rng.choice(self._nodes))

    def isolate_leader(self) -> bool:
        node = self._leader()
        return node is not None and self._isolate_node(node)

    def _isolate_node(self, node: SimNode) -> bool:
        """Cuts a node off from the other nodes. Workers and clients still reach it."""
        others = {other.number for other in self._nodes if other is not node}
        return self.cut_for((1.0, 40.0), self._between({node.number}, others))

    def one_way(self) -> bool:
        a, b = self._rng.sample(self._nodes, 2)
        return self.cut_for((0.5, 30.0), [(a.number, b.number)])

    def ring(self) -> bool:
        """Partitions the nodes into a ring, in which each node reaches a different majority."""
        numbers = [node.number for node in self._nodes]
        self._rng.shuffle(numbers)
        count, reach = len(numbers), max(1, len(numbers) // 4)
        near = {
            (numbers[at], numbers[(at + step) % count])
            for at in range(count)
            for step in range(-reach, reach + 1)
            if step
        }
        if len(numbers) == 3:
            near -= {(numbers[0], numbers[2]), (numbers[2], numbers[0])}
        return self.cut_for((2.0, 40.0), [pair for pair in permutations(sorted(numbers), 2) if pair not in near])

    def reset(self) -> bool:
        a, b = self._rng.sample(self._everyone, 2)
        self._network.reset_between(a, b)
        return True

    def refuse(self) -> bool:
        a, b = self._rng.sample(self._nodes, 2)
        self._network.refuse(a.number, b.number)
        self._later((1.0, 30.0), self._network.allow_all)
        return True

    def lose_packets(self) -> bool:
        node = self._leader() or self._rng.choice(self._nodes)
        directions = self._between({node.number}, set(self._everyone))
        self._network.loss |= dict.fromkeys(directions, self._rng.choice((0.05, 0.3, 0.6, 1.0)))
        self._later((1.0, 20.0), self._network.deliver_all_packets)
        return True

    def drop_large_packets(self) -> bool:
        self._network.drop_large_packets(self._between({self._rng.choice(self._everyone)}, set(self._everyone)))
        self._later((1.0, 20.0), self._network.deliver_all_packets)
        return True

    def slow_link(self) -> bool:
        a, b = self._rng.sample(self._nodes, 2)
        latency_us = (MILLISECOND_US, self._rng.choice((100, 800, 3_000)) * MILLISECOND_US)
        self._network.slow_down([(a.number, b.number)], latency_us)
        self._later((1.0, 20.0), self._network.speed_up)
        return True

    def slow_network(self) -> bool:
        self._network.latency_us = (MILLISECOND_US, self._rng.choice((10, 50, 200, 500)) * MILLISECOND_US)
        self._later((1.0, 20.0), self._network.speed_up)
        return True

    def delay(self) -> bool:
        """Stalls some connections between nodes, each for a random time. Several terms may pass in the meantime."""
        share = self._rng.choice((0.2, 0.5, 1.0))
        numbers = {node.number for node in self._nodes}
        between = [one for one in self._network.connections if numbers.issuperset(one.parties)]
        self.stall([one for one in between if self._rng.random() < share], (0.2, self._rng.choice((2.0, 6.0, 14.0))))
        return True

    def delay_leader(self) -> bool:
        """Stalls the leader's messages to one follower, or to all followers."""
        if (node := self._leader()) is not None:
            outgoing = [one for one in self._network.connections_of(node.number) if one.parties[0] == node.number]
            self.stall(self._rng.sample(outgoing, min(len(outgoing), self._rng.choice((1, 1, 4)))), (1.0, 10.0))
        return node is not None

    def stall(self, connections: Iterable[Connection], seconds: tuple[float, float]) -> None:
        for connection in connections:
            self._timeline.note("stalls", 0, connection.parties)
            connection.stall()
            self._stalled.append(connection)
            # The end of a burst does not end the stall, so the old messages may arrive during the next burst.
            self._timeline.after(int(self._rng.uniform(*seconds) * SECOND_US), partial(self._unstall, connection))

    def _unstall(self, connection: Connection) -> None:
        if connection in self._stalled:
            self._timeline.note("unstalls", 0, connection.parties)
            self._stalled.remove(connection)
            connection.unstall()
