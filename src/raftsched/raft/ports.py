"""The interfaces that a replica depends on: state machine, clock, background work, and the transport to its peers.

A real node and the simulator supply different implementations.
"""

from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import AbstractContextManager
from pathlib import Path
from typing import NamedTuple, Protocol, TypeVar

from pysyncobj.node import Node
from pysyncobj.transport import Transport

from raftsched.common.version import VERSION
from raftsched.internal.v1 import peer_pb2
from raftsched.model.levels import Release
from raftsched.state.results import Effects

T = TypeVar("T")


class Snapshot(Protocol):
    """The state up to the entry with `index` and `term`, as a file that is generated while it is read.

    Before one full pass through `pieces`, `size` is an estimate, and the file's first bytes (`head`) are zeros.
    """

    index: int
    term: int
    size: int
    head: bytes

    def pieces(self) -> Iterator[bytes]: ...


class Shortage(NamedTuple):
    """The disk space that a snapshot lacks, and the space that discarding the node's state would free."""

    lacking_bytes: int
    state_bytes: int


# Checks, in the background, that the disk has room for this many more bytes of a snapshot. None: it has.
FindRoom = Callable[[int], Shortage | None]


class StateMachine(Protocol):
    """The replicated state. Every method is called on the core thread, except `open_snapshot`."""

    applied_index: int
    applied_term: int
    # The replicated clock, as of the last applied entry.
    now_ms: int
    # The index and serialized membership of the last applied membership entry, or (0, b"") if there was none.
    membership: tuple[int, bytes]
    # The applied index as of the last `commit`. This is a commit of the local store, not Raft's commit index.
    committed_index: int
    # The number of rows written since the last `commit`.
    dirty_ops: int
    # The number of changes of executions that were stored in batches since then. A batch takes only a few rows.
    dirty_executions: int

    @property
    def migrated_bytes(self) -> int:
        """The bytes that migrations have rewritten since the last `commit`."""

    def apply_entry(self, index: int, term: int, entry: bytes) -> Effects:
        """Applies a serialized internal.v1.Entry, or b"" for a no-op. Any error that it raises is fatal."""
        ...

    def set_preemption(self, preempt: Callable[[], None]) -> None:
        """Sets a function that `apply_entry` calls at short intervals. Other methods may call it too."""
        ...

    def commit(self) -> None:
        """Makes the applied entries durable and visible to readers. A power loss can undo only the latest commit."""
        ...

    def open_snapshot(self) -> AbstractContextManager[Snapshot]:
        """Opens the committed state, to be read once. Any thread may call this."""
        ...

    def discard(self) -> None:
        """Durably frees the state's disk space. The applied index becomes 0, and `membership` stays."""
        ...

    def install_snapshot(self, path: Path) -> None:
        """Replaces the state with the file's, durably: once this returns, no crash brings the old state back."""
        ...


class Clock(Protocol):
    """The node's clocks. They are injected so that the simulator can control time."""

    def wall_ms(self) -> int:
        """Returns milliseconds since the epoch. The value may jump."""
        ...

    def monotonic(self) -> float:
        """Returns seconds since an arbitrary start. The value never decreases."""
        ...


class Background(Protocol):
    """Runs work in order, off the core thread if it can."""

    def submit(self, work: Callable[[], T], done: Callable[[T | None, Exception | None], None]) -> None:
        """Schedules `work`.

        `done(result, error)` is then called on the core thread, by `poll` or before this returns.
        """
        ...

    def poll(self) -> None:
        """Calls `done` for all finished work. An exception from `done` propagates."""
        ...

    def close(self) -> None:
        """Waits for work that has begun, and drops the rest. No `done` is called afterwards."""
        ...


class PeerNode(int, Node):  # type: ignore[misc]
    """A member as a pysyncobj Node. It equals its node id, so the library's dicts can be indexed by id."""

    def __init__(self, number: int) -> None:
        Node.__init__(self, number)
        self.number = number

    def __str__(self) -> str:
        return str(self.number)


