"""A node with a new disk counts towards no quorum until it knows the current term and has all committed entries."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import InvalidField
from raftsched.raft.membership import Membership
from tests.unit.raft.growing import GrowingCluster
from tests.unit.raft.solo import Solo, entry
from tests.unit.raft.solo_steps import membership_entry
from tests.unit.raft.support import ChainMachine, SimCluster, SimNode

A = entry(b"a")
ASKING, FILLING = peer_pb2.RECOVERY_STAGE_ASKING, peer_pb2.RECOVERY_STAGE_FILLING


@pytest.fixture
def emptied(tmp_path: Path) -> Iterator[Solo]:
    with closing(Solo(tmp_path, joined=False)) as solo:
        yield solo


def responses(solo: Solo, to: int = 2) -> list[peer_pb2.AppendReply]:
    solo.tick()
    return [message.append_reply for message in solo.transport.take(to=to, body="append_reply")]


def heartbeat(solo: Solo, *, index: int, commit: int, term: int = 1) -> list[peer_pb2.AppendReply]:
    append = peer_pb2.AppendEntries(prev_index=index, prev_term=term, commit_index=commit, round=7)
    solo.receive(2, term=term, append=append)
    return responses(solo)


def wait_for_agreement(cluster: SimCluster) -> SimNode:
    assert cluster.run_until(cluster.all_applied_the_same, 20)
    cluster.run(1)
    leader = cluster.leader()
    assert leader is not None
    return leader


def replace_disk(cluster: SimCluster, number: int) -> SimNode:
    cluster.crash(number)
    cluster.wipe(number)
    cluster.start(number)
    return cluster.nodes[number]


# --- the recovering node ----------------------------------------------------------------------------------------------


def test_a_recovering_node_acknowledges_only_old_entries_and_no_round_until_it_knows_the_term(emptied: Solo) -> None:
    """The node withholds the replies itself, so this is safe with a leader of any release."""
    emptied.append(prev=0, prev_term=0, entries=[(1, A)], commit=20)
    assert [(one.match_index, one.recovery) for one in responses(emptied)] == [(1, ASKING)]
    assert [one.round for one in heartbeat(emptied, index=1, commit=20)] == [0]
    emptied.append(prev=1, prev_term=1, entries=[(1, A)] * 3, commit=20)
    assert responses(emptied) == [], "a leader would promote a learner that lacks only 16 entries"
    emptied.append(prev=4, prev_term=1, entries=[(1, A)] * 17, commit=20)
    emptied.report_terms(2)
    assert heartbeat(emptied, index=21, commit=20) == []
    assert (emptied.replica.waits_for, emptied.replica.has_joined) == ({3}, False)
    emptied.report_terms(3)
    assert [(one.match_index, one.round) for one in heartbeat(emptied, index=21, commit=20)] == [(21, 7)]
    assert emptied.replica.has_joined


def test_a_recovering_node_acknowledges_no_read_round_while_it_catches_up(emptied: Solo) -> None:
    emptied.report_terms(2, 3)
    emptied.append(prev=0, prev_term=0, entries=[(1, A)], commit=2)
    assert {(one.round, one.recovery) for one in heartbeat(emptied, index=1, commit=2)} == {(0, FILLING)}


def test_a_recovering_node_refuses_a_leader_from_before_the_term_that_it_has_learned(emptied: Solo) -> None:
    emptied.report_terms(2, term=1)
    emptied.report_terms(3, term=2)
    emptied.append(prev=0, prev_term=0, entries=[(1, A)], term=1)
    assert [one.success for one in responses(emptied)] == [False]
    assert (emptied.replica.term, emptied.log.last_index) == (2, 0)


def test_a_deposed_leaders_entries_do_not_hide_its_loss_from_the_next_leader(emptied: Solo) -> None:
    """The next leader relies on the old disk's acknowledgement of entry 2, and ignores refusals unless the log is
    shorter.
    """
    emptied.append(prev=0, prev_term=0, entries=[(1, A), (1, A)], commit=1)
    emptied.append(source=3, term=2, prev=2, prev_term=2, entries=[])
    assert [(one.success, one.last_index) for one in responses(emptied, to=3)] == [(False, 1)]


def test_term_replies_for_an_earlier_process_do_not_count(emptied: Solo) -> None:
    emptied.tick()
    number = emptied.transport.take(to=2, body="vote_request")[0].vote_request.for_term
    for peer in (2, 3):
        emptied.vote(peer, pre_vote=True, for_term=number - 1)
    assert emptied.replica.waits_for == {2, 3}


def test_terms_of_a_majority_are_not_enough_without_the_barrier(tmp_path: Path) -> None:
    """Node 5 may be a candidate that has the old disk's vote, and has yet to ask the other nodes."""
    with closing(Solo(tmp_path, nodes=5, joined=False)) as solo:
        solo.append(prev=0, prev_term=0, entries=[(1, A)], commit=1)
        solo.report_terms(2, 3, 4)
        assert heartbeat(solo, index=1, commit=1) == []
        (barrier,) = solo.transport.take(to=2, body="forward")[0].forward.commands
        solo.append(prev=1, prev_term=1, entries=[(1, entry(barrier))], commit=1)
        assert (responses(solo), solo.replica.waits_for) == ([], {5})
        heartbeat(solo, index=2, commit=2)
        solo.run_until_idle()
        assert [one.match_index for one in heartbeat(solo, index=2, commit=2)] == [2]
        assert solo.replica.has_joined


