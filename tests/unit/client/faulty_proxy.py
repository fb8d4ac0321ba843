"""A TCP proxy on loopback with the faults of real networks."""

import asyncio
import contextlib
import math
from typing import Self

CHUNK_BYTES = 8 * 1024


class FaultyProxy:
    """Forwards connections to `target` while its `async with` lasts."""

    def __init__(self, target: str, *, cut_after_bytes: float = math.inf, listen: str = "127.0.0.1:0") -> None:
        """Each connection is reset after `cut_after_bytes` towards the target."""
        self.address = listen
        self.connections = 0
        self.open_connections = 0
        # While this is cleared, new connections wait before they reach the target.
        self.may_connect = asyncio.Event()
        self.may_connect.set()
        self._port = int(target.rpartition(":")[2])
        self._cut_after_bytes = cut_after_bytes
        self._forgotten = 0
        self._tasks: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> Self:
        host, _, port = self.address.rpartition(":")
        self._server = await asyncio.start_server(self._accept, host, int(port))
        self.address = f"{host}:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        self.cut()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def forget(self) -> None:
        """Silently drops all further data of the existing connections, as a firewall would. New connections work."""
        self._forgotten = self.connections

    def cut(self) -> None:
        """Resets the existing connections."""
        for task in self._tasks:
            task.cancel()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        def ended(_task: object) -> None:
            self.open_connections -= 1
            writer.transport.abort()

        self.connections += 1
        self.open_connections += 1
        self._tasks.append(asyncio.create_task(self._serve_connection(self.connections, reader, writer)))
        self._tasks[-1].add_done_callback(ended)

    async def _serve_connection(self, number: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await self.may_connect.wait()
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self._port)
        responses = asyncio.create_task(self._forward(number, far_reader, writer, math.inf))
        self._tasks.append(responses)
        try:
            await self._forward(number, reader, far_writer, self._cut_after_bytes)
        finally:
            responses.cancel()
            far_writer.transport.abort()

    async def _forward(
        self, number: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, remaining_bytes: float
    ) -> None:
        with contextlib.suppress(ConnectionError):
            while (data := await reader.read(CHUNK_BYTES)) and (remaining_bytes := remaining_bytes - len(data)) >= 0:
                if number > self._forgotten:
                    writer.write(data)
                    await writer.drain()
        if number > self._forgotten:
            writer.close()
