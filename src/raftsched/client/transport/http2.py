"""gRPC's protocol on one HTTP/2 connection, for one call at a time, without the gRPC library.

framing.py does HTTP/2. This module adds what gRPC's doc/PROTOCOL-HTTP2.md specifies on top: the request's
headers, the length prefix of each message, and the status in the trailers.
"""

import base64
import math
import ssl
import struct
from functools import partial
from urllib.parse import unquote

from google.rpc import code_pb2

from raftsched.client.errors import DeadlineExceeded, RaftschedError, Unavailable, from_status
from raftsched.client.transport import blocking
from raftsched.client.transport.byte_stream import ByteStream, TlsByteStream
from raftsched.client.transport.framing import Framing
from raftsched.client.transport.network import (
    MAX_MESSAGE_BYTES,
    NO_RESPONSE_HEADERS,
    incomplete_response,
    translate_proxy_error,
)
from raftsched.client.transport.resolver import Endpoint, Resolver
from raftsched.client.transport.stubs import Metadata

# The prefix of each message: whether it is compressed, and its length.
_PREFIX = struct.Struct(">?I")
# grpc-timeout has at most eight digits.
_MAX_TIMEOUT_MS = 99_999_999
# Up to this much of the time for a connection's handshakes does not count towards the timeout of its first call.
_FREE_HANDSHAKE_S = 1.0
# The status of a response that a proxy produced, from gRPC's doc/http-grpc-status-mapping.md.
_CODE_OF_HTTP_STATUS = {
    b"400": code_pb2.INTERNAL,
    b"401": code_pb2.UNAUTHENTICATED,
    b"403": code_pb2.PERMISSION_DENIED,
    b"404": code_pb2.UNIMPLEMENTED,
    **dict.fromkeys((b"200", b"429", b"502", b"503", b"504"), code_pb2.UNAVAILABLE),
}


