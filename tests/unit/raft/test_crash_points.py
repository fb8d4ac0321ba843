"""A node recovers from a crash at every step of append, truncation, compaction, commit and snapshot installation."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import peer_pb2
from raftsched.raft.log import RaftLog
from tests.unit.raft.solo import Solo, entry
from tests.unit.raft.solo_steps import chunks_from, leader_with_state
from tests.unit.raft.support import ChainMachine, ManualBackground


class Crash(BaseException):
    """A simulated crash. It is not an Exception, so that the code under test cannot catch it."""


@dataclass
class Failpoints:
    crash_at: int
    count: int = 0
    names: list[str] = field(default_factory=list)

    def hit(self, name: str) -> None:
        self.count += 1
        self.names.append(name)
        if self.count == self.crash_at:
            raise Crash(name)

    def around(self, name: str, call: Callable[..., Any]) -> Callable[..., Any]:
        def wrapped(*arguments: Any) -> Any:
            self.hit(f"before {name}")
            result = call(*arguments)
            self.hit(f"after {name}")
            return result

        return wrapped

    def watch(self, solo: Solo) -> None:
        """Adds a crash point before and after every operation that writes to disk."""
        solo.machine.commit = self.around("state commit", solo.machine.commit)  # type: ignore[method-assign]
        solo.machine.install_snapshot = self.around(  # type: ignore[method-assign]
            "snapshot install", solo.machine.install_snapshot
        )
        self._watch_background("log write", solo.disk)
        self._watch_background("snapshot file", solo.files)

    def _watch_background(self, name: str, background: ManualBackground) -> None:
        submit = background.submit

        def submit_watched(work: Callable[[], Any], done: Callable[..., None]) -> None:
            submit(self.around(name, work), done)

        background.submit = submit_watched  # type: ignore[method-assign]


# One step of a scenario, in which a leader sends messages to the node. Like a real leader, a test may repeat it.
Step = Callable[[Solo], None]


def make_scenario(directory: Path) -> tuple[list[Step], str]:
    """Returns the steps of a follower's scenario, and the hash chain that it must end with."""
    leader = leader_with_state(directory / "leader", commands=30)
    for _ in range(3):
        leader.replica.step_down()
        leader.become_leader()
        leader.accept(2, leader.log.last_index)
        leader.run_until_idle()
        leader.tick(after_s=0.2)
    leader.transport.take()
    chunks = chunks_from(leader)
    snapshot = chunks[0].snapshot_chunk
    after = [entry(b"after %d" % number, now_ms=leader.machine.now_ms) for number in range(5)]
    term = leader.replica.term
    early = [(1, entry(b"early %d" % number)) for number in range(8)]

    def grow(solo: Solo) -> None:
        for count in range(8):
            solo.append(prev=count, prev_term=1 if count else 0, entries=early[count : count + 1], commit=min(count, 5))
            solo.run_until_idle()

    def overwrite(solo: Solo) -> None:
        others = [(2, entry(b"other %d" % number)) for number in range(4)]
        solo.append(source=3, term=2, prev=6, prev_term=1, entries=others, commit=10)
        solo.run_until_idle()

    def install(solo: Solo) -> None:
        for chunk in chunks:
            solo.receive(2, term=term, snapshot_chunk=chunk.snapshot_chunk)
            solo.run_until_idle()

    def resume(solo: Solo) -> None:
        solo.append(
            source=2,
            term=term,
            prev=snapshot.index,
            prev_term=snapshot.index_term,
            entries=[(term, command) for command in after],
            commit=snapshot.index + len(after),
        )
        solo.run_until_idle()

    steps: list[Step] = [grow, overwrite, install, resume]
    reference = Solo(directory / "reference", log_keep_entries=3)
    for step in steps:
        step(reference)
    chain = reference.machine.chain
    assert reference.machine.applied_index == snapshot.index + len(after)
    reference.close()
    leader.close()
    return steps, chain


