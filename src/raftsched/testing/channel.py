"""An in-process gRPC channel, which carries serialized messages from any event loop to the local node's services."""

import asyncio
import contextlib
import contextvars
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NoReturn, Self

import grpc

from raftsched.api.calls.grpc_types import END_OF_STREAM
from raftsched.client.transport import blocking
from raftsched.testing.node import LocalNode

Metadata = Sequence[tuple[str, Any]]
Serialize = Callable[[Any], bytes]
Deserialize = Callable[[bytes], Any]


def _failure(code: grpc.StatusCode, details: str, trailing: Metadata = ()) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(*trailing), details, "")


def _closed() -> grpc.aio.AioRpcError:
    return _failure(grpc.StatusCode.UNAVAILABLE, "the LocalCluster is closed")


class _ServerCall:
    """The server side of one call, which is also the ServicerContext that the service receives.

    `respond` is called with each serialized response, and finally with END_OF_STREAM or an error.
    """

    def __init__(self, metadata: Metadata, timeout_s: float | None, respond: Callable[[object], None]) -> None:
        self.requests: asyncio.Queue[Any] = asyncio.Queue()
        self._metadata = metadata
        self._deadline_s = None if timeout_s is None else blocking.now_s() + timeout_s
        self._respond = respond
        self._end: object = _closed()

    async def serve(self, node: LocalNode, method: str) -> None:
        try:
            with contextlib.suppress(grpc.aio.AbortError):
                self._handler: Any = await node.handlers.find(method, self._metadata)
                await self._run_handler()
                self._end = END_OF_STREAM
        finally:
            self._respond(self._end)

    async def _run_handler(self) -> None:
        handler = self._handler
        request = None if handler.request_streaming else await self.read()
        response = await (handler.unary_unary or handler.unary_stream or handler.stream_stream)(request, self)
        if not handler.response_streaming:
            await self.write(response)

    async def read(self) -> Any:
        data = await self.requests.get()
        return data if data is END_OF_STREAM else self._handler.request_deserializer(data)

    async def write(self, message: object) -> None:
        self._respond(self._handler.response_serializer(message))

    async def abort(self, code: grpc.StatusCode, details: str, trailing_metadata: Metadata = ()) -> NoReturn:
        self._end = _failure(code, details, trailing_metadata)
        raise grpc.aio.AbortError

    async def send_initial_metadata(self, _metadata: Metadata) -> None:
        """Does nothing, because no client reads initial metadata."""

    def time_remaining(self) -> float | None:
        return None if self._deadline_s is None else max(0.0, self._deadline_s - blocking.now_s())

    def invocation_metadata(self) -> Metadata:
        return self._metadata

    def peer(self) -> str:
        return "in-process"

    def auth_context(self) -> dict[str, Iterable[bytes]]:
        return {}


class _Call:
    """The client side of one unary or streaming call."""

    def __init__(
        self, node: LocalNode, method: str, deserialize: Deserialize, metadata: Metadata, timeout_s: float | None
    ) -> None:
        self._node = node
        self._deserialize = deserialize
        self._loop = asyncio.get_running_loop()
        self._responses: asyncio.Queue[object] = asyncio.Queue()
        self._serving = _ServerCall(metadata, timeout_s, self._respond)
        self._task: asyncio.Task[None]
        self._on_node(self._begin, method)

    def send(self, data: object) -> None:
        self._on_node(self._serving.requests.put_nowait, data)

    async def write(self, data: bytes) -> None:
        self.send(data)

    async def done_writing(self) -> None:
        self.send(END_OF_STREAM)

    async def wait_for_connection(self) -> None:
        """Returns at once, because there is no connection to wait for."""

    async def read(self) -> Any:
        response = await self._responses.get()
        if isinstance(response, BaseException):
            raise response
        return self._deserialize(response) if isinstance(response, bytes) else response

    def cancel(self) -> None:
        self._responses.put_nowait(asyncio.CancelledError())
        self._on_node(lambda: self._task.cancel())

    def _begin(self, method: str) -> None:
        self._task = asyncio.create_task(self._serving.serve(self._node, method))

    def _on_node(self, call: Callable[..., object], *arguments: object) -> None:
        try:
            # The call runs with empty context variables, because a real node cannot see its caller's either.
            self._node.loop.call_soon_threadsafe(call, *arguments, context=contextvars.Context())
        except RuntimeError:
            self._responses.put_nowait(_closed())

    def _respond(self, response: object) -> None:
        # If the client's event loop has closed, nobody is waiting for the response.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._responses.put_nowait, response)


class LocalChannel:
    """The part of grpc.aio.Channel that clients and workers use."""

    def __init__(self, node: LocalNode) -> None:
        self._node = node

    def unary_stream(
        self, method: str, request_serializer: Serialize, response_deserializer: Deserialize, **_options: object
    ) -> Callable[..., _Call]:
        def begin(request: object, *, timeout: float | None = None, metadata: Metadata = ()) -> _Call:
            data = request_serializer(request)
            call = _Call(self._node, method, response_deserializer, metadata, timeout)
            call.send(data)
            return call

        return begin

    def unary_unary(self, method: str, **codecs: Any) -> Callable[..., Any]:
        begin = self.unary_stream(method, **codecs)

        async def ask(request: object, *, timeout: float | None = None, metadata: Metadata = ()) -> Any:  # noqa: ASYNC109
            call = begin(request, timeout=timeout, metadata=metadata)
            try:
                async with asyncio.timeout(timeout):
                    return await call.read()
            except TimeoutError:
                raise _failure(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded") from None
            finally:
                call.cancel()

        return ask

    def stream_stream(
        self, method: str, *, response_deserializer: Deserialize, **_options: object
    ) -> Callable[..., _Call]:
        """Returns a callable that opens a stream.

        It needs no request serializer, because workers write serialized messages.
        """
        return lambda _requests, metadata=(): _Call(self._node, method, response_deserializer, metadata, None)

    def get_state(self) -> grpc.ChannelConnectivity:
        return grpc.ChannelConnectivity.READY

    async def close(self, _grace_s: float | None = None) -> None:
        """Does nothing, because the channel has no resources."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.close()
