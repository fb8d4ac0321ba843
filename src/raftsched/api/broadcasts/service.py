"""BroadcastService: checks the calls, lets polls wait for their topics, and connects the buffer to the node's peers."""

import asyncio
import secrets
import time
from collections.abc import Collection, Iterable
from contextlib import suppress

from raftsched.api.broadcasts.buffer import Buffer, Topic
from raftsched.api.broadcasts.cursors import OriginId, parse_cursor
from raftsched.api.broadcasts.forwarding import Forwarding
from raftsched.api.broadcasts.reading import Page, cursor_for_now, read
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import ENDS_STREAMS, CoreGate
from raftsched.api.executions.long_polls import checked_wait_s
from raftsched.inputs.validate import check_namespace, check_payload, check_request_id, check_text
from raftsched.internal.v1.peer_pb2 import PeerMessage
from raftsched.model.errors import InvalidField, NodeDraining, TooManyRequests
from raftsched.state.queries.jobs import DEFAULT_NAME
from raftsched.v1 import broadcast_pb2_grpc, cluster_pb2, job_pb2
from raftsched.v1.broadcast_pb2 import (
    PublishBroadcastsRequest,
    PublishBroadcastsResponse,
    ReceiveBroadcastsRequest,
    ReceiveBroadcastsResponse,
)

# The limits of one call. A poll ends well before its cursor is as old as the buffer's oldest messages.
MAX_MESSAGES = 1_000
MAX_TOPICS = 100
MAX_TOPIC_LENGTH = 200
# The limits of one node.
MAX_POLLS = 10_000
MAX_AWAITED_TOPICS = 100_000
# The interval of the timer that expires messages, probes peers, and checks the node's health for all polls.
CHECK_EVERY_S = 1.0


