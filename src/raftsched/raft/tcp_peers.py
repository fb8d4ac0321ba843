"""The peer transport of a real node: TCP connections that the core thread reads and writes directly.

Each pair of nodes has two connections, one per direction. A node sends on its *outbound* connections and receives on
its *inbound* ones. A connection begins with the dialing node's Hello message, to which the listening node responds with
Welcome or a Refusal.

Every commit waits for a message and its reply, so the core thread does the I/O itself. Passing the messages to a gRPC
stream on the event loop would add thread switches; see docs/design-decisions.md.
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
from raftsched.raft.peer_auth import NO_AUTH, PeerAuth
from raftsched.raft.peer_connection import PeerConnection, Stall, peer_address, split_address
from raftsched.raft.peer_handshake import FIRST_BACKOFF_S, PeerDialer, PeerListener
from raftsched.raft.ports import PeerNode, PeerTransport

logger = logging.getLogger(__name__)

# The most unsent bytes per connection. Beyond this the peer is not keeping up, so the connection is dropped and
# redialed. Raft then resends the entries that are still missing.
QUEUE_MAX_BYTES = 64 << 20
# With this many unsent bytes, `has_capacity` is false, and a follower stops forwarding commands.
CONGESTED_BYTES = 4 << 20
# The most guests at once (see `TcpPeers`). A real cluster never has more than a few.
MAX_GUESTS = 16
# The most distinct refusals that are logged as warnings, and the length to which untrusted text is cut in a refusal.
MAX_LOGGED_REFUSALS = 100
_MAX_SHOWN_CHARS = 100

_RELEASE_NAME_MAX_LENGTH = 100


@dataclass(frozen=True, slots=True)
class _Members:
    """The arguments of the last `set_peers`. It is immutable, so dialer threads can read it without a lock."""

    addresses: Mapping[int, str]
    current_index: int
    applied_index: int


@dataclass(slots=True, eq=False)
class _Outbound:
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
class _Inbound:
    """An admitted inbound connection, with the Hello that the peer sent."""

    node: PeerNode
    hello: peer_pb2.Hello
    connection: PeerConnection
    # When another process connects under the same node id, its connection *displaces* the older one. These are the id
    # (`Hello.run`) of the displaced process, or 0, and whether that process had earlier displaced the current one.
    displaced_process: int = 0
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
        auth_methods: Sequence[PeerAuth] = (NO_AUTH,),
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
        self._auth_methods = auth_methods
        self._routes = dict(routes or {})
        self._own_address = peers.get(node_id, "")
        self._run = run
        # The members' addresses. The core thread replaces the whole object in `set_peers`.
        self._members = _Members(dict(peers), 0, 0)
        self._listener = PeerListener(listen, auth_methods=lambda: self._auth_methods, on_inbound=self._on_inbound)
        self._is_started = False
        # The connections by node id. `_outbound` also has an item for each peer that is still being dialed.
        self._outbound: dict[int, _Outbound] = {}
        self._inbound: dict[int, _Inbound] = {}
        # The outbound connections that have had messages queued since the last `flush`.
        self._unflushed: set[_Outbound] = set()
        # Whether a dialer's thread could not be started. `wait` retries when it has no events to handle.
        self._lacks_dialer = False
        # The peers whose outbound connections broke. The next `wait` reports them, because a break is often noticed in
        # the middle of a send, where a callback would re-enter the sender.
        self._lost: list[int] = []
        # The reasons for refusals that have already been logged as warnings.
        self._logged_refusals: set[str] = set()
        self._selector = selectors.DefaultSelector()
        # A socket pair through which `wake` interrupts the selector.
        self._wakeup_read, self._wakeup_write = socket.socketpair()
        self._wakeup_read.setblocking(False)
        self._selector.register(self._wakeup_read, selectors.EVENT_READ, self._on_wakeup)
        # Whether a wake-up is pending. Any thread sets it, and the core thread clears it.
        self._is_wakeup_pending = False
        # The connections that handshake threads have passed to `deliver`, and that the core thread has not taken yet.
        # `close` closes them.
        self._arriving: set[PeerConnection] = set()
        self._is_closed = False

    # --- any thread ---------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Starts listening, and dials the peers, now and after every lost connection.

        Raises OSError if the peer port cannot be bound.
        """
        self._listener.open()
        self._deliver(self._start)

    def stop(self) -> None:
        """Stops listening, and closes all inbound and outbound connections."""
        # The core thread may have ended before `start`, and would then leave the port bound.
        self._listener.close()
        self._deliver(self._stop)

    def set_auth_methods(self, auth_methods: Sequence[PeerAuth]) -> None:
        """Sets the accepted authentication methods. Connections that used any other method are closed."""
        before, self._auth_methods = self._auth_methods, auth_methods
        if before != auth_methods:
            self._deliver(self._drop_revoked_connections)

    def wake(self) -> None:
        """Makes the current `wait` return, or the next one if the core thread is not waiting."""
        if not self._is_wakeup_pending:
            self._is_wakeup_pending = True
            with suppress(OSError):
                # If the socket is closed, the core thread has ended and needs no wake-up.
                self._wakeup_write.send(b"\0")

    def _on_inbound(self, connection: PeerConnection, first: peer_pb2.PeerMessage) -> None:
        self._pass_to_core(connection, partial(self._admit, connection, first))

    def _pass_to_core(self, connection: PeerConnection, take: Callable[[], None]) -> None:
        """Passes a connection from its handshake thread to the core thread, which runs `take`.

        If the core thread has ended, the connection is closed here.
        """
        self._arriving.add(connection)
        self._deliver(take)
        if self._is_closed:
            connection.close()

    # --- the core thread ----------------------------------------------------------------------------------------------

    def wait(self, at_most_s: float) -> None:
        """Waits up to `at_most_s` for socket events or a `wake`, and delivers the messages that have arrived."""
        events = self._selector.select(0 if self._lost else at_most_s)
        for key, _ in events:
            key.data()
        self._report_lost()
        if self._lacks_dialer and not events:
            self._sync_connections()

    def _report_lost(self) -> None:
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
        self._wakeup_read.close()
        self._wakeup_write.close()

    def send(self, node: PeerNode, message: peer_pb2.PeerMessage) -> bool:
        outbound = self._outbound.get(node.number)
        if outbound is None or outbound.connection is None:
            return False
        if report := self.report_for(node.number):
            message.report = report
        outbound.connection.put(message)
        self._unflushed.add(outbound)
        return True

    def has_capacity(self, node: PeerNode) -> bool:
        outbound = self._outbound.get(node.number)
        return outbound is None or outbound.connection is None or outbound.connection.unsent_bytes < CONGESTED_BYTES

    def check_stalls(self) -> set[int]:
        stalled = set()
        for outbound in self._outbound.values():
            if outbound.connection and (stall := outbound.connection.check_stall(outbound.dialer.mtu.tcp_will_repair)):
                stalled.add(outbound.to)
                if stall is Stall.LOST:
                    self._reconnect(outbound, "its data is not acknowledged")
        return stalled

    def peers_behind_wrong_mtu(self) -> set[int]:
        return {number for number, outbound in self._outbound.items() if outbound.dialer.mtu.drops_large_packets}

    def flush(self) -> None:
        while self._unflushed:
            self._flush_outbound(self._unflushed.pop())

    def set_peers(self, addresses: Mapping[int, str], current_index: int, applied_index: int) -> None:
        self._members = _Members(dict(addresses), current_index, applied_index)
        self._sync_connections()

    def set_release(self, release: Release) -> None:
        super().set_release(release)
        for inbound in list(self._inbound.values()):
            if not release_of(inbound.hello).is_compatible_with(release):
                # The peer's release is no longer compatible with this node's. The connection is closed without a
                # reason: the peer redials, and the refusal of that handshake gives it the reason.
                self._close_inbound(inbound)

    def _start(self) -> None:
        self._is_started = True
        self._sync_connections()

    def _stop(self) -> None:
        if self._is_started:
            self._is_started = False
            self._listener.close()
            for outbound in list(self._outbound.values()):
                self._remove_outbound(outbound)
            for inbound in list(self._inbound.values()):
                self._close_inbound(inbound)

    def _drop_revoked_connections(self) -> None:
        for outbound in self._outbound.values():
            if outbound.connection is not None and outbound.connection.auth not in self._auth_methods:
                self._reconnect(outbound, "the cluster secrets or CAs have changed")
        for inbound in list(self._inbound.values()):
            if inbound.connection.auth not in self._auth_methods:
                self._close_inbound(inbound)
        self._sync_connections()

    def _on_wakeup(self) -> None:
        self._wakeup_read.recv(16)
        # `_is_wakeup_pending` is cleared only after the wake-up socket has been read. A thread that called `wake` while
        # the flag was still set wrote nothing to the socket. But it had already queued its work, and the core thread
        # checks that queue next.
        self._is_wakeup_pending = False

    def _sync_connections(self) -> None:
        """Keeps one outbound connection to each member and guest, and closes the connections of all other nodes."""
        if not self._is_started:
            return
        for inbound in list(self._inbound.values()):
            if not self._is_member_or_guest(inbound.hello):
                self._close_inbound(inbound, peer_pb2.Refusal(problem="the connecting node is no longer a member"))
        members = self._members
        wanted = {number: peer_address(address) for number, address in members.addresses.items() if address}
        for number, inbound in self._inbound.items():
            # A peer is dialed at the address in its Hello if this node's membership has no address for it, as for a
            # guest. The same applies if the peer's membership is newer than this node's, because its address may have
            # changed.
            is_newer = inbound.hello.membership_index > members.current_index
            if inbound.hello.address and (number not in wanted or is_newer):
                wanted[number] = peer_address(inbound.hello.address)
        wanted |= {number: split_address(route) for number, route in self._routes.items() if number in wanted}
        wanted.pop(self._node_id, None)
        for number, outbound in list(self._outbound.items()):
            if wanted.get(number) != outbound.address:
                self._remove_outbound(outbound)
        lacked_dialer, self._lacks_dialer = self._lacks_dialer, False
        for number in wanted.keys() - self._outbound.keys():
            try:
                self._outbound[number] = self._start_dialing(number, wanted[number])
            except RuntimeError as error:
                if not lacked_dialer:
                    logger.error("cannot reach peer", extra={"peer": number, "error": str(error)})
                self._lacks_dialer = True

    # --- outbound connections -----------------------------------------------------------------------------------------

    def _start_dialing(self, to: int, address: tuple[str, int]) -> _Outbound:
        """Starts dialing a peer. Raises RuntimeError if the dialer's thread cannot be started."""

        def on_response(connection: PeerConnection, response: peer_pb2.PeerMessage) -> None:
            self._pass_to_core(connection, partial(self._on_handshake_response, outbound, connection, response))

        hello = partial(self._hello_to, to)
        dialer = PeerDialer(to, address, hello=hello, auth_methods=lambda: self._auth_methods, on_response=on_response)
        outbound = _Outbound(to, address, dialer)
        dialer.dial()
        return outbound

    def _hello_to(self, number: int) -> peer_pb2.Hello:
        """Builds the Hello for peer `number`. Runs on the dialer's thread."""
        members = self._members
        hello = peer_pb2.Hello(
            node=self._node_id,
            cluster=self._cluster_id,
            to=number,
            address=members.addresses.get(self._node_id) or self._own_address,
            membership_index=members.current_index,
            run=self._run,
        )
        return _with_release(hello, self.release)

    def _on_handshake_response(
        self, outbound: _Outbound, connection: PeerConnection, response: peer_pb2.PeerMessage
    ) -> None:
        self._arriving.discard(connection)
        if self._outbound.get(outbound.to) is not outbound:
            connection.close()
        elif response.HasField("welcome"):
            # The loss of an earlier connection to this peer, at another address, may still be unreported. It is
            # reported before the new connection, or the peer would end up counting as disconnected.
            self._report_lost()
            connection.set_nonblocking()
            outbound.connection, outbound.run = connection, response.welcome.run
            self._selector.register(connection, selectors.EVENT_READ, partial(self._on_outbound_event, outbound))
            logger.info("connected to peer", extra={"peer": outbound.to})
            self._onNodeConnected(PeerNode(outbound.to))
            if connection.auth not in self._auth_methods:
                self._drop_revoked_connections()
        else:
            self._on_refusal(outbound, response)

    def _on_refusal(self, outbound: _Outbound, response: peer_pb2.PeerMessage) -> None:
        """Calls `on_refused` if the message refuses this node as a non-member."""
        if response.refusal.HasField("membership_index"):
            self.on_refused(outbound.to, response.refusal.membership_index)

    def _on_outbound_event(self, outbound: _Outbound) -> None:
        """Handles a selector event of an outbound connection: it is writable, has a refusal to read, or was closed."""
        if outbound.connection is None:
            return
        try:
            for message in outbound.connection.take():
                self._on_refusal(outbound, message)
        except OSError as error:
            self._reconnect(outbound, str(error))
        else:
            self._flush_outbound(outbound)

    def _flush_outbound(self, outbound: _Outbound) -> None:
        """Writes the connection's buffered data. Reconnects if that fails, or if too much remains unsent."""
        connection = outbound.connection
        if connection is None:
            return
        try:
            connection.send()
        except OSError as error:
            self._reconnect(outbound, str(error))
            return
        if connection.unsent_bytes > QUEUE_MAX_BYTES:
            self._reconnect(outbound, f"{connection.unsent_bytes} bytes are unsent: the peer is not keeping up")
        elif outbound.is_blocked != bool(connection.unsent_bytes):
            outbound.is_blocked = not outbound.is_blocked
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if outbound.is_blocked else 0)
            self._selector.modify(connection, events, partial(self._on_outbound_event, outbound))

    def _reconnect(self, outbound: _Outbound, problem: str) -> None:
        """Closes the connection, and dials again after a short delay."""
        logger.info("lost connection to peer", extra={"peer": outbound.to, "error": problem})
        self._close_outbound(outbound)
        outbound.dialer.dial(after_s=FIRST_BACKOFF_S)

    def _remove_outbound(self, outbound: _Outbound) -> None:
        del self._outbound[outbound.to]
        outbound.dialer.stop()
        self._close_outbound(outbound)

    def _close_outbound(self, outbound: _Outbound) -> None:
        if (connection := outbound.connection) is None:
            return
        self._selector.unregister(connection)
        # The last messages are sent if the socket accepts them without blocking.
        with suppress(OSError):
            connection.send()
        connection.close()
        outbound.connection, outbound.is_blocked = None, False
        self._lost.append(outbound.to)

    # --- inbound connections ------------------------------------------------------------------------------------------

    def _admit(self, connection: PeerConnection, first: peer_pb2.PeerMessage) -> None:
        """Finishes an inbound handshake: admits the peer with Welcome, or sends a Refusal and closes the connection."""
        self._arriving.discard(connection)
        connection.set_nonblocking()
        hello = first.hello
        refusal = self._check_hello(connection, first) or self._check_release(hello)
        if not self._is_started or refusal is not None:
            self._refuse(connection, refusal or peer_pb2.Refusal(problem="this node is stopping"))
            return
        displaced_process, is_back = 0, False
        if (older := self._inbound.get(hello.node)) is not None:
            displaced_process, is_back = older.displaced_process, older.is_back
            if older.hello.run != hello.run:
                displaced_process, is_back = older.hello.run, older.displaced_process == hello.run
            # The older connection is closed, so that none of its messages arrives after those of the new one.
            self._close_inbound(older)
        inbound = _Inbound(PeerNode(hello.node), hello, connection, displaced_process, is_back)
        self._inbound[hello.node] = inbound
        self.peer_releases[hello.node] = release_of(hello)
        self.seen_membership_index = max(self.seen_membership_index, hello.membership_index)
        self._selector.register(connection, selectors.EVENT_READ, partial(self._on_readable, inbound))
        self._sync_connections()
        logger.info("peer connected to this node", extra={"peer": hello.node})
        connection.put(peer_pb2.PeerMessage(welcome=peer_pb2.Welcome(node=self._node_id, run=self._run)))
        with suppress(OSError):
            # If the peer has gone, the selector reports that.
            connection.send()

    def _check_hello(self, connection: PeerConnection, first: peer_pb2.PeerMessage) -> peer_pb2.Refusal | None:
        """Returns the refusal for an inbound connection with this first message, or None if the peer is acceptable."""
        hello = first.hello
        # A dialing node's certificate must name its host, just as TLS requires of a listening node's.
        host, _ = split_address(self._members.addresses.get(hello.node) or hello.address)
        if not first.HasField("hello"):
            problem = "the connection did not begin with Hello"
        elif connection.auth not in self._auth_methods:
            problem = "the cluster secrets or CAs have just changed"
        elif not connection.certifies(host):
            problem = f"the certificate of node {hello.node} does not name {host[:_MAX_SHOWN_CHARS]}"
        elif hello.cluster != self._cluster_id:
            cluster = hello.cluster[:_MAX_SHOWN_CHARS]
            problem = f"node {hello.node} is of cluster {cluster!r}, this one of {self._cluster_id!r}"
        elif hello.to != self._node_id:
            problem = f"node {hello.node} wanted to reach node {hello.to}, this is {self._node_id}"
        elif hello.node == self._node_id or not self._is_member_or_guest(hello):
            return peer_pb2.Refusal(
                problem=f"node {hello.node} is not another member of this cluster",
                membership_index=self._members.applied_index,
            )
        elif self._is_duplicate_process(hello):
            problem = (
                f"another process runs as node {hello.node}: stop the one with a copy of its directory or settings"
            )
        elif len((self._inbound.keys() | {hello.node}) - self._members.addresses.keys()) > MAX_GUESTS:
            problem = f"{MAX_GUESTS} nodes that are not known as members are already connected"
        else:
            return None
        return peer_pb2.Refusal(problem=problem)

    def _check_release(self, hello: peer_pb2.Hello) -> peer_pb2.Refusal | None:
        """Returns a refusal if the peer's release shares no level with this node's, and otherwise None.

        A refused member's release is recorded, so that an alarm can name it.
        """
        release = release_of(hello)
        if release.is_compatible_with(self.release):
            return None
        if hello.node in self._members.addresses:
            self.peer_releases[hello.node] = release
        return peer_pb2.Refusal(problem=_describe_mismatch(hello.node, release, self.release))

    def _is_duplicate_process(self, hello: peer_pb2.Hello) -> bool:
        """Whether two live processes share the peer's node id, and the one that sent `hello` must be refused.

        If a displaced process reconnects, both processes are alive, and they would keep displacing each other. The
        process that this node reaches at the member's address stays. If that is unknown, the process that connected
        first stays.
        """
        inbound, outbound = self._inbound.get(hello.node), self._outbound.get(hello.node)
        if inbound is None or inbound.displaced_process != hello.run or inbound.hello.run == hello.run:
            return False
        return inbound.is_back or (outbound is not None and outbound.run == inbound.hello.run)

    def _is_member_or_guest(self, hello: peer_pb2.Hello) -> bool:
        """Whether the sender is a member or a guest, as defined on the class."""
        members = self._members
        is_guest = hello.membership_index > members.applied_index and hello.address
        return hello.node in members.addresses or bool(is_guest)

    def _refuse(self, connection: PeerConnection, refusal: peer_pb2.Refusal) -> None:
        # Each reason is logged as a warning only once, because a refused peer keeps redialing.
        is_new = refusal.problem not in self._logged_refusals and len(self._logged_refusals) < MAX_LOGGED_REFUSALS
        if is_new:
            self._logged_refusals.add(refusal.problem)
        level = logging.WARNING if is_new else logging.DEBUG
        logger.log(level, "refused a peer: %s", refusal.problem)
        connection.put(peer_pb2.PeerMessage(refusal=refusal))
        with suppress(OSError):
            # If the refusal is lost, the peer redials and gets it again.
            connection.send()
        connection.close()

    def _on_readable(self, inbound: _Inbound) -> None:
        number = inbound.hello.node
        if self._inbound.get(number) is not inbound:
            return
        try:
            messages = inbound.connection.take()
        except OSError as error:
            logger.debug("peer closed the connection", extra={"peer": number, "error": str(error)})
            self._close_inbound(inbound)
            # If the peer was a guest, the outbound connection to it must be closed too.
            self._sync_connections()
            return
        if not messages:
            self.on_receiving(number)
        for message in messages:
            if self._inbound.get(number) is not inbound:
                # Handling the previous message from this read removed the peer from the membership, which closed this
                # connection. The remaining messages are dropped.
                return
            if message.report:
                self.on_report(number, message.report)
            if (body := message.WhichOneof("body")) in ("broadcast_batch", "broadcast_reply"):
                self.on_broadcasts(number, message)
            elif body in ("output_query", "output_reply"):
                self.on_output(number, message)
            elif body is not None:
                self._onMessageReceived(inbound.node, message)

    def _close_inbound(self, inbound: _Inbound, refusal: peer_pb2.Refusal | None = None) -> None:
        del self._inbound[inbound.hello.node], self.peer_releases[inbound.hello.node]
        self._selector.unregister(inbound.connection)
        if refusal is None:
            inbound.connection.close()
        else:
            refusal.membership_index = self._members.applied_index
            self._refuse(inbound.connection, refusal)


def _with_release(hello: peer_pb2.Hello, release: Release) -> peer_pb2.Hello:
    """Writes this node's release into its Hello, and returns the Hello.

    A release can run a range of levels: versions of the replicated behaviour (model/levels.py). A peer is admitted only
    if the two nodes' ranges overlap.
    """
    hello.release, hello.pins_level = release.name, release.pins_level
    hello.lowest_level, hello.highest_level = release.lowest, release.highest
    return hello


def release_of(hello: peer_pb2.Hello) -> Release:
    """Returns the sender's release. If the Hello has no range of levels, that is level 0, which no release runs."""
    name = (hello.release or hello.version)[:_RELEASE_NAME_MAX_LENGTH] or "of an unknown release"
    return Release(name, hello.lowest_level, hello.highest_level, hello.pins_level)


def _describe_mismatch(node_id: int, peer: Release, own: Release) -> str:
    """Returns the error text for two nodes that share no level, which names the node to upgrade."""
    older = f"node {node_id}" if peer.highest < own.lowest else "this node"
    return f"node {node_id} runs raftsched {peer}, this one {own}: upgrade {older}"
