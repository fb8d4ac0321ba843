"""A replica's interfaces to the outside: the state machine, clocks, work off the core thread, its peers."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Protocol, TypeVar

from pysyncobj.node import Node
from pysyncobj.transport import Transport

from raftsched.internal.v1 import peer_pb2
from raftsched.model.levels import Release
from raftsched.state.results import Effects
from raftsched.version import VERSION

T = TypeVar("T")


class StateMachine(Protocol):
    """The replicated state. All on the core thread, except `snapshot_to`."""

    applied_index: int
    applied_term: int
    now_ms: int
    # The index of the last entry applied that held a membership, and that membership; 0 and b"" when there was none.
    membership: tuple[int, bytes]
    # How far the last commit reaches.
    committed_index: int
    dirty_ops: int

    def apply_entry(self, index: int, term: int, entry: bytes) -> Effects:
        """Applies a serialized internal.v1.Entry; b"" for an entry without commands. Raises only fatal errors."""
        ...

    def commit(self) -> None:
        """Makes the applied entries durable and visible to readers; a power loss may undo the latest commit alone."""
        ...

    def snapshot_to(self, path: Path) -> tuple[int, int, bytes]:
        """Writes a copy of the committed state to a new file. Any thread. Returns its index, term and digest."""
        ...

    def install_snapshot(self, path: Path) -> None:
        """Replaces the state by that file's, durably: when this returns, no crash brings the old state back."""
        ...


class Clock(Protocol):
    def wall_ms(self) -> int:
        """Milliseconds since the epoch; may jump."""
        ...

    def monotonic(self) -> float:
        """Seconds from an arbitrary start; never goes back."""
        ...


class Background(Protocol):
    """Runs work in order, off the core thread if it can."""

    def submit(self, work: Callable[[], T], done: Callable[[T | None, Exception | None], None]) -> None:
        """Has `work` run; `done(result, error)` is called on the core thread, in `poll` or before this returns."""
        ...

    def poll(self) -> None:
        """Calls `done` for the work that has ended. An exception from `done` passes through."""
        ...

    def close(self) -> None:
        """Waits for the work that has begun; the rest is dropped. No `done` is called any more."""
        ...


class PeerNode(int, Node):  # type: ignore[misc]
    """A member as pysyncobj wants it. It equals its number, so the library's tables can be read by number."""

    def __init__(self, number: int) -> None:
        Node.__init__(self, number)
        self.number = number

    def __str__(self) -> str:
        return str(self.number)


class Serializer(Protocol):
    """The calls that pysyncobj makes for snapshots, in its spelling."""

    def getTransmissionData(self, node: PeerNode) -> tuple[peer_pb2.SnapshotChunk, bool, bool] | None:
        """The next chunk for a node, whether it is the first, and whether it is the last. None: no chunk is ready."""
        ...

    def cancelTransmisstion(self, node: PeerNode) -> None: ...

    def setTransmissionData(self, data: tuple[int, peer_pb2.SnapshotChunk]) -> bool:
        """Takes a leader's chunk. True would have the library load the snapshot."""
        ...


class PeerTransport(Transport):  # type: ignore[misc]
    """A pysyncobj transport for PeerMessage. Everything is called on the core thread, and calls back on it.

    Messages to one node arrive in order or not at all. After a loss it reports the node as disconnected, then as
    connected again.
    """

    def __init__(self) -> None:
        super().__init__(None, None, [])
        # Called when a peer refuses this node: by the membership of that entry it is no member.
        self.on_refused: Callable[[int, int], None] = lambda _peer, _index: None
        # Asked for each message that leaves: the report that goes along to that node's `on_report`; b"": nothing now.
        self.report_for: Callable[[int], bytes] = lambda _peer: b""
        # Called with the report from a peer's `report_for`. Each arrives once or not at all.
        self.on_report: Callable[[int, bytes], None] = lambda _peer, _data: None
        # This node's release, as its Hello names it.
        self.release = Release(VERSION)
        # The release of each node that is connected to this one, and of each member that was refused for its release.
        self.peer_releases: dict[int, Release] = {}
        # The entry of the latest membership that a caller has known, among the callers that were let in.
        self.heard_membership_index = 0

    def set_release(self, release: Release) -> None:
        """From now on only nodes that share a level with this release are heard."""
        self.release = release

    def set_peers(self, addresses: Mapping[int, str], own_index: int, index: int) -> None:
        """Sets the peers and their addresses; this node may be among them.

        `own_index`: the entry of the membership that counts for this node. `index`: that of the last one applied, by
        which peers that are not among these are told that they are no members.
        """

    def send(self, node: Node, message: peer_pb2.PeerMessage) -> bool:
        """Queues a message. False when it surely will not arrive."""
        raise NotImplementedError

    def has_room(self, node: Node) -> bool:  # noqa: ARG002
        """Whether more should be sent than must be: False while much waits for the network there."""
        return True

    def send_report(self, peer: int) -> bool:
        """Sends the report of `report_for`, alone. Returns as `send`."""
        return self.send(PeerNode(peer), peer_pb2.PeerMessage())

    def flush(self) -> None:
        """Sends off the messages that `send` queued."""
