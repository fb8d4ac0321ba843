"""Hazards of pysyncobj in snapshots: unchecked or failed loads, large entries that are split wrongly, and forks."""

import os
from pathlib import Path

import pytest
from pysyncobj import SyncObjConf

from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import StoreCorrupt
from raftsched.raft.config import RaftConfig
from raftsched.raft.progress import Mode
from tests.unit.raft.solo import Solo, entry
from tests.unit.raft.solo_steps import chunks_from, leader_with_state
from tests.unit.raft.stock import REGULAR, Stock, StockClock

A = entry(b"a")


# --- snapshots are verified, and installed completely or not at all ---------------------------------------------------


def test_stock_follower_says_that_it_installed_a_snapshot_it_could_not_load(stock_clock: StockClock) -> None:
    stock = Stock()
    stock.append(prev=1, prev_term=0, entries=[(REGULAR, 2, 1)])
    stock.take("next_node_idx")
    for part in ((b"corrupt", True, False), (b"", False, True)):
        stock.receive("b", type="append_entries", term=1, commit_index=9, serialized=part)
    (response,) = stock.take("next_node_idx")
    assert response["success"]
    assert stock.raftCommitIndex == 2, "and its unmatched last entry counts as committed"
    assert stock_clock.now_s > 0


def test_stock_leader_ends_a_large_entry_early(stock_clock: StockClock) -> None:
    stock = Stock(appendEntriesBatchSizeBytes=100)
    stock.become_leader(stock_clock)
    stock._applyCommand(b"x" * 199, None, 0)
    stock.doTick()
    stock.take("append_entries")
    stock_clock.now_s += 1
    stock.doTick()
    parts = [message["transmission"] for node, message in stock.transport.sent if node.id == "b" and "data" in message]
    assert parts == ["start", "finish", "finish"], "the follower unpickles the first two thirds"


def test_an_entry_is_always_sent_whole(tmp_path: Path) -> None:
    leader = Solo(tmp_path, append_max_bytes=100)
    leader.lead_with_quorum()
    leader.replica.propose(b"x" * 100_000, 1)
    leader.tick()
    (message,) = leader.transport.take(to=2, body="append")
    assert len(message.append.entries[0].command) > 100_000
    leader.close()


def test_a_snapshot_brings_state_and_log_to_the_same_place(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path / "leader")
    follower = Solo(tmp_path / "follower")
    chunks = chunks_from(leader)
    assert len(chunks) > 2
    for chunk in chunks:
        follower.replica.receive(2, chunk)
        follower.tick()
    assert follower.machine.chain == leader.machine.chain
    assert follower.machine.applied_index == follower.replica.commit_index == follower.log.base_index
    assert follower.log.base_term == 1
    (response,) = [
        message.snapshot_reply
        for message in follower.transport.take(body="snapshot_reply")
        if message.snapshot_reply.installed_index
    ]
    leader.receive(2, snapshot_reply=response)
    leader.replica.propose(b"next", 1)
    leader.tick()
    appends = [message.append for message in leader.transport.take(to=2, body="append")]
    assert appends[-1].prev_index == response.installed_index
    assert not list((tmp_path / "follower" / "snapshots").iterdir())
    leader.close()
    follower.close()


def test_nothing_is_committed_while_chunks_arrive(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path / "leader")
    follower = Solo(tmp_path / "follower")
    follower.append(prev=0, prev_term=0, entries=[(1, A), (1, A)])
    chunks = chunks_from(leader)
    for chunk in chunks[:-1]:
        follower.replica.receive(2, chunk)
        follower.tick()
    assert follower.replica.commit_index == 0
    assert follower.machine.applied_index == 0
    leader.close()
    follower.close()


