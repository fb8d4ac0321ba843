"""A connection pool without threads and without the gRPC library, which therefore works in any forked process.

It speaks gRPC's protocol to the nodes' gRPC port (http2.py). docs/design-decisions.md gives the reasons.
"""

import asyncio
import contextlib
import math
import os
import ssl
import weakref
from collections import deque
from collections.abc import AsyncIterator
from functools import partial
from typing import Any

from google.protobuf.message import DecodeError, Message

from raftsched.client.errors import ClientClosed, DeadlineExceeded, RaftschedError
from raftsched.client.transport import blocking, stand_in
from raftsched.client.transport.failover import Node, NodePool, blames_connection, current_limit
from raftsched.client.transport.http2 import Connection
from raftsched.client.transport.lazy import LoopLocal
from raftsched.client.transport.network import checked_size, incomplete_response
from raftsched.client.transport.resolver import Resolver
from raftsched.client.transport.slots import Slots
from raftsched.client.transport.stubs import Metadata, Method, Parsed, Request, Response, Stubs
from raftsched.client.transport.target import Target

# A node pings a connection that has been silent for 10 s, and closes it if no acknowledgement follows. Nothing reads an
# idle connection here, so one of that age is not used again.
_MAX_IDLE_S = 10.0
# The reads of one event loop use at most this many connections at once, and so do its writes. Further calls wait. The
# limits are separate so that a send never queues behind the polls of those who wait for results.
_CONNECTIONS_PER_LOOP = 32
# The same for all threads and greenlets together. They get more, because each of their sends needs its own connection.
_BLOCKING_CONNECTIONS = 64
# A call waits for at most this fraction of its timeout. With less time left, it would only time out on its connection.
_WAIT_FRACTION = 0.8
_NO_SLOT = "all connections are taken by earlier calls, which are still waiting for the cluster"
# A large request gets extra time, at this rate.
_SLOWEST_BYTES_PER_S = 200_000
# With this much extra time, a request takes a new connection, whose handshake reveals a hung node much sooner.
_LONG_TRANSFER_S = 2.0
# The first attempt gets at most this fraction of the timeout, but no less than `_SHORTEST_ATTEMPT_S`. A timeout of a
# few seconds then leaves time to pass a node that hangs, and to wait for the election of its successor.
_FIRST_ATTEMPT_FRACTION = 0.2
_SHORTEST_ATTEMPT_S = 0.5
# A new connection gives up after this much silence in its handshakes, if another node can be tried. Nothing has been
# sent by then. The nodes may merely be far away, so only this many in a row are passed over.
_HANDSHAKE_SILENCE_S = 0.25
_MOST_PASSED_OVER = 2