def die(solo: Solo) -> None:
    """Closes the node's files as they are, like a killed process."""
    incoming = solo.replica._snapshots.receiver._incoming
    if incoming is not None and incoming.file is not None:
        incoming.file.close()
    solo.log._env.close()


@pytest.mark.suite("long")
def test_a_node_killed_at_any_step_keeps_what_it_acknowledged_and_catches_up(tmp_path: Path) -> None:
    steps, chain = make_scenario(tmp_path)
    crash_at, seen = 0, set()
    while True:
        crash_at += 1
        directory = tmp_path / f"crash {crash_at}"
        points = Failpoints(crash_at)
        solo = Solo(directory, log_keep_entries=3)
        points.watch(solo)
        try:
            for step in steps:
                step(solo)
        except Crash as crash:
            seen.add(str(crash))
            replies = [message.append_reply for message in solo.transport.take(body="append_reply")]
            promised = max((reply.match_index for reply in replies if reply.success), default=0)
            term, vote, commit = solo.log.durable_term, solo.log.vote, solo.machine.committed_index
            die(solo)
        else:
            solo.close()
            break
        again = Solo(directory, log_keep_entries=3)
        place = f"crash {crash_at}, {points.names[-1]}"
        assert again.log.last_index >= promised, place
        assert again.log.term >= term, place
        assert again.machine.applied_index >= commit, place
        assert again.log.base_index <= again.machine.applied_index <= again.log.last_index, place
        assert again.log.term_at(again.machine.applied_index) == again.machine.applied_term, place
        assert vote in (0, again.log.vote), place
        for step in steps:
            step(again)
        assert again.machine.chain == chain, place
        assert not list((directory / "snapshots").iterdir()), place
        again.close()
    assert {name.removeprefix("before ").removeprefix("after ") for name in seen} == {
        "state commit",
        "snapshot install",
        "log write",
        "snapshot file",
    }
    assert crash_at > 50


def test_a_log_that_lags_an_installed_snapshot_is_reset_at_start(tmp_path: Path) -> None:
    machine = ChainMachine(tmp_path / "state.json")
    for index in range(1, 8):
        machine.apply_entry(index, 4, entry(b"%d" % index)[1:])
    machine.commit()
    log = RaftLog(tmp_path / "log")
    log.set_term(5, 3)
    for index in range(1, 10):
        log.append(index, 2, entry(b"x"))
    log.set_commit_index(2)
    log.flush()
    log.close()
    solo = Solo(tmp_path)
    assert (solo.log.base_index, solo.log.base_term, solo.log.last_index) == (7, 4, 7)
    assert (solo.replica.term, solo.log.vote) == (5, 3), "term and vote are kept"
    assert solo.replica.commit_index == 7
    solo.close()


def test_a_state_that_was_lost_comes_back_from_the_leader_and_the_log_stays(tmp_path: Path) -> None:
    """The state was corrupt and removed, but the log is intact. The node does not campaign until it has a snapshot."""
    leader = leader_with_state(tmp_path / "leader", commands=30)
    follower = Solo(tmp_path / "follower", log_keep_entries=3)
    for index in range(1, leader.log.last_index + 1):
        one = leader.log.entry(index)
        follower.append(prev=index - 1, prev_term=min(index - 1, 1), entries=[(1, one.command)], commit=index)
        follower.run_until_idle()
        follower.tick(after_s=0.2)
    assert follower.log.base_index > 10
    last = follower.log.last_index
    follower.close()
    (tmp_path / "follower" / "state.json").unlink()

    again = Solo(tmp_path / "follower", log_keep_entries=3)
    again.tick(after_s=10)
    assert not again.transport.take(body="vote_request")
    again.append(prev=last, prev_term=1, entries=[], commit=last)
    (response,) = again.transport.take()
    assert response.append_reply.needs_snapshot
    for chunk in chunks_from(leader):
        again.replica.receive(2, chunk)
        again.run_until_idle()
    again.run_until_idle()
    assert again.machine.chain == leader.machine.chain
    assert again.log.last_index == last, "acknowledged entries were not given up"
    leader.close()
    again.close()


