"""A SimCluster with membership changes, and helpers to request them."""

from pathlib import Path
from typing import Any

from raftsched.model.errors import RaftschedError
from tests.unit.raft.support import SimCluster, SimNode, timed_config


class ChangeOutcome:
    """The callback of a requested change, which records the outcome."""

    def __init__(self) -> None:
        self.is_over = False
        self.error: RaftschedError | None = None

    def __call__(self, error: RaftschedError | None) -> None:
        assert not self.is_over, "called twice"
        self.is_over, self.error = True, error

    @property
    def is_done(self) -> bool:
        return self.is_over and self.error is None


class GrowingCluster(SimCluster):
    """A cluster in which `join` starts a new node, and `add` and `remove` request membership changes."""

    def __init__(self, directory: Path, *, nodes: int, seed: int, **settings: Any) -> None:
        self._directory = directory
        self._settings = settings
        super().__init__(directory, nodes=nodes, seed=seed, **settings)

    def join(self, number: int) -> None:
        directory = self._directory / f"n{number}"
        peers = [*self.nodes, number]
        config = timed_config(node_id=number, peers=peers, snapshot_dir=directory / "snapshots", **self._settings)
        self.nodes[number] = SimNode(number, directory, config)
        self.start(number)

    def take_away(self, number: int) -> None:
        """Stops a node that is not a member, and forgets it."""
        if self.nodes[number].is_up:
            self.crash(number)
        del self.nodes[number]

    def add(self, number: int, *, at: SimNode | None = None, timeout_s: float = 10.0) -> ChangeOutcome:
        asked = ChangeOutcome()
        self._at_node(at).live.add_node(number, f"n{number}:1", asked, timeout_s=timeout_s)
        return asked

    def remove(self, number: int, *, at: SimNode | None = None, timeout_s: float = 10.0) -> ChangeOutcome:
        asked = ChangeOutcome()
        self._at_node(at).live.remove_node(number, asked, timeout_s=timeout_s)
        return asked

    def _at_node(self, at: SimNode | None) -> SimNode:
        return at if at is not None else next(self.up())

    def until_done(self, asked: ChangeOutcome, seconds: float = 15) -> None:
        assert self.run_until(lambda: asked.is_over, seconds)
        assert asked.error is None, repr(asked.error)

    def voters(self) -> set[int]:
        """Returns the voters according to the leader."""
        leader = self.leader()
        return set() if leader is None else set(leader.live.membership.voters)

    def members_applied_the_same(self) -> bool:
        """Like `all_applied_the_same`, but ignores nodes that are not members."""
        leader = self.leader()
        if leader is None or leader.live.membership.learners or leader.live.last_log_index > leader.live.commit_index:
            return False
        members = leader.live.membership.members
        others = {number: node for number, node in self.nodes.items() if number not in members}
        for number in others:
            del self.nodes[number]
        try:
            return set(members) == set(self.nodes) and self.all_applied_the_same()
        finally:
            self.nodes |= others

    def _deliver(self, source: int, to: int, data: bytes) -> None:
        if to in self.nodes and source in self.nodes:
            super()._deliver(source, to, data)
