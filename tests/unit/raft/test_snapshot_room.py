"""Single-pass snapshots, and followers whose disks have no room for two states."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.internal.v1 import peer_pb2
from raftsched.raft.ports import Shortage
from tests.unit.raft.solo import Solo, entry
from tests.unit.raft.solo_steps import chunks_from, leader_with_state

FITS_ALONE, NEVER_FITS = Shortage(5 << 20, 5 << 20), Shortage(5 << 20, (2 << 20) + 1)


@pytest.fixture
def leader(tmp_path: Path) -> Iterator[Solo]:
    with closing(leader_with_state(tmp_path / "leader")) as leader:
        yield leader


def outdated(directory: Path, shortage: Shortage | None, entries: int = 3) -> Solo:
    follower = Solo(directory)
    follower.append(prev=0, prev_term=0, entries=[(1, entry(b"a"))] * entries, commit=2)
    follower.replica.request_commit()
    follower.run_until_idle()
    follower.shortage = shortage
    return follower


def deliver(follower: Solo, chunks: list[peer_pb2.PeerMessage]) -> peer_pb2.SnapshotReply:
    for chunk in chunks:
        follower.replica.receive(2, chunk)
        follower.tick()
        follower.tick()
    replies = follower.transport.take(body="snapshot_reply")
    return replies[-1].snapshot_reply if replies else peer_pb2.SnapshotReply()


@pytest.mark.parametrize("restarts", [False, True])
def test_a_follower_gives_up_its_state_but_not_its_vote(leader: Solo, tmp_path: Path, restarts: bool) -> None:
    follower, chunks = outdated(tmp_path, FITS_ALONE), chunks_from(leader)
    deliver(follower, chunks[:1])
    if restarts:
        follower.close()
        follower = Solo(tmp_path)
    assert (follower.machine.applied_index, follower.replica.has_cluster_state) == (0, False)
    follower.tick(after_s=30)
    assert not follower.transport.take(body="vote_request")
    for last_index, is_granted in ((2, False), (3, True)):
        request = peer_pb2.VoteRequest(pre_vote=True, for_term=2, last_index=last_index, last_term=1)
        follower.receive(3, vote_request=request)
        follower.tick()
        (response,) = follower.transport.take(body="vote_reply")
        assert (response.vote_reply.granted, response.vote_reply.joined) == (is_granted, True)
    assert deliver(follower, chunks).installed_index
    assert follower.machine.chain == leader.machine.chain
    follower.close()


def test_the_state_stays_until_the_compacted_log_is_on_disk(leader: Solo, tmp_path: Path) -> None:
    with closing(outdated(tmp_path, FITS_ALONE)) as follower:
        follower.disk.is_automatic = False
        deliver(follower, chunks_from(leader))
        assert follower.machine.applied_index == 2
        follower.disk.run_all()
        follower.tick()
        assert follower.machine.applied_index == 0


def test_a_follower_that_could_win_an_election_keeps_its_state(leader: Solo, tmp_path: Path) -> None:
    with closing(outdated(tmp_path, FITS_ALONE, entries=leader.log.last_index)) as follower:
        assert deliver(follower, chunks_from(leader)[:1]).installed_index
        assert follower.machine.applied_index == 2


def test_a_disk_that_is_too_small_is_named_and_pins_no_log(leader: Solo, tmp_path: Path) -> None:
    with closing(outdated(tmp_path, NEVER_FITS)) as follower:
        chunks = chunks_from(leader)
        leader.receive(2, snapshot_reply=deliver(follower, chunks[:1]))
        assert leader.replica._snapshots.sender.pinned_index is None
        assert "lacks 3 MiB" in follower.replica.snapshot_problem
        assert follower.machine.applied_index == 2
        follower.shortage = None
        assert deliver(follower, chunks).installed_index
        assert not follower.replica.snapshot_problem


def test_a_corrupt_chunk_is_detected(leader: Solo, tmp_path: Path) -> None:
    chunks = chunks_from(leader)
    chunks[1].snapshot_chunk.data = bytes(1_000)
    with closing(outdated(tmp_path, None)) as follower:
        assert deliver(follower, chunks).corrupt


def test_a_transfer_resumes_after_a_reconnect_and_starts_over_after_a_restart(leader: Solo) -> None:
    last = chunks_from(leader)[-1].snapshot_chunk
    leader.transport.disconnect(2)
    leader.transport.connect(2)
    assert [one.snapshot_chunk for one in chunks_from(leader)] == [last]
    leader.receive(2, snapshot_reply=peer_pb2.SnapshotReply(transfer=last.transfer, rewind=True))
    first = chunks_from(leader)[0].snapshot_chunk
    assert first.offset == 0
    assert first.transfer != last.transfer
