"""Builds a grpc.aio server that accepts calls in batches.

grpc.aio asks gRPC's core for one call at a time, and needs several iterations of the event loop for each. A busy node
has long iterations, and would accept a few dozen calls a second. All others would expire in gRPC's queue, where
admission control cannot see them.

This overrides private methods of AioServer (server.pyx.pxi), so grpc_release.py limits the releases of grpcio.
"""

import asyncio
from collections.abc import Callable
from importlib import import_module
from typing import Any

import grpc

ACCEPTED_AT_ONCE = 128
_cygrpc: Any = import_module("grpc._cython.cygrpc")


def new_server(**arguments: Any) -> grpc.aio.Server:
    """Like `grpc.aio.server`."""
    original, _cygrpc.AioServer = _cygrpc.AioServer, _BatchingServer
    try:
        return grpc.aio.server(**arguments)
    finally:
        _cygrpc.AioServer = original


class _Arrived(asyncio.Future[Any]):
    """A finished future that `asyncio.wait` returns without yielding to the event loop."""

    def add_done_callback(self, callback: Callable[..., object], /, **_options: Any) -> None:
        callback(self)


class _BatchingServer(_cygrpc.AioServer):  # type: ignore[misc]
    """Tasks take calls from gRPC's core, and the server's own loop takes them from a queue."""

    async def _server_main_loop(self, started: asyncio.Future[bool]) -> None:
        # Calls, or the errors by which gRPC announces its shutdown.
        self._arrived: asyncio.Queue[Any] = asyncio.Queue()
        acceptors = [asyncio.create_task(self._accept()) for _ in range(ACCEPTED_AT_ONCE)]
        try:
            await super()._server_main_loop(started)
        finally:
            # After a shutdown they end by themselves. A cancelled one would free memory to which gRPC still writes.
            if not self.is_running():
                await asyncio.wait(acceptors)
                # A call ends with its last reference, and the shutdown waits for that.
                del self._arrived

    async def _accept(self) -> None:
        while self.is_running():
            try:
                self._arrived.put_nowait(await super()._request_call())
            except Exception as error:  # noqa: BLE001 - `_request_call` raises it
                self._arrived.put_nowait(error.with_traceback(None))
                await asyncio.sleep(0)

    async def _request_call(self) -> Any:
        if isinstance(call := await self._arrived.get(), Exception):
            raise call
        return call

    def _make_request_call_future(self, method: bytes | None) -> Any:
        """From 1.84 on, grpcio calls this in place of `_request_call`."""
        if method is not None or self._arrived.empty():
            return super()._make_request_call_future(method)
        call, future = self._arrived.get_nowait(), _Arrived()
        (future.set_exception if isinstance(call, Exception) else future.set_result)(call)
        return future
