"""A deterministic Raft cluster in one process, with simulated clocks, disks, network and crashes."""

import hashlib
import heapq
import itertools
import json
import os
import random
import shutil
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from pysyncobj.node import Node

from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.model.errors import ImpossibleState, StoreCorrupt
from raftsched.raft.config import RaftConfig
from raftsched.raft.log import RaftLog
from raftsched.raft.ports import PeerNode, PeerTransport
from raftsched.raft.replica import Replica
from raftsched.state.results import Effects

WALL_START_MS = 1_700_000_000_000


def timed_config(**settings: Any) -> RaftConfig:
    """Returns a RaftConfig with the fixed timeouts that these tests assume, regardless of the defaults."""
    times = {"heartbeat_ms": 250, "election_timeout_min_ms": 800, "election_timeout_max_ms": 1_500}
    return RaftConfig(**(times | settings))


class SimClock:
    """One node's simulated clocks. `skew_ms` shifts only its wall clock."""

    def __init__(self) -> None:
        self.now_s = 100.0
        self.skew_ms = 0

    def wall_ms(self) -> int:
        return WALL_START_MS + int(self.now_s * 1000) + self.skew_ms

    def monotonic(self) -> float:
        return self.now_s


class ManualBackground:
    """A Background whose work runs only when the test runs it. Work that has not run at a crash is lost."""

    def __init__(self, *, is_automatic: bool = False) -> None:
        self.is_automatic = is_automatic
        self.waiting: deque[tuple[Callable[[], Any], Callable[[Any, Exception | None], None]]] = deque()
        self.ended: deque[tuple[Callable[[Any, Exception | None], None], Any, Exception | None]] = deque()
        self.on_submit: Callable[[], None] = lambda: None

    def submit(self, work: Callable[[], Any], done: Callable[[Any, Exception | None], None]) -> None:
        self.waiting.append((work, done))
        self.on_submit()
        if self.is_automatic:
            self.run_all()
            self.poll()

    def run_one(self) -> None:
        if self.waiting:
            work, done = self.waiting.popleft()
            try:
                self.ended.append((done, work(), None))
            except Exception as error:  # noqa: BLE001  passed to `done`, as ThreadBackground does
                self.ended.append((done, None, error))

    def run_all(self) -> None:
        while self.waiting:
            self.run_one()

    def poll(self) -> None:
        while self.ended:
            done, result, error = self.ended.popleft()
            done(result, error)

    def close(self) -> None:
        self.waiting.clear()
        self.ended.clear()


class TextSnapshot:
    """A state's JSON, padded so that it needs several chunks."""

    def __init__(self, text: str) -> None:
        state = json.loads(text)
        self.index, self.term = state.get("index", 0), state.get("term", 0)
        self._data, self._is_read = text.encode() + b" " * 3_000, False
        self.size, self.head = 3_000, bytes(2)

    def pieces(self) -> Iterator[bytes]:
        assert not self._is_read
        self._is_read = True
        yield self.head
        yield self._data[2:]
        self.size, self.head = len(self._data), self._data[:2]


