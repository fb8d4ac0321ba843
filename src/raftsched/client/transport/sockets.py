"""A connection pool without threads and without the gRPC library, which therefore works in any forked process.

It speaks gRPC's protocol to the nodes' gRPC port (http2.py). docs/design-decisions.md gives the reasons.
"""

import asyncio
import contextlib
import math
import os
import ssl
from collections import deque
from collections.abc import AsyncIterator
from functools import partial
from typing import Any

from google.protobuf.message import DecodeError, Message
from google.rpc import code_pb2

from raftsched.client.errors import ClientClosed, DeadlineExceeded, Unavailable, from_status
from raftsched.client.transport import blocking
from raftsched.client.transport.compatibility import call_any_release
from raftsched.client.transport.failover import Node, NodePool
from raftsched.client.transport.http2 import Connection
from raftsched.client.transport.lazy import LoopLocal
from raftsched.client.transport.stubs import Metadata, Method, Request, Response, Stubs
from raftsched.client.transport.target import Target

# A node pings a connection that has been silent for 10 s, and closes it if no acknowledgement follows. Nothing reads an
# idle connection here, so one of that age is not used again.
_MAX_IDLE_S = 10.0
# The reads of one event loop use at most this many connections at once, and so do its writes. Further calls wait. The
# limits are separate so that a send never queues behind the polls of those who wait for results.
_CONNECTIONS_PER_LOOP = 32
# A large request gets extra time, at this rate.
_SLOWEST_BYTES_PER_S = 200_000
# The first attempt gets at most this fraction of the timeout, but no less than `_SHORTEST_ATTEMPT_S`. A timeout of a
# few seconds then leaves time to pass a node that hangs, and to wait for the election of its successor.
_FIRST_ATTEMPT_FRACTION = 0.2
_SHORTEST_ATTEMPT_S = 0.5


