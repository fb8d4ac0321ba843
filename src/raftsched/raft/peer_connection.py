"""One TCP or TLS connection between two nodes, which carries PeerMessages with a four-byte length prefix.

During the handshake the connection is blocking, and belongs to a handshake thread (peer_handshake.py). After
`set_nonblocking` it belongs to the core thread, which must never block: unsent data and incomplete messages are
buffered.
"""

import socket
import ssl
import struct
import time
from collections.abc import Callable
from enum import Enum, auto
from functools import cached_property
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any

from google.protobuf.message import DecodeError

from raftsched.common import system
from raftsched.internal.v1 import peer_pb2
from raftsched.raft.peer_auth import NO_AUTH, PeerAuth

MAX_MESSAGE_BYTES = 64 << 20
# The size limit of a handshake message. It is small, because anybody can send one.
MAX_HANDSHAKE_BYTES = 1 << 16
# The time limit for the handshake.
HANDSHAKE_TIMEOUT_S = 5.0
# A connection is dropped when its data stays unacknowledged for this long. A new connection works as soon as the
# network does, whereas TCP would back off its retransmissions further and further.
LOST_AFTER_S = 5
# Where the system tells, it is dropped as soon as this many retransmissions in a row are due: after 1.4 s on a LAN.
LOST_AFTER_RETRANSMISSIONS = 3
# This limit replaces both while TCP is about to repair a wrong MTU, where a new connection would only start over. Linux
# first lowers the packet size after 3 s on a LAN, and again at each further retransmission.
LOST_BEHIND_WRONG_MTU_AFTER_S = 30
# A node's peer port is its client port plus this number, or minus it if the sum would exceed 65535.
PEER_PORT_DISTANCE = 10_000
# Stands in for a missing or invalid port. Connecting to it fails.
NO_PORT = 0

_READ_BYTES = 1 << 18
# A read from a TLS socket returns at most one record, of up to this size.
_TLS_RECORD_BYTES = 1 << 14
_SIZE = struct.Struct(">I")


class Stall(Enum):
    """Whether a connection with unacknowledged data may still recover, or should be replaced."""

    WAITING = auto()
    LOST = auto()


def peer_address(address: str) -> tuple[str, int]:
    """Returns the host and peer port of the node whose client address is "host:port"."""
    host, port = split_address(address)
    if port == NO_PORT:
        return host, port
    return host, port + (PEER_PORT_DISTANCE if port + PEER_PORT_DISTANCE <= 65_535 else -PEER_PORT_DISTANCE)


def split_address(address: str) -> tuple[str, int]:
    """Splits "host:port" into the host, without brackets, and the port.

    An invalid port gives NO_PORT instead of an error, because the text may come from an untrusted peer.
    """
    host, _, port = address.rpartition(":")
    is_port = port.isascii() and port.isdigit() and len(port) <= 5 and int(port) <= 65_535
    return host.removeprefix("[").removesuffix("]"), int(port) if is_port else NO_PORT


