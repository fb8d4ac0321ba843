"""Raft keeps running while an entry takes long to apply, and leaves the half-applied state alone."""

from contextlib import closing
from pathlib import Path

import pytest

from raftsched.model.errors import TooManyRequests
from tests.unit.raft.solo import Solo, entry
from tests.unit.raft.solo_steps import chunks_from, leader_with_state
from tests.unit.raft.support import SimCluster


@pytest.mark.parametrize(("leader_s", "follower_s"), [(5.0, 0.0), (0.0, 5.0), (5.0, 5.0)])
@pytest.mark.parametrize("preempts", [True, False])
def test_a_long_entry_costs_the_leader_its_term_only_without_preemption(
    tmp_path: Path, leader_s: float, follower_s: float, preempts: bool
) -> None:
    with closing(SimCluster(tmp_path, nodes=3, seed=1, apply_slice_ms=100 if preempts else 60_000)) as cluster:
        assert cluster.run_until(cluster.all_applied_the_same, 10)
        cluster.run(1)
        leader = cluster.leader()
        assert leader is not None
        term = leader.live.term
        cluster.next_apply_s = dict.fromkeys(cluster.nodes, follower_s) | {leader.number: leader_s}
        leader.live.propose(b"long", 1)
        cluster.run(15)
        assert cluster.all_applied_the_same()
        assert leader.machine.commands == [b"long"]
        assert (leader.live.term == term) == preempts


def test_a_snapshot_is_installed_only_between_entries(tmp_path: Path) -> None:
    with closing(leader_with_state(tmp_path / "leader")) as leader, closing(Solo(tmp_path / "follower")) as follower:
        chunks = chunks_from(leader)

        def send_snapshot() -> None:
            for chunk in chunks:
                follower.replica.receive(2, chunk)

        follower.machine.while_applying = send_snapshot
        follower.append(prev=0, prev_term=0, entries=[(1, entry(b"a"))], commit=1)
        assert follower.machine.applied_index == 1
        send_snapshot()
        assert follower.machine.chain == leader.machine.chain


def test_an_error_during_a_preemption_stops_the_node_without_passing_through_the_command(tmp_path: Path) -> None:
    def fail(_at_most_s: float) -> None:
        raise TooManyRequests()

    def take_long() -> None:
        follower.clock.now_s += 0.2
        follower.machine.preempt()

    with closing(Solo(tmp_path)) as follower:
        follower.transport.wait, follower.machine.while_applying = fail, take_long
        with pytest.raises(TooManyRequests):
            follower.append(prev=0, prev_term=0, entries=[(1, entry(b"a"))], commit=1)
        assert follower.machine.commands == [b"a"]
        assert isinstance(follower.replica.fatal, TooManyRequests)
