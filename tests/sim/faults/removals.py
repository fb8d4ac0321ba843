"""Membership faults: nodes are removed from the cluster, replaced by new machines, and added again."""

import random
from collections.abc import Callable

from raftsched.model.errors import OutcomeUnknown
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US, Timeline


class Removals:
    """Removes and re-adds nodes. `removed` lists the nodes that may not be members now, and must be added again."""

    def __init__(
        self,
        nodes: list[SimNode],
        timeline: Timeline,
        rng: random.Random,
        *,
        leader: Callable[[], SimNode | None],
        up: Callable[[], list[SimNode]],
    ) -> None:
        self._nodes = nodes
        self._timeline = timeline
        self._rng = rng
        self._leader = leader
        self._up = up
        self.removed: list[SimNode] = []

    def remove(self, nodes: list[SimNode]) -> bool:
        """Requests each removal through a random node. A removed node gets an empty disk, and is added again later."""
        asked = self._up()
        if not asked or self.removed or not all(node.has_durably_joined for node in self._nodes):
            return False
        for node in nodes:
            at = self._rng.choice(asked)
            self.removed.append(node)
            self._timeline.note("is to be removed", node.number, at.number)
            at.replica.remove_node(node.number, lambda error, node=node: self._was_removed(node, error), timeout_s=6.0)
            at.wake(0)
        self._timeline.after(int(self._rng.uniform(7.0, 25.0) * SECOND_US), self._add_again)
        return True

    def _was_removed(self, node: SimNode, error: Exception | None) -> None:
        self._timeline.note("is removed", node.number, type(error).__name__ if error is not None else "")
        is_unknown = isinstance(error, OutcomeUnknown)
        if error is not None and not is_unknown:
            return
        if node not in self.removed:
            # The removal was still in flight when `_add_again` found all nodes to be members.
            self.removed.append(node)
            self._timeline.after(2 * SECOND_US, self._add_again)
        if not is_unknown:
            self._timeline.after(self._rng.randint(0, 3 * SECOND_US), lambda: self._replace(node))

    def _replace(self, node: SimNode) -> None:
        """Replaces the node with an empty machine that has the same id."""
        if node not in self.removed:
            return
        if node.is_up:
            node.crash()
        node.empty()

    def _add_again(self) -> None:
        """Asks the leader repeatedly until every removed node is a voter again."""
        leader = self._leader()
        if leader is not None:
            for node in self.removed:
                if node.number not in leader.replica.membership.members:
                    self._timeline.note("is to be added", node.number, leader.number)
                    address = f"n{node.number}:1"
                    leader.replica.add_node(node.number, address, lambda _error: None, timeout_s=5.0)
                    leader.wake(0)
            self.removed = [node for node in self.removed if not self._votes(leader, node)]
        if self.removed:
            self._timeline.after(2 * SECOND_US, self._add_again)

    def _votes(self, leader: SimNode, node: SimNode) -> bool:
        return node.number in leader.replica.membership.voters

    def end(self) -> None:
        """Makes every node a member again, including a node whose removal with an unknown outcome commits late."""
        self._add_again()
        for seconds in range(2, 16, 2):
            self._timeline.after(seconds * SECOND_US, self._add_missing)

    def _add_missing(self) -> None:
        leader = self._leader()
        if leader is not None and not self.removed:
            members = leader.replica.membership.members
            self.removed = [node for node in self._nodes if node.number not in members]
            self._add_again()
