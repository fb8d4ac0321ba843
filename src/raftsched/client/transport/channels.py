"""The connection pool of Client and SyncClient: one channel of the gRPC library for each node.

Concurrent calls share a channel, and go round-robin over the healthy nodes.
"""

import asyncio
import contextlib
from functools import partial
from typing import Any

import grpc
import grpc.aio
from google.protobuf.message import Message
from google.rpc import code_pb2

from raftsched.client.errors import ClientClosed, DeadlineExceeded, OtherEventLoop, RaftschedError, from_rpc
from raftsched.client.transport import stand_in
from raftsched.client.transport.blocking import now_s
from raftsched.client.transport.compatibility import call_any_release
from raftsched.client.transport.failover import Node, NodePool
from raftsched.client.transport.host import check_host, note_channel
from raftsched.client.transport.network import CHANNEL_OPTIONS, enforce_timeout, translate_proxy_error
from raftsched.client.transport.pem_files import PemFiles, Plaintext
from raftsched.client.transport.stubs import Method, Request, Response, Stubs
from raftsched.client.transport.target import Target

# A connection is replaced when a call on it times out and its calls have had no response for this long.
_REPLACE_AFTER_S = 1.0


def open_channel(address: str, credentials: grpc.ChannelCredentials | Plaintext | None) -> grpc.aio.Channel:
    """Opens a channel to one node, with TLS if there are credentials. Raises ForkedWhileOpen."""
    check_host()
    if stand_in.current is not None:
        return stand_in.current.open_channel()
    if credentials is None or isinstance(credentials, Plaintext):
        channel = grpc.aio.insecure_channel(address, options=CHANNEL_OPTIONS)
    else:
        channel = grpc.aio.secure_channel(address, credentials, options=CHANNEL_OPTIONS)
    note_channel(channel)
    return channel


class _Channel:
    """Adapts a gRPC channel to `stubs.Channel`: its calls raise the SDK's errors."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._channel: Any = channel

    def unary(self, path: str, response_type: type[Message]) -> Any:
        method = self._channel.unary_unary(path, **_codecs(response_type))

        async def call(request: Message, **options: Any) -> Any:
            try:
                return await method(request, **options)
            except grpc.aio.AioRpcError as failure:
                error = translate_proxy_error(from_rpc(failure))
            # The error is raised outside the `except` block. Otherwise its `__context__` would refer to gRPC's call,
            # which would keep the connection alive.
            raise error

        return call

    def streaming(self, path: str, response_type: type[Message]) -> Any:
        method = self._channel.unary_stream(path, **_codecs(response_type))
        return lambda request, metadata: _Stream(method(request, metadata=metadata))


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

    __slots__ = ("calls", "channel", "last_response_s", "stubs", "timing_out_since_s")

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self.stubs = Stubs(_Channel(channel))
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
            await self._replaced.pop().channel.close(None)

    async def disconnect(self) -> None:
        """Closes each channel after its last call. The next call reconnects."""
        self._replace_all()
        await self._close_unused()

    def _pick(self) -> Node:
        return self._first_healthy(0, step=1)

    async def _attempt(
        self, node: Node, method: Method[Request, Response], request: Request, timeout_s: float
    ) -> Response:
        if self._closed:
            raise ClientClosed
        if (credentials := self._newest_credentials()) is not self._credentials:
            # An existing channel would keep using the old credentials whenever it reconnects.
            self._credentials = credentials
            self._replace_all()
        if (connection := self._current.get(node.address)) is None:
            connection = self._current[node.address] = _Connection(open_channel(node.address, credentials))
        connection.calls += 1
        sent_s = now_s()
        rpc = partial(method(connection.stubs), metadata=self.target.metadata())
        try:
            response = await enforce_timeout(call_any_release(rpc, request, timeout_s), timeout_s)
        except RaftschedError as error:
            if error.status_code != code_pb2.DEADLINE_EXCEEDED:
                connection.note_response()
            elif connection is self._current.get(node.address):
                self._timed_out(connection, sent_s)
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
            await connection.channel.close(None)
