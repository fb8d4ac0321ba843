"""The node's event loop: uvloop, made to take gRPC's finished operations in batches.

grpc.aio queues each finished read or write, and wakes the loop with one byte on a socket. Its callback handles the
whole queue, but reads only one byte. So the loop runs once for every operation. Worse, the socket is full after a few
hundred bytes, and messages then wait inside gRPC for seconds while the loop looks idle.
"""

import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import uvloop

# The callback is private, so grpc_release.py limits the releases of grpcio.
_CALLBACK = "PollerCompletionQueue._handle_events"
_MOST_WAKEUPS = 4_096


class NodeEventLoop(uvloop.Loop):
    def add_reader(self, fd: Any, callback: Callable[..., Any], *args: Any) -> None:  # type: ignore[override]
        name = getattr(getattr(callback, "func", None), "__qualname__", "")
        if name == _CALLBACK:
            super().add_reader(fd, _handle_all, fd, callback)
        else:
            super().add_reader(fd, callback, *args)


def _handle_all(wakeups: socket.socket, handle_events: Callable[[], None]) -> None:
    # gRPC queues an operation before it writes its byte, so none is left without a wake-up. The last byte stays for the
    # callback, because some versions fail without one.
    with suppress(BlockingIOError):
        if (surplus := len(wakeups.recv(_MOST_WAKEUPS, socket.MSG_PEEK)) - 1) > 0:
            wakeups.recv(surplus)
    handle_events()
