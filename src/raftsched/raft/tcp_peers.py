"""The peer transport of a real node: TCP connections that the core thread reads and writes directly.

Each pair of nodes has two connections, one per direction. A node sends on its *outbound* connections and receives on
its *inbound* ones. Every commit crosses the transport twice, so each thread switch matters: a gRPC stream on the event
loop cost a third more (docs/design-decisions.md).
"""

import logging
import selectors
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from raftsched.internal.v1 import peer_pb2
from raftsched.model.levels import Release
from raftsched.raft.peer_connection import PeerConnection, peer_address, split_address
from raftsched.raft.peer_introductions import FIRST_BACKOFF_S, PeerDialer, PeerDoor
from raftsched.raft.peer_proofs import NO_PROOF, Proof
from raftsched.raft.peer_releases import mismatch, release_of, with_release
from raftsched.raft.ports import PeerNode, PeerTransport

logger = logging.getLogger(__name__)

# The most unsent bytes per connection. Beyond this the peer is not keeping up, so the connection is dropped and
# redialed. Raft then resends the entries that are still missing.
QUEUE_MAX_BYTES = 64 << 20
# With this many unsent bytes, `has_capacity` is false, and optional traffic waits.
CROWDED_BYTES = 4 << 20
# The most guests at once (see `TcpPeers`). A real cluster never has more than a few.
MAX_GUESTS = 16
# The most distinct refusals that are logged as warnings, and the length to which untrusted text is cut in a refusal.
MAX_REFUSALS_TOLD = 100
_SHOWN = 100


@dataclass(frozen=True, slots=True)
class _Members:
    """The arguments of the last `set_peers`, as one immutable value, so that dialer threads can read it
    without a lock.
    """

    addresses: Mapping[int, str]
    own_index: int
    index: int


@dataclass(slots=True, eq=False)
class _Link:
    """The outbound connection to node `to`. `connection` is None while the dialer is trying to connect."""

    to: int
    address: tuple[str, int]
    dialer: PeerDialer
    connection: PeerConnection | None = None
    # The id of the peer process that last accepted this connection (`Welcome.run`), or 0.
    run: int = 0
    # Whether data is waiting for the socket, so that the selector also watches for writability.
    is_blocked: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class _Caller:
    """An admitted inbound connection, with the Hello that the peer sent."""

    node: PeerNode
    hello: peer_pb2.Hello
    connection: PeerConnection
    # The id (`Hello.run`) of the peer process that this connection displaced, or 0. `is_back` means that the two
    # processes have displaced each other.
    replaced_process: int = 0
    is_back: bool = False


