"""Forwards a worker's calls to a real node, except for the waits that a test chooses to lose.

A run whose wait is lost ends between two writes to its journal. A kill does that too, but rarely hits that moment.
"""

import contextlib
from collections.abc import AsyncIterator, Callable
from functools import partial

import grpc.aio

from raftsched.v1.child_pb2 import CheckWaitRequest

IsLost = Callable[[CheckWaitRequest], bool]
_UNLIMITED = [("grpc.max_receive_message_length", -1)]


class _Forwarder(grpc.GenericRpcHandler):
    def __init__(self, channel: grpc.aio.Channel, is_lost: IsLost) -> None:
        self._channel, self._is_lost = channel, is_lost

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        # On the wire, every kind of call is a pair of streams.
        return grpc.stream_stream_rpc_method_handler(partial(self._forward, details.method))

    async def _forward(self, method: str, requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext) -> None:
        if method.endswith("/CheckWait"):
            requests = [await anext(requests)]
            if self._is_lost(CheckWaitRequest.FromString(requests[0])):
                await context.abort(grpc.StatusCode.DATA_LOSS, "the wait is lost")
        call = self._channel.stream_stream(method)(requests, metadata=context.invocation_metadata())
        try:
            await context.send_initial_metadata(tuple(await call.initial_metadata()))
            async for response in call:
                await context.write(response)
        except grpc.aio.AioRpcError as error:
            await context.abort(error.code(), error.details(), tuple(error.trailing_metadata()))
        finally:
            call.cancel()


@contextlib.asynccontextmanager
async def lossy_node(node: str, is_lost: IsLost) -> AsyncIterator[str]:
    """Yields the address that stands for the node."""
    async with grpc.aio.insecure_channel(node, options=_UNLIMITED) as channel:
        server = grpc.aio.server(handlers=[_Forwarder(channel, is_lost)], options=_UNLIMITED)
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        try:
            yield f"127.0.0.1:{port}"
        finally:
            await server.stop(None)
