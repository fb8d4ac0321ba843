"""The connection pool of Client and SyncClient: one channel of the gRPC library for each node.

Concurrent calls share a channel, and go round-robin over the healthy nodes.
"""

import asyncio
import contextlib
import contextvars
import weakref
from functools import partial
from typing import Any

from google.protobuf.message import Message
from google.rpc import code_pb2

from raftsched.client.errors import ClientClosed, DeadlineExceeded, OtherEventLoop, Overloaded, RaftschedError, from_rpc
from raftsched.client.transport import stand_in
from raftsched.client.transport.blocking import now_s
from raftsched.client.transport.failover import Node, NodePool, blames_connection
from raftsched.client.transport.fork_support import start_grpc
from raftsched.client.transport.grpc_library import grpc
from raftsched.client.transport.host import check_host, note_channel
from raftsched.client.transport.lazy import LoopLocal
from raftsched.client.transport.network import (
    CHANNEL_OPTIONS,
    NO_RESPONSE_HEADERS,
    checked_size,
    enforce_timeout,
    incomplete_response,
    translate_proxy_error,
    was_never_sent,
)
from raftsched.client.transport.pem_files import PemFiles, Plaintext
from raftsched.client.transport.stubs import Metadata, Method, Parsed, Request, Response, Stubs
from raftsched.client.transport.target import Target
from raftsched.common import system

# A connection is replaced when a call on it times out and its calls have had no response for this long.
_REPLACE_AFTER_S = 1.0
# The limit of a connection's concurrent exchanges. Proxies allow about 100 streams, and other calls need some of them.
_MAX_EXCHANGES = 32
# A connection's streams end after this time without an exchange. Until then, they have tasks on the event loop.
_STREAMS_IDLE_S = 5.0
_FLUSH_TRIPS = 8
# Larger requests take turns, or on a slow network they would all time out together. Their attempts get extra time.
_LARGE_BYTES, _LARGE_AT_ONCE = 1 << 20, 2
_SLOWEST_BYTES_PER_S = 200_000

# The channels that have made an exchange, and so may have idle streams.
_exchanging: "weakref.WeakSet[_Channel]" = weakref.WeakSet()


def _end_idle_streams() -> None:
    """With gRPC's fork support, an open stream can crash a forked child. Only its own event loop may end it."""
    for channel in list(_exchanging):
        if channel._expiry is not None and channel._expiry.get_loop() is asyncio._get_running_loop():
            channel._take_idle(None)


system.register_at_fork(before=_end_idle_streams)


def open_channel(address: str, credentials: grpc.ChannelCredentials | Plaintext | None) -> grpc.aio.Channel:
    """Opens a channel to one node, with TLS if there are credentials. Raises ForkedWhileOpen."""
    check_host()
    if stand_in.current is not None:
        return stand_in.current.open_channel()
    start_grpc()
    if credentials is None or isinstance(credentials, Plaintext):
        channel = grpc.aio.insecure_channel(address, options=CHANNEL_OPTIONS)
    else:
        channel = grpc.aio.secure_channel(address, credentials, options=CHANNEL_OPTIONS)
    note_channel(channel)
    return channel


