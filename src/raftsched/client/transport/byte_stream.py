"""A TCP connection, optionally with TLS, that belongs to no thread and to no event loop.

The socket is non-blocking, and every wait goes through `blocking`. Failures are OSErrors; a deadline that has passed
is a TimeoutError.
"""

import contextlib
import errno
import os
import socket
import ssl
from collections.abc import Callable
from typing import Any

from raftsched.client.transport import blocking
from raftsched.common import system

_READ_BYTES = 65_536


class ByteStream:
    """One unencrypted connection. One coroutine at a time may use it.

    Invariant: only the process that opened the socket reads or writes it. A forked child shares the socket with its
    parent, and would take bytes that the parent waits for.
    """

    def __init__(self, family: socket.AddressFamily) -> None:
        self._pid = os.getpid()
        self._socket = socket.socket(family, socket.SOCK_STREAM)
        self._socket.setblocking(False)
        system.tune_socket(self._socket, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    async def connect(self, address: Any, deadline_s: float) -> None:
        code = self._socket.connect_ex(address)
        while code in system.STILL_CONNECTING:
            await self._wait(deadline_s, to_write=True)
            # A further `connect_ex` reports the state of the attempt. After a failure, Windows would begin a new one.
            code = self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) or self._socket.connect_ex(address)
        if code not in (0, errno.EISCONN):
            raise system.socket_error(code)

    async def handshake(self, deadline_s: float) -> None:
        """Must follow `connect`. An unencrypted connection has nothing to negotiate."""

    async def write(self, data: bytes, deadline_s: float) -> None:
        left = memoryview(data)
        while left:
            self._check_process()
            try:
                left = left[self._socket.send(left, system.SEND_FLAGS) :]
            except BlockingIOError:
                await self._wait(deadline_s, to_write=True)

    async def read(self, deadline_s: float) -> bytes:
        """Returns at least one byte. Bytes that have already arrived are returned even after the deadline."""
        while True:
            if (left_s := deadline_s - blocking.now_s()) > 0:
                await blocking.until_ready(self._socket.fileno(), left_s)
            if data := self.read_arrived():
                return data
            if left_s <= 0:
                raise TimeoutError("timed out")

    def read_arrived(self) -> bytes:
        """Returns bytes that have arrived, or none, without waiting. Raises if the peer has closed the connection."""
        self._check_process()
        try:
            data = self._socket.recv(_READ_BYTES)
        except BlockingIOError:
            return b""
        if not data:
            raise ConnectionError("the connection was closed")
        return data

    def close(self, getpid: Callable[[], int] = os.getpid) -> None:
        """Closes the socket. `getpid` is bound early, because a finalizer may outlive the module's globals."""
        if getpid() == self._pid:
            self._socket.close()
        else:
            # A child that daemonizes closes all descriptors, so this number may belong to another file by now.
            self._socket.detach()

    def __del__(self) -> None:
        if hasattr(self, "_socket"):
            self.close()

    def _check_process(self) -> None:
        if os.getpid() != self._pid:
            raise ConnectionError("the connection belongs to the parent process")

    async def _wait(self, deadline_s: float, *, to_write: bool = False) -> None:
        if (left_s := deadline_s - blocking.now_s()) <= 0:
            raise TimeoutError("timed out")
        await blocking.until_ready(self._socket.fileno(), left_s, to_write=to_write)


class TlsByteStream(ByteStream):
    """One encrypted connection. TLS runs on memory buffers, so it works the same with gevent's sockets."""

    def __init__(self, family: socket.AddressFamily, context: ssl.SSLContext, host: str) -> None:
        super().__init__(family)
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host.removesuffix("."))

    async def handshake(self, deadline_s: float) -> None:
        while True:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                await super().write(self._outgoing.read(), deadline_s)
                while not (data := super().read_arrived()):
                    await self._wait(deadline_s)
                self._incoming.write(data)
            else:
                await super().write(self._outgoing.read(), deadline_s)
                return

    async def write(self, data: bytes, deadline_s: float) -> None:
        if data:
            self._tls.write(data)
            await super().write(self._outgoing.read(), deadline_s)

    def read_arrived(self) -> bytes:
        """Decrypts all complete records, because bytes left in a buffer would not make the socket readable."""
        self._incoming.write(super().read_arrived())
        data = bytearray()
        with contextlib.suppress(ssl.SSLWantReadError):
            while piece := self._tls.read(_READ_BYTES):
                data += piece
            if not data:
                raise ConnectionError("the connection was closed")
        return bytes(data)