class BroadcastService(broadcast_pb2_grpc.BroadcastServiceServicer):
    """The broadcasts of one node. Only the event loop uses it. A node without peers need not call `start`."""

    def __init__(self, gate: CoreGate) -> None:
        self._gate, self._core = gate, gate.core
        self._buffer = Buffer(OriginId(self._core.node_id, secrets.randbits(64)))
        self._forwarding = Forwarding(self._buffer, self._core.send_to_peer)
        # The event of each waiting poll, under each of its topics, and the numbers of those polls and entries.
        self._waiting: dict[Topic, set[asyncio.Event]] = {}
        self._polls = self._awaited_topics = 0
        self._timer: asyncio.TimerHandle | None = None
        self._has_served = self._is_stopped = False

    def start(self) -> None:
        self._core.on_broadcasts = self._on_peer_message
        self._check()

    def stop(self) -> None:
        """Ends the waiting polls. Peers that reply still get the remaining messages."""
        self._is_stopped = True
        self._wake(self._waiting)
        if self._timer is not None:
            self._timer.cancel()

    async def PublishBroadcasts(
        self, request: PublishBroadcastsRequest, context: RpcContext
    ) -> PublishBroadcastsResponse:
        namespace = _checked_namespace(request.namespace)
        messages = _checked_messages(request, namespace)
        await self._admit(context)
        now_s = time.monotonic()
        self._buffer.expire(now_s)
        if not self._buffer.has_seen(namespace, request.request_id):
            self._buffer.publish(messages, request.request_id, now_s)
            self._forward(now_s)
            self._wake({topic for topic, _ in messages})
        return PublishBroadcastsResponse(lacks_quorum=self._lacks_quorum)

    async def ReceiveBroadcasts(
        self, request: ReceiveBroadcastsRequest, context: RpcContext
    ) -> ReceiveBroadcastsResponse:
        topics = _checked_topics(request)
        cursor = parse_cursor(request.cursor) if request.cursor else None
        deadline_s = time.monotonic() + checked_wait_s(request.wait, "wait", context)
        await self._admit(context)
        if cursor is None:
            return self._response(Page((), cursor_for_now(self._buffer, _wall_ms()), missed=False))
        while True:
            page = read(self._buffer, topics, cursor, now_s := time.monotonic(), _wall_ms())
            if page.messages or page.missed or now_s >= deadline_s:
                return self._response(page)
            cursor = page.cursor
            await self._wait(topics, deadline_s - now_s)
            self._refuse_if_ending()

    async def _admit(self, context: RpcContext) -> None:
        self._has_served |= self._core.health == cluster_pb2.NODE_HEALTH_SERVING
        if not self._has_served:
            # The caller was authorized by grants that may be outdated. The guard checks them again after a read.
            await self._gate.wait_readable(job_pb2.ReadOptions(), context)
        self._refuse_if_ending()

    def _refuse_if_ending(self) -> None:
        if error := NodeDraining if self._is_stopped else ENDS_STREAMS.get(self._core.health):
            raise error()

    @property
    def _lacks_quorum(self) -> bool:
        return self._core.health == cluster_pb2.NODE_HEALTH_NO_QUORUM

    def _response(self, page: Page) -> ReceiveBroadcastsResponse:
        response = ReceiveBroadcastsResponse(
            cursor=str(page.cursor), missed=page.missed, lacks_quorum=self._lacks_quorum
        )
        for message in page.messages:
            response.messages.add(topic=message.topic.name, data=message.data)
        return response

    async def _wait(self, topics: Collection[Topic], timeout_s: float) -> None:
        if self._polls >= MAX_POLLS or self._awaited_topics + len(topics) > MAX_AWAITED_TOPICS:
            message = f"A node serves at most {MAX_POLLS:,} waiting polls, with {MAX_AWAITED_TOPICS:,} topics in all."
            raise TooManyRequests(message, limit=str(MAX_POLLS))
        woken = asyncio.Event()
        self._polls += 1
        self._awaited_topics += len(topics)
        for topic in topics:
            self._waiting.setdefault(topic, set()).add(woken)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await woken.wait()
        finally:
            self._polls -= 1
            self._awaited_topics -= len(topics)
            for topic in topics:
                self._waiting[topic].remove(woken)
                if not self._waiting[topic]:
                    del self._waiting[topic]

    def _wake(self, topics: Iterable[Topic]) -> None:
        for topic in topics:
            for woken in self._waiting.get(topic, ()):
                woken.set()

    def _forward(self, now_s: float) -> None:
        self._forwarding.poll(self._core.peer_ids, now_s)

    def _on_peer_message(self, peer: int, message: PeerMessage) -> None:
        self._wake(self._forwarding.receive(peer, message, time.monotonic()))

    def _check(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(CHECK_EVERY_S, self._check)
        self._buffer.expire(now_s := time.monotonic())
        self._forward(now_s)
        self._has_served |= self._core.health == cluster_pb2.NODE_HEALTH_SERVING
        if self._core.health in ENDS_STREAMS:
            self._wake(self._waiting)


def _wall_ms() -> int:
    return time.time_ns() // 1_000_000


def _checked_namespace(namespace: str) -> str:
    check_namespace(namespace := namespace or DEFAULT_NAME)
    return namespace


def _checked_topic(namespace: str, name: str, field: str) -> Topic:
    if not name:
        raise InvalidField(f"empty; 1–{MAX_TOPIC_LENGTH} characters are allowed", field=field)
    check_text(name, MAX_TOPIC_LENGTH, field)
    return Topic(namespace, name)


def _checked_messages(request: PublishBroadcastsRequest, namespace: str) -> list[tuple[Topic, bytes]]:
    if request.HasField("request_id"):
        check_request_id(request.request_id)
    if not 0 < len(request.messages) <= MAX_MESSAGES:
        raise InvalidField(f"give 1–{MAX_MESSAGES:,} messages", field="messages")
    topics: dict[str, Topic] = {}
    messages = []
    for at, message in enumerate(request.messages):
        if (name := message.topic) not in topics:
            topics[name] = _checked_topic(namespace, name, f"messages[{at}].topic")
        check_payload(data := message.data, f"messages[{at}].data")
        messages.append((topics[name], data))
    return messages


def _checked_topics(request: ReceiveBroadcastsRequest) -> set[Topic]:
    namespace = _checked_namespace(request.namespace)
    if not 0 < len(request.topics) <= MAX_TOPICS:
        raise InvalidField(f"give 1–{MAX_TOPICS} topics", field="topics")
    return {_checked_topic(namespace, name, f"topics[{at}]") for at, name in enumerate(request.topics)}
