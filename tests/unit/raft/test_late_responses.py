"""A late response counts only for the request that it belongs to, even after a term change or a restart."""

import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import MembershipChangeInProgress
from tests.unit.raft.solo import Solo, entry
from tests.unit.raft.solo_steps import add, chunks_from, leader_with_state


@pytest.fixture
def solo(tmp_path: Path) -> Iterator[Solo]:
    with closing(Solo(tmp_path)) as made:
        yield made


def follow(solo: Solo) -> None:
    solo.append(prev=0, prev_term=0, entries=[(1, entry(b"a"))], commit=1)
    solo.run_until_idle()


def test_the_refusal_of_a_message_from_an_earlier_term_echoes_none_of_its_fields(solo: Solo) -> None:
    solo.append(source=3, term=5, prev=0, prev_term=0, entries=[(5, entry(b"a"))])
    solo.receive(2, term=4, append=peer_pb2.AppendEntries(prev_index=9, prev_term=4, round=20))
    solo.tick()
    (refusal,) = solo.transport.take(to=2, body="append_reply")
    assert (refusal.term, refusal.append_reply) == (5, peer_pb2.AppendReply(last_index=1))


def test_a_round_in_a_refusal_confirms_no_read(solo: Solo) -> None:
    solo.lead_with_quorum()
    reads: list[int | None] = []
    solo.replica.read_barrier(reads.append)
    solo.tick()
    solo.receive(2, append_reply=peer_pb2.AppendReply(round=1, last_index=solo.log.last_index))
    solo.tick()
    assert reads == []
    solo.accept(2, solo.log.last_index, round=1)
    solo.tick()
    assert reads == [solo.log.last_index]


def test_responses_for_an_earlier_process_complete_no_read_and_no_change(tmp_path: Path) -> None:
    numbers = []
    for life in (1, 2):
        with closing(Solo(tmp_path, rng=random.Random(life))) as solo:
            follow(solo)
            reads: list[int | None] = []
            solo.replica.read_barrier(reads.append)
            change = add(solo)
            (read,), (request,) = (solo.transport.take(body=body) for body in ("read_request", "change_request"))
            numbers.append((read.read_request.id, request.change_request.id))
            solo.receive(2, read_reply=peer_pb2.ReadReply(id=numbers[0][0], index=1))
            solo.receive(2, change_reply=peer_pb2.ChangeReply(id=numbers[0][1], index=1))
            solo.tick()
            assert (reads, change.is_over) == (([1], True) if life == 1 else ([], False))


def test_the_refusal_of_an_earlier_send_does_not_fail_a_change(solo: Solo) -> None:
    follow(solo)
    change = add(solo)
    solo.append(source=3, term=2, prev=1, prev_term=1, entries=[], commit=1)
    first, second = (message.change_request.id for message in solo.transport.take(body="change_request"))
    solo.receive(2, change_reply=peer_pb2.ChangeReply(id=first, reason=MembershipChangeInProgress.reason))
    assert not change.is_over
    solo.receive(3, change_reply=peer_pb2.ChangeReply(id=second, index=1))
    solo.tick()
    assert change.is_done


def test_a_refusal_arrives_although_the_round_trip_exceeds_the_resend_interval(solo: Solo) -> None:
    follow(solo)
    change = add(solo)
    for _ in range(2):
        (request, *_) = solo.transport.take(body="change_request")
        solo.clock.now_s += 1.0
        solo.append(prev=1, prev_term=1, entries=[], commit=1)
        refusal = peer_pb2.ChangeReply(id=request.change_request.id, reason=MembershipChangeInProgress.reason)
        solo.receive(2, change_reply=refusal)
    assert isinstance(change.error, MembershipChangeInProgress)


def test_a_grant_of_an_earlier_pre_vote_begins_no_election(solo: Solo) -> None:
    for _ in range(2):
        solo.tick(after_s=5)
    requests = [message.vote_request for message in solo.transport.take(to=2, body="vote_request")]
    for request, term in zip(requests, (0, 1), strict=True):
        reply = peer_pb2.VoteReply(pre_vote=True, for_term=1, granted=True, joined=True, question=request.question)
        solo.receive(2, vote_reply=reply)
        assert solo.replica.term == term


def test_a_voter_repeats_the_number_of_the_request(solo: Solo) -> None:
    solo.receive(2, vote_request=peer_pb2.VoteRequest(pre_vote=True, for_term=1, question=77))
    solo.tick()
    assert solo.transport.take(body="vote_reply")[0].vote_reply.question == 77


def test_two_processes_number_their_snapshots_differently(tmp_path: Path) -> None:
    numbers = set()
    for life in (1, 2):
        with closing(leader_with_state(tmp_path / str(life), rng=random.Random(life))) as leader:
            numbers.add(chunks_from(leader)[0].snapshot_chunk.transfer)
    assert len(numbers) == 2