class _Channel:
    """Adapts a gRPC channel to `stubs.Channel`: its calls raise the SDK's errors."""

    def __init__(self, address: str, channel: grpc.aio.Channel) -> None:
        self.address = address
        self._channel: Any = channel
        # The open streams that wait for an exchange, each with its path and metadata, and the number of those in use.
        self._idle: list[tuple[Any, tuple[str, Metadata]]] = []
        self._exchanges = 0
        # The task that ends the idle streams, and when an exchange last ended.
        self._expiry: asyncio.Task[None] | None = None
        self._used_s = 0.0

    def unary(self, path: str, response_type: type[Message]) -> Any:
        method = self._channel.unary_unary(path, **_codecs(response_type))

        async def call(request: Message, **options: Any) -> Any:
            try:
                if (response := await method(request, **options)) is not None:
                    return response
                error: RaftschedError = incomplete_response(f"it is not a {response_type.__name__}")
            except grpc.aio.AioRpcError as failure:
                error = translate_proxy_error(from_rpc(failure))
            # The error is raised outside the `except` block. Otherwise its `__context__` would refer to gRPC's call,
            # which would keep the connection alive.
            raise error

        return call

    def streaming(self, path: str, response_type: type[Message]) -> Any:
        method = self._channel.unary_stream(path, **_codecs(response_type))
        return lambda request, metadata: _Stream(method(request, metadata=metadata))

    async def exchange(
        self, path: str, request: Message, response_type: type[Parsed], timeout_s: float, metadata: Metadata
    ) -> Parsed | None:
        if self._exchanges >= _MAX_EXCHANGES:
            return None
        if self._expiry is None:
            _exchanging.add(self)
            self._expiry = asyncio.create_task(self._expire_streams(), context=contextvars.Context())
            # A program may close its event loop without closing its client, and gets no warning for that.
            self._expiry._log_destroy_pending = False  # type: ignore[attr-defined]
        call = self._take_idle((path, metadata))
        if is_new := call is None:
            call = self._channel.stream_stream(path, **_codecs(response_type))(metadata=metadata)
        awaits_headers = False

        async def write_and_read() -> Any:
            nonlocal awaits_headers
            # If the stream has just ended, the read reports its status.
            with contextlib.suppress(asyncio.InvalidStateError):
                await call.write(request)
            if is_new:
                awaits_headers = True
                await call.initial_metadata()
                awaits_headers = False
            return await call.read()

        self._exchanges += 1
        response = None
        try:
            response = await enforce_timeout(write_and_read(), timeout_s, has_deadline=False)
            if response is not None:
                return response if isinstance(response, response_type) else None
            error: RaftschedError = incomplete_response(f"it is not a {response_type.__name__}")
        except grpc.aio.AioRpcError as failure:
            error = translate_proxy_error(from_rpc(failure))
        except DeadlineExceeded as late:
            # Behind a proxy, the other streams may lead to the same node even if the connection works.
            self._take_idle(None)
            error = DeadlineExceeded(NO_RESPONSE_HEADERS if awaits_headers else late.message, code=late.status_code)
        finally:
            self._exchanges -= 1
            self._used_s = now_s()
            if isinstance(response, response_type):
                self._idle.append((call, (path, metadata)))
            else:
                call.cancel()
        raise error

    async def close(self) -> None:
        try:
            if (expiry := self._expiry) is not None and expiry.get_loop() is asyncio.get_running_loop():
                expiry.cancel()
                await asyncio.wait([expiry])
        finally:
            await self._channel.close(None)

    def _take_idle(self, wanted: tuple[str, Metadata] | None) -> Any:
        """Removes and returns the newest open stream with this path and metadata, or None. Ends all newer ones."""
        while self._idle:
            call, opened_with = self._idle.pop()
            if opened_with == wanted and not call.done():
                return call
            call.cancel()
        return None

    async def _expire_streams(self) -> None:
        """Ends the streams when they are idle, or when `close` or the end of `asyncio.run` cancels this task."""
        try:
            while self._exchanges or now_s() < self._used_s + _STREAMS_IDLE_S:  # noqa: ASYNC110
                await asyncio.sleep(_STREAMS_IDLE_S / 4)
        except asyncio.CancelledError:
            self._take_idle(None)
            # gRPC reports the end of each stream to this event loop, and logs an error if the loop is closed by then.
            # It has no way to await that. Each of these waits is one trip through the queue that carries the reports.
            with contextlib.suppress(grpc.aio.UsageError, TimeoutError):
                async with asyncio.timeout(_REPLACE_AFTER_S):
                    for _ in range(_FLUSH_TRIPS):
                        await self._channel.wait_for_state_change(grpc.ChannelConnectivity.SHUTDOWN)
        else:
            self._take_idle(None)
        self._expiry = None


