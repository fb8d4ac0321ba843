"""The way to the other nodes: over TCP, straight from core thread to core thread.

Every commit passes this way twice, so each handover counts: a stream of gRPC on the event loop cost a third more
(docs/design-decisions.md).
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

# The most that may wait for the network. More means that the peer does not keep up: the connection is then made anew,
# and Raft sends again the entries still missing by then.
QUEUE_MAX_BYTES = 64 << 20
# From here on a peer is not given more than it must have.
CROWDED_BYTES = 4 << 20
# Nodes that are no members as far as is known here, and are heard all the same. More than a few at once are no nodes.
MAX_GUESTS = 16
# The number of different refusals that are logged as warnings, and the length to which a stranger's text is cut.
MAX_REFUSALS_TOLD = 100
_SHOWN = 100


@dataclass(frozen=True, slots=True)
class _Members:
    """The arguments of `set_peers`, as one value that dialers read too."""

    addresses: Mapping[int, str]
    own_index: int
    index: int


@dataclass(slots=True, eq=False)
class _Link:
    """The link to a node that this one calls. `connection` is set while they are connected."""

    to: int
    address: tuple[str, int]
    dialer: PeerDialer
    connection: PeerConnection | None = None
    # The process that answered there last; see Hello.
    run: int = 0
    is_blocked: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class _Caller:
    """A node that talks to this one."""

    node: PeerNode
    hello: peer_pb2.Hello
    connection: PeerConnection
    # The process, if any, whose connection this one's took the place of; and whether that one had taken its before.
    replaced_process: int = 0
    is_back: bool = False


class TcpPeers(PeerTransport):
    """Any thread may call `start`, `stop`, `set_proofs` and `wake`; the rest is the core thread's.

    That thread waits in `wait`, for its peers and for `wake`. Other threads reach it through the callable `deliver`,
    which must run its arguments there, in order. Until started every peer is unreachable.

    A node that is no member as far as is known here is a guest when it knows a newer membership: this node has been
    away. It is heard and answered as long as its connection lasts. Any other such node is told that it is no member.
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
        """`peers`: where nodes serve their clients, "host:port" by node id, this node may be among them; until
        `set_peers` says otherwise. `listen`: the same for this node, as it binds it. `run`: a number above 0 that no
        other process has. `proofs`: another node must give one of these. `routes`: "host:port" where
        this node reaches others' ports for nodes, when that is not where everybody does."""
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
        self._links: dict[int, _Link] = {}
        self._callers: dict[int, _Caller] = {}
        # The links that have something to send since the last `flush`.
        self._speaking: set[_Link] = set()
        # There was no thread to reach a member; it is tried again when there is nothing else to do.
        self._has_unreached = False
        # Peers whose connections broke. The next `wait` reports them, since a sender is in the middle of something.
        self._lost: list[int] = []
        self._refused: set[str] = set()
        self._selector = selectors.DefaultSelector()
        self._bell, self._rope = socket.socketpair()
        self._bell.setblocking(False)
        self._selector.register(self._bell, selectors.EVENT_READ, self._hear_bell)
        self._has_rung = False
        # Connections on their way from the thread that made them.
        self._arriving: set[PeerConnection] = set()
        self._is_closed = False

    # --- any thread -------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Connects to the peers, and again whenever a connection is lost. Raises OSError: the port cannot be had."""
        self._door.open()
        self._deliver(self._start)

    def stop(self) -> None:
        """Ends every connection, those that peers made too."""
        self._deliver(self._stop)

    def set_proofs(self, proofs: Sequence[Proof]) -> None:
        """New connections use these proofs. A connection ends if its own is not among them."""
        before, self._proofs = self._proofs, proofs
        if before != proofs:
            self._deliver(self._drop_unproven)

    def wake(self) -> None:
        """Ends the `wait` under way, or else the next one."""
        if not self._has_rung:
            self._has_rung = True
            with suppress(OSError):
                # The socket may be closed, and then nobody waits any more.
                self._rope.send(b"\0")

    def _on_caller(self, connection: PeerConnection, first: peer_pb2.PeerMessage) -> None:
        self._hand_over(connection, partial(self._judge, connection, first))

    def _hand_over(self, connection: PeerConnection, take: Callable[[], None]) -> None:
        """On the thread that made the connection. If the core thread has ended, nobody else closes it."""
        self._arriving.add(connection)
        self._deliver(take)
        if self._is_closed:
            connection.close()

    # --- the core thread --------------------------------------------------------------------------------------------

    def wait(self, at_most_s: float) -> None:
        """Takes the messages that have arrived, or waits for one."""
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
        """The core thread ends."""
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
                # The peer calls again, and is told why.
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
                self._lose(link, "the secrets or authorities have changed")
        for caller in list(self._callers.values()):
            if caller.connection.proof not in self._proofs:
                self._forget(caller)
        self._follow_members()

    def _hear_bell(self) -> None:
        self._bell.recv(16)
        # Cleared only now: a thread that still saw the bell rung has queued its work where the core thread looks next.
        self._has_rung = False

    def _follow_members(self) -> None:
        """Keeps one link to each member and guest, and listens to nobody else."""
        if not self._is_started:
            return
        for caller in list(self._callers.values()):
            if not self._is_welcome(caller.hello):
                self._forget(caller, peer_pb2.Refusal(problem="the caller is no member any more"))
        members = self._members
        wanted = {number: peer_address(address) for number, address in members.addresses.items() if address}
        for number, caller in self._callers.items():
            # A guest, or a member that this node knows by an old address, perhaps.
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

    # --- nodes that this one talks to

    def _link(self, to: int, address: tuple[str, int]) -> _Link:
        """Raises RuntimeError when there is no thread for it."""

        def on_answer(connection: PeerConnection, answer: peer_pb2.PeerMessage) -> None:
            self._hand_over(connection, partial(self._answered, link, connection, answer))

        hello = partial(self._hello_to, to)
        dialer = PeerDialer(to, address, hello=hello, proofs=lambda: self._proofs, on_answer=on_answer)
        link = _Link(to, address, dialer)
        dialer.dial()
        return link

    def _hello_to(self, number: int) -> peer_pb2.Hello:
        """On the dialer's thread."""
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
        if answer.refusal.HasField("membership_index"):
            self.on_refused(link.to, answer.refusal.membership_index)

    def _look_at(self, link: _Link) -> None:
        """Handles a link's event: room to send, a refusal from the peer, or the peer's end."""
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
        connection = link.connection
        if connection is None:
            return
        try:
            connection.send()
        except OSError as error:
            self._lose(link, str(error))
            return
        if connection.unsent_bytes > QUEUE_MAX_BYTES:
            self._lose(link, f"{connection.unsent_bytes} bytes wait: it does not keep up")
        elif link.is_blocked != bool(connection.unsent_bytes):
            link.is_blocked = not link.is_blocked
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if link.is_blocked else 0)
            self._selector.modify(connection, events, partial(self._look_at, link))

    def _lose(self, link: _Link, problem: str) -> None:
        """Drops the connection, and connects anew."""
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
        # The last messages go out if there is room for them.
        with suppress(OSError):
            connection.send()
        connection.close()
        link.connection, link.is_blocked = None, False
        self._lost.append(link.to)

    # --- nodes that talk to this one

    def _judge(self, connection: PeerConnection, first: peer_pb2.PeerMessage) -> None:
        """Lets a caller in, or tells it why not."""
        self._arriving.discard(connection)
        connection.let_go()
        hello = first.hello
        refusal = self._objection(connection, first) or self._refuse_release(hello)
        if not self._is_started or refusal is not None:
            self._refuse(connection, refusal or peer_pb2.Refusal(problem="this node stops"))
            return
        replaced_process, is_back = 0, False
        if (older := self._callers.get(hello.node)) is not None:
            replaced_process, is_back = older.replaced_process, older.is_back
            if older.hello.run != hello.run:
                replaced_process, is_back = older.hello.run, older.replaced_process == hello.run
            # The older connection's messages must not come after the new one's.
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
            # If the caller has gone, the selector will tell.
            connection.send()

    def _objection(self, connection: PeerConnection, first: peer_pb2.PeerMessage) -> peer_pb2.Refusal | None:
        hello = first.hello
        # The certificate must name the node's host, as a callee's must.
        host, _ = split_address(self._members.addresses.get(hello.node) or hello.address)
        if not first.HasField("hello"):
            problem = "the connection did not begin with Hello"
        elif connection.proof not in self._proofs:
            problem = "the secrets or authorities have just changed"
        elif not connection.certifies(host):
            problem = f"the certificate of node {hello.node} does not name {host[:_SHOWN]}"
        elif hello.cluster != self._cluster_id:
            problem = f"node {hello.node} is of cluster {hello.cluster[:_SHOWN]!r}, this one of {self._cluster_id!r}"
        elif hello.to != self._node_id:
            problem = f"node {hello.node} wanted to reach node {hello.to}, this is {self._node_id}"
        elif hello.node == self._node_id or not self._is_welcome(hello):
            return peer_pb2.Refusal(
                problem=f"node {hello.node} is no other member of this cluster", membership_index=self._members.index
            )
        elif self._runs_twice(hello):
            problem = (
                f"another process runs as node {hello.node}: stop the one with a copy of its directory or settings"
            )
        elif len((self._callers.keys() | {hello.node}) - self._members.addresses.keys()) > MAX_GUESTS:
            problem = f"there are {MAX_GUESTS} other nodes already that are no members here"
        else:
            return None
        return peer_pb2.Refusal(problem=problem)

    def _refuse_release(self, hello: peer_pb2.Hello) -> peer_pb2.Refusal | None:
        """Refuses a caller that shares no level with this node, and keeps a member's release for the alarm."""
        release = release_of(hello)
        if release.meets(self.release):
            return None
        if hello.node in self._members.addresses:
            self.peer_releases[hello.node] = release
        return peer_pb2.Refusal(problem=mismatch(hello.node, release, self.release))

    def _runs_twice(self, hello: peer_pb2.Hello) -> bool:
        """Whether the caller is not the one to stay of two processes that run as the same node.

        One that was replaced and comes back lives, as does the other: they would go on taking each other's place. The
        one that is where the node's address leads stays; if that is not known, the one that was there first.
        """
        caller, link = self._callers.get(hello.node), self._links.get(hello.node)
        if caller is None or caller.replaced_process != hello.run or caller.hello.run == hello.run:
            return False
        return caller.is_back or (link is not None and link.run == caller.hello.run)

    def _is_welcome(self, hello: peer_pb2.Hello) -> bool:
        """A member, or a guest: see the class."""
        members = self._members
        is_guest = hello.membership_index > members.index and hello.address
        return hello.node in members.addresses or bool(is_guest)

    def _refuse(self, connection: PeerConnection, refusal: peer_pb2.Refusal) -> None:
        # Each kind is logged once, since a refused caller tries again and again.
        is_new = refusal.problem not in self._refused and len(self._refused) < MAX_REFUSALS_TOLD
        if is_new:
            self._refused.add(refusal.problem)
        level = logging.WARNING if is_new else logging.DEBUG
        logger.log(level, "refused a peer: %s", refusal.problem)
        connection.put(peer_pb2.PeerMessage(refusal=refusal))
        with suppress(OSError):
            # The caller will ask again.
            connection.send()
        connection.close()

    def _hear(self, caller: _Caller) -> None:
        number = caller.hello.node
        if self._callers.get(number) is not caller:
            return
        try:
            messages = caller.connection.take()
        except OSError as error:
            logger.debug("peer hung up", extra={"peer": number, "error": str(error)})
            self._forget(caller)
            # The caller may have been a guest.
            self._follow_members()
            return
        for message in messages:
            if self._callers.get(number) is not caller:
                # The last message has shown that the caller is no member any more.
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
