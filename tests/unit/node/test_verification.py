"""A node's verification: scanning its state and log, comparing hashes with its peers, and aborting a scan.

A cluster also verifies itself at its interval, even when its nodes restart more often than that.
"""

import random
import shutil
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2, report_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.node.config import NodeConfig
from raftsched.node.engine import Engine
from raftsched.node.environment import EngineEnvironment
from raftsched.node.verification import Verifications
from raftsched.raft.background import InlineBackground, ThreadBackground
from raftsched.raft.log import RaftLog
from raftsched.state.machine import Machine
from raftsched.store.environment import TABLE_NAMES, Store
from raftsched.v1 import cluster_pb2
from tests.snapshots import write_snapshot
from tests.unit.dispatch.support import ManualClock
from tests.unit.levels import raise_level
from tests.unit.node.listeners import NullListener
from tests.unit.raft.support import MemoryTransport
from tests.unit.state.support.machines import START_MS, create_command
from tests.waiting import DEADLINE_S

JOBS = 3_000
RUNNING = cluster_pb2.VERIFICATION_STATE_RUNNING
ALONE = cluster_pb2.VERIFICATION_STATE_ALONE
SAME = cluster_pb2.VERIFICATION_STATE_SAME
DIFFERS = cluster_pb2.VERIFICATION_STATE_DIFFERS
CORRUPT = cluster_pb2.VERIFICATION_STATE_DAMAGED
CANCELLED = cluster_pb2.VERIFICATION_STATE_CANCELLED


class StillClock:
    def wall_ms(self) -> int:
        return 1

    def monotonic(self) -> float:
        return 1.0


class ManualBackground:
    """A Background whose work runs only when the test calls `run_all`."""

    def __init__(self) -> None:
        self.work: list[tuple[Callable[[], Any], Callable[[Any, Exception | None], None]]] = []

    def submit(self, work: Callable[[], Any], done: Callable[[Any, Exception | None], None]) -> None:
        self.work.append((work, done))

    def run_all(self) -> None:
        while self.work:
            InlineBackground().submit(*self.work.pop(0))

    def poll(self) -> None:
        """Does nothing: `run_all` calls the callbacks."""

    def close(self) -> None:
        self.work.clear()


class Node:
    """The state and the log of node 1, without Raft or an engine."""

    def __init__(self, directory: Path, *, members: int = 3) -> None:
        self.store = Store(directory / "state")
        raise_level(self.store)
        self.machine = Machine(self.store, node_id=1)
        self.log = RaftLog(directory / "log")
        self.log.set_term(1, 1)
        self.background: Any = ManualBackground()
        self.members = range(1, members + 1)
        self.directory = directory
        self.create(JOBS)
        self.machine.commit()
        self.verifications = self.make()

    def make(self) -> Verifications:
        return Verifications(
            node_id=1,
            members=lambda: self.members,
            machine=self.machine,
            store=self.store,
            log=self.log,
            clock=StillClock(),
            background=self.background,
        )

    def create(self, count: int) -> None:
        payloads = [b"%08d" % number for number in range(count)]
        command = command_pb2.Command(create_jobs=create_command(count, payloads=payloads))
        index = self.machine.applied_index + 1
        entry = command_pb2.Entry(now_ms=index, commands=[command.SerializeToString()]).SerializeToString()
        self.log.append(index, 1, b"\x00" + entry)
        self.log.flush()
        self.machine.apply_entry(index, 1, entry)

    def verify(self) -> None:
        self.verifications.start()
        self.background.run_all()

    def receive_hash(self, peer: int, content_hash: str, index: int | None = None) -> None:
        verified = report_pb2.Verified(
            index=self.machine.applied_index if index is None else index, content_hash=bytes.fromhex(content_hash)
        )
        self.verifications.reported(peer, verified)

    def corrupt(self, name: str, text: bytes) -> None:
        """Overwrites `text` in an open database file. LMDB maps the file, so it sees the change at once."""
        with (self.directory / name / "data.mdb").open("r+b") as file:
            data = file.read()
            assert text in data
            file.seek(0)
            file.write(data.replace(text, text[:-1] + b"!"))

    @property
    def hash(self) -> str:
        view = self.verifications.view()
        assert view is not None
        return view.content_hash

    @property
    def state(self) -> int:
        view = self.verifications.view()
        assert view is not None
        return view.state

    def close(self) -> None:
        self.verifications.close()
        self.log.close()
        self.store.close()


