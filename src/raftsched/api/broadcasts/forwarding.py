"""Forwards the broadcasts that this process has numbered to its peers, and takes theirs into the buffer.

The connections are Raft's, so each peer has at most one batch in flight, and nothing is queued for it. When the peer
replies, the next batch is cut from the buffer. A peer that is slow or away thus loses only what the buffer has evicted
meanwhile, and learns which topics that concerns. Any batch or reply may be lost: a *probe*, which is an empty batch,
then asks again what the peer has.
"""

import math
from collections.abc import Callable, Collection
from dataclasses import dataclass

from raftsched.api.broadcasts.buffer import Buffer, Topic
from raftsched.api.broadcasts.cursors import OriginId
from raftsched.internal.v1.peer_pb2 import BroadcastBatch, BroadcastReply, PeerMessage

# A larger message travels alone. It is no larger than Raft's own messages.
BATCH_BYTES = 512 << 10
PROBE_AFTER_S = 0.5


@dataclass(slots=True)
class _Link:
    # The number of the latest exchange. A probe repeats it, so a reply to either ends the exchange.
    exchange: int
    # The peer's reply to that exchange; None while it is awaited.
    received: int | None = None
    sent_s: float = -math.inf


class Forwarding:
    """One node's side of the protocol. `send` may drop a message, but must not reorder those for one peer."""

    def __init__(self, buffer: Buffer, send: Callable[[int, PeerMessage], None]) -> None:
        self._buffer = buffer
        self._send = send
        self._links: dict[int, _Link] = {}
        self._exchanges = 0

    def poll(self, peers: Collection[int], now_s: float) -> None:
        """Sends the batches and probes that are due. Call it after each publish, and regularly."""
        self._links = {peer: self._links.get(peer) or self._new_link() for peer in peers}
        for peer in self._links:
            self._advance(peer, now_s)

    def receive(self, peer: int, message: PeerMessage, now_s: float) -> set[Topic]:
        """Handles a batch or a reply. Returns the topics that have gained or lost messages."""
        changed: set[Topic] = set()
        if message.HasField("broadcast_batch"):
            changed = self._on_batch(peer, message.broadcast_batch, now_s)
        elif link := self._links.get(peer):
            reply = message.broadcast_reply
            if (reply.incarnation, reply.exchange) == (self._buffer.own.id.incarnation, link.exchange):
                link.received = reply.received
        if peer in self._links:
            self._advance(peer, now_s)
        return changed

    def _new_link(self) -> _Link:
        self._exchanges += 1
        return _Link(self._exchanges)

    def _advance(self, peer: int, now_s: float) -> None:
        own, link = self._buffer.own, self._links[peer]
        if link.received is None and now_s >= link.sent_s + PROBE_AFTER_S:
            message = PeerMessage()
        elif link.received is not None and link.received < own.received:
            message = self._batch_after(link.received, now_s)
            link = self._links[peer] = self._new_link()
        else:
            return
        batch, link.sent_s = message.broadcast_batch, now_s
        batch.incarnation, batch.exchange, batch.newest = own.id.incarnation, link.exchange, own.received
        self._send(peer, message)

    def _batch_after(self, after: int, now_s: float) -> PeerMessage:
        own, size_bytes = self._buffer.own, 0
        message = PeerMessage(broadcast_batch=BroadcastBatch(after=after, through=own.received))
        batch = message.broadcast_batch
        oldest = next(iter(own.messages), own.received)
        for one in filter(None, map(own.messages.get, range(max(after + 1, oldest), own.received + 1))):
            if (size_bytes := size_bytes + one.size_bytes) > BATCH_BYTES and batch.messages:
                batch.through = one.sequence - 1
                break
            batch.messages.add(
                sequence=one.sequence,
                namespace=one.topic.namespace,
                topic=one.topic.name,
                data=one.data,
                age_ms=int((now_s - one.published_s) * 1000),
                request_id=one.request_id,
            )
        if len(batch.messages) < batch.through - after:
            batch.lost_through = min(own.lost_through, batch.through)
            batch.lost_age_ms = int((now_s - own.lost_s) * 1000)
            for topic, sequence in own.lost.items():
                if sequence > after:
                    batch.lost.add(namespace=topic.namespace, topic=topic.name, sequence=min(sequence, batch.through))
        return message

    def _on_batch(self, peer: int, batch: BroadcastBatch, now_s: float) -> set[Topic]:
        origin_id = OriginId(peer, batch.incarnation)
        if origin_id not in self._buffer.origins and peer in self._links:
            # The peer has restarted, so it no longer has what it has confirmed.
            self._links[peer] = self._new_link()
        origin, changed = self._buffer.heard_from(origin_id, now_s), set()
        origin.newest = max(origin.newest, batch.newest)
        if batch.after == origin.received < batch.through:
            for one in batch.messages:
                changed.add(topic := Topic(one.namespace, one.topic))
                self._buffer.add(origin, one.sequence, topic, one.data, now_s - one.age_ms / 1000, one.request_id)
            for one in batch.lost:
                changed.add(topic := Topic(one.namespace, one.topic))
                origin.note_loss(topic, one.sequence)
            if len(batch.messages) < batch.through - batch.after:
                origin.lost_through = max(origin.lost_through, batch.lost_through)
                origin.lost_s = max(origin.lost_s, now_s - batch.lost_age_ms / 1000)
            origin.received = batch.through
        reply = BroadcastReply(incarnation=batch.incarnation, exchange=batch.exchange, received=origin.received)
        self._send(peer, PeerMessage(broadcast_reply=reply))
        return changed