class Serializer(Protocol):
    """The methods that pysyncobj calls to transfer snapshots. The names, including the typo, are the library's."""

    def getTransmissionData(self, node: PeerNode) -> tuple[peer_pb2.SnapshotChunk, bool, bool] | None:
        """Returns the next chunk for a node as (chunk, is first, is last), or None if no chunk is ready."""
        ...

    def cancelTransmisstion(self, node: PeerNode) -> None: ...

    def setTransmissionData(self, data: tuple[int, peer_pb2.SnapshotChunk]) -> bool:
        """Receives (leader id, chunk). Returning True would make the library load the snapshot itself."""
        ...


class PeerTransport(Transport):  # type: ignore[misc]
    """Carries PeerMessages between nodes. Its methods and callbacks all run on the core thread.

    Invariant: messages to one node arrive in order, or not at all. When messages may have been lost, the transport
    reports the node as disconnected, and later as connected again.

    The owner sets the five callbacks, and the transport maintains the other fields. A *report* is a node's status
    (internal.v1.NodeReport), which is piggybacked on Raft messages and opaque here.
    """

    def __init__(self) -> None:
        super().__init__(None, None, [])
        # Called with (peer, index) when a peer refuses this node, because the membership at that log index does not
        # include it.
        self.on_refused: Callable[[int, int], None] = lambda _peer, _index: None
        # Called with the peer when a further part of a message has arrived, but not its end.
        self.on_receiving: Callable[[int], None] = lambda _peer: None
        # Called for each outgoing message. Returns the report to attach for that peer, or b"" if none is due.
        self.report_for: Callable[[int], bytes] = lambda _peer: b""
        # Called with (peer, report) for each received report. A report arrives at most once.
        self.on_report: Callable[[int, bytes], None] = lambda _peer, _data: None
        # Called with (peer, message) for a batch of broadcasts or its reply, which Raft never sees.
        self.on_broadcasts: Callable[[int, peer_pb2.PeerMessage], None] = lambda _peer, _message: None
        # Likewise for a query about live output, or its reply.
        self.on_output: Callable[[int, peer_pb2.PeerMessage], None] = lambda _peer, _message: None
        # The release that this node announces in its Hello, the first message on each connection that it dials.
        self.release = Release(VERSION)
        # The release of each node with an inbound connection, and of each member that was refused because of its
        # release.
        self.peer_releases: dict[int, Release] = {}
        # The log index of the newest membership that any admitted peer has announced in its Hello.
        self.seen_membership_index = 0

    def set_release(self, release: Release) -> None:
        """Sets this node's release. From now on, only peers that can run one of its levels are admitted."""
        self.release = release

    def set_peers(self, addresses: Mapping[int, str], current_index: int, applied_index: int) -> None:
        """Sets the members' addresses by node id. This node may be among them.

        `current_index` is the log index of the membership in effect on this node. `applied_index` is that of the last
        applied membership, which is sent to a non-member when it is refused.
        """

    def send(self, node: Node, message: peer_pb2.PeerMessage) -> bool:
        """Queues a message. Returns False if it will certainly not arrive."""
        raise NotImplementedError

    def has_capacity(self, node: Node) -> bool:  # noqa: ARG002
        """Whether the connection can take messages that may wait, such as forwarded commands. False while congested."""
        return True

    def check_stalls(self) -> Set[int]:
        """Returns the peers to which TCP waits for a retransmission. Replaces a connection that has waited too long."""
        return frozenset()

    def peers_behind_wrong_mtu(self) -> Set[int]:
        """Returns the peers to which small packets get through, but not large ones."""
        return frozenset()

    def send_report(self, peer: int) -> bool:
        """Queues a message that carries only the report from `report_for`. Returns the result of `send`."""
        return self.send(PeerNode(peer), peer_pb2.PeerMessage())

    def wait(self, at_most_s: float) -> None:
        """Waits up to `at_most_s` for messages, and delivers those that have arrived."""

    def flush(self) -> None:
        """Writes the queued messages to the network."""