class ChainMachine:
    """A state machine whose state is a hash chain over all applied entries, in a file that `commit` replaces.

    As with the real one, a power loss can undo the last commit, but never the one before.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.commands: list[bytes] = []
        self.history: list[tuple[int, int, bytes]] = []
        self.dirty_ops = self.dirty_executions = self.migrated_bytes = 0
        self.fail_at: int | None = None
        # Called in the middle of each entry, while `is_applying` is set.
        self.while_applying: Callable[[], None] = lambda: None
        self.is_applying = False
        self._load()

    def set_preemption(self, preempt: Callable[[], None]) -> None:
        self.preempt = preempt

    def _load(self) -> None:
        state = json.loads(self.path.read_text()) if self.path.exists() else {}
        self.applied_index = state.get("index", 0)
        self.applied_term = state.get("term", 0)
        self.now_ms = state.get("now_ms", 0)
        self.chain = state.get("chain", "")
        self.count = state.get("count", 0)
        self.membership = state.get("membership_index", 0), bytes.fromhex(state.get("membership", ""))
        self.committed_index = self.applied_index

    def _dump(self) -> str:
        return json.dumps(
            {
                "index": self.applied_index,
                "term": self.applied_term,
                "now_ms": self.now_ms,
                "chain": self.chain,
                "count": self.count,
                "membership_index": self.membership[0],
                "membership": self.membership[1].hex(),
            }
        )

    def apply_entry(self, index: int, term: int, entry: bytes) -> Effects:
        if index == self.fail_at:
            raise ImpossibleState(f"entry {index} cannot be")
        assert not self.is_applying
        self.is_applying = True
        self.while_applying()
        self.is_applying = False
        assert index == self.applied_index + 1
        assert term >= self.applied_term
        self.applied_index, self.applied_term = index, term
        if entry:
            content = command_pb2.Entry.FromString(entry)
            assert content.now_ms >= self.now_ms, "the replicated clock went back"
            self.now_ms = content.now_ms
            if content.membership:
                self.membership = index, content.membership
            self.commands += content.commands
            self.count += len(content.commands)
            self.dirty_ops += len(content.commands)
        self.history.append((index, term, hashlib.sha256(entry).digest()))
        self.chain = hashlib.sha256(self.chain.encode() + entry + b"%d" % index).hexdigest()
        return Effects()

    def commit(self) -> None:
        assert not self.is_applying
        if self.path.exists():
            shutil.copyfile(self.path, self.path.with_suffix(".before"))
        self._write(self._dump())
        self.committed_index = self.applied_index
        self.dirty_ops = self.dirty_executions = self.migrated_bytes = 0

    def _write(self, text: str) -> None:
        new = self.path.with_suffix(".new")
        new.write_text(text)
        os.replace(new, self.path)

    def lose_last_commit(self) -> None:
        """Undoes the last commit, as a power loss may."""
        with suppress(FileNotFoundError):
            os.replace(self.path.with_suffix(".before"), self.path)

    def open_snapshot(self) -> AbstractContextManager[TextSnapshot]:
        return nullcontext(TextSnapshot(self.path.read_text() if self.path.exists() else "{}"))

    def discard(self) -> None:
        assert not self.is_applying
        self.path.with_suffix(".before").unlink(missing_ok=True)
        self._write(json.dumps({"membership_index": self.membership[0], "membership": self.membership[1].hex()}))
        self._load()

    def install_snapshot(self, path: Path) -> None:
        assert not self.is_applying
        try:
            json.loads(path.read_text())
        except ValueError as error:
            raise StoreCorrupt("the snapshot is no state") from error
        self.path.with_suffix(".before").unlink(missing_ok=True)
        self._write(path.read_text())
        self._load()
        self.history.clear()
        self.dirty_ops = self.dirty_executions = self.migrated_bytes = 0


class MemoryTransport(PeerTransport):
    """One node's end of a MemoryNetwork. Without a network, it only records the sent messages."""

    def __init__(self, network: "MemoryNetwork | None" = None, number: int = 0) -> None:
        super().__init__()
        self.network = network
        self.number = number
        self.sent: list[tuple[int, peer_pb2.PeerMessage]] = []
        self.connected: set[int] = set()

    def send(self, node: PeerNode, message: peer_pb2.PeerMessage) -> bool:
        if node.number not in self.connected:
            return False
        if self.network is None:
            self.sent.append((node.number, message))
        else:
            self.network.send(self.number, node.number, message.SerializeToString())
        return True

    def connect(self, number: int) -> None:
        self.connected.add(number)
        self._onNodeConnected(PeerNode(number))

    def disconnect(self, number: int) -> None:
        self.connected.discard(number)
        self._onNodeDisconnected(PeerNode(number))

    def take(self, *, to: int | None = None, body: str | None = None) -> list[peer_pb2.PeerMessage]:
        """Removes and returns the sent messages, optionally only those to one node or with one kind of body."""
        found, kept = [], []
        for node, message in self.sent:
            is_wanted = to in (None, node) and body in (None, message.WhichOneof("body"))
            (found if is_wanted else kept).append((node, message))
        self.sent = kept
        return [message for _, message in found]


class StockTransport(PeerTransport):
    """A transport for the stock SyncObj, which records the dicts that it sends."""

    def __init__(self) -> None:
        super().__init__()
        self.sent: list[tuple[Node, dict[str, Any]]] = []

    def send(self, node: Node, message: dict[str, Any]) -> bool:
        self.sent.append((node, message))
        return True


class MemoryNetwork:
    """A network that delays or drops messages at random, but keeps their order in each direction."""

    def __init__(self, rng: random.Random, at: Callable[[float, Callable[[], None]], None]) -> None:
        self.rng = rng
        self.at = at
        self.loss = 0.0
        self.delay_s = (0.0002, 0.002)
        self.blocked: set[tuple[int, int]] = set()
        self.deliver: Callable[[int, int, bytes], None] = lambda *_: None
        self._latest: dict[tuple[int, int], float] = {}
        self.now: Callable[[], float] = lambda: 0.0

    def send(self, source: int, to: int, data: bytes) -> None:
        if (source, to) in self.blocked or self.rng.random() < self.loss:
            return
        arrives = max(self.now() + self.rng.uniform(*self.delay_s), self._latest.get((source, to), 0.0))
        self._latest[source, to] = arrives

        def arrive() -> None:
            if (source, to) not in self.blocked:
                self.deliver(source, to, data)

        self.at(arrives, arrive)


