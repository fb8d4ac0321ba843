"""Membership changes under seeded random faults. Raft's safety properties are checked after every tick."""

from pathlib import Path

import pytest

from tests.unit.raft.chaos import Chaos
from tests.unit.raft.growing import ChangeOutcome, GrowingCluster

FAULTS = {
    "calm": ("start", "start", "leader"),
    "everything": (
        "crash", "power", "start", "start", "start", "split", "heal", "heal", "lossy", "slow", "disks", "leader",
    ),
    "network": ("split", "heal", "heal", "lossy", "slow", "leader"),
    "disks": ("power", "power", "disks", "crash", "start"),
}  # fmt: skip
MAX_NODES = 6
LONGEST_WAIT_S = 5.0


class MembershipChaos(Chaos):
    """Adds random membership changes to the faults. They are requested at any node, even at one that was removed."""

    def __init__(self, cluster: GrowingCluster, faults: tuple[str, ...]) -> None:
        super().__init__(cluster, faults)
        self.growing = cluster
        self.asked: list[ChangeOutcome] = []

    def step(self) -> None:
        if self.rng.random() < 0.7:
            self.change()
        super().step()

    def change(self) -> None:
        cluster, rng = self.growing, self.rng
        up = list(cluster.up())
        if not up:
            return
        at, number = rng.choice(up), rng.randint(1, MAX_NODES)
        if rng.random() < 0.5:
            if number not in cluster.nodes:
                cluster.join(number)
            self.asked.append(cluster.add(number, at=at, timeout_s=rng.choice((0.5, LONGEST_WAIT_S))))
        else:
            self.asked.append(cluster.remove(number, at=at, timeout_s=rng.choice((0.5, LONGEST_WAIT_S))))

    def is_calm(self) -> bool:
        """Always false, so no disk is wiped: the changing membership makes it unclear which disk could be
        lost safely.
        """
        return False

    def finish(self) -> None:
        cluster = self.growing
        self.end_faults()
        # The last request has finished or timed out by then.
        cluster.run(LONGEST_WAIT_S + 1)
        # Removed nodes are still running, and must not keep the members from agreeing.
        assert cluster.run_until(cluster.members_applied_the_same, 30), "the members do not agree after all faults"
        leader = cluster.leader()
        assert leader is not None
        members = leader.live.membership.members
        term = leader.live.term
        cluster.run(5)
        assert cluster.leader() is leader, "who is no member must not depose a leader"
        assert leader.live.term == term
        for number in set(cluster.nodes) - set(members):
            cluster.take_away(number)
        assert all(node.live.membership.members == members for node in cluster.up())
        super().finish()


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    ("nodes", "seed", "faults"),
    [
        *((3, 0, faults) for faults in FAULTS),
        (1, 2, "calm"),
        (5, 3, "everything"),
        *(pytest.param(3, 3, faults, marks=pytest.mark.soak) for faults in FAULTS),
    ],
)
def test_raft_keeps_its_promises_while_nodes_come_and_go(tmp_path: Path, nodes: int, seed: int, faults: str) -> None:
    run(tmp_path, nodes, seed, faults)


def run(directory: Path, nodes: int, seed: int, faults: str) -> None:
    cluster = GrowingCluster(
        directory, nodes=nodes, seed=seed, log_keep_entries=20, compact_max_entries=7, snapshot_chunk_bytes=1_000
    )
    chaos = MembershipChaos(cluster, FAULTS[faults])
    chaos.run(steps=20)
    assert any(asked.is_done for asked in chaos.asked)
    cluster.close()
