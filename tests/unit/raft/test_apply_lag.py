"""A node that is behind in applying the log leaves elections and leadership transfers to current nodes."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.internal.v1 import peer_pb2
from raftsched.raft.apply_lag import CURRENT_ENTRIES
from tests.unit.raft.solo import Solo, entry

ENTRIES = 40


@pytest.fixture
def solo(tmp_path: Path) -> Iterator[Solo]:
    with closing(Solo(tmp_path)) as solo:
        yield solo


def receive_backlog(solo: Solo, entries: int = ENTRIES) -> None:
    """Each tick applies one entry, so the node is behind for this many ticks."""
    solo.append(prev=0, prev_term=0, entries=[(1, entry(b"a"))] * entries, commit=entries)


def let_entries_take(solo: Solo, entry_s: float) -> None:
    def take_time() -> None:
        solo.clock.now_s += entry_s

    solo.machine.while_applying = take_time


def campaigns(solo: Solo) -> bool:
    return bool(solo.transport.take(body="vote_request"))


def seconds_until_campaign(solo: Solo) -> float:
    began_s = solo.clock.now_s
    while not campaigns(solo):
        solo.tick(after_s=0.1)
    return solo.clock.now_s - began_s


def grants_pre_vote(solo: Solo, last_index: int) -> bool:
    solo.receive(3, vote_request=peer_pb2.VoteRequest(pre_vote=True, for_term=2, last_index=last_index, last_term=1))
    solo.tick()
    return solo.transport.take(to=3, body="vote_reply")[-1].vote_reply.granted


def test_a_node_campaigns_as_soon_as_it_has_applied_its_backlog(solo: Solo) -> None:
    receive_backlog(solo)
    solo.transport.disconnect(2)
    solo.tick(after_s=0.31)
    while solo.machine.applied_index < ENTRIES - CURRENT_ENTRIES:
        solo.tick()
        assert not campaigns(solo)
    solo.tick()
    assert campaigns(solo)


def test_a_busy_node_that_is_current_campaigns_without_delay(solo: Solo) -> None:
    receive_backlog(solo, 1 + CURRENT_ENTRIES)
    solo.transport.disconnect(2)
    solo.tick(after_s=0.31)
    assert campaigns(solo)


def test_a_node_that_has_caught_up_does_not_campaign_against_a_leader_found_meanwhile(solo: Solo) -> None:
    receive_backlog(solo)
    solo.tick(after_s=1.6)
    solo.append(prev=ENTRIES, prev_term=1, entries=[], commit=ENTRIES)
    solo.run_until_idle()
    assert not campaigns(solo)
    assert solo.replica.leader_id == 2


def test_a_node_with_a_backlog_campaigns_after_two_timeouts_without_a_leader(solo: Solo) -> None:
    receive_backlog(solo, 100)
    solo.transport.disconnect(2)
    assert 3 <= seconds_until_campaign(solo) < 3.9


def test_a_node_with_a_backlog_campaigns_sooner_if_it_has_refused_a_shorter_log(solo: Solo) -> None:
    receive_backlog(solo)
    solo.transport.disconnect(2)
    assert not grants_pre_vote(solo, ENTRIES - 1)
    assert 0.7 <= seconds_until_campaign(solo) < 1.2


@pytest.mark.parametrize(("entry_s", "takes_over"), [(0.001, True), (0.05, False)])
def test_a_node_takes_over_only_if_it_catches_up_while_the_request_is_fresh(
    solo: Solo, entry_s: float, takes_over: bool
) -> None:
    receive_backlog(solo, 12)
    let_entries_take(solo, entry_s)
    solo.receive(2, timeout_now={})
    solo.tick()
    assert not campaigns(solo)
    solo.run_until_idle()
    assert campaigns(solo) == takes_over


@pytest.mark.parametrize(("entries", "entry_s", "lags"), [(500, 0.001, False), (6, 0.5, True)])
def test_a_peers_lag_is_measured_in_the_time_to_apply_and_not_in_entries(
    solo: Solo, entries: int, entry_s: float, lags: bool
) -> None:
    let_entries_take(solo, entry_s)
    receive_backlog(solo, entries)
    solo.run_until_idle()
    solo.replica.note_applied(3, 0)
    assert (3 in solo.replica.lagging_peers) == lags
    solo.replica.note_applied(3, entries - 1)
    assert not solo.replica.lagging_peers


@pytest.fixture
def beside_lagging_peer(solo: Solo) -> Solo:
    """Returns a current node that has just lost its leader, node 2. Node 3 lags."""
    let_entries_take(solo, 0.1)
    receive_backlog(solo)
    solo.run_until_idle()
    solo.append(prev=ENTRIES, prev_term=1, entries=[], commit=ENTRIES)
    solo.replica.note_applied(3, 1)
    solo.transport.disconnect(2)
    return solo


def test_a_lagging_peer_gets_no_pre_vote_for_two_timeouts(beside_lagging_peer: Solo) -> None:
    assert not grants_pre_vote(beside_lagging_peer, ENTRIES)
    beside_lagging_peer.tick(after_s=3.01)
    assert grants_pre_vote(beside_lagging_peer, ENTRIES)


def test_a_lagging_peer_gets_the_pre_vote_of_a_node_that_cannot_win(beside_lagging_peer: Solo) -> None:
    assert grants_pre_vote(beside_lagging_peer, ENTRIES + 1)
    beside_lagging_peer.replica.may_lead = False
    assert grants_pre_vote(beside_lagging_peer, ENTRIES)


def test_a_leader_refuses_a_transfer_to_a_lagging_peer(beside_lagging_peer: Solo) -> None:
    solo = beside_lagging_peer
    solo.transport.connect(2)
    solo.lead_with_quorum()
    assert not solo.replica.transfer_leadership(3)
    solo.replica.note_applied(3, ENTRIES)
    assert solo.replica.transfer_leadership(3)