OTHER = "ab" * 32


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    made = Node(tmp_path)
    yield made
    made.close()


def test_there_is_no_report_before_the_first_verification(node: Node) -> None:
    assert node.verifications.view() is None
    assert node.verifications.report() is None
    assert node.verifications.problem == ""


def test_a_verification_reads_every_row_and_every_entry(node: Node) -> None:
    node.verify()
    view = node.verifications.view()
    assert view is not None
    assert view.state == ALONE
    assert view.log_entries == 1
    with node.store.read() as read:
        assert view.state_rows == sum(read.entries(getattr(read.tables, name)) for name in TABLE_NAMES)
    assert view.state_rows > JOBS


def test_the_scan_sees_the_state_as_of_the_verify_entry(node: Node) -> None:
    node.verify()
    expected = node.hash
    node.verifications.start()
    node.create(10)
    node.machine.commit()
    node.background.run_all()
    assert node.hash == expected
    node.verify()
    assert node.hash != expected


def test_a_majority_with_the_same_hash_decides_the_verdict(node: Node) -> None:
    node.verify()
    assert node.state == ALONE
    node.receive_hash(3, node.hash)
    assert node.state == SAME
    node.receive_hash(2, OTHER)
    assert (node.state, node.verifications.problem) == (SAME, "")


def test_peers_may_be_faster(node: Node) -> None:
    node.verify()
    own = node.hash
    node.verifications.start()
    node.receive_hash(2, own)
    node.receive_hash(3, own)
    assert node.state == RUNNING
    node.background.run_all()
    assert node.state == SAME
    view = node.verifications.view()
    assert view is not None
    assert (view.node, view.same, view.other) == (1, [1, 2, 3], [])


def test_a_majority_with_another_hash_makes_this_node_corrupt(node: Node) -> None:
    node.verify()
    node.receive_hash(2, OTHER)
    assert (node.state, node.verifications.problem) == (ALONE, "")
    node.receive_hash(3, OTHER)
    assert node.state == DIFFERS
    assert str(node.store.path / "data.mdb") in node.verifications.problem


def test_three_nodes_of_which_no_two_agree_decide_nothing(node: Node) -> None:
    node.verify()
    node.receive_hash(2, OTHER)
    node.receive_hash(3, "cd" * 32)
    assert node.state == ALONE


def test_a_verdict_stays_when_peers_report_a_newer_verification(node: Node) -> None:
    node.verify()
    node.receive_hash(2, OTHER)
    node.receive_hash(3, OTHER)
    node.receive_hash(2, node.hash, node.machine.applied_index + 5)
    assert node.state == DIFFERS


def test_results_of_another_index_and_of_strangers_do_not_count(node: Node) -> None:
    node.verify()
    node.receive_hash(2, OTHER, node.machine.applied_index - 1)
    node.receive_hash(7, OTHER)
    node.receive_hash(8, OTHER)
    assert node.state == ALONE


def test_a_single_node_is_its_own_majority(tmp_path: Path) -> None:
    node = Node(tmp_path, members=1)
    node.verify()
    assert node.state == SAME
    node.close()


def test_a_learner_compares_its_hash_with_the_voters(node: Node) -> None:
    node.members = range(2, 5)
    node.verify()
    assert node.state == ALONE
    node.receive_hash(2, node.hash)
    assert node.state == ALONE
    node.receive_hash(3, node.hash)
    assert node.state == SAME


def test_a_flipped_bit_in_a_value_changes_the_hash(node: Node) -> None:
    node.verify()
    before = node.hash
    node.corrupt("state", b"00001234")
    node.verify()
    assert node.hash != before


def test_a_corrupt_log_entry_is_named(node: Node) -> None:
    node.corrupt("log", b"00001234")
    node.verify()
    assert node.state == CORRUPT
    assert "log entry 1 is corrupt" in node.verifications.problem
    assert node.verifications.report() is None


def test_a_page_of_another_kind_does_not_pass_as_intact(node: Node) -> None:
    node.verify()
    before = node.hash
    # This changes the type flags of a page in the payloads table.
    with (node.directory / "state" / "data.mdb").open("r+b") as file:
        at = file.read().index(b"00002900") // 4_096 * 4_096
        file.seek(at + 10)
        file.write(b"\x20\x00")
    node.verify()
    assert node.state == CORRUPT or node.hash != before