def test_a_snapshot_corrupted_in_transit_is_sent_again(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path / "leader")
    follower = Solo(tmp_path / "follower")
    for chunk in chunks_from(leader):
        chunk.snapshot_chunk.data = chunk.snapshot_chunk.data.replace(b"1", b"2")
        follower.replica.receive(2, chunk)
        follower.tick()
    responses = [message.snapshot_reply for message in follower.transport.take(body="snapshot_reply")]
    assert responses[-1].corrupt
    assert not any(response.installed_index for response in responses)
    assert follower.machine.applied_index == 0
    leader.receive(2, snapshot_reply=responses[-1])
    for _ in range(3):
        leader.accept(3, 1)
        leader.tick(after_s=1)
    assert leader.transport.take(to=2, body="snapshot_chunk")[0].snapshot_chunk.offset == 0
    leader.close()
    follower.close()


def test_a_snapshot_that_cannot_be_loaded_stops_the_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    leader = leader_with_state(tmp_path / "leader")
    follower = Solo(tmp_path / "follower")

    def fail(path: Path) -> None:
        raise StoreCorrupt(f"{path.name} is no state")

    monkeypatch.setattr(follower.machine, "install_snapshot", fail)
    chunks = chunks_from(leader)
    for chunk in chunks[:-1]:
        follower.replica.receive(2, chunk)
        follower.tick()
    with pytest.raises(StoreCorrupt, match="is no state"):
        follower.replica.receive(2, chunks[-1])
    with pytest.raises(StoreCorrupt, match="is no state"):
        follower.tick()
    assert follower.log.base_index == 0
    assert not [m for m in follower.transport.take() if m.snapshot_reply.installed_index]
    leader.close()
    follower.close()


def test_memory_and_network_hold_one_window_of_chunks(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path / "leader", snapshot_window_chunks=2)
    leader.receive(2, append_reply=peer_pb2.AppendReply(needs_snapshot=True))
    for _ in range(10):
        leader.tick()
    chunks = leader.transport.take(to=2, body="snapshot_chunk")
    assert [chunk.snapshot_chunk.offset for chunk in chunks] == [0, 1_000]
    leader.close()


# --- compaction needs no fork, because the state is durable by itself -------------------------------------------------


