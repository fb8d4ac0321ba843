"""Replaces a node's TCP transport. It keeps one outgoing connection to each peer, and reconnects after a loss."""

from collections.abc import Callable, Mapping
from functools import partial

from raftsched.internal.v1 import peer_pb2
from raftsched.model.levels import Release
from raftsched.raft import mtu_probe, peer_handshake
from raftsched.raft.peer_connection import LOST_AFTER_RETRANSMISSIONS
from raftsched.raft.ports import PeerNode, PeerTransport
from tests.sim.world.network import Connection, Network
from tests.sim.world.timeline import SECOND_US

FIRST_BACKOFF_US = round(peer_handshake.FIRST_BACKOFF_S * SECOND_US)
LONGEST_BACKOFF_US = round(peer_handshake.LONGEST_BACKOFF_S * SECOND_US)
PROBED_WITHIN_US = round((mtu_probe.PROBE_EVERY_S + mtu_probe.PROBE_WAIT_S) * SECOND_US)


class SimPeers(PeerTransport):
    """The transport of one node process.

    Like raft.tcp_peers.TcpPeers, it reaches the core only through `deliver`. It accepts members, and nodes that know a
    newer membership.
    """

    def __init__(
        self,
        node_id: int,
        others: list[int],
        network: Network,
        *,
        deliver: Callable[[Callable[[], None]], None],
        accept: Callable[[int, Connection], bool],
    ) -> None:
        """`accept(to, connection)` offers a connection to node `to`, and returns whether that node accepted it."""
        super().__init__()
        self.node_id = node_id
        self._network = network
        self._deliver = deliver
        self._accept = accept
        self._members = frozenset(others)
        # The log indexes of the membership in force on this node, and of the last applied membership.
        self.own_index = self.index = 0
        # The `own_index` of each node whose connection was accepted.
        self._callers: dict[int, int] = {}
        self._trying: set[int] = set()
        self._is_started = False
        self._connected: set[int] = set()
        self._send_buffer: list[tuple[int, bytes]] = []
        self._out: dict[int, Connection] = {}
        self._in: dict[int, Connection] = {}
        self._is_dead = False
        # Hooks for each outgoing and incoming message, as (from, to, message). `on_taken` must call its last argument
        # to deliver the message.
        self.on_sent: Callable[[int, int, peer_pb2.PeerMessage], None] = lambda *_: None
        self.on_taken: Callable[[int, int, peer_pb2.PeerMessage, Callable[[], None]], None] = lambda *_: _[-1]()

    def start(self) -> None:
        self._is_started = True
        self._follow_members()

    def stop(self) -> None:
        """Closes all connections, as when the process exits."""
        self._is_dead = True
        for connection in [*self._out.values(), *self._in.values()]:
            connection.shut(self.node_id)

    def wake(self) -> None:
        """Does nothing, since the timeline runs the core whenever `deliver` has posted work."""

    # --- connections ------------------------------------------------------------------------------------------------

    def _follow_members(self) -> None:
        if not self._is_started or self._is_dead:
            return
        for number, connection in list(self._in.items()):
            if not self.welcomes(number, self._callers[number]):
                del self._in[number], self._callers[number], self.peer_releases[number]
                connection.shut(self.node_id)
        wanted = self._wanted()
        for number in sorted(self._out.keys() - wanted):
            self._out.pop(number).shut(self.node_id)
            self._deliver(partial(self._down, number))
        for number in sorted(wanted - self._out.keys() - self._trying):
            self._try_later(number, FIRST_BACKOFF_US, self._network.rng.randint(500, 5_000))

    def _wanted(self) -> set[int]:
        return (self._members | self._callers.keys()) - {self.node_id}

    def welcomes(self, number: int, own_index: int) -> bool:
        """Whether to accept a node's connection. `own_index` is the index of the membership in force on that node."""
        return number in self._members or own_index > self.index

    def refused(self, number: int, index: int) -> None:
        """Reports that node `number` has refused this node's connection."""
        self._deliver(partial(self.on_refused, number, index))

    def _try_later(self, number: int, backoff_us: int, wait_us: int) -> None:
        self._trying.add(number)
        self._network.timeline.after(wait_us, lambda: self._try(number, backoff_us))

    def _try(self, number: int, backoff_us: int) -> None:
        self._trying.discard(number)
        if self._is_dead or number in self._out or number not in self._wanted():
            return
        if self._network.can_reach(self.node_id, number):
            connection = self._network.open(self.node_id, number)
            connection.listen(self.node_id, lambda _: None, partial(self._lost, number, connection))
            if self._accept(number, connection):
                self._out[number] = connection
                self._deliver(partial(self._up, number))
                return
            self._network.forget(connection)
        self._try_later(number, min(round(peer_handshake.BACKOFF_FACTOR * backoff_us), LONGEST_BACKOFF_US), backoff_us)

    def _lost(self, number: int, connection: Connection) -> None:
        if self._is_dead or self._out.get(number) is not connection:
            return
        del self._out[number]
        self._deliver(partial(self._down, number))
        self._try_later(number, FIRST_BACKOFF_US, FIRST_BACKOFF_US)

    def take_connection(self, connection: Connection, own_index: int, release: Release) -> None:
        """Accepts an incoming connection, and closes any older connection from the same node."""
        number = connection.other(self.node_id)
        before = self._in.get(number)
        if before is not None:
            before.shut(self.node_id)
        self._in[number], self._callers[number] = connection, own_index
        self.peer_releases[number] = release
        connection.listen(self.node_id, partial(self._arrived, number), partial(self._caller_lost, number, connection))
        self._follow_members()

    def _caller_lost(self, number: int, connection: Connection) -> None:
        if self._in.get(number) is connection:
            del self._in[number], self._callers[number], self.peer_releases[number]
            self._follow_members()

    def _arrived(self, number: int, data: bytes) -> None:
        if not self._is_dead:
            self._deliver(partial(self._take, number, data))

    # --- on the core ------------------------------------------------------------------------------------------------

    def set_peers(self, addresses: Mapping[int, str], current_index: int, applied_index: int) -> None:
        self._members, self.own_index, self.index = frozenset(addresses), current_index, applied_index
        self._follow_members()

    def _up(self, number: int) -> None:
        self._connected.add(number)
        self._onNodeConnected(PeerNode(number))

    def _down(self, number: int) -> None:
        self._connected.discard(number)
        self._onNodeDisconnected(PeerNode(number))

    def _take(self, number: int, data: bytes) -> None:
        message = peer_pb2.PeerMessage.FromString(data)
        if message.report:
            self.on_report(number, message.report)
        if message.WhichOneof("body") is not None:
            take = partial(self._onMessageReceived, PeerNode(number), message)
            self.on_taken(number, self.node_id, message, take)

    def send(self, node: PeerNode, message: peer_pb2.PeerMessage) -> bool:
        if node.number not in self._connected:
            return False
        if report := self.report_for(node.number):
            message.report = report
        self.on_sent(self.node_id, node.number, message)
        self._send_buffer.append((node.number, message.SerializeToString()))
        return True

    def check_stalls(self) -> set[int]:
        stalled = {number for number, one in self._out.items() if number in one.retransmissions}
        for number in sorted(stalled):
            if (connection := self._out[number]).retransmissions[number] >= LOST_AFTER_RETRANSMISSIONS:
                connection.break_off()
        return stalled

    def peers_behind_wrong_mtu(self) -> set[int]:
        """Knows of a fault as late as the real probes do at worst."""
        known_us = self._network.timeline.now_us - PROBED_WITHIN_US
        faults = self._network.drops_large.items()
        return {
            to
            for (source, to), since_us in faults
            if source == self.node_id and to in self._members and since_us <= known_us
        }

    def flush(self) -> None:
        batch, self._send_buffer = self._send_buffer, []
        for number, data in batch:
            connection = self._out.get(number)
            if connection is not None:
                connection.send(self.node_id, data)