def test_a_snapshot_transfer_resumes_after_a_lost_chunk(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path / "leader")
    follower = Solo(tmp_path / "follower")
    leader.receive(2, append_reply=peer_pb2.AppendReply(needs_snapshot=True))
    leader.tick()
    chunks = leader.transport.take(to=2, body="snapshot_chunk")
    for chunk in (chunks[0], *chunks[2:]):
        follower.replica.receive(2, chunk)
        follower.tick()
    responses = [message.snapshot_reply for message in follower.transport.take(body="snapshot_reply")]
    assert responses[0].received == 1_000
    assert all(response.rewind and response.received == 1_000 for response in responses[1:])
    leader.receive(2, snapshot_reply=responses[-1])
    for _ in range(3):
        leader.accept(3, 1)
        leader.tick(after_s=1)
    # The chunks may still be on a slow link, so only the reply to a probe shows that they were dropped.
    (probe,) = leader.transport.take(to=2, body="snapshot_chunk")
    assert not probe.snapshot_chunk.data
    follower.replica.receive(2, probe)
    follower.tick()
    leader.receive(2, snapshot_reply=follower.transport.take(body="snapshot_reply")[-1].snapshot_reply)
    leader.tick()
    assert leader.transport.take(to=2, body="snapshot_chunk")[0].snapshot_chunk.offset == 1_000
    leader.close()
    follower.close()


def test_a_chunk_on_a_slow_link_is_sent_once(tmp_path: Path) -> None:
    leader, follower = leader_with_state(tmp_path / "leader"), Solo(tmp_path / "follower")
    leader.receive(2, append_reply=peer_pb2.AppendReply(needs_snapshot=True))
    leader.tick()
    link, offsets = deque(leader.transport.take(to=2, body="snapshot_chunk")), []
    while link:
        if (chunk := link[0].snapshot_chunk).data:
            offsets.append(chunk.offset)
            for _ in range(8):
                leader.accept(3, 1)
                leader.tick(after_s=1)
        follower.replica.receive(2, link.popleft())
        follower.tick()
        for reply in follower.transport.take(body="snapshot_reply"):
            leader.receive(2, snapshot_reply=reply.snapshot_reply)
        leader.tick()
        link += leader.transport.take(to=2, body="snapshot_chunk")
    assert offsets == sorted(set(offsets))
    assert follower.machine.applied_index == leader.machine.applied_index
    leader.close()
    follower.close()


def test_a_snapshot_of_an_earlier_term_is_refused(tmp_path: Path) -> None:
    leader = leader_with_state(tmp_path / "leader")
    follower = Solo(tmp_path / "follower")
    follower.append(source=3, term=7, prev=0, prev_term=0, entries=[(7, entry(b"x"))])
    follower.transport.take()
    (chunk, *_) = chunks_from(leader)
    follower.replica.receive(2, chunk)
    follower.tick()
    (response,) = follower.transport.take(to=2)
    assert response.term == 7
    assert not response.snapshot_reply.received
    leader.replica.receive(2, response)
    assert not leader.replica.is_leader
    leader.close()
    follower.close()


def test_files_of_a_transfer_that_a_crash_ended_are_removed_at_the_start(tmp_path: Path) -> None:
    for name in ("send-1.snapshot", "receive-1.snapshot"):
        (tmp_path / "snapshots").mkdir(exist_ok=True)
        (tmp_path / "snapshots" / name).write_bytes(b"half")
    solo = Solo(tmp_path)
    assert not list((tmp_path / "snapshots").iterdir())
    solo.close()


def test_a_snapshot_that_cannot_be_made_leaves_the_leader_leading(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = leader_with_state(tmp_path)

    def fail() -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(leader.machine, "open_snapshot", fail)
        assert chunks_from(leader) == []
    assert leader.replica.is_leader
    for _ in range(70):
        leader.receive(2, append_reply=peer_pb2.AppendReply(needs_snapshot=True))
        leader.tick(after_s=1)
    assert leader.transport.take(to=2, body="snapshot_chunk")[0].snapshot_chunk.offset == 0
