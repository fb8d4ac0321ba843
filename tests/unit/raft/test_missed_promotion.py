"""A node that missed a learner's promotion must not be elected with the help of an emptied disk alone."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.raft.entries import MEMBERSHIP
from raftsched.raft.membership import Membership
from tests.unit.raft.solo import Solo


@pytest.fixture
def solo(tmp_path: Path) -> Iterator[Solo]:
    made = Solo(tmp_path)
    yield made
    made.close()


def lose_the_leader(solo: Solo, *, learner: int) -> None:
    voters = Membership.of_voters({number: f"n{number}:1" for number in {1, 2, 3} - {learner}})
    entry = command_pb2.Entry(membership=voters.with_learner(learner, f"n{learner}:1").pack())
    solo.append(prev=0, prev_term=0, entries=[(1, MEMBERSHIP + entry.SerializeToString())], commit=1)
    solo.transport.take()
    solo.tick(after_s=5)


EMPTIED = {"granted": True, "joined": False}
AGREES = {"granted": True, "joined": True}


@pytest.mark.parametrize(
    ("responses", "is_elected"),
    [
        pytest.param({2: AGREES}, True, id="a majority of voters needs no learner"),
        pytest.param({3: AGREES}, False, id="a learner makes no majority"),
        pytest.param({2: EMPTIED}, False, id="the learner is silent"),
        pytest.param({2: EMPTIED, 3: {"joined": True}}, False, id="the learner was promoted and is ahead"),
        pytest.param({2: EMPTIED, 3: AGREES}, True, id="the learner is not ahead"),
        pytest.param({2: EMPTIED, 3: {"is_learner": True}}, True, id="the learner is ahead, but never counted"),
        pytest.param({2: {"is_learner": True}, 3: AGREES}, False, id="a voter must grant its vote"),
    ],
)
def test_an_election_with_an_emptied_disk_needs_the_learner(solo: Solo, responses: dict, is_elected: bool) -> None:
    lose_the_leader(solo, learner=3)
    assert {to for to, message in solo.transport.sent if message.HasField("vote_request")} == {2, 3}
    for pre_vote in (True, False):
        for peer, response in responses.items():
            solo.receive(peer, vote_reply=peer_pb2.VoteReply(pre_vote=pre_vote, for_term=2, **response))
    assert solo.replica.is_leader == is_elected


@pytest.mark.parametrize("learner", [1, 3])
def test_a_node_that_is_ahead_says_whether_it_is_a_learner(solo: Solo, learner: int) -> None:
    lose_the_leader(solo, learner=learner)
    solo.receive(2, vote_request=peer_pb2.VoteRequest(for_term=2))
    solo.tick()
    (reply,) = (message.vote_reply for message in solo.transport.take() if message.HasField("vote_reply"))
    assert (reply.granted, reply.is_learner) == (False, learner == 1)