class SocketPool(NodePool):
    """Makes each call on a connection of its own, which later calls reuse. Threads and event loops may share the pool.

    There are thus at most as many connections as concurrent calls: one in a process with a single thread. Calls stay
    with one node until it fails.

    Invariant: an open connection is either in `_idle` or used by exactly one call. The pool has no lock, which a fork
    could leave locked; `deque.pop` is atomic. A child discards the connections that it inherits when it finds them.
    """

    def __init__(self, target: Target) -> None:
        super().__init__(target)
        # Each connection with the time of its last use, oldest first.
        self._idle: deque[tuple[Connection, float]] = deque()
        self._stubs = {address: Stubs(_Channel(self, address)) for address in target.addresses}
        # The semaphores for reads and for writes.
        self._slots = LoopLocal(lambda: [asyncio.Semaphore(_CONNECTIONS_PER_LOOP) for _ in range(2)])
        self._closed = False

    def enter_loop(self) -> None:
        if self._closed:
            raise ClientClosed

    async def call(
        self, method: Method[Request, Response], request: Request, *, timeout_s: float, **options: Any
    ) -> Response:
        if isinstance(request, Message) and (extra_s := request.ByteSize() // (_SLOWEST_BYTES_PER_S // 10) / 10):
            timeout_s += extra_s
            options["work_s"] = options.get("work_s", 0.0) + extra_s
        if blocking.is_active():
            return await super().call(method, request, timeout_s=timeout_s, **options)
        mutates = bool(options.get("mutates") or getattr(request, "request_id", ""))
        async with self._slot(timeout_s, mutates) as left_s:
            return await super().call(method, request, timeout_s=left_s, **options)

    async def close(self) -> None:
        """Closes the idle connections, and each other one when its call ends."""
        self._closed = True
        await self.disconnect()

    async def disconnect(self) -> None:
        self._close_idle(math.inf)

    async def acquire(self, address: str, timeout_s: float) -> tuple[Connection, float]:
        """Returns an idle connection to the node, or opens one, and the call's deadline. Raises Unavailable."""
        deadline_s = blocking.now_s() + timeout_s
        tls = self.target.tls_context()
        while (connection := self._newest_idle(address, tls)) is not None:
            if connection.is_alive():
                return connection, deadline_s
            connection.close()
        return await Connection.open(address, tls, deadline_s)

    def release(self, connection: Connection) -> None:
        """Takes a connection back after its call, however the call ended."""
        if connection.is_idle and not self._closed:
            self._idle.append((connection, blocking.now_s()))
        else:
            connection.close()

    def _newest_idle(self, address: str, tls: ssl.SSLContext | None) -> Connection | None:
        """Removes and returns the newest idle connection with this address and TLS context. Closes all newer ones."""
        self._close_idle(blocking.now_s() - _MAX_IDLE_S)
        with contextlib.suppress(IndexError):
            while True:
                connection, _ = self._idle.pop()
                if connection.address == address and connection.tls is tls:
                    return connection
                connection.close()
        return None

    def _close_idle(self, before_s: float) -> None:
        # Another thread may take the oldest connection between the check and `popleft`. Closing the next one is
        # harmless.
        with contextlib.suppress(IndexError):
            while self._idle[0][1] < before_s:
                self._idle.popleft()[0].close()

    @contextlib.asynccontextmanager
    async def _slot(self, timeout_s: float, mutates: bool) -> AsyncIterator[float]:
        """Waits until the running event loop may use another connection. Yields the rest of the timeout."""
        semaphore = self._slots.get()[mutates]
        began_s, must_wait = blocking.now_s(), semaphore.locked()
        try:
            async with blocking.timeout(timeout_s if must_wait else math.inf):
                await semaphore.acquire()
        except TimeoutError:
            message = f"{_CONNECTIONS_PER_LOOP} earlier calls of this event loop are still waiting for the cluster"
            raise DeadlineExceeded(message) from None
        try:
            yield timeout_s - (blocking.now_s() - began_s) if must_wait else timeout_s
        finally:
            semaphore.release()

    def _first_attempt_s(self, timeout_s: float) -> float:
        return min(super()._first_attempt_s(timeout_s), max(timeout_s * _FIRST_ATTEMPT_FRACTION, _SHORTEST_ATTEMPT_S))

    def _pick(self) -> Node:
        # The process id spreads the children of one parent over the nodes.
        return self._first_healthy(os.getpid(), step=0)

    async def _attempt(
        self, node: Node, method: Method[Request, Response], request: Request, timeout_s: float
    ) -> Response:
        self.enter_loop()
        rpc = partial(method(self._stubs[node.address]), metadata=self.target.metadata())
        return await call_any_release(rpc, request, timeout_s)


class _Channel:
    """The pool's calls to one node."""

    def __init__(self, pool: SocketPool, address: str) -> None:
        self._pool = pool
        self._address = address

    def unary(self, path: str, response_type: type[Message]) -> Any:
        async def call(request: Message, *, timeout: float, metadata: Metadata) -> Message:  # noqa: ASYNC109
            connection, deadline_s = await self._pool.acquire(self._address, timeout)
            try:
                connection.start(path, request.SerializeToString(), metadata, timeout)
                response = await connection.read(deadline_s)
                # The second read receives the trailers, which have the call's status.
                if response is None or await connection.read(deadline_s) is not None:
                    raise Unavailable("the call did not end with exactly one response", code=code_pb2.UNAVAILABLE)
            finally:
                self._pool.release(connection)
            return _parsed(response, response_type)

        return call

    def streaming(self, path: str, response_type: type[Message]) -> Any:
        return partial(_Stream, self._pool, self._address, path, response_type)


class _Stream:
    """A call with a stream of responses, which starts at the first `read`."""

    def __init__(
        self, pool: SocketPool, address: str, path: str, kind: type[Message], request: Message, *, metadata: Metadata
    ) -> None:
        self._pool = pool
        self._address = address
        self._start = (path, request.SerializeToString(), metadata)
        self._kind = kind
        self._connection: Connection | None = None

    async def read(self, timeout_s: float) -> Message | None:
        self._pool.enter_loop()
        deadline_s = blocking.now_s() + timeout_s
        if self._connection is None:
            self._connection, deadline_s = await self._pool.acquire(self._address, timeout_s)
            self._connection.start(*self._start, math.inf)
        response = await self._connection.read(deadline_s)
        return None if response is None else _parsed(response, self._kind)

    def cancel(self) -> None:
        if self._connection is not None:
            self._connection.close()


def _parsed(response: bytes, kind: type[Message]) -> Message:
    try:
        return kind.FromString(response)
    except DecodeError:
        raise from_status(code_pb2.INTERNAL, f"the response is not a {kind.__name__}") from None