def test_stock_node_forks_to_compact_its_log(
    tmp_path: Path, stock_clock: StockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert SyncObjConf().useFork
    stock = Stock(fullDumpFile=str(tmp_path / "dump"), logCompactionMinEntries=2)
    stock.become_leader(stock_clock)
    for name in stock.nodes:
        stock.receive(name, type="next_node_idx", next_node_idx=3, reset=False, success=True)
    forks: list[int] = []
    monkeypatch.setattr(os, "fork", lambda: forks.append(1) or 4_000_000)
    stock.forceLogCompaction()
    stock.doTick()
    assert forks


def test_compaction_and_snapshots_fork_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse() -> int:
        raise AssertionError("forked")

    monkeypatch.setattr(os, "fork", refuse)
    leader = leader_with_state(tmp_path, commands=30, log_keep_entries=5)
    assert leader.replica.first_log_index > 10
    assert chunks_from(leader)
    leader.close()


def test_compaction_stops_at_the_second_to_last_state_commit(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path, commands=10, log_keep_entries=1, state_commit_interval_ms=1_000_000)
    commits: list[int] = []
    commit = leader.machine.commit
    leader.machine.commit = lambda: (commit(), commits.append(leader.machine.committed_index))  # type: ignore[method-assign,func-returns-value]
    for number in range(5):
        leader.replica.propose(b"more %d" % number, 1)
        leader.tick()
        leader.accept(2, leader.log.last_index)
        leader.run_until_idle()
        assert leader.replica.first_log_index <= ([0, 0, *commits])[-2] + 1 or len(commits) < 2
    assert len(commits) == 5
    assert leader.replica.first_log_index == commits[-2] + 1
    leader.close()


def test_compaction_deletes_a_bounded_number_of_entries_at_once(tmp_path: Path) -> None:
    config = RaftConfig(node_id=1, peers=[1], snapshot_dir=tmp_path)
    assert config.compact_max_entries <= 1_000
    solo = Solo(tmp_path, log_keep_entries=1_000, compact_max_entries=3)
    solo.log.set_term(1, 0)
    for index in range(1, 21):
        solo.log.append(index, 1, A)
    assert solo.log.compaction_target(keep_entries=5, keep_bytes=1 << 30, max_entries=3) == 3
    assert solo.log.compaction_target(keep_entries=5, keep_bytes=1 << 30, max_entries=100) == 15
    assert solo.log.compaction_target(keep_entries=100, keep_bytes=2 * len(A), max_entries=100) == 18
    solo.close()


def test_a_snapshot_in_progress_pins_the_entries_after_it(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path, commands=30, log_keep_entries=2, snapshot_window_chunks=1)
    leader.receive(2, append_reply=peer_pb2.AppendReply(needs_snapshot=True))
    leader.tick()
    (chunk,) = leader.transport.take(to=2, body="snapshot_chunk")
    for number in range(20):
        leader.replica.propose(b"%d" % number, 1)
        leader.tick()
        leader.accept(3, leader.log.last_index)
        leader.run_until_idle()
    assert leader.replica.first_log_index <= chunk.snapshot_chunk.index + 1
    leader.close()


def load(leader: Solo, entries: int, size: int = 1) -> None:
    """Commits `entries` entries of `size` bytes with node 3. Node 2 acknowledges none of them."""
    for _ in range(entries):
        leader.replica.propose(bytes(size), 1)
        leader.tick()
        leader.accept(3, leader.log.last_index)
        leader.run_until_idle()


def wait(leader: Solo, seconds: int, *, entries: int = 0, responding: tuple[int, ...] = (3,)) -> None:
    """Lets time pass while the `responding` peers reply, and commits `entries` entries per second."""
    for _ in range(seconds):
        leader.tick(after_s=1)
        for number in responding:
            leader.accept(number, leader.replica.match_indexes[number])
        load(leader, entries)
    assert leader.replica.is_leader


def test_a_snapshot_that_is_slow_to_make_pins_the_entries_after_it(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path, commands=30, log_keep_entries=10)
    leader.files.is_automatic = False
    leader.receive(2, append_reply=peer_pb2.AppendReply(needs_snapshot=True))
    leader.tick()
    leader.files.run_all()
    # The copy is finished, but the core thread has not been notified yet.
    made = leader.files.ended.copy()
    leader.files.ended.clear()
    load(leader, 40)
    leader.files.ended += made
    leader.files.is_automatic = True
    leader.tick()
    chunks = leader.transport.take(to=2, body="snapshot_chunk")
    assert chunks
    assert leader.replica.first_log_index <= chunks[0].snapshot_chunk.index + 1
    leader.close()


def test_a_follower_gets_all_entries_after_its_snapshot_from_the_log(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path, commands=30, log_keep_entries=10, append_max_bytes=1)
    last = chunks_from(leader)[-1].snapshot_chunk
    load(leader, 60)
    leader.receive(2, snapshot_reply=peer_pb2.SnapshotReply(transfer=last.transfer, installed_index=last.index))
    wait(leader, 40, responding=(2, 3))
    for index in range(last.index, leader.log.last_index):
        leader.accept(2, index)
        load(leader, 1 if index % 3 == 0 else 0)
        assert not leader.transport.take(to=2, body="snapshot_chunk")
    leader.accept(2, leader.log.last_index)
    wait(leader, 20, entries=1)
    assert len(leader.log) <= 12, "nobody needs more any longer"


def test_compaction_does_not_wait_for_a_follower_whose_lag_grows_after_a_snapshot(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path, commands=30, log_keep_entries=10)
    last = chunks_from(leader)[-1].snapshot_chunk
    load(leader, 20)
    leader.receive(2, snapshot_reply=peer_pb2.SnapshotReply(transfer=last.transfer, installed_index=last.index))
    wait(leader, 50, entries=1, responding=(2, 3))
    assert len(leader.log) >= 50
    wait(leader, 20, entries=1, responding=(2, 3))
    assert len(leader.log) <= 12
    leader.close()
    leader.close()


def test_compaction_does_not_wait_for_a_connected_follower_that_never_responds(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path, commands=30, log_keep_entries=10)
    leader.receive(2, append_reply=peer_pb2.AppendReply(needs_snapshot=True))
    wait(leader, 90, entries=1)
    assert len(leader.log) > 80, "it may be busy with what it got"
    wait(leader, 90, entries=1)
    assert len(leader.log) <= 12
    leader.transport.take()
    leader.receive(2, append_reply=peer_pb2.AppendReply(needs_snapshot=True))
    leader.tick()
    assert leader.transport.take(to=2, body="snapshot_chunk"), "the follower responds again"
    leader.close()


def test_a_snapshot_that_cannot_be_made_is_not_tried_again_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = leader_with_state(tmp_path)
    tries: list[OSError] = []

    def fail() -> None:
        tries.append(OSError("no space left on device"))
        raise tries[-1]

    monkeypatch.setattr(leader.machine, "open_snapshot", fail)
    leader.receive(2, append_reply=peer_pb2.AppendReply(needs_snapshot=True))
    wait(leader, 50, responding=(2, 3))
    assert len(tries) == 1
    assert leader.replica.snapshot_problem == "could not send node 2 a snapshot: no space left on device"
    wait(leader, 20, responding=(2, 3))
    assert len(tries) == 2
    leader.close()


def test_a_follower_catches_up_although_large_entries_keep_the_log_short(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path, commands=30, log_keep_entries=1_000, log_keep_bytes=80_000)
    last = chunks_from(leader)[-1].snapshot_chunk
    load(leader, 100, size=2_000)
    leader.receive(2, snapshot_reply=peer_pb2.SnapshotReply(transfer=last.transfer, installed_index=last.index))
    match = last.index
    while match < leader.log.last_index:
        # The follower acknowledges twice as fast as new entries arrive.
        match += 2
        leader.accept(2, match)
        leader.tick(after_s=1)
        leader.accept(3, leader.log.last_index)
        load(leader, 1, size=2_000)
        assert leader.replica._progress[2].mode is Mode.REPLICATE
    leader.close()


@pytest.mark.suite("long")
def test_the_log_does_not_wait_for_a_follower_that_always_fails_in_the_middle_of_a_snapshot(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path, commands=30, log_keep_entries=10)
    longest = 0
    for second in range(1_800):
        if second % 20 == 18:
            leader.transport.disconnect(2)
        elif second % 20 == 0:
            leader.transport.connect(2)
            leader.receive(2, append_reply=peer_pb2.AppendReply(needs_snapshot=True))
        wait(leader, 1, entries=second % 2)
        for message in leader.transport.take(to=2, body="snapshot_chunk"):
            first = peer_pb2.SnapshotReply(transfer=message.snapshot_chunk.transfer, received=1_000)
            leader.receive(2, snapshot_reply=first)
        longest = max(longest, len(leader.log))
    assert 250 < longest < 400, "entries of ten minutes"
    leader.close()


def test_a_follower_that_missed_the_election_catches_up_from_the_log(tmp_path: Path) -> None:
    """An example is the previous leader, which was killed and restarts."""
    leader = leader_with_state(tmp_path, commands=30, log_keep_entries=10)
    leader.replica.step_down()
    leader.transport.disconnect(2)
    leader.become_leader()
    load(leader, 3)
    assert leader.replica.first_log_index > 1
    leader.transport.take()
    leader.transport.connect(2)
    leader.tick()
    lacks_from = leader.log.last_index - 3
    (first,) = leader.transport.take(to=2)
    refusal = peer_pb2.AppendReply(prev_index=first.append.prev_index, hint_index=lacks_from, last_index=lacks_from)
    leader.receive(2, append_reply=refusal)
    leader.tick()
    (rest,) = leader.transport.take(to=2)
    assert (rest.append.prev_index, len(rest.append.entries)) == (lacks_from, 3)
    leader.close()


def test_a_transfer_is_abandoned_before_its_log_entries_fill_the_disk(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path, log_keep_bytes=10_000)
    chunks_from(leader)
    leader.replica.on_low_disk()
    load(leader, 20, size=1_000)
    assert leader.log.size_bytes > 20_000
    leader.replica.on_low_disk()
    load(leader, 2)
    assert leader.log.size_bytes <= 10_000
    assert "no space for the log" in leader.replica.snapshot_problem
    leader.close()