class SocketPool(NodePool):
    """Makes each call on a connection of its own, which later calls reuse. Threads and event loops may share the pool.

    There are thus at most as many connections as concurrent calls: one in a process with a single thread. Calls stay
    with one address until it fails. A connection whose node cannot serve is closed, and its IP address is tried last.

    Invariant: an open connection is either in `_idle` or used by exactly one call. The pool has no lock, which a fork
    could leave locked; `deque.pop` is atomic. A child discards the connections that it inherits when it finds them.
    """

    def __init__(self, target: Target) -> None:
        super().__init__(target)
        # The stubs of each connection with their channel and the time of its last use, oldest first.
        self._idle: deque[tuple[Stubs, _Channel, float]] = deque()
        self._resolvers = {address: Resolver(address) for address in target.addresses}
        # The semaphores for reads and for writes.
        self._loop_slots = LoopLocal(lambda: [asyncio.Semaphore(_CONNECTIONS_PER_LOOP) for _ in range(2)])
        self._blocking_slots = [Slots(_BLOCKING_CONNECTIONS) for _ in range(2)]
        self.is_closed = False

    @property
    def needs_grpc(self) -> bool:
        """Whether calls must take a pool of the gRPC library instead."""
        return stand_in.current is not None or self.target.needs_grpc

    def enter_loop(self) -> None:
        if self.is_closed:
            raise ClientClosed

    async def call(
        self, method: Method[Request, Response], request: Request, *, timeout_s: float, **options: Any
    ) -> Response:
        if extra_s := _transfer_s(request):
            timeout_s += extra_s
            options["work_s"] = options.get("work_s", 0.0) + extra_s
        mutates = bool(options.get("mutates") or getattr(request, "request_id", ""))
        deadline_s = blocking.now_s() + timeout_s
        if blocking.is_active():
            with self._blocking_slots[mutates].slot(timeout_s * _WAIT_FRACTION, timeout_s) as has_slot:
                if not has_slot:
                    raise DeadlineExceeded(_NO_SLOT)
                return await super().call(method, request, timeout_s=deadline_s - blocking.now_s(), **options)
        async with self._loop_slot(timeout_s * _WAIT_FRACTION, mutates):
            return await super().call(method, request, timeout_s=deadline_s - blocking.now_s(), **options)

    async def close(self) -> None:
        """Closes the idle connections, and each other one when its call ends."""
        self.is_closed = True
        await self.disconnect()

    async def disconnect(self) -> None:
        self._close_idle(math.inf)

    def _newest_idle(self, address: str, tls: ssl.SSLContext | None) -> "tuple[Stubs, _Channel] | None":
        """Removes and returns the newest live connection with this address and TLS context. Closes all newer ones."""
        self._close_idle(blocking.now_s() - _MAX_IDLE_S)
        with contextlib.suppress(IndexError):
            while True:
                stubs, channel, _ = self._idle.pop()
                if channel.address == address and channel.connection.tls is tls and channel.connection.is_alive():
                    return stubs, channel
                channel.connection.close()
        return None

    def _close_idle(self, before_s: float) -> None:
        # Another thread may take the oldest connection between the check and `popleft`. Closing the next one is
        # harmless.
        with contextlib.suppress(IndexError):
            while self._idle[0][2] < before_s:
                self._idle.popleft()[1].connection.close()

    @contextlib.asynccontextmanager
    async def _loop_slot(self, wait_s: float, mutates: bool) -> AsyncIterator[None]:
        """Waits until the running event loop may use another connection."""
        semaphore = self._loop_slots.get()[mutates]
        try:
            async with blocking.timeout(wait_s if semaphore.locked() else math.inf):
                await semaphore.acquire()
        except TimeoutError:
            raise DeadlineExceeded(_NO_SLOT) from None
        try:
            yield
        finally:
            semaphore.release()

    def _first_attempt_s(self, timeout_s: float) -> float:
        return min(super()._first_attempt_s(timeout_s), max(timeout_s * _FIRST_ATTEMPT_FRACTION, _SHORTEST_ATTEMPT_S))

    def _pick(self) -> Node:
        # The process id spreads the children of one parent over the nodes.
        return self._first_healthy(os.getpid(), advance=0)

    async def _connect(self, node: Node, tls: ssl.SSLContext | None, timeout_s: float) -> tuple[Connection, float]:
        resolver, limit = self._resolvers[node.address], current_limit()
        if limit is None or limit.silence_s is None:
            return await Connection.open(resolver, tls, timeout_s, self._handshake_silence_s(node))
        silence_s = max(limit.silence_s, self._response_time_s)
        began_s = blocking.now_s()
        connection, left_s = await Connection.open(resolver, tls, timeout_s, silence_s, ends_at_silence=True)
        # A proxy, or a node that has just lost its quorum, completes the handshakes and then holds the call. So the
        # call gets only the time of the handshakes to reach the node, and two round trips for a follower's commit.
        return connection, min(left_s, blocking.now_s() - began_s + 2 * silence_s)

    def _handshake_silence_s(self, node: Node) -> float:
        others = [other for other in self._nodes if other is not node]
        has_choice = any(other.cooldown_until_s <= blocking.now_s() for other in others)
        passed_over = sum(other.timeouts > 0 for other in others)
        if node.timeouts or not has_choice or passed_over >= _MOST_PASSED_OVER:
            return math.inf
        return max(_HANDSHAKE_SILENCE_S, 2 * self._response_time_s)

    async def _attempt(
        self, node: Node, method: Method[Request, Response], request: Request, timeout_s: float, headers: Metadata = ()
    ) -> Response:
        self.enter_loop()
        began_s, tls, resolver = blocking.now_s(), self.target.tls_context(), self._resolvers[node.address]
        idle, reserved_s = self._newest_idle(node.address, tls), 0.0
        if timeout_s > _LONG_TRANSFER_S and (transfer_s := _transfer_s(request)) >= _LONG_TRANSFER_S:
            reserved_s = min(transfer_s, timeout_s - _SHORTEST_ATTEMPT_S)
            if idle is not None:
                idle[1].connection.close()
        if idle is not None and not reserved_s:
            stubs, channel = idle
        else:
            connection, timeout_s = await self._connect(node, tls, timeout_s - reserved_s)
            stubs = Stubs(channel := _Channel(self, connection))
        is_healthy = False
        try:
            rpc = partial(method(stubs), metadata=(*self.target.metadata(), *headers))
            response = await rpc(request, timeout=timeout_s + reserved_s)
            is_healthy = True
            return response
        except RaftschedError as error:
            is_healthy = not blames_connection(error)
            if not is_healthy:
                resolver.failed(channel.connection.endpoint)
                # Any connection that has not served a call meanwhile may lead to the same node.
                self._close_idle(began_s)
            raise
        finally:
            if is_healthy and channel.connection.is_idle and not channel.is_streaming and not self.is_closed:
                self._idle.append((stubs, channel, blocking.now_s()))
            elif not (is_healthy and channel.is_streaming):
                channel.connection.close()