def test_the_members_in_the_log_count_instead_of_those_in_old_settings(emptied: Solo) -> None:
    emptied.report_terms(2, 3)
    emptied.append(prev=0, prev_term=0, entries=[(1, membership_entry(Membership.of_voters(range(1, 6))))], commit=1)
    assert (responses(emptied), emptied.replica.waits_for) == ([], {4, 5})


def test_a_recovering_node_does_not_lead_with_a_partial_log_in_which_it_was_the_only_member(emptied: Solo) -> None:
    emptied.report_terms(2, 3)
    emptied.append(prev=0, prev_term=0, entries=[(1, membership_entry(Membership.of_voters([1])))], commit=9)
    for _ in range(3):
        emptied.tick(after_s=5)
    assert (emptied.replica.is_leader, emptied.replica.term) == (False, 1)


# --- the leader of a recovering node ----------------------------------------------------------------------------------


@pytest.mark.parametrize(("stage", "stays"), [(ASKING, False), (FILLING, True)])
def test_a_leader_that_needs_a_recovering_node_stays_only_if_that_node_knows_the_term(
    tmp_path: Path, stage: peer_pb2.RecoveryStage, stays: bool
) -> None:
    with closing(Solo(tmp_path)) as leader:
        leader.lead_with_quorum()
        for _ in range(6):
            leader.accept(2, 0, recovery=stage)
            leader.tick(after_s=0.5)
        assert (leader.replica.is_leader, leader.replica.has_quorum) == (stays, False)


def test_a_leader_in_contact_with_all_members_stays_and_reports_that_it_lacks_a_quorum(tmp_path: Path) -> None:
    """The node's settings may name a removed member, which it learns only from the leader's log or snapshot."""
    with closing(Solo(tmp_path / "leader", nodes=2)) as leader, closing(Solo(tmp_path / "follower")) as follower:
        leader.lead_with_quorum()
        for _ in range(6):
            leader.accept(2, 0, recovery=ASKING)
            leader.tick(after_s=0.5)
        assert leader.replica.is_leader
        follower.replica.receive(2, leader.transport.take(body="append")[-1])
        assert (follower.replica.leader_id, follower.replica.has_quorum) == (2, False)


def test_a_leader_does_not_transfer_leadership_to_a_recovering_node(tmp_path: Path) -> None:
    with closing(Solo(tmp_path)) as leader:
        leader.lead_with_quorum()
        leader.accept(2, 0, recovery=FILLING)
        assert not leader.replica.transfer_leadership(2)
        assert leader.replica.transfer_leadership(3)


# --- whole clusters ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(3))
def test_a_deposed_leader_commits_nothing_with_a_node_whose_disk_is_emptied_repeatedly(
    tmp_path: Path, seed: int
) -> None:
    with closing(SimCluster(tmp_path, nodes=3, seed=seed, leader_fallback_ms=60_000)) as cluster:
        old = wait_for_agreement(cluster)
        cluster.partition({old.number}, cluster.nodes.keys() - {old.number})
        assert cluster.run_until(lambda: cluster.leader() is not old, 10)
        new = cluster.leader()
        new.live.propose(b"first", 1)
        assert cluster.run_until(lambda: b"first" in new.machine.commands, 5)
        third = 6 - old.number - new.number
        cluster.partition({old.number, third}, {new.number})
        old.live.propose(b"second", 1)
        reads: list[int | None] = []
        for _ in range(2):
            node = replace_disk(cluster, third)
            old.live.read_barrier(reads.append)
            cluster.run(4)
            assert node.live.waits_for == {new.number}
        assert (old.live.is_leader, reads) == (True, [None, None])
        cluster.heal()
        wait_for_agreement(cluster)
        assert all(b"first" in node.machine.commands for node in cluster.up())
        assert not any(b"second" in node.machine.commands for node in cluster.up())


