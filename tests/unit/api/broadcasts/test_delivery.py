"""Buffers, cursors and forwarding over several nodes, with a clock and a network that the test controls."""

import random
from collections import deque
from dataclasses import dataclass, field
from itertools import count, permutations

import pytest

from raftsched.api.broadcasts import buffer, forwarding, reading
from raftsched.api.broadcasts.buffer import MAX_AGE_S, MAX_BYTES, TOPIC_OVERHEAD_BYTES, Buffer, Topic
from raftsched.api.broadcasts.cursors import OriginId, parse_cursor
from raftsched.api.broadcasts.forwarding import PROBE_AFTER_S, Forwarding
from raftsched.internal.v1.peer_pb2 import PeerMessage

NODES = (1, 2, 3)
RARE, FLOOD, FOREIGN = Topic("shop", "rare"), Topic("shop", "flood"), Topic("bank", "rare")


class Network:
    """Three nodes. Each message's data begins with its index in `published`."""

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        self.now_s, self.max_bytes = 1_000.0, max_bytes
        self.links = {pair: deque[PeerMessage]() for pair in permutations(NODES, 2)}
        self.buffers: dict[int, Buffer] = {}
        self.forwardings: dict[int, Forwarding] = {}
        self.published: list[tuple[OriginId, Topic]] = []
        self._incarnations = count(1)
        for node in NODES:
            self.restart(node)

    def restart(self, node: int) -> None:
        self.buffers[node] = Buffer(OriginId(node, next(self._incarnations)), self.max_bytes)
        self.forwardings[node] = Forwarding(self.buffers[node], lambda to, sent: self.links[node, to].append(sent))

    def publish(self, node: int, topic: Topic, size_bytes: int = 8, request_id: str = "") -> int:
        self.now_s += 0.01
        number = len(self.published)
        self.published.append((self.buffers[node].own.id, topic))
        self.buffers[node].publish([(topic, str(number).ljust(size_bytes).encode())], request_id, self.now_s)
        self.forwardings[node].poll(set(NODES) - {node}, self.now_s)
        self.now_s += 0.01
        return number

    def deliver(self, sender: int, receiver: int) -> None:
        if link := self.links[sender, receiver]:
            self.forwardings[receiver].receive(sender, link.popleft(), self.now_s)

    def pass_time(self, seconds: float) -> None:
        self.now_s += seconds
        for node in NODES:
            self.buffers[node].expire(self.now_s)
            self.forwardings[node].poll(set(NODES) - {node}, self.now_s)

    def settle(self) -> None:
        self.pass_time(2 * PROBE_AFTER_S)
        while any(self.links.values()):
            for pair in self.links:
                self.deliver(*pair)

    def reader(self, node: int, *topics: Topic) -> "Reader":
        cursor = reading.cursor_for_now(self.buffers[node], int(self.now_s * 1000))
        return Reader(self, topics, str(cursor), len(self.published))


@dataclass
class Reader:
    network: Network
    topics: tuple[Topic, ...]
    cursor: str
    # The number of the first message that was published after the reader began.
    first: int
    received: list[int] = field(default_factory=list)
    missed: bool = False

    def poll(self, node: int) -> list[int]:
        now_s = self.network.now_s
        page = reading.read(self.network.buffers[node], self.topics, parse_cursor(self.cursor), now_s, int(now_s * 1e3))
        self.cursor, self.missed = str(page.cursor), self.missed or page.missed
        self.received += (numbers := [int(message.data) for message in page.messages])
        return numbers


def check_sizes(kept: Buffer, max_bytes: int) -> None:
    messages = [message for origin in kept.origins.values() for message in origin.messages.values()]
    assert len(messages) == sum(len(run) for topic in kept.topics.values() for run in topic.by_origin.values())
    assert kept.size_bytes == sum(one.size_bytes for one in messages) + TOPIC_OVERHEAD_BYTES * len(kept.topics)
    assert kept.size_bytes <= max_bytes