class PeerConnection:
    """A connected socket with its buffers. Its I/O methods raise OSError on a lost connection or a protocol violation.

    Invariant: one thread owns the connection at a time, so it needs no lock. `_received` always begins at a message
    boundary.
    """

    def __init__(self, connected: socket.socket, auth: PeerAuth = NO_AUTH) -> None:
        self._socket = connected
        self.auth = auth
        # The monotonic deadline of the handshake.
        self._deadline_s = time.monotonic() + HANDSHAKE_TIMEOUT_S
        # Framed messages that the socket has not accepted yet, and received bytes that have not been parsed yet.
        self._unsent = bytearray()
        self._received = bytearray()
        system.tune_socket(connected, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        system.detect_lost_peer(connected, LOST_AFTER_S)
        self._lost_after_s = LOST_AFTER_S
        # The monotonic time at which the current series of retransmission timeouts was first seen, or None.
        self._stalled_since_s: float | None = None

    def fileno(self) -> int:
        return self._socket.fileno()

    def require_node(self) -> None:
        """Raises ConnectionError if the other end's certificate was issued to an API client and not to a node.

        One CA signs both kinds. A node's certificate is recognized by having host names and being usable by a server.
        """
        if self.auth.ca_digest and isinstance(self._socket, ssl.SSLSocket):
            has_names = "subjectAltName" in (self._socket.getpeercert() or {})
            if not has_names or not _may_serve(self._socket.getpeercert(binary_form=True) or b""):
                raise ConnectionError("the certificate of the other end is a client's")

    def certifies(self, host: str) -> bool:
        """Whether the other end's certificate names `host`.

        Always true unless certificates authenticate the connection.
        """
        if not self.auth.ca_digest or not isinstance(self._socket, ssl.SSLSocket):
            return True
        certificate = self._socket.getpeercert() or {}
        return names_host(certificate.get("subjectAltName", ()), host)

    def close(self) -> None:
        self._socket.close()

    # --- blocking I/O, during the handshake ---------------------------------------------------------------------------

    def send_blocking(self, message: peer_pb2.PeerMessage) -> None:
        self._socket.settimeout(self._time_left_s())
        self._socket.sendall(_framed(message))

    def receive_blocking(self) -> peer_pb2.PeerMessage:
        """Waits for the next message and returns it. Reads no bytes beyond that message."""
        (size,) = _SIZE.unpack(self.read(_SIZE.size))
        if size > MAX_HANDSHAKE_BYTES:
            raise ConnectionError("the other end is not a node of this version")
        return _parsed(self.read(size))

    def read(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            self._socket.settimeout(self._time_left_s())
            more = self._socket.recv(size - len(data))
            if not more:
                raise ConnectionResetError("connection closed by peer")
            data += more
        return data

    def _time_left_s(self) -> float:
        left_s = self._deadline_s - time.monotonic()
        if left_s <= 0:
            raise TimeoutError(f"the handshake timed out after {HANDSHAKE_TIMEOUT_S:.0f} s")
        return left_s

    def set_nonblocking(self) -> None:
        """Ends the handshake phase, so that the core thread can use the connection."""
        self._socket.setblocking(False)

    # --- non-blocking I/O, on the core thread -------------------------------------------------------------------------

    @property
    def unsent_bytes(self) -> int:
        return len(self._unsent)

    def check_stall(self, tcp_will_repair: Callable[[float], bool]) -> Stall | None:
        """Returns None unless TCP waits for a retransmission. It must be called several times a second.

        `tcp_will_repair` is that of the link's `MtuProbe`.
        """
        timeouts = system.retransmissions(self._socket)
        if not timeouts:
            self._stalled_since_s = None
        elif self._stalled_since_s is None:
            self._stalled_since_s = time.monotonic()
        awaits_repair = self._stalled_since_s is not None and tcp_will_repair(self._stalled_since_s)
        lost_after_s = LOST_BEHIND_WRONG_MTU_AFTER_S if awaits_repair else LOST_AFTER_S
        if lost_after_s != self._lost_after_s:
            self._lost_after_s = lost_after_s
            system.detect_lost_peer(self._socket, lost_after_s)
        if timeouts is None:
            return None
        return Stall.LOST if timeouts >= LOST_AFTER_RETRANSMISSIONS and not awaits_repair else Stall.WAITING

    def put(self, message: peer_pb2.PeerMessage) -> None:
        """Buffers a message for the next `send`."""
        self._unsent += _framed(message)

    def send(self) -> None:
        """Writes as much of the buffered data as the socket accepts without blocking."""
        try:
            while self._unsent:
                sent = self._socket.send(self._unsent)
                del self._unsent[:sent]
        except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
            # The rest is sent when the socket becomes writable.
            pass

    @cached_property
    def _buffer(self) -> memoryview:
        """A reusable read buffer. `recv` would map and unmap this much memory for each message."""
        return memoryview(bytearray(_READ_BYTES))

    def take(self) -> list[peer_pb2.PeerMessage]:
        """Reads from the socket without blocking, and returns the messages that are now complete."""
        received = self._received
        enough = len(received) + _READ_BYTES
        try:
            while True:
                if not (size := self._socket.recv_into(self._buffer)):
                    raise ConnectionResetError("connection closed by peer")
                received += self._buffer[:size]
                if not isinstance(self._socket, ssl.SSLSocket):
                    break
                # Data that is already decrypted must be read now, because the selector does not report it.
                if not self._socket.pending() and (size < _TLS_RECORD_BYTES or len(received) >= enough):
                    break
        except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
            # No more data has arrived yet.
            pass
        messages, at = [], 0
        while len(received) - at >= _SIZE.size:
            (size,) = _SIZE.unpack_from(received, at)
            if size > MAX_MESSAGE_BYTES:
                raise ConnectionError(f"a message of {size} bytes; at most {MAX_MESSAGE_BYTES} are allowed")
            begin, end = at + _SIZE.size, at + _SIZE.size + size
            if end > len(received):
                break
            messages.append(_parsed(bytes(memoryview(received)[begin:end])))
            at = end
        del received[:at]
        return messages


def _may_serve(certificate: bytes) -> bool:
    """Whether a DER certificate may be used by a server, according to its extended key usage."""
    # The import is lazy, so that nodes without TLS start faster.
    from cryptography import x509

    try:
        uses = x509.load_der_x509_certificate(certificate).extensions.get_extension_for_class(x509.ExtendedKeyUsage)
    except (
        x509.ExtensionNotFound,
        x509.DuplicateExtension,
        x509.InvalidVersion,
        x509.UnsupportedGeneralNameType,
        ValueError,
    ):
        # The extension is absent, or OpenSSL accepted a certificate that this parser rejects. The certificate is then
        # judged only by its host names.
        return True
    return x509.OID_SERVER_AUTH in uses.value


def names_host(names: Any, host: str) -> bool:
    """Whether a certificate's subjectAltName, as (kind, name) pairs, matches `host`.

    A first label of "*" matches any one label, as in RFC 6125.
    """
    address = _as_ip(host)
    if address is not None:
        return any(kind == "IP Address" and _as_ip(name) == address for kind, name in names)
    host = host.lower()
    return any(kind == "DNS" and name.lower() in (host, f"*.{host.partition('.')[2]}") for kind, name in names)


def _as_ip(text: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(text)
    except ValueError:
        return None


def _framed(message: peer_pb2.PeerMessage) -> bytes:
    data = message.SerializeToString()
    return _SIZE.pack(len(data)) + data


def _parsed(data: bytes) -> peer_pb2.PeerMessage:
    try:
        return peer_pb2.PeerMessage.FromString(data)
    except DecodeError as error:
        raise ConnectionError("received data is not a valid peer message") from error
