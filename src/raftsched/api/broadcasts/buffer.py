"""The recent broadcasts that one node keeps in memory, and its record of those that it has lost."""

import heapq
import math
from collections import Counter, OrderedDict, deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from raftsched.api.broadcasts.cursors import OriginId

# A reader that polls continuously has a cursor that is younger than this, even after a failover.
MAX_AGE_S = 60.0
MAX_BYTES = 64 << 20
# The memory that Python needs for a message and for a topic. Counting it also bounds their numbers.
MESSAGE_OVERHEAD_BYTES = 400
TOPIC_OVERHEAD_BYTES = 1_500
# The most topics whose losses an origin records one by one.
MAX_LOST_TOPICS = 5_000
MAX_REQUEST_IDS = 20_000


class Topic(NamedTuple):
    namespace: str
    name: str


class Message(NamedTuple):
    # The order in which messages have reached this node. Within one origin, it agrees with `sequence`.
    arrival: int
    sequence: int
    topic: Topic
    data: bytes
    # On this node's monotonic clock, like all times in this file.
    published_s: float
    # Only the first message of a request has its id.
    request_id: str

    @property
    def size_bytes(self) -> int:
        return MESSAGE_OVERHEAD_BYTES + len(self.topic.name) + len(self.data) + len(self.request_id)


@dataclass(slots=True, eq=False)
class Origin:
    """What this node has of the broadcasts that one process has numbered, from 1 on.

    Invariant: each number up to `received` is in `messages`, or is covered by `lost` or `lost_through`. No number in
    those three exceeds `received`.
    """

    id: OriginId
    received: int = 0
    # The highest number that the origin is known to have given out. It exceeds `received` while this node catches up.
    newest: int = 0
    # By sequence number, in ascending order.
    messages: OrderedDict[int, Message] = field(default_factory=OrderedDict)
    # The highest number that each topic has lost. Beyond MAX_LOST_TOPICS, the oldest items go into `lost_through`, up
    # to which any topic may have lost messages.
    lost: OrderedDict[Topic, int] = field(default_factory=OrderedDict)
    lost_through: int = 0
    # When the youngest lost message was published.
    lost_s: float = -math.inf
    # When this node heard of the process's successor; infinite until then.
    ended_s: float = math.inf

    def note_loss(self, topic: Topic, sequence: int) -> None:
        self.lost[topic] = max(sequence, self.lost.pop(topic, 0))
        if len(self.lost) > MAX_LOST_TOPICS:
            self.lost_through = max(self.lost_through, self.lost.popitem(last=False)[1])


@dataclass(slots=True)
class TopicMessages:
    """The messages of one topic, oldest first for each origin. Invariant: neither the dict nor a deque is empty."""

    by_origin: dict[Origin, deque[Message]] = field(default_factory=dict)
    size_bytes: int = TOPIC_OVERHEAD_BYTES

    def oldest_origin(self) -> Origin:
        return min(self.by_origin, key=lambda origin: self.by_origin[origin][0].arrival)