def _codecs(response_type: type[Message]) -> dict[str, Any]:
    return {
        "request_serializer": lambda request: request.SerializeToString(),
        "response_deserializer": response_type.FromString,
        "_registered_method": True,
    }


class _Stream:
    """Adapts a streaming gRPC call to `stubs.Stream`."""

    def __init__(self, call: Any) -> None:
        self._call = call

    async def read(self, timeout_s: float) -> Message | None:
        try:
            async with asyncio.timeout(timeout_s):
                response = await self._call.read()
        except TimeoutError:
            raise DeadlineExceeded(code=code_pb2.DEADLINE_EXCEEDED) from None
        except asyncio.CancelledError:
            # Closing a channel raises CancelledError in its readers too. Propagate it only if this task was cancelled.
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                raise
            return None
        except grpc.aio.AioRpcError as failure:
            raise translate_proxy_error(from_rpc(failure)) from None
        return response if isinstance(response, Message) else None

    def cancel(self) -> None:
        self._call.cancel()


class _Connection:
    """A gRPC channel, with the timestamps that show whether its connection is still alive."""

    __slots__ = ("adapter", "calls", "channel", "last_response_s", "stubs", "timing_out_since_s")

    def __init__(self, address: str, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self.adapter = _Channel(address, channel)
        self.stubs = Stubs(self.adapter)
        # The number of calls in flight. A replaced connection is closed when this reaches 0.
        self.calls = 0
        # When a call last ended other than by a timeout; initially, when the channel was opened.
        self.last_response_s = now_s()
        # The start of the first call that timed out since then; None if no call has.
        self.timing_out_since_s: float | None = None

    def note_response(self) -> None:
        self.last_response_s = now_s()
        self.timing_out_since_s = None

    def is_silent_since(self, since_s: float) -> bool:
        """Whether the channel is connected but has had no response since `since_s`.

        A channel that is still connecting does not count, because gRPC times that out by itself.
        """
        return self.last_response_s <= since_s and self.channel.get_state() is grpc.ChannelConnectivity.READY


class ChannelPool(NodePool):
    """Channels to the target's nodes, each opened on first use.

    The pool belongs to one event loop at a time (see `enter_loop`), and only that loop changes it.

    Invariant: each connection is either in `_current` or in `_replaced`. Replacing a connection never interrupts its
    calls in flight; only `close` does that.
    """

    def __init__(self, target: Target) -> None:
        super().__init__(target)
        # The credentials of the current connections. If they come from files, they are replaced when the files change.
        self._credentials = self._newest_credentials()
        # The connection that takes new calls, by address.
        self._current: dict[str, _Connection] = {}
        # Connections that take no new calls. Each is closed after its last call.
        self._replaced: set[_Connection] = set()
        self._loop: asyncio.AbstractEventLoop | None = None
        # The in-process test cluster that the open channels lead to; None for real nodes.
        self._stand_in = stand_in.current
        self._closed = False
        self._large_slots = LoopLocal(lambda: asyncio.Semaphore(_LARGE_AT_ONCE))

    async def call(
        self, method: Method[Request, Response], request: Request, *, timeout_s: float, **options: Any
    ) -> Response:
        if (size_bytes := checked_size(request)) <= _LARGE_BYTES:
            return await super().call(method, request, timeout_s=timeout_s, **options)
        now_s, slots = asyncio.get_running_loop().time, self._large_slots.get()
        deadline_s = now_s() + timeout_s
        try:
            async with asyncio.timeout_at(deadline_s):
                await slots.acquire()
        except TimeoutError:
            raise options.get("before") or Overloaded("earlier large requests have taken all the time") from None
        options["work_s"] = options.get("work_s", 0.0) + min(size_bytes / _SLOWEST_BYTES_PER_S, timeout_s / 2)
        try:
            return await super().call(method, request, timeout_s=deadline_s - now_s(), **options)
        finally:
            slots.release()

    def enter_loop(self) -> None:
        """Binds the pool to the running event loop. It is called before each call.

        A channel works only on the loop that opened it. If that loop has ended, as after each `asyncio.run`, the
        channels are dropped and opened again. Raises OtherEventLoop if it is still running, and ForkedWhileOpen or
        ClientClosed.
        """
        if self._closed:
            raise ClientClosed
        check_host()
        if self._stand_in is not stand_in.current:
            self._stand_in = stand_in.current
            self._replace_all()
        loop = asyncio.get_running_loop()
        if loop is self._loop:
            return
        if self._loop is not None and self._loop.is_running() and self._current:
            raise OtherEventLoop
        self._loop = loop
        self._current.clear()
        self._replaced.clear()

    async def close(self) -> None:
        """Closes every channel. Calls in flight fail with ClientClosed."""
        with contextlib.suppress(RaftschedError):
            self.enter_loop()
        self._closed = True
        self._replace_all()
        while self._replaced:
            await self._replaced.pop().adapter.close()

    async def disconnect(self) -> None:
        """Closes each channel after its last call. The next call reconnects."""
        self._replace_all()
        await self._close_unused()

    def _pick(self) -> Node:
        return self._first_healthy(0, advance=1)

    async def _attempt(
        self, node: Node, method: Method[Request, Response], request: Request, timeout_s: float, headers: Metadata = ()
    ) -> Response:
        if self._closed:
            raise ClientClosed
        if (credentials := self._newest_credentials()) is not self._credentials:
            # An existing channel would keep using the old credentials whenever it reconnects.
            self._credentials = credentials
            self._replace_all()
        if (connection := self._current.get(node.address)) is None:
            connection = self._current[node.address] = _Connection(
                node.address, open_channel(node.address, credentials)
            )
        connection.calls += 1
        sent_s = now_s()
        rpc = partial(method(connection.stubs), metadata=(*self.target.metadata(), *headers))
        try:
            response = await enforce_timeout(rpc(request, timeout=timeout_s), timeout_s)
        except RaftschedError as error:
            if connection is self._current.get(node.address):
                self._note_error(connection, error, sent_s)
            raise
        except asyncio.CancelledError:
            task = asyncio.current_task()
            # Closing a channel cancels its calls. CancelledError may propagate only if this task itself was cancelled.
            if self._closed and (task is None or not task.cancelling()):
                raise ClientClosed from None
            raise
        else:
            connection.note_response()
            return response
        finally:
            connection.calls -= 1
            await self._close_unused()

    def _newest_credentials(self) -> grpc.ChannelCredentials | Plaintext:
        credentials = self.target.credentials
        return credentials.current() if isinstance(credentials, PemFiles) else credentials

    def _note_error(self, connection: _Connection, error: RaftschedError, sent_s: float) -> None:
        """Replaces a current connection whose node cannot serve. A channel that has none reconnects by itself."""
        if error.reason == DeadlineExceeded.default_reason:
            self._timed_out(connection, sent_s)
        elif blames_connection(error) and not was_never_sent(error):
            self._replaced.add(self._current.pop(connection.adapter.address))
        else:
            connection.note_response()

    def _timed_out(self, connection: _Connection, sent_s: float) -> None:
        """Replaces a connection that has stopped responding, together with all others that have been silent as long.

        A firewall that dropped one idle connection has probably dropped them all.
        """
        if not connection.is_silent_since(sent_s):
            return
        if connection.timing_out_since_s is None:
            connection.timing_out_since_s = sent_s
        since_s = connection.timing_out_since_s
        if now_s() - since_s >= _REPLACE_AFTER_S:
            for address, other in list(self._current.items()):
                if other.is_silent_since(since_s):
                    self._replaced.add(self._current.pop(address))

    def _replace_all(self) -> None:
        self._replaced.update(self._current.values())
        self._current.clear()

    async def _close_unused(self) -> None:
        for connection in [connection for connection in self._replaced if not connection.calls]:
            self._replaced.discard(connection)
            await connection.adapter.close()
