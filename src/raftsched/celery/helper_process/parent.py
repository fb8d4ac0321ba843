"""The helper's end of the socket to its Celery worker."""

import asyncio
import os
import socket
from collections import deque
from collections.abc import Callable
from typing import Any, Self

from raftsched.celery.options import Options
from raftsched.celery.protocol import Call, Frames, Setup, frame

_FLUSH_TIMEOUT_S = 1.0


class Parent(asyncio.Protocol):
    """Receives the worker's calls, and sends the helper's. Calls of one turn of the event loop share a write."""

    def __init__(self, worker_pid: int) -> None:
        self._loop = asyncio.get_running_loop()
        self._worker_pid = worker_pid
        self._transport: asyncio.Transport
        self._frames = Frames()
        self._outgoing: list[bytes] = []
        # The calls that have arrived before `dispatch_to`, and the methods that get them from then on.
        self._early: deque[Call] = deque()
        self._methods: dict[str, Callable[..., None]] = {}
        self._configured: asyncio.Future[tuple[Options, Setup] | None] = self._loop.create_future()
        # Done once the worker has called `close`, or has died. The result says whether it has called `close`.
        self.ended: asyncio.Future[bool] = self._loop.create_future()
        self._is_orphan = False
        # Set while the socket's buffer has room. It fills while a task blocks the worker, as in the solo pool.
        self.has_room = asyncio.Event()
        self.has_room.set()
        self._closed: asyncio.Future[None] = self._loop.create_future()

    @classmethod
    async def connect(cls, connection: socket.socket, worker_pid: int) -> Self:
        _, parent = await asyncio.get_running_loop().connect_accepted_socket(lambda: cls(worker_pid), connection)
        return parent

    async def configuration(self) -> tuple[Options, Setup] | None:
        """Returns the arguments of the worker's first call; None if it has died before."""
        return await self._configured

    def dispatch_to(self, *receivers: object) -> None:
        """A call such as `claim` goes to the receiver that has the method `on_claim`."""
        self._methods = {name[3:]: getattr(one, name) for one in receivers for name in dir(one) if name[:3] == "on_"}
        while self._early:
            self._dispatch(*self._early.popleft())

    def is_alive(self) -> bool:
        """Checks whether the worker is still this process's parent. Call it periodically.

        The socket does not tell, because the pool's processes inherit it. Only the second call after a death reports
        it, so that the worker's last calls have been read by then.
        """
        if self._is_orphan:
            self._end(is_orderly=False)
        self._is_orphan = os.getppid() != self._worker_pid
        return not self.ended.done()

    def call(self, *call: object) -> None:
        if not self._outgoing:
            self._loop.call_soon(self._flush)
        self._outgoing.append(frame(call))

    def tick(self, tokens: set[int]) -> None:
        if self.has_room.is_set():
            self.call("tick", tokens)

    async def close(self) -> None:
        self._flush()
        self._transport.close()
        await asyncio.wait([self._closed], timeout=_FLUSH_TIMEOUT_S)

    def _flush(self) -> None:
        outgoing, self._outgoing = self._outgoing, []
        if not self._transport.is_closing():
            self._transport.write(b"".join(outgoing))

    def _dispatch(self, name: str, *args: Any) -> None:
        if name == "configure":
            self._configured.set_result(args)
        elif not self._methods:
            self._early.append((name, *args))
        elif name == "close":
            self._end(is_orderly=True)
        else:
            self._methods[name](*args)

    def _end(self, *, is_orderly: bool) -> None:
        if not self.ended.done():
            self.ended.set_result(is_orderly)

    # asyncio's calls.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        for call in self._frames.read(data):
            self._dispatch(*call)

    def connection_lost(self, _error: Exception | None) -> None:
        if not self._configured.done():
            self._configured.set_result(None)
        self._end(is_orderly=False)
        self._closed.set_result(None)

    def pause_writing(self) -> None:
        self.has_room.clear()

    def resume_writing(self) -> None:
        self.has_room.set()