@pytest.mark.parametrize(
    "settings", [{}, {"log_keep_entries": 2}, {"append_max_bytes": 1}], ids=["entries", "snapshot", "large entries"]
)
def test_a_node_recovers_while_another_of_five_is_down(tmp_path: Path, settings: dict[str, int]) -> None:
    with closing(SimCluster(tmp_path, nodes=5, seed=1, **settings)) as cluster:
        leader = wait_for_agreement(cluster)
        for _ in range(8):
            leader.live.propose(b"a", 1)
            cluster.run(0.3)
        down, number, last, _ = sorted(cluster.nodes.keys() - {leader.number})
        cluster.crash(down)
        node = replace_disk(cluster, number)
        assert cluster.run_until(lambda: node.live.has_joined, 10)
        cluster.crash(last)
        leader.live.propose(b"with its help", 1)
        assert cluster.run_until(lambda: b"with its help" in leader.machine.commands, 5)


def test_a_learner_joins_while_the_node_that_it_replaces_is_dead(tmp_path: Path) -> None:
    with closing(GrowingCluster(tmp_path, nodes=3, seed=1)) as cluster:
        leader = wait_for_agreement(cluster)
        cluster.crash(leader.number % 3 + 1)
        cluster.join(4)
        cluster.until_done(cluster.add(4, at=leader))
        assert cluster.run_until(lambda: 4 in cluster.voters(), 5)
        assert cluster.nodes[4].live.has_joined


def test_a_voter_whose_removal_is_not_committed_is_asked_for_its_vote(tmp_path: Path) -> None:
    """The new disk's vote counts only in a unanimous election, and the removed node may still be a voter."""
    with closing(GrowingCluster(tmp_path, nodes=3, seed=1)) as cluster:
        leader = wait_for_agreement(cluster)
        removed, number = sorted(cluster.nodes.keys() - {leader.number})
        cluster.crash(number)
        cluster.wipe(number)
        cluster.remove(removed, at=leader)
        cluster.run(5)
        cluster.start(number)
        assert cluster.run_until(lambda: cluster.nodes[number].live.has_joined, 15)


@pytest.mark.parametrize("nodes", [1, 2])
def test_a_cluster_of_one_or_two_nodes_resumes_after_a_new_disk(tmp_path: Path, nodes: int) -> None:
    with closing(SimCluster(tmp_path, nodes=nodes, seed=1)) as cluster:
        wait_for_agreement(cluster).live.propose(b"a", 1)
        cluster.run(1)
        if nodes == 1:
            # The only disk had everything, so this is a new cluster.
            cluster.applied, cluster.chains, cluster.leaders = {}, {}, {}
        node = replace_disk(cluster, 1)
        wait_for_agreement(cluster)
        assert (node.live.has_joined, node.machine.count) == (True, nodes - 1)


def test_an_election_names_the_absent_learner_and_succeeds_once_it_starts(tmp_path: Path) -> None:
    with closing(GrowingCluster(tmp_path, nodes=2, seed=1)) as cluster:
        leader = wait_for_agreement(cluster)
        cluster.until_done(cluster.add(3, at=leader))
        survivor = cluster.nodes[3 - leader.number].live
        replace_disk(cluster, leader.number)
        assert cluster.run_until(lambda: survivor.election_waits_for == {3}, 10)
        assert not cluster.run_until(lambda: survivor.election_waits_for != {3} or survivor.is_leader, 5)
        cluster.join(3)
        assert cluster.run_until(lambda: cluster.voters() == {1, 2, 3}, 20)
        assert not survivor.election_waits_for


def test_a_part_of_the_log_is_not_the_clusters_state(emptied: Solo) -> None:
    emptied.report_terms(2, 3)
    emptied.append(prev=0, prev_term=0, entries=[(1, A)], commit=2)
    assert not emptied.replica.has_cluster_state
    emptied.append(prev=1, prev_term=1, entries=[(1, A)], commit=2)
    assert emptied.replica.has_cluster_state


@pytest.fixture
def restored(tmp_path: Path) -> Iterator[Solo]:
    """A node with a state at index 3, but with neither a membership nor a log."""
    machine = ChainMachine(tmp_path / "state.json")
    for index in (1, 2, 3):
        machine.apply_entry(index, 1, A[1:])
    machine.commit()
    with closing(Solo(tmp_path, joined=False)) as solo:
        yield solo


def test_a_restored_node_follows_a_leader_that_began_at_its_index(restored: Solo) -> None:
    restored.transport.seen_membership_index = 4
    restored.report_terms(2, 3)
    assert [reply.match_index for reply in heartbeat(restored, index=3, commit=3)] == [3]


def test_a_restored_node_acknowledges_nothing_to_a_leader_that_began_earlier(restored: Solo) -> None:
    restored.report_terms(2, 3)
    with pytest.raises(InvalidField, match="begun without that restore"):
        heartbeat(restored, index=2, commit=2, term=2)
    assert not restored.transport.take(body="append_reply")


def test_a_node_that_was_restored_late_stops_even_without_a_leader(restored: Solo) -> None:
    restored.transport.seen_membership_index = 2
    with pytest.raises(InvalidField, match="begun without that restore"):
        restored.tick()