class TcpPeers(PeerTransport):
    """Connects this node to its peers. Until `start`, every peer is unreachable.

    Any thread may call `start`, `stop`, `set_auth_methods` and `wake`. All other public methods belong to the core
    thread, which blocks in `wait` until a socket is ready or `wake` is called. Other threads pass work to it through
    `deliver`, which must run the given functions on the core thread, in order.

    A *guest* is a peer that this node does not know as a member, but whose Hello names a newer membership than this
    node has applied. This node has then missed a membership change, so it exchanges messages with the guest while the
    guest stays connected. Any other non-member is refused.

    Invariant: only the core thread changes `_outbound`, `_inbound` and the selector. Each open connection in the two
    dicts is registered with the selector.

    Invariant: a node id has at most one inbound connection. The older one is closed first, so messages stay in order.

    Invariant: the loss of an outbound connection is reported before the next connection to that node.
    """

    def __init__(
        self,
        *,
        node_id: int,
        peers: Mapping[int, str],
        cluster_id: str,
        run: int,
        listen: str,
        deliver: Callable[[Callable[[], None]], None],
        proofs: Sequence[Proof] = (NO_PROOF,),
        routes: Mapping[int, str] | None = None,
    ) -> None:
        """Creates the transport, without opening the peer port yet.

        * `peers`: the client addresses ("host:port") by node id, until the first `set_peers`. This node may be among
          them.
        * `run`: a positive number that identifies this process.
        * `listen`: the client address that this node binds. The peer port is derived from it.
        * `auth_methods`: a peer must authenticate with one of these.
        * `routes`: the "host:port" of a peer's peer port, where this node cannot use the usual address.
        """
        super().__init__()
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._deliver = deliver
        self._proofs = proofs
        self._routes = dict(routes or {})
        self._own_address = peers.get(node_id, "")
        self._run = run
        self._members = _Members(dict(peers), 0, 0)
        self._door = PeerDoor(listen, proofs=lambda: self._proofs, on_caller=self._on_caller)
        self._is_started = False
        # The connections by node id. `_outbound` also has an item for each peer that is still being dialed.
        self._links: dict[int, _Link] = {}
        self._callers: dict[int, _Caller] = {}
        # The outbound connections that have had messages queued since the last `flush`.
        self._speaking: set[_Link] = set()
        # Whether a dialer's thread could not be started. `wait` retries when it has no events to handle.
        self._has_unreached = False
        # The peers whose outbound connections broke. The next `wait` reports them, because a break is often noticed in
        # the middle of a send, where a callback would re-enter the sender.
        self._lost: list[int] = []
        # The reasons for refusals that have already been logged as warnings.
        self._refused: set[str] = set()
        self._selector = selectors.DefaultSelector()
        # A socket pair through which `wake` interrupts the selector.
        self._bell, self._rope = socket.socketpair()
        self._bell.setblocking(False)
        self._selector.register(self._bell, selectors.EVENT_READ, self._hear_bell)
        # Whether a wake-up is pending. Any thread sets it, and the core thread clears it.
        self._has_rung = False
        # The connections that handshake threads have passed to `deliver`, and that the core thread has not taken yet.
        # `close` closes them.
        self._arriving: set[PeerConnection] = set()
        self._is_closed = False

    # --- any thread -------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Starts listening, and dials the peers, now and after every lost connection.

        Raises OSError if the peer port cannot be bound.
        """
        self._door.open()
        self._deliver(self._start)

    def stop(self) -> None:
        """Stops listening, and closes all inbound and outbound connections."""
        self._deliver(self._stop)

    def set_proofs(self, proofs: Sequence[Proof]) -> None:
        """Sets the accepted authentication methods. Connections that used any other method are closed."""
        before, self._proofs = self._proofs, proofs
        if before != proofs:
            self._deliver(self._drop_unproven)

    def wake(self) -> None:
        """Makes the current `wait` return, or the next one if the core thread is not waiting."""
        if not self._has_rung:
            self._has_rung = True
            with suppress(OSError):
                # If the socket is closed, the core thread has ended and needs no wake-up.
                self._rope.send(b"\0")

    def _on_caller(self, connection: PeerConnection, first: peer_pb2.PeerMessage) -> None:
        self._hand_over(connection, partial(self._judge, connection, first))

    def _hand_over(self, connection: PeerConnection, take: Callable[[], None]) -> None:
        """Passes a connection from its handshake thread to the core thread, which runs `take`.

        If the core thread has ended, the connection is closed here.
        """
        self._arriving.add(connection)
        self._deliver(take)
        if self._is_closed:
            connection.close()

    # --- the core thread --------------------------------------------------------------------------------------------

    def wait(self, at_most_s: float) -> None:
        """Waits up to `at_most_s` for socket events or a `wake`, and delivers the messages that have arrived."""
        events = self._selector.select(0 if self._lost else at_most_s)
        for key, _ in events:
            key.data()
        self._tell_lost()
        if self._has_unreached and not events:
            self._follow_members()

    def _tell_lost(self) -> None:
        lost, self._lost = self._lost, []
        for number in lost:
            self._onNodeDisconnected(PeerNode(number))

    def close(self) -> None:
        """Closes all sockets. The core thread calls this when it ends."""
        self._stop()
        self._is_closed = True
        for connection in list(self._arriving):
            connection.close()
        self._selector.close()
        self._bell.close()
        self._rope.close()

    def send(self, node: PeerNode, message: peer_pb2.PeerMessage) -> bool:
        link = self._links.get(node.number)
        if link is None or link.connection is None:
            return False
        if report := self.report_for(node.number):
            message.report = report
        link.connection.put(message)
        self._speaking.add(link)
        return True

    def has_room(self, node: PeerNode) -> bool:
        link = self._links.get(node.number)
        return link is None or link.connection is None or link.connection.unsent_bytes < CROWDED_BYTES

    def flush(self) -> None:
        while self._speaking:
            self._speak(self._speaking.pop())

    def set_peers(self, addresses: Mapping[int, str], own_index: int, index: int) -> None:
        self._members = _Members(dict(addresses), own_index, index)
        self._follow_members()

    def set_release(self, release: Release) -> None:
        super().set_release(release)
        for caller in list(self._callers.values()):
            if not release_of(caller.hello).meets(release):
                # The peer redials, and the refusal then gives it the reason.
                self._forget(caller)

    def _start(self) -> None:
        self._is_started = True
        self._follow_members()

    def _stop(self) -> None:
        if self._is_started:
            self._is_started = False
            self._door.close()
            for link in list(self._links.values()):
                self._drop(link)
            for caller in list(self._callers.values()):
                self._forget(caller)

    def _drop_unproven(self) -> None:
        for link in self._links.values():
            if link.connection is not None and link.connection.proof not in self._proofs:
                self._lose(link, "the cluster secrets or CAs have changed")
        for caller in list(self._callers.values()):
            if caller.connection.proof not in self._proofs:
                self._forget(caller)
        self._follow_members()

    def _hear_bell(self) -> None:
        self._bell.recv(16)
        # The flag is cleared only after the read. A thread that still saw it set sent no byte, but had already queued
        # its work, and the core thread checks that queue next.
        self._has_rung = False

    def _follow_members(self) -> None:
        """Keeps one outbound connection to each member and guest, and closes the connections of all other nodes."""
        if not self._is_started:
            return
        for caller in list(self._callers.values()):
            if not self._is_welcome(caller.hello):
                self._forget(caller, peer_pb2.Refusal(problem="the connecting node is no longer a member"))
        members = self._members
        wanted = {number: peer_address(address) for number, address in members.addresses.items() if address}
        for number, caller in self._callers.items():
            # The address in the Hello is used for a guest, and for a member with a newer membership, whose address may
            # have changed.
            is_newer = caller.hello.membership_index > members.own_index
            if caller.hello.address and (number not in wanted or is_newer):
                wanted[number] = peer_address(caller.hello.address)
        wanted |= {number: split_address(route) for number, route in self._routes.items() if number in wanted}
        wanted.pop(self._node_id, None)
        for number, link in list(self._links.items()):
            if wanted.get(number) != link.address:
                self._drop(link)
        had_unreached, self._has_unreached = self._has_unreached, False
        for number in wanted.keys() - self._links.keys():
            try:
                self._links[number] = self._link(number, wanted[number])
            except RuntimeError as error:
                if not had_unreached:
                    logger.error("cannot reach peer", extra={"peer": number, "error": str(error)})
                self._has_unreached = True

    # --- outbound connections ---

    def _link(self, to: int, address: tuple[str, int]) -> _Link:
        """Starts dialing a peer. Raises RuntimeError if the dialer's thread cannot be started."""

        def on_answer(connection: PeerConnection, answer: peer_pb2.PeerMessage) -> None:
            self._hand_over(connection, partial(self._answered, link, connection, answer))

        hello = partial(self._hello_to, to)
        dialer = PeerDialer(to, address, hello=hello, proofs=lambda: self._proofs, on_answer=on_answer)
        link = _Link(to, address, dialer)
        dialer.dial()
        return link

    def _hello_to(self, number: int) -> peer_pb2.Hello:
        """Builds the Hello for peer `number`. Runs on the dialer's thread."""
        members = self._members
        hello = peer_pb2.Hello(
            node=self._node_id,
            cluster=self._cluster_id,
            to=number,
            address=members.addresses.get(self._node_id) or self._own_address,
            membership_index=members.own_index,
            run=self._run,
        )
        return with_release(hello, self.release)

    def _answered(self, link: _Link, connection: PeerConnection, answer: peer_pb2.PeerMessage) -> None:
        self._arriving.discard(connection)
        if self._links.get(link.to) is not link:
            connection.close()
        elif answer.HasField("welcome"):
            # The loss of an earlier connection to this node, at another address, is reported first.
            self._tell_lost()
            connection.let_go()
            link.connection, link.run = connection, answer.welcome.run
            self._selector.register(connection, selectors.EVENT_READ, partial(self._look_at, link))
            logger.info("connected to peer", extra={"peer": link.to})
            self._onNodeConnected(PeerNode(link.to))
            if connection.proof not in self._proofs:
                self._drop_unproven()
        else:
            self._mind(link, answer)

    def _mind(self, link: _Link, answer: peer_pb2.PeerMessage) -> None:
        """Calls `on_refused` if the message refuses this node as a non-member."""
        if answer.refusal.HasField("membership_index"):
            self.on_refused(link.to, answer.refusal.membership_index)

    def _look_at(self, link: _Link) -> None:
        """Handles a selector event of an outbound connection: it is writable, has a refusal to read, or was closed."""
        if link.connection is None:
            return
        try:
            for message in link.connection.take():
                self._mind(link, message)
        except OSError as error:
            self._lose(link, str(error))
        else:
            self._speak(link)

    def _speak(self, link: _Link) -> None:
        """Writes the connection's buffered data. Reconnects if that fails, or if too much remains unsent."""
        connection = link.connection
        if connection is None:
            return
        try:
            connection.send()
        except OSError as error:
            self._lose(link, str(error))
            return
        if connection.unsent_bytes > QUEUE_MAX_BYTES:
            self._lose(link, f"{connection.unsent_bytes} bytes are unsent: the peer is not keeping up")
        elif link.is_blocked != bool(connection.unsent_bytes):
            link.is_blocked = not link.is_blocked
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if link.is_blocked else 0)
            self._selector.modify(connection, events, partial(self._look_at, link))

    def _lose(self, link: _Link, problem: str) -> None:
        """Closes the connection, and dials again after a short delay."""
        logger.info("lost connection to peer", extra={"peer": link.to, "error": problem})
        self._hang_up(link)
        link.dialer.dial(after_s=FIRST_BACKOFF_S)

    def _drop(self, link: _Link) -> None:
        del self._links[link.to]
        link.dialer.stop()
        self._hang_up(link)

    def _hang_up(self, link: _Link) -> None:
        if (connection := link.connection) is None:
            return
        self._selector.unregister(connection)
        # The last messages are sent if the socket accepts them without blocking.
        with suppress(OSError):
            connection.send()
        connection.close()
        link.connection, link.is_blocked = None, False
        self._lost.append(link.to)

    # --- inbound connections ---

    def _judge(self, connection: PeerConnection, first: peer_pb2.PeerMessage) -> None:
        """Finishes an inbound handshake: admits the peer with Welcome, or sends a Refusal and closes the connection."""
        self._arriving.discard(connection)
        connection.let_go()
        hello = first.hello
        refusal = self._objection(connection, first) or self._refuse_release(hello)
        if not self._is_started or refusal is not None:
            self._refuse(connection, refusal or peer_pb2.Refusal(problem="this node is stopping"))
            return
        replaced_process, is_back = 0, False
        if (older := self._callers.get(hello.node)) is not None:
            replaced_process, is_back = older.replaced_process, older.is_back
            if older.hello.run != hello.run:
                replaced_process, is_back = older.hello.run, older.replaced_process == hello.run
            # The older connection is closed, so that none of its messages arrives after those of the new one.
            self._forget(older)
        caller = _Caller(PeerNode(hello.node), hello, connection, replaced_process, is_back)
        self._callers[hello.node] = caller
        self.peer_releases[hello.node] = release_of(hello)
        self.heard_membership_index = max(self.heard_membership_index, hello.membership_index)
        self._selector.register(connection, selectors.EVENT_READ, partial(self._hear, caller))
        self._follow_members()
        logger.info("peer connected to this node", extra={"peer": hello.node})
        connection.put(peer_pb2.PeerMessage(welcome=peer_pb2.Welcome(node=self._node_id, run=self._run)))
        with suppress(OSError):
            # If the peer has gone, the selector reports that.
            connection.send()

    def _objection(self, connection: PeerConnection, first: peer_pb2.PeerMessage) -> peer_pb2.Refusal | None:
        """Returns the refusal for an inbound connection with this first message, or None if the peer is acceptable."""
        hello = first.hello
        # A dialing node's certificate must name its host, just as TLS requires of a listening node's.
        host, _ = split_address(self._members.addresses.get(hello.node) or hello.address)
        if not first.HasField("hello"):
            problem = "the connection did not begin with Hello"
        elif connection.proof not in self._proofs:
            problem = "the cluster secrets or CAs have just changed"
        elif not connection.certifies(host):
            problem = f"the certificate of node {hello.node} does not name {host[:_SHOWN]}"
        elif hello.cluster != self._cluster_id:
            problem = f"node {hello.node} is of cluster {hello.cluster[:_SHOWN]!r}, this one of {self._cluster_id!r}"
        elif hello.to != self._node_id:
            problem = f"node {hello.node} wanted to reach node {hello.to}, this is {self._node_id}"
        elif hello.node == self._node_id or not self._is_welcome(hello):
            return peer_pb2.Refusal(
                problem=f"node {hello.node} is not another member of this cluster", membership_index=self._members.index
            )
        elif self._runs_twice(hello):
            problem = (
                f"another process runs as node {hello.node}: stop the one with a copy of its directory or settings"
            )
        elif len((self._callers.keys() | {hello.node}) - self._members.addresses.keys()) > MAX_GUESTS:
            problem = f"{MAX_GUESTS} nodes that are not known as members are already connected"
        else:
            return None
        return peer_pb2.Refusal(problem=problem)

    def _refuse_release(self, hello: peer_pb2.Hello) -> peer_pb2.Refusal | None:
        """Returns a refusal if the peer's release shares no level with this node's, and otherwise None.

        A refused member's release is recorded, so that an alarm can name it.
        """
        release = release_of(hello)
        if release.meets(self.release):
            return None
        if hello.node in self._members.addresses:
            self.peer_releases[hello.node] = release
        return peer_pb2.Refusal(problem=mismatch(hello.node, release, self.release))

    def _runs_twice(self, hello: peer_pb2.Hello) -> bool:
        """Whether two live processes share the peer's node id, and the one that sent `hello` must be refused.

        If a displaced process reconnects, both processes are alive, and they would keep displacing each other. The
        process that this node reaches at the member's address stays. If that is unknown, the process that connected
        first stays.
        """
        caller, link = self._callers.get(hello.node), self._links.get(hello.node)
        if caller is None or caller.replaced_process != hello.run or caller.hello.run == hello.run:
            return False
        return caller.is_back or (link is not None and link.run == caller.hello.run)

    def _is_welcome(self, hello: peer_pb2.Hello) -> bool:
        """Whether the sender is a member or a guest, as defined on the class."""
        members = self._members
        is_guest = hello.membership_index > members.index and hello.address
        return hello.node in members.addresses or bool(is_guest)

    def _refuse(self, connection: PeerConnection, refusal: peer_pb2.Refusal) -> None:
        # Each reason is logged as a warning only once, because a refused peer keeps redialing.
        is_new = refusal.problem not in self._refused and len(self._refused) < MAX_REFUSALS_TOLD
        if is_new:
            self._refused.add(refusal.problem)
        level = logging.WARNING if is_new else logging.DEBUG
        logger.log(level, "refused a peer: %s", refusal.problem)
        connection.put(peer_pb2.PeerMessage(refusal=refusal))
        with suppress(OSError):
            # If the refusal is lost, the peer redials and gets it again.
            connection.send()
        connection.close()

    def _hear(self, caller: _Caller) -> None:
        number = caller.hello.node
        if self._callers.get(number) is not caller:
            return
        try:
            messages = caller.connection.take()
        except OSError as error:
            logger.debug("peer closed the connection", extra={"peer": number, "error": str(error)})
            self._forget(caller)
            # If the peer was a guest, the outbound connection to it must be closed too.
            self._follow_members()
            return
        for message in messages:
            if self._callers.get(number) is not caller:
                # The previous message removed the peer from the membership, which closed this connection.
                return
            if message.report:
                self.on_report(number, message.report)
            if message.WhichOneof("body") is not None:
                self._onMessageReceived(caller.node, message)

    def _forget(self, caller: _Caller, refusal: peer_pb2.Refusal | None = None) -> None:
        del self._callers[caller.hello.node], self.peer_releases[caller.hello.node]
        self._selector.unregister(caller.connection)
        if refusal is None:
            caller.connection.close()
        else:
            refusal.membership_index = self._members.index
            self._refuse(caller.connection, refusal)
