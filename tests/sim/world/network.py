"""The network between nodes, workers and clients: connections that deliver in order or break, as TCP does."""

import random
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

from tests.sim.world.timeline import MILLISECOND_US, SECOND_US, Timeline

FAST_US = (100, 1_500)
# The time until a silent connection breaks. Keepalives are sent every 10 s, and time out after 5 s.
GIVE_UP_US = (2 * SECOND_US, 15 * SECOND_US)
# How long an end takes to notice that its connection is broken.
NOTICE_US = (100, 20 * MILLISECOND_US)

# TCP's first retransmission timeout, which doubles each time, and the number of timeouts that break a connection.
RETRANSMIT_US, MOST_RETRANSMISSIONS = 200 * MILLISECOND_US, 6
# The largest message that fits into a packet.
PACKET_BYTES = 1_400

_END = object()


class Connection:
    """A connection from party `a` to party `b`. Each end gets a callback per message, and one when it breaks."""

    def __init__(self, network: "Network", a: int, b: int) -> None:
        self._network = network
        self.parties = (a, b)
        self.is_broken = False
        # One end has closed without the other being notified. The next message to the closed end causes a reset.
        self.is_half_open = False
        # The number of faults that stall the connection without breaking it, as packet loss does.
        self._stalls = 0
        self._on_message: dict[int, Callable[[Any], None]] = {}
        self._on_lost: dict[int, Callable[[], None]] = {}
        # For each party: the arrival time of the newest message to it, and the stalled messages.
        self._latest_us = {a: 0, b: 0}
        self._stalled: dict[int, deque[Any]] = {a: deque(), b: deque()}
        # For each party whose first stalled message is a lost packet: how often that has been retransmitted.
        self.retransmissions: dict[int, int] = {}

    def listen(self, party: int, on_message: Callable[[Any], None], on_lost: Callable[[], None]) -> None:
        self._on_message[party] = on_message
        self._on_lost[party] = on_lost

    def other(self, party: int) -> int:
        a, b = self.parties
        return b if party == a else a

    def send(self, source: int, message: Any) -> None:
        """Sends a message, which arrives in order unless the connection breaks first."""
        if self.is_broken:
            return
        to = self.other(source)
        timeline = self._network.timeline
        arrives_us = max(timeline.now_us + self._network.delay_us(source, to), self._latest_us[to])
        self._latest_us[to] = arrives_us
        timeline.after(arrives_us - timeline.now_us, lambda: self._arrive(source, to, message))

    def shut(self, party: int) -> None:
        """Aborts this end. It receives nothing more, and the other end is notified as soon as the network allows."""
        self._on_message.pop(party, None)
        self._on_lost.pop(party, None)
        if self._is_blocked(party, self.other(party)):
            self.is_half_open = True
            self._network.give_up_later(self)
        else:
            self.break_off()

    def end(self, party: int) -> None:
        """Closes this end gracefully: the messages that it has sent arrive first."""
        self._on_message.pop(party, None)
        self._on_lost.pop(party, None)
        self.send(party, _END)

    def break_off(self) -> None:
        """Breaks the connection. Messages in flight are lost, and each end notices after a random delay."""
        if self.is_broken:
            return
        self.is_broken = True
        self._network.forget(self)
        for party in self.parties:
            self._stalled[party].clear()
            on_lost = self._on_lost.get(party)
            if on_lost is not None:
                self._network.timeline.after(self._network.rng.randint(*NOTICE_US), on_lost)

    def stall(self) -> None:
        self._stalls += 1

    def unstall(self) -> None:
        """Ends one stall, if there is any."""
        self._stalls = max(0, self._stalls - 1)
        for party in self.parties:
            self.release(party, self.other(party))

    def _is_blocked(self, source: int, to: int) -> bool:
        return self._stalls > 0 or (source, to) in self._network.cuts

    def release(self, source: int, to: int) -> None:
        """Delivers the stalled messages of one direction, if that direction is open again."""
        stalled = self._stalled[to]
        while stalled and not (self._is_blocked(source, to) or self.is_broken or to in self.retransmissions):
            if self._network.loses(source, to, stalled[0]):
                self._retransmit_later(source, to, 0)
            else:
                self._hand_over(to, stalled.popleft())

    def _retransmit_later(self, source: int, to: int, count: int) -> None:
        def retransmit() -> None:
            if self.is_broken:
                return
            if count + 1 == MOST_RETRANSMISSIONS:
                self.break_off()
            elif self._is_blocked(source, to) or self._network.loses(source, to, self._stalled[to][0]):
                self._retransmit_later(source, to, count + 1)
            else:
                del self.retransmissions[to]
                self._hand_over(to, self._stalled[to].popleft())
                self.release(source, to)

        self.retransmissions[to] = count
        self._network.timeline.after(RETRANSMIT_US << count, retransmit)

    def _arrive(self, source: int, to: int, message: Any) -> None:
        if not self.is_broken:
            self._stalled[to].append(message)
            if len(self._stalled[to]) == 1:
                self.release(source, to)

    def _hand_over(self, to: int, message: Any) -> None:
        if message is _END:
            self.break_off()
            return
        on_message = self._on_message.get(to)
        if on_message is not None:
            on_message(message)
        elif self.is_half_open:
            self.break_off()