def run_seed(seed: int) -> None:
    rng = random.Random(seed)
    restarts, evicts, sleeps = (rng.random() < 0.35 for _ in range(3))
    network, topics = Network(rng.choice((8_000, 20_000)) if evicts else MAX_BYTES), (RARE, FLOOD, FOREIGN)
    network.settle()
    readers = [network.reader(1, RARE)]
    for _ in range(300):
        node, chance = rng.choice(NODES), rng.random()
        if chance < 0.25:
            network.publish(node, rng.choices(topics, (1, 5, 1))[0], rng.choice((8, 8, 1_500)))
        elif chance < 0.65:
            network.deliver(*rng.sample(NODES, 2))
        elif chance < 0.87:
            rng.choice(readers).poll(node)
        elif chance < 0.91:
            network.links[rng.choice([*network.links])].clear()
        elif chance < 0.97:
            network.pass_time(rng.choice((1, 1, 40)) if sleeps else 0.6)
        elif chance < 0.99:
            readers.append(network.reader(node, *rng.sample(topics, rng.randint(1, 2))))
        elif restarts:
            network.restart(node)
    network.settle()
    for kept in network.buffers.values():
        check_sizes(kept, network.max_bytes)
    for reader in readers:
        while reader.poll(rng.choice(NODES)):
            pass
        assert {network.published[number][1] for number in reader.received} <= set(reader.topics)
        for origin in {origin for origin, _ in network.published}:
            numbers = [number for number in reader.received if network.published[number][0] == origin]
            assert numbers == sorted(set(numbers)), "repeated or reordered"
        wanted = {number for number, (_, topic) in enumerate(network.published) if topic in reader.topics}
        assert reader.missed or wanted - set(range(reader.first)) <= set(reader.received), "lost without notice"
        assert not reader.missed or restarts or evicts or sleeps, "nothing was lost"


@pytest.mark.suite("long")
@pytest.mark.parametrize("seeds", [range(50), pytest.param(range(50, 5_000), marks=pytest.mark.soak)], ids=str)
def test_a_reader_gets_each_message_once_and_in_order_or_is_told(seeds: range, monkeypatch) -> None:
    monkeypatch.setattr(reading, "PAGE_BYTES", 1_700)
    monkeypatch.setattr(forwarding, "BATCH_BYTES", 1_700)
    for seed in seeds:
        monkeypatch.setattr(buffer, "MAX_LOST_TOPICS", 1 + seed % 3)
        try:
            run_seed(seed)
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise


@pytest.mark.parametrize("floods", [[FLOOD], [Topic("bank", str(number)) for number in range(200)]], ids=len)
def test_a_flood_neither_displaces_nor_alarms_another_topic_even_on_a_peer_that_lags(floods: list[Topic]) -> None:
    network = Network(max_bytes=50_000)
    network.settle()
    rare, flooded = network.reader(2, RARE), network.reader(2, floods[100 % len(floods)])
    sent = []
    for number in range(600):
        if number % 100 == 1:
            sent.append(network.publish(1, RARE))
        network.publish(1, floods[number % len(floods)], 500)
    assert sum(len(one.broadcast_batch.messages) for one in network.links[1, 2]) == 1
    network.settle()
    assert (rare.poll(2), rare.missed) == (sent, False)
    flooded.poll(2)
    assert flooded.missed


def test_expiry_alarms_only_a_reader_that_has_stayed_away() -> None:
    network = Network()
    network.settle()
    steady, away = network.reader(1, RARE), network.reader(1, RARE)
    first = network.publish(1, RARE)
    for turn in range(9):
        network.publish(2, FLOOD)
        network.settle()
        steady.poll(NODES[turn % 3])
        network.pass_time(25)
    assert (steady.received, steady.missed) == ([first], False)
    assert (away.poll(3), away.missed) == ([], True)
    network.pass_time(MAX_AGE_S)
    assert [kept.size_bytes for kept in network.buffers.values()] == [0, 0, 0]


def test_a_restart_is_reported_once_and_the_node_gets_its_peers_messages_again() -> None:
    network = Network()
    network.settle()
    reader, number = network.reader(1, RARE), network.publish(1, RARE, request_id="r")
    network.settle()
    network.restart(2)
    network.settle()
    assert (reader.poll(2), reader.missed) == ([number], True)
    assert network.buffers[2].has_seen("shop", "r")
    reader.missed = False
    assert ([*map(reader.poll, NODES)], reader.missed) == ([[], [], []], False)


def test_a_reader_that_begins_on_a_new_process_gets_nothing_older_from_any_node(monkeypatch) -> None:
    monkeypatch.setattr(forwarding, "BATCH_BYTES", 1)
    network = Network()
    for node in NODES * 3:
        network.publish(node, RARE)
    network.settle()
    network.restart(2)
    stays, moves = network.reader(2, RARE), network.reader(2, RARE)
    number = network.publish(1, RARE)
    network.pass_time(1)
    while any(network.links.values()):
        for pair in network.links:
            network.deliver(*pair)
            stays.poll(2)
    assert (stays.received, stays.missed, moves.poll(3)) == ([number], False, [number])


def test_restarts_do_not_grow_a_cursor_for_ever() -> None:
    network = Network()
    reader = network.reader(1, RARE)
    for turn in range(40):
        network.restart(NODES[turn % 3])
        network.settle()
        network.pass_time(MAX_AGE_S)
        reader.poll(1)
    assert len(parse_cursor(reader.cursor).positions) == len(NODES) + reading.MAX_UNKNOWN_ORIGINS