class _Channel:
    """The calls on one connection."""

    def __init__(self, pool: SocketPool, connection: Connection) -> None:
        self.address = connection.address
        self.connection = connection
        # Whether a `_Stream` has taken over the connection, which then never returns to the pool.
        self.is_streaming = False
        # A strong reference would form a cycle, and keep the sockets of a discarded pool open.
        self._pool = weakref.proxy(pool)

    def unary(self, path: str, response_type: type[Message]) -> Any:
        async def call(request: Message, *, timeout: float, metadata: Metadata) -> Message:  # noqa: ASYNC109
            deadline_s = blocking.now_s() + timeout
            self.connection.start(path, request.SerializeToString(), metadata, timeout)
            response = await self.connection.read(deadline_s)
            # The second read receives the trailers, which have the call's status.
            if response is None or await self.connection.read(deadline_s) is not None:
                raise incomplete_response("it does not have exactly one message")
            return _parsed(response, response_type)

        return call

    def streaming(self, path: str, response_type: type[Message]) -> Any:
        def start(request: Message, *, metadata: Metadata) -> _Stream:
            self.connection.start(path, request.SerializeToString(), metadata, math.inf)
            self.is_streaming = True
            return _Stream(self._pool, self.connection, response_type)

        return start

    async def exchange(
        self, path: str, request: Message, response_type: type[Parsed], timeout_s: float, metadata: Metadata
    ) -> Parsed | None:
        self.connection.start(path, request.SerializeToString(), metadata, math.inf, stays_open=True)
        response = await self.connection.read(blocking.now_s() + timeout_s)
        return None if response is None else _parsed(response, response_type)


class _Stream:
    """A call with a stream of responses, whose request is sent at the first `read`."""

    def __init__(self, pool: SocketPool, connection: Connection, kind: type[Message]) -> None:
        self._pool = pool
        self._connection = connection
        self._kind = kind

    async def read(self, timeout_s: float) -> Message | None:
        self._pool.enter_loop()
        response = await self._connection.read(blocking.now_s() + timeout_s)
        return None if response is None else _parsed(response, self._kind)

    def cancel(self) -> None:
        self._connection.close()


def _transfer_s(request: object) -> float:
    """Returns the extra time for a request, rounded down to tenths of a second."""
    return checked_size(request) // (_SLOWEST_BYTES_PER_S // 10) / 10


def _parsed(response: bytes, kind: type[Parsed]) -> Parsed:
    try:
        return kind.FromString(response)
    except DecodeError:
        raise incomplete_response(f"it is not a {kind.__name__}") from None