class Buffer:
    """The broadcasts of all origins.

    Invariant: each message is both in its origin and in `topics`, and `size_bytes` is the sum of the topics' sizes.
    """

    def __init__(self, own: OriginId, max_bytes: int = MAX_BYTES) -> None:
        self.own = Origin(own)
        self.origins = {own: self.own}
        # For each node, the origin that this node has heard from last.
        self.current = {own.node: self.own}
        self.topics: dict[Topic, TopicMessages] = {}
        self.size_bytes = 0
        self._max_bytes = max_bytes
        self._arrivals = 0
        # When each (namespace, request id) was published, in the order of arrival.
        self._requests: OrderedDict[tuple[str, str], float] = OrderedDict()

    def publish(self, messages: Iterable[tuple[Topic, bytes]], request_id: str, now_s: float) -> None:
        """Numbers and keeps the messages of one request."""
        for topic, data in messages:
            self.add(self.own, self.own.received + 1, topic, data, now_s, request_id)
            request_id = ""
        self.own.newest = self.own.received

    def has_seen(self, namespace: str, request_id: str) -> bool:
        return (namespace, request_id) in self._requests

    def heard_from(self, origin_id: OriginId, now_s: float) -> Origin:
        """Returns the origin, which is its node's current one from now on."""
        if (origin := self.origins.get(origin_id)) is None:
            origin = self.origins[origin_id] = Origin(origin_id)
        self.current.get(origin_id.node, origin).ended_s = now_s
        self.current[origin_id.node], origin.ended_s = origin, math.inf
        return origin

    def add(
        self, origin: Origin, sequence: int, topic: Topic, data: bytes, published_s: float, request_id: str
    ) -> None:
        """Keeps the origin's next message. The caller records the loss of any numbers that it skips."""
        self._arrivals += 1
        message = Message(self._arrivals, sequence, topic, data, published_s, request_id)
        if (kept := self.topics.get(topic)) is None:
            kept = self.topics[topic] = TopicMessages()
            self.size_bytes += kept.size_bytes
        if origin not in kept.by_origin:
            kept.by_origin[origin] = deque()
        kept.by_origin[origin].append(message)
        origin.messages[sequence], origin.received = message, sequence
        kept.size_bytes += (size_bytes := message.size_bytes)
        self.size_bytes += size_bytes
        if request_id:
            self._requests[topic.namespace, request_id] = published_s
            if len(self._requests) > MAX_REQUEST_IDS:
                self._requests.popitem(last=False)
        if self.size_bytes > self._max_bytes:
            self._make_room()

    def expire(self, now_s: float) -> None:
        """Forgets the messages, the request ids and the ended origins that are older than MAX_AGE_S."""
        before_s = now_s - MAX_AGE_S
        for origin in [*self.origins.values()]:
            while origin.messages and (oldest := next(iter(origin.messages.values()))).published_s <= before_s:
                self._evict(oldest.topic, origin)
            if origin.ended_s <= before_s and not origin.messages:
                del self.origins[origin.id]
        while self._requests and next(iter(self._requests.values())) <= before_s:
            self._requests.popitem(last=False)

    def _make_room(self) -> None:
        """Evicts from the largest topic of the largest namespace, again and again, so that a flood displaces itself.

        It frees a sixteenth of the buffer, because ranking the topics would cost too much for each message.
        """
        sizes = Counter[str]()
        ranks: dict[str, list[tuple[int, int, Topic]]] = {}
        for position, (topic, kept) in enumerate(self.topics.items()):
            sizes[topic.namespace] += kept.size_bytes
            ranks.setdefault(topic.namespace, []).append((-kept.size_bytes, position, topic))
        namespaces = [(-size_bytes, namespace) for namespace, size_bytes in sizes.items()]
        heapq.heapify(namespaces)
        for heap in ranks.values():
            heapq.heapify(heap)
        while (before_bytes := self.size_bytes) > self._max_bytes * 15 // 16:
            negated_bytes, namespace = namespaces[0]
            _, position, topic = heapq.heappop(ranks[namespace])
            kept = self.topics[topic]
            self._evict(topic, kept.oldest_origin())
            if kept.by_origin:
                heapq.heappush(ranks[namespace], (-kept.size_bytes, position, topic))
            heapq.heapreplace(namespaces, (negated_bytes + before_bytes - self.size_bytes, namespace))

    def _evict(self, topic: Topic, origin: Origin) -> None:
        """Removes the oldest message that the topic has from the origin."""
        kept = self.topics[topic]
        message = kept.by_origin[origin].popleft()
        del origin.messages[message.sequence]
        origin.note_loss(topic, message.sequence)
        origin.lost_s = max(origin.lost_s, message.published_s)
        kept.size_bytes -= (size_bytes := message.size_bytes)
        self.size_bytes -= size_bytes
        if not kept.by_origin[origin]:
            del kept.by_origin[origin]
        if not kept.by_origin:
            self.size_bytes -= self.topics.pop(topic).size_bytes