@dataclass
class SimNode:
    """One node across crashes. Its directory persists, and each start creates the other parts again."""

    number: int
    directory: Path
    config: RaftConfig
    clock: SimClock = field(default_factory=SimClock)
    lives: int = 0
    replica: Replica | None = None
    machine: ChainMachine | None = None
    log: RaftLog | None = None
    transport: MemoryTransport | None = None
    background: ManualBackground | None = None
    files: ManualBackground | None = None

    @property
    def is_up(self) -> bool:
        return self.replica is not None

    @property
    def live(self) -> Replica:
        assert self.replica is not None
        return self.replica


class Violation(AssertionError):
    """A safety property of Raft was violated."""


class SimCluster:
    """Runs nodes from one seed, and checks Raft's safety properties after every tick."""

    def __init__(self, directory: Path, *, nodes: int, seed: int, **settings: Any) -> None:
        self.rng = random.Random(seed)
        self.now_s = 100.0
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._sequence = itertools.count()
        self.network = MemoryNetwork(self.rng, self._at)
        self.network.now = lambda: self.now_s
        self.network.deliver = self._deliver
        self.flush_s = (0.0002, 0.003)
        # How long the next entry that a node applies will take at least, by node. Other entries take no time.
        self.next_apply_s: dict[int, float] = {}
        self.leaders: dict[int, int] = {}
        # The term and digest of every entry that any node has applied, by index. All nodes must agree on them.
        self.applied: dict[int, tuple[int, bytes]] = {}
        self.chains: dict[int, str] = {}
        self.acknowledged: set[bytes] = set()
        members = range(1, nodes + 1)
        self.nodes = {
            number: SimNode(
                number,
                directory / f"n{number}",
                timed_config(
                    node_id=number, peers=members, snapshot_dir=directory / f"n{number}" / "snapshots", **settings
                ),
            )
            for number in members
        }
        for number in members:
            self.start(number)

    def _at(self, time_s: float, call: Callable[[], None]) -> None:
        heapq.heappush(self._events, (time_s, next(self._sequence), call))

    # --- nodes --------------------------------------------------------------------------------------------------------

    def start(self, number: int) -> None:
        node = self.nodes[number]
        node.lives += 1
        life = node.lives
        node.directory.mkdir(parents=True, exist_ok=True)
        node.clock.now_s = self.now_s
        node.background, node.files = ManualBackground(), ManualBackground()
        for background in (node.background, node.files):
            background.on_submit = lambda background=background: self._at(
                self.now_s + self.rng.uniform(*self.flush_s), lambda: self._work(node, life, background)
            )
        node.machine = ChainMachine(node.directory / "state.json")
        node.machine.while_applying = lambda: self._take_time(node)
        node.log = RaftLog(node.directory / "log", background=node.background, cache_bytes=2_000)
        node.transport = MemoryTransport(self.network, number)
        node.replica = Replica(
            node.config,
            log=node.log,
            machine=node.machine,
            transport=node.transport,
            clock=node.clock,
            rng=random.Random(self.rng.random()),
            on_effects=lambda _: None,
            background=node.files,
        )
        for other in self.nodes.values():
            if other is not node and other.is_up:
                assert other.transport is not None
                node.transport.connect(other.number)
                other.transport.disconnect(number)
                other.transport.connect(number)
        self._at(self.now_s, lambda: self._tick(node, life))

    def crash(self, number: int, *, loses_power: bool = False) -> None:
        """Kills a node, which loses its pending flushes.

        With `loses_power`, the state's last commit may be lost too.
        """
        node = self.nodes[number]
        assert node.log is not None
        assert node.machine is not None
        node.log.close()
        incoming = node.live._snapshots.receiver._incoming
        if incoming is not None and incoming.file is not None:
            # The file stays on disk, as after a real crash. Only its descriptor is closed.
            incoming.file.close()
        if loses_power and self.rng.random() < 0.5:
            node.machine.lose_last_commit()
        node.replica = None
        node.lives += 1
        for other in self.nodes.values():
            if other.is_up:
                assert other.transport is not None
                other.transport.disconnect(number)

    def propose(self, node: SimNode, command: bytes) -> None:
        """Ticks the node too, as its engine would. A sole member has no timer that would."""
        node.live.propose(command, 1)
        self._at(self.now_s, lambda life=node.lives: self._tick(node, life))

    def wipe(self, number: int) -> None:
        shutil.rmtree(self.nodes[number].directory)

    def partition(self, *groups: set[int]) -> None:
        self.network.blocked = {
            (a, b) for a in self.nodes for b in self.nodes if not any({a, b} <= group for group in groups)
        }

    def heal(self) -> None:
        self.network.blocked = set()

    def up(self) -> Iterator[SimNode]:
        return (node for node in self.nodes.values() if node.is_up)

    def leader(self) -> SimNode | None:
        """Returns the running node that leads the highest term, or None."""
        leading = [node for node in self.up() if node.live.is_leader]
        return max(leading, key=lambda node: node.live.term, default=None)

    def close(self) -> None:
        for node in self.up():
            assert node.log is not None
            node.live.destroy()
            node.log.close()

    # --- time ---------------------------------------------------------------------------------------------------------

    def run(self, seconds: float) -> None:
        self.run_until(lambda: False, seconds)

    def run_until(self, condition: Callable[[], bool], seconds: float) -> bool:
        """Runs for up to `seconds` of simulated time, and returns whether the condition became true."""
        end_s = self.now_s + seconds
        while self._events and self._events[0][0] <= end_s:
            time_s, _, call = heapq.heappop(self._events)
            self.now_s = max(self.now_s, time_s)
            call()
            if condition():
                return True
        self.now_s = max(self.now_s, end_s)
        return condition()

    def _take_time(self, node: SimNode) -> None:
        """Runs the cluster while the node is in the middle of an entry."""
        if seconds := self.next_apply_s.pop(node.number, 0.0):
            self._offer_preemption(node)
            self.run(seconds)
            node.clock.now_s = self.now_s

    def _offer_preemption(self, node: SimNode) -> None:
        assert node.machine is not None
        if node.machine.is_applying:
            node.clock.now_s = self.now_s
            node.machine.preempt()
            self._check(node, len(node.machine.history))
            self._at(self.now_s + 0.02, lambda: self._offer_preemption(node))

    def _deliver(self, source: int, to: int, data: bytes) -> None:
        node = self.nodes[to]
        if node.is_up and self.nodes[source].is_up:
            node.clock.now_s = self.now_s
            node.live.receive(source, peer_pb2.PeerMessage.FromString(data))
            self._at(self.now_s, lambda life=node.lives: self._tick(node, life))

    def _work(self, node: SimNode, life: int, background: ManualBackground) -> None:
        if node.lives == life:
            background.run_one()
            self._at(self.now_s, lambda: self._tick(node, life))

    def _tick(self, node: SimNode, life: int) -> None:
        assert node.machine is not None
        if node.lives != life or node.machine.is_applying:
            return
        node.clock.now_s = self.now_s
        before = len(node.machine.history)
        wait_s = node.live.tick()
        self._check(node, before)
        # Every tick takes some time, as it would on a real thread.
        self._at(self.now_s + max(wait_s, 0.0001), lambda: self._tick(node, life))

    # --- safety checks ------------------------------------------------------------------------------------------------

    def _check(self, node: SimNode, before: int) -> None:
        replica, log, machine = node.live, node.log, node.machine
        assert log is not None
        assert machine is not None
        if replica.is_leader and self.leaders.setdefault(replica.term, node.number) != node.number:
            raise Violation(f"two leaders in term {replica.term}")
        if replica.is_leader and self.leaders.get(-replica.term) is None:
            self.leaders[-replica.term] = node.number
            for index, (term, _) in self.applied.items():
                if index > log.base_index and log.term_at(index) != term:
                    raise Violation(f"leader {node.number} of term {replica.term} lacks committed entry {index}")
        if before > len(machine.history):
            before = 0
        for index, term, digest in machine.history[before:]:
            if self.applied.setdefault(index, (term, digest)) != (term, digest):
                raise Violation(f"node {node.number} applied another entry {index}")
        if self.chains.setdefault(machine.applied_index, machine.chain) != machine.chain:
            raise Violation(f"node {node.number} has another state at {machine.applied_index}")

    def check_logs_match(self) -> None:
        """Checks the log matching property: entries with the same index and term are identical on all nodes."""
        contents: dict[tuple[int, int], bytes] = {}
        for node in self.up():
            assert node.log is not None
            for command, index, term in node.log[:]:
                if contents.setdefault((index, term), command) != command:
                    raise Violation(f"two entries {index} of term {term}")

    def all_applied_the_same(self) -> bool:
        indexes = {node.machine.applied_index for node in self.up() if node.machine is not None}
        chains = {node.machine.chain for node in self.up() if node.machine is not None}
        leader = self.leader()
        return (
            len(indexes) == len(chains) == 1
            and leader is not None
            and all(node.live.commit_index in indexes and node.live.leader_id == leader.number for node in self.up())
        )