def test_a_newer_verification_cancels_the_running_one(node: Node) -> None:
    node.verifications.start()
    first = node.machine.applied_index
    node.create(1)
    node.verifications.start()
    node.background.run_all()
    view = node.verifications.view()
    assert view is not None
    assert view.index == first + 1
    assert view.state == ALONE


def test_closing_releases_views_that_were_never_scanned(node: Node) -> None:
    node.verifications.start()
    node.verifications.start()
    # The fixture now closes the node. If a view stayed open, the store would wait for it forever.
    assert node.state == RUNNING


def test_an_unexpected_error_stops_the_node(node: Node) -> None:
    node.verifications.start()
    _, done = node.background.work.pop()
    with pytest.raises(ImpossibleState):
        done(None, ImpossibleState("a bug"))


def test_installing_a_snapshot_aborts_the_scan(node: Node, tmp_path: Path) -> None:
    node.verify()
    copy = tmp_path / "copy"
    write_snapshot(node.machine, copy)
    reading, resume = threading.Event(), threading.Event()

    class Slow(ThreadBackground):
        def submit(self, work: Callable[[], Any], done: Callable[[Any, Exception | None], None]) -> None:
            def slowly() -> Any:
                reading.set()
                assert resume.wait(DEADLINE_S)
                return work()

            super().submit(slowly, done)

    ended = threading.Event()
    node.verifications.close()
    node.background = Slow(ended.set, name="verify")
    node.verifications = node.make()
    node.verifications.start()
    assert reading.wait(DEADLINE_S)
    node.machine.install_snapshot(copy)
    resume.set()
    assert ended.wait(DEADLINE_S)
    node.verifications.poll()
    assert node.state == CANCELLED


@pytest.mark.parametrize(("left_mib", "state", "problem"), [(1, ALONE, ""), (0, CANCELLED, "0 MiB are left")])
def test_a_scan_that_would_fill_the_disk_is_aborted_and_the_node_keeps_serving(
    node: Node, monkeypatch: pytest.MonkeyPatch, left_mib: int, state: int, problem: str
) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=left_mib << 20, total=1 << 30))
    node.verifications.start()
    node.create(1)
    node.machine.commit()
    node.background.run_all()
    view = node.verifications.view()
    assert view is not None
    assert view.state == state
    assert problem in view.problem
    assert node.verifications.problem == ""


@contextmanager
def running(directory: Path, clock: ManualClock, **settings: Any) -> Iterator[Engine]:
    config = NodeConfig(node_id=1, data_dir=directory, listen="127.0.0.1:7100", peers={1: "127.0.0.1:7100"}, **settings)
    environment = EngineEnvironment(
        clock, random.Random(1), MemoryTransport(), InlineBackground(), InlineBackground(), NullListener()
    )
    engine = Engine(config, environment)
    try:
        yield engine
    finally:
        engine.close(commit=True)


def verifications_within(seconds: int, engine: Engine, clock: ManualClock) -> int:
    """Lets `seconds` pass, and returns the number of verifications that began. Each must find the node intact."""
    before, found = engine.machine.applied_index, set()
    for _ in range(4 * seconds):
        clock.now_s += 0.25
        clock.wall += 250
        engine.poll()
        if (newest := engine.view().verification) and newest.index > before:
            assert newest.state == cluster_pb2.VERIFICATION_STATE_SAME
            found.add(newest.index)
    return len(found)


@pytest.mark.parametrize(("every_ms", "count"), [(60_000, 3), (0, 0)])
def test_the_interval_is_kept(tmp_path: Path, every_ms: int, count: int) -> None:
    clock = ManualClock(wall=START_MS)
    with running(tmp_path, clock, verify_every_ms=every_ms) as engine:
        assert verifications_within(220, engine, clock) == count


@pytest.mark.suite("long")
def test_restarts_do_not_shift_the_interval(tmp_path: Path) -> None:
    clock, counts = ManualClock(wall=START_MS), []
    for _ in range(4):
        with running(tmp_path, clock, verify_every_ms=60_000) as engine:
            counts.append(verifications_within(38, engine, clock))
    assert counts == [0, 1, 0, 1]


def test_a_manual_verification_restarts_the_interval(tmp_path: Path) -> None:
    clock = ManualClock(wall=START_MS)
    with running(tmp_path, clock, verify_every_ms=60_000) as engine:
        assert verifications_within(40, engine, clock) == 0
        engine.submit(command_pb2.Command(verify=command_pb2.Verify()), 1, lambda _result: None)
        assert verifications_within(50, engine, clock) == 1
