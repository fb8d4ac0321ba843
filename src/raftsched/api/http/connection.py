"""Extends aiohttp's connection handling with limits on idle, slow and excess connections.

It also sends an error response to a request that is truncated or is not valid HTTP.
"""

import asyncio
import fcntl
import termios
from collections.abc import AsyncIterator

from aiohttp import StreamReader, hdrs, web
from aiohttp.abc import AbstractStreamWriter
from aiohttp.http import HttpProcessingError

from raftsched.api.http.problems import Problem

# This is half of the usual 1,024 file descriptors, because the store, peers and workers need the rest.
MAX_CONNECTIONS = 512
# The timeout for the next request's headers. Load balancers commonly keep idle connections for 60 s. If the node closed
# first, a load balancer could send a request on a connection that is just closing.
IDLE_S = 75.0
# A client that reads nothing of a response for this long is disconnected.
UNREAD_S = 60.0
# A client that has closed its sending side may still be reading, or may be gone. It gets this long to read.
HALF_CLOSED_S = 2.0
_READ_BUFFER_BYTES = 1 << 16
_WRITE_BUFFER_BYTES = 1 << 16


class Connection(web.RequestHandler):
    """One client connection. The server's middleware calls `begin` for each request."""

    def __init__(self, server: web.Server) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            keepalive_timeout=IDLE_S,
            access_log=None,  # type: ignore[arg-type]
            read_bufsize=_READ_BUFFER_BYTES,
            auto_decompress=False,
        )
        self._server = server
        # The body of the request that is being handled.
        self._body: StreamReader | None = None
        self._has_pending_response = False
        self._half_closed = False
        # Set while sending waits for the client.
        self._unread_timer: asyncio.TimerHandle | None = None
        self._writer: AbstractStreamWriter | None = None
        # What `has_progressed` saw last: the bytes written of the response, and the length of the kernel's send queue.
        self._progress: tuple[int, bytes] | None = None

    def begin(self, request: web.BaseRequest) -> None:
        self._body, self._writer, self._progress = request.content, request.writer, None
        self._end_body_if_cut_off()

    def has_progressed(self) -> bool:
        """False if sending waits for the client, which has received nothing since the previous call."""
        if self._unread_timer is None or self._writer is None or self.transport is None:
            return True
        before, self._progress = self._progress, (self._writer.output_size, _send_queue_length(self.transport))
        return self._progress != before

    def abort(self) -> None:
        """Closes at once, which cancels the handler."""
        if self.transport is not None:
            self.transport.abort()
            self.force_close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if self.ssl_context is not None and self.transport is not None:
            # The default with TLS is eight times as much.
            self.transport.set_write_buffer_limits(_WRITE_BUFFER_BYTES)
        connections = [one for one in self._server.connections if isinstance(one, Connection) and one.connected]
        if len(connections) > MAX_CONNECTIONS:
            # Evict the oldest connection without a complete request, so that idle clients cannot lock out health
            # checks.
            next(one for one in connections if one._body is None or not one._body.is_eof()).abort()

    def data_received(self, data: bytes) -> None:
        self._has_pending_response |= bool(data)
        super().data_received(data)

    def eof_received(self) -> bool:  # type: ignore[override]
        """Handles a client that has closed its sending side. Returns True to keep the connection open for the response.

        With TLS, asyncio does not support half-closed connections, so this returns False.
        """
        if not self._has_pending_response or self.ssl_context is not None:
            return False
        self._half_closed = True
        self._end_body_if_cut_off()
        asyncio.get_running_loop().call_later(HALF_CLOSED_S, self.abort)
        return True

    def pause_writing(self) -> None:
        super().pause_writing()
        if self.transport is not None:
            self._unread_timer = asyncio.get_running_loop().call_later(UNREAD_S, self.transport.abort)

    def resume_writing(self) -> None:
        super().resume_writing()
        if self._unread_timer is not None:
            self._unread_timer.cancel()
            self._unread_timer = None

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        is_last = self._half_closed or request.content.exception() is not None
        if is_last:
            resp.force_close()
        if isinstance(resp, web.Response) and isinstance(resp.body, bytes) and len(resp.body) > _WRITE_BUFFER_BYTES:
            resp.headers[hdrs.CONTENT_LENGTH] = str(len(resp.body))
            resp.body = _pieces(resp.body)
        try:
            return await super().finish_response(request, resp, start_time)
        finally:
            self._body, self._has_pending_response = None, False
            if isinstance(resp, web.Response):
                # aiohttp keeps a connection's last response until the next one, and the body may have megabytes.
                resp.body = None
            if is_last:
                self.force_close()

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        if not isinstance(exc, HttpProcessingError):
            return super().handle_error(request, status, exc, message)
        cause = exc.message.partition("\n")[0].rstrip(":")[:100]
        response = Problem("MALFORMED_REQUEST", f"The request is not valid HTTP/1.1: {cause}").response()
        response.force_close()
        return response

    def _end_body_if_cut_off(self) -> None:
        if self._half_closed and self._body is not None and not self._body.is_eof():
            self._body.set_exception(web.RequestPayloadError())


async def _pieces(body: bytes) -> AsyncIterator[bytes]:
    """Splits a body, so that the request lasts until the client has read most of it.

    A TLS transport accepts a single write of any size at once, and would keep it in memory that no budget counts.
    """
    for start in range(0, len(body), _WRITE_BUFFER_BYTES):
        yield body[start : start + _WRITE_BUFFER_BYTES]


def _send_queue_length(transport: asyncio.Transport) -> bytes:
    """Returns the number of bytes that the client has yet to acknowledge, as a C integer.

    Linux accepts more data only once a third of its buffer is free, which can take a slow reader minutes. Where the
    kernel does not tell the number, the result is empty, and only the writes show progress.
    """
    try:
        return fcntl.ioctl(transport.get_extra_info("socket").fileno(), termios.TIOCOUTQ, bytes(4))
    except (OSError, ValueError):
        return b""


def connection_of(request: web.BaseRequest) -> Connection:
    assert isinstance(request.protocol, Connection)
    return request.protocol