class Connection:
    """A connection to one node. After `start`, `read` returns the call's responses until it returns None.

    `read` raises the call's RaftschedError. The connection can take another call only while `is_idle`; after any other
    outcome, such as a timeout or a cancellation, its owner must close it.
    """

    def __init__(self, address: str, endpoint: Endpoint, tls: ssl.SSLContext | None, stream: ByteStream) -> None:
        self.address = address
        self.endpoint = endpoint
        self.tls = tls
        self._stream = stream
        self._framing = Framing()
        # The path and metadata of the current call if it is a stream that stays open.
        self._open_call: tuple[str, Metadata] | None = None
        # Set from `start` until the call ends, or until a stream that stays open has responded.
        self._is_busy = False
        self._common_headers = (
            (":method", "POST"),
            (":scheme", "http" if tls is None else "https"),
            (":authority", address.removeprefix("dns:").lstrip("/")),
        )

    @property
    def is_idle(self) -> bool:
        return not self._is_busy and self._framing.can_start

    @classmethod
    async def open(
        cls,
        resolver: Resolver,
        tls: ssl.SSLContext | None,
        timeout_s: float,
        silence_s: float = math.inf,
        *,
        ends_at_silence: bool = False,
    ) -> "tuple[Connection, float]":
        """Connects to the first IP address of the host that responds. Raises Unavailable.

        An address is left if it takes longer than `silence_s` for one step of the handshakes. With `ends_at_silence`,
        no further address is tried after that.

        Also returns the rest of the timeout. The name lookup and completed handshakes do not count, or else a slow
        resolver or a distant cluster would leave no time for any call.
        """
        address, endpoints = resolver.address, await resolver.endpoints()
        deadline_s = blocking.now_s() + timeout_s
        problems: list[OSError] = []
        for tried, (family, to) in enumerate(endpoints):
            # An address that stays silent must leave time for the others.
            began_s, free_s, shares = blocking.now_s(), 0.0, 1 if ends_at_silence else len(endpoints) - tried
            until_s = began_s + min((deadline_s - began_s) / shares, silence_s)
            try:
                stream = ByteStream(family) if tls is None else TlsByteStream(family, tls, resolver.host)
                try:
                    connection = cls(address, (family, to), tls, stream)
                    for phase in (partial(stream.connect, to), stream.handshake, connection._handshake):
                        await phase(until_s + free_s)
                        free_s = min(blocking.now_s() - began_s, _FREE_HANDSHAKE_S)
                except BaseException:
                    stream.close()
                    raise
                return connection, deadline_s + free_s - blocking.now_s()
            except OSError as error:
                blocking.reraise_if_from_application(error)
                resolver.failed((family, to))
                problems.append(error)
                if ends_at_silence and isinstance(error, TimeoutError):
                    break
        timed_out = any(isinstance(problem, TimeoutError) for problem in problems)
        raise Unavailable(
            f"failed to connect to {address}: {'; '.join(dict.fromkeys(map(str, problems)))}",
            code=code_pb2.DEADLINE_EXCEEDED if timed_out else code_pb2.UNAVAILABLE,
        )

    def is_alive(self) -> bool:
        """Handles the frames that arrived while the connection was idle, and returns whether it can take a call."""
        try:
            while data := self._stream.read_arrived():
                self._framing.receive(data)
        except OSError as error:
            blocking.reraise_if_from_application(error)
            return False
        return self.is_idle

    def start(
        self, path: str, request: bytes, metadata: Metadata, timeout_s: float, *, stays_open: bool = False
    ) -> None:
        """Begins a call, which the first `read` sends. `timeout_s` is for the node, and is infinite for a stream.

        With `stays_open`, one response is expected, and the next request with this path and metadata reuses the stream.
        """
        if not self.is_idle:
            raise Unavailable(f"failed to connect to {self.address}: the peer is closing", code=code_pb2.UNAVAILABLE)
        self._is_busy = True
        body = _PREFIX.pack(False, len(request)) + request
        if self._open_call == (path, metadata) and not self._framing.has_ended:
            self._framing.write(body)
            return
        self._open_call = (path, metadata) if stays_open else None
        headers = [*self._common_headers, (":path", path)]
        if timeout_s != math.inf:
            headers.append(("grpc-timeout", f"{min(max(round(timeout_s * 1000), 1), _MAX_TIMEOUT_MS)}m"))
        headers += [("te", "trailers"), ("content-type", "application/grpc"), *metadata]
        self._framing.start(headers, body, stays_open=stays_open)

    async def read(self, deadline_s: float) -> bytes | None:
        """Returns the next response message, or None when the call has ended without an error."""
        try:
            while (message := self._take_message()) is None and not self._framing.has_ended:
                await self._exchange(deadline_s)
        except OSError as error:
            blocking.reraise_if_from_application(error)
            raise self._broken(error) from None
        self._is_busy = message is not None and self._open_call is None
        if message is None and (failure := self._status()) is not None:
            raise failure
        return message

    def close(self) -> None:
        self._stream.close()

    async def _handshake(self, deadline_s: float) -> None:
        """Waits for the peer's settings, which show that it speaks HTTP/2 and has accepted the client's certificate.

        If the request were sent before, such a failure could not be distinguished from a node that applied it and died.
        """
        # The settings may have arrived together with the end of the TLS handshake.
        self._framing.receive(self._stream.read_arrived())
        await self._stream.write(self._framing.take_output(), deadline_s)
        while not self._framing.has_peer_settings:
            await self._exchange(deadline_s)

    async def _exchange(self, deadline_s: float) -> None:
        """Sends the pending frames, and handles the next bytes from the peer."""
        await self._stream.write(self._framing.take_output(), deadline_s)
        self._framing.receive(await self._stream.read(deadline_s))

    def _is_page(self) -> bool:
        """Whether the response is a proxy's own page."""
        headers = self._framing.headers
        return headers.get(b":status", b"200") != b"200" or headers.get(b"content-type", b"").startswith(b"text/")

    def _take_message(self) -> bytes | None:
        body = self._framing.body
        if body and self._is_page():
            body.clear()
        if len(body) < _PREFIX.size:
            return None
        is_compressed, size = _PREFIX.unpack_from(body)
        if is_compressed or size > MAX_MESSAGE_BYTES:
            raise ConnectionError("the response is not an uncompressed gRPC message of an allowed size")
        if len(body) < (end := _PREFIX.size + size):
            return None
        message = bytes(body[_PREFIX.size : end])
        del body[:end]
        return message

    def _status(self) -> RaftschedError | None:
        """Returns the error of the call that has ended, or None if it succeeded."""
        headers = self._framing.headers
        code = headers.get(b"grpc-status", b"")
        if code == b"0":
            return incomplete_response("it ends within a message") if self._framing.body else None
        if not code.isdigit():
            if not self._is_page():
                return incomplete_response("it has no gRPC status")
            http_status = headers.get(b":status", b"")
            message = f"a proxy or web server sent a page with the HTTP status: {http_status.decode(errors='replace')}"
            return translate_proxy_error(from_status(_CODE_OF_HTTP_STATUS.get(http_status, code_pb2.UNKNOWN), message))
        # Binary headers are base64, with or without padding.
        details = base64.b64decode(headers.get(b"grpc-status-details-bin", b"") + b"==")
        return translate_proxy_error(from_status(int(code), unquote(headers.get(b"grpc-message", b"")), details))

    def _broken(self, error: OSError) -> RaftschedError:
        if isinstance(error, TimeoutError):
            message = NO_RESPONSE_HEADERS if self._open_call and not self._framing.headers else "Deadline Exceeded"
            return DeadlineExceeded(message, code=code_pb2.DEADLINE_EXCEEDED)
        return Unavailable(f"the connection to {self.address} broke: {error}", code=code_pb2.UNAVAILABLE)
