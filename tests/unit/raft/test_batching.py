"""Which commands the leader puts into an entry, and when."""

import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.model.errors import TooManyRequests
from raftsched.raft.command_queue import CommandQueue, Urgency
from raftsched.raft.entries import to_apply
from raftsched.raft.gathering import LONGEST_HOLD_S, Gathering
from tests.unit.raft.solo import Solo


@pytest.fixture
def leader(tmp_path: Path) -> Iterator[Solo]:
    with closing(Solo(tmp_path, entries_in_flight=1, entry_max_ops=100)) as solo:
        solo.lead_with_quorum()
        yield solo


def appended(solo: Solo) -> list[bytes]:
    """Ticks once, and returns the joined commands of each new entry."""
    first = solo.log.last_index + 1
    solo.replica.tick()
    entries = [to_apply(solo.log.entry(index)[1]) for index in range(first, solo.log.last_index + 1)]
    return [b" ".join(command_pb2.Entry.FromString(entry).commands) for entry in entries]


def commit(solo: Solo) -> None:
    solo.receive(2, append_reply=peer_pb2.AppendReply(success=True, match_index=solo.log.last_index))


def test_creates_overtake_a_backlog_before_each_of_its_entries(leader: Solo) -> None:
    for command in (b"ack", b"lease"):
        leader.replica.propose(command, 100)
    leader.replica.propose(b"own", 1, Urgency.URGENT)
    leader.receive(2, forward=peer_pb2.Forward(commands=[b"forwarded"], ops=[1], urgencies=[Urgency.URGENT]))
    assert appended(leader) == [b"own forwarded", b"ack"]
    commit(leader)
    assert appended(leader) == appended(leader) == []
    leader.replica.propose(b"late", 1, Urgency.URGENT)
    assert appended(leader) == [b"late", b"lease"]


def test_heartbeats_take_turns_with_an_import_which_never_runs_ahead_of_the_state(leader: Solo) -> None:
    for batch in (b"a", b"b", b"c"):
        leader.replica.propose(batch, 100, Urgency.BULK)
    entries = []
    for number in range(4):
        leader.replica.propose(b"renew%d" % number, 1)
        entries += appended(leader)
        commit(leader)
        assert appended(leader) == []
    assert entries == [b"a", b"renew0 renew1", b"b", b"renew2 renew3"]


def test_a_slow_leader_holds_back_only_batches_for_long(leader: Solo) -> None:
    for batch in (b"a", b"b"):
        leader.replica.propose(batch, 100, Urgency.BULK)
    leader.replica.propose(b"renew", 1)
    assert appended(leader) == [b"a"]
    leader.clock.now_s += 1.1 * LONGEST_HOLD_S
    commit(leader)
    assert appended(leader) == [b"renew"]


def test_neither_batches_nor_their_copies_fill_the_queue() -> None:
    queue = CommandQueue(max_ops=100, max_bytes=100)
    for batch in (b"a", b"b") * 5:
        queue.put(batch, 40, 0.0, Urgency.BULK)
    with pytest.raises(TooManyRequests):
        queue.put(b"c", 20, 0.0, Urgency.BULK)
    queue.put(b"renew", 20, 0.0)
    assert [one.command for one in queue.take(100, 100)] == [b"a", b"b", b"renew"]
    queue.put(b"a", 100, 0.0, Urgency.BULK)
    assert len(queue) == 1


def test_the_leader_ignores_copies_of_a_command_until_it_has_applied_it(leader: Solo) -> None:
    for entries in ([b"lease"], []):
        leader.replica.propose(b"lease", 1)
        leader.receive(2, forward=peer_pb2.Forward(commands=[b"lease"], ops=[1]))
        assert appended(leader) == entries
    commit(leader)
    assert appended(leader) == []
    leader.replica.propose(b"lease", 1)
    assert appended(leader) == [b"lease"]


def test_a_deposed_leader_passes_on_only_its_own_commands(leader: Solo) -> None:
    leader.replica.propose(b"own", 1)
    leader.receive(2, forward=peer_pb2.Forward(commands=[b"forwarded"], ops=[1]))
    leader.append(source=3, term=leader.replica.term + 1, prev=0, prev_term=0, entries=[])
    assert [[*one.forward.commands] for one in leader.transport.take(to=3, body="forward")] == [[b"own"]]


def test_a_lone_job_is_created_and_leased_by_one_entry(leader: Solo) -> None:
    leader.replica.propose(b"create", 1, Urgency.URGENT)
    leader.replica.propose(b"lease", 1)
    assert appended(leader) == [b"create lease"]


def test_nodes_that_would_take_turns_share_an_entry(leader: Solo) -> None:
    leader.replica.propose(b"first", 1)
    assert appended(leader) == [b"first"]
    leader.receive(2, forward=peer_pb2.Forward(commands=[b"forwarded"], ops=[1]))
    commit(leader)
    assert appended(leader) == []
    leader.replica.propose(b"second", 1)
    assert appended(leader) == [b"forwarded second"]


def test_commands_are_held_until_all_have_proposed_or_the_entry_is_applied() -> None:
    gathering = Gathering(range(7, 8), {0, 2})
    assert [gathering.holds({0}, applied_index) for applied_index in (3, 6, 7)] == [False, True, False]
    assert not gathering.holds({0, 2}, 6)


@pytest.mark.parametrize("seed", range(20))
def test_only_more_urgent_commands_overtake_and_none_starves(seed: int) -> None:
    rng, queue = random.Random(seed), CommandQueue(max_ops=10**6, max_bytes=10**6)
    waiting: dict[int, Urgency] = {}
    # The other commands that waited for the latest bulk entry.
    delayed: set[int] = set()
    for _ in range(100):
        for _ in range(rng.randint(1, 4)):
            waiting[queue.put_count] = urgency = rng.choice([*Urgency])
            queue.put(b"%d" % queue.put_count, rng.choice((1, 1, 5, 30)), 0.0, urgency, proposer=2)
        entitled = delayed & waiting.keys() | {min(waiting)}
        for entry in queue.take_entries(20, 100):
            assert len(entry) == 1 or 0 < sum(one.ops for one in entry) <= 20
            for one in entry:
                assert one.number == min(number for number, urgency in waiting.items() if urgency >= one.urgency)
                del waiting[one.number]
            if any(one.urgency == Urgency.BULK for one in entry):
                assert delayed.isdisjoint(waiting)
                delayed = {number for number, urgency in waiting.items() if urgency > Urgency.BULK}
        assert entitled - waiting.keys()
        assert queue.has_removed_first(queue.put_count) == (not waiting)
        assert set(queue.proposers) == {2 for urgency in waiting.values() if urgency < Urgency.URGENT}