class Network:
    """Connects parties, which are numbered as in simulation.py. `cuts` has the directions in which nothing passes."""

    def __init__(self, timeline: Timeline, rng: random.Random) -> None:
        self.timeline = timeline
        self.rng = rng
        self.cuts: set[tuple[int, int]] = set()
        # The (from, to) pairs for which connections are refused, as by a firewall in front of a port.
        self.refused: set[tuple[int, int]] = set()
        # The share of packets that each of these directions loses, and since when those lose all full packets.
        self.loss: dict[tuple[int, int], float] = {}
        self.drops_large: dict[tuple[int, int], int] = {}
        self.latency_us = FAST_US
        self._slow: dict[tuple[int, int], tuple[int, int]] = {}
        # The open connections, oldest first.
        self._connections: dict[Connection, None] = {}

    def delay_us(self, source: int, to: int) -> int:
        low, high = self._slow.get((source, to), self.latency_us)
        return low + int((high - low) * self.rng.random())

    def can_reach(self, a: int, b: int) -> bool:
        """Whether a connection from `a` to `b` can be made: that needs both directions."""
        is_open = (a, b) not in self.cuts and (b, a) not in self.cuts and (a, b) not in self.refused
        return is_open and not (self.loses(a, b, b"") or self.loses(b, a, b""))

    def loses(self, source: int, to: int, message: object) -> bool:
        """Whether one transmission of the message is lost."""
        if (source, to) in self.drops_large and isinstance(message, bytes) and len(message) > PACKET_BYTES:
            return True
        return (source, to) in self.loss and self.rng.random() < self.loss[source, to]

    def drop_large_packets(self, directions: Iterable[tuple[int, int]]) -> None:
        self.drops_large = dict.fromkeys(directions, self.timeline.now_us) | self.drops_large

    def deliver_all_packets(self) -> None:
        self.loss.clear()
        self.drops_large.clear()

    def open(self, a: int, b: int) -> Connection:
        connection = Connection(self, a, b)
        self._connections[connection] = None
        return connection

    def forget(self, connection: Connection) -> None:
        self._connections.pop(connection, None)

    def cut(self, directions: Iterable[tuple[int, int]]) -> None:
        """Blocks these directions. The affected connections break after a keepalive timeout."""
        directions = [direction for direction in directions if direction not in self.cuts]
        self.cuts.update(directions)
        hit = {frozenset(direction) for direction in directions}
        for connection in list(self._connections):
            if frozenset(connection.parties) in hit:
                self.give_up_later(connection)

    def give_up_later(self, connection: Connection) -> None:
        """Breaks the connection after a keepalive timeout, unless both directions are open again by then."""
        a, b = connection.parties

        def give_up() -> None:
            if connection.is_half_open or (a, b) in self.cuts or (b, a) in self.cuts:
                connection.break_off()

        self.timeline.after(self.rng.randint(*GIVE_UP_US), give_up)

    def heal(self, directions: Iterable[tuple[int, int]] | None = None) -> None:
        """Reopens these directions, or all if None, and delivers their stalled messages."""
        opened = sorted(self.cuts if directions is None else self.cuts & set(directions))
        self.cuts.difference_update(opened)
        for source, to in opened:
            for connection in list(self._connections):
                if set(connection.parties) == {source, to}:
                    connection.release(source, to)

    def refuse(self, a: int, b: int) -> None:
        self.refused.add((a, b))
        for connection in list(self._connections):
            if connection.parties == (a, b):
                connection.break_off()

    def allow_all(self) -> None:
        self.refused.clear()

    def slow_down(self, directions: Iterable[tuple[int, int]], latency_us: tuple[int, int]) -> None:
        for direction in directions:
            self._slow[direction] = latency_us

    def speed_up(self) -> None:
        self._slow.clear()
        self.latency_us = FAST_US

    def reset_between(self, a: int, b: int) -> None:
        """Breaks every connection between the two."""
        for connection in list(self._connections):
            if set(connection.parties) == {a, b}:
                connection.break_off()

    @property
    def connections(self) -> list[Connection]:
        return list(self._connections)

    def connections_of(self, party: int) -> list[Connection]:
        return [connection for connection in self._connections if party in connection.parties]
