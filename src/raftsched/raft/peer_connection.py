"""One connection to or from another node, over which the caller talks: each message behind its size in four bytes.

At first it waits for the other end, on a thread made for that. From `let_go` on it belongs to the core thread, which
waits for nobody: unsent data and incomplete messages are buffered.
"""

import socket
import ssl
import struct
import time
from functools import cached_property
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import peer_pb2
from raftsched.raft.peer_proofs import NO_PROOF, Proof

MAX_MESSAGE_BYTES = 64 << 20
# An introduction may come from anybody.
MAX_FIRST_BYTES = 1 << 16
# How long introducing each other may take.
PATIENCE_S = 5.0
# A connection is given up when its data goes unacknowledged for so long. The next one works as soon as the network
# does; TCP itself would try again ever more rarely.
LOST_AFTER_S = 5
# Nodes take each other's connections so many ports above those of clients, or below where there are none above.
PEER_PORT_DISTANCE = 10_000
# Nobody can be reached there.
NO_PORT = 0

_READ_BYTES = 1 << 18
# TLS yields at most one record for each read.
_TLS_RECORD_BYTES = 1 << 14
_SIZE = struct.Struct(">I")


def peer_address(address: str) -> tuple[str, int]:
    """Host and port for other nodes of one that serves its clients at "host:port"."""
    host, port = split_address(address)
    if port == NO_PORT:
        return host, port
    return host, port + (PEER_PORT_DISTANCE if port + PEER_PORT_DISTANCE <= 65_535 else -PEER_PORT_DISTANCE)


def split_address(address: str) -> tuple[str, int]:
    """Host without brackets and port of "host:port". A stranger may send anything: a bad port gives NO_PORT."""
    host, _, port = address.rpartition(":")
    is_port = port.isascii() and port.isdigit() and len(port) <= 5 and int(port) <= 65_535
    return host.removeprefix("[").removesuffix("]"), int(port) if is_port else NO_PORT


class PeerConnection:
    """All methods raise OSError when the connection is lost, or the other end sends something that no node would."""

    def __init__(self, connected: socket.socket, proof: Proof = NO_PROOF) -> None:
        self._socket = connected
        self.proof = proof
        self._until_s = time.monotonic() + PATIENCE_S
        self._unsent = bytearray()
        self._received = bytearray()
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # A machine that vanishes does not say so; where nothing is sent, it has to be asked.
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in (
            ("TCP_KEEPIDLE", LOST_AFTER_S),
            ("TCP_KEEPINTVL", 1),
            ("TCP_KEEPCNT", LOST_AFTER_S),
            ("TCP_USER_TIMEOUT", LOST_AFTER_S * 1_000),
        ):
            if (option := getattr(socket, name, None)) is not None:
                connected.setsockopt(socket.IPPROTO_TCP, option, value)

    def fileno(self) -> int:
        return self._socket.fileno()

    def require_node(self) -> None:
        """Refuses a client's certificate, which the nodes' authority signs too."""
        if self.proof.authorities and isinstance(self._socket, ssl.SSLSocket):
            has_names = "subjectAltName" in (self._socket.getpeercert() or {})
            if not has_names or not _may_serve(self._socket.getpeercert(binary_form=True) or b""):
                raise ConnectionError("the certificate of the other end is a client's")

    def certifies(self, host: str) -> bool:
        """Whether the other end's certificate names this host. With another proof, any host will do."""
        if not self.proof.authorities or not isinstance(self._socket, ssl.SSLSocket):
            return True
        certificate = self._socket.getpeercert() or {}
        return _names_host(certificate.get("subjectAltName", ()), host)

    def close(self) -> None:
        self._socket.close()

    # --- while it may wait ------------------------------------------------------------------------------------------

    def tell(self, message: peer_pb2.PeerMessage) -> None:
        self._socket.settimeout(self._time_left_s())
        self._socket.sendall(_framed(message))

    def hear(self) -> peer_pb2.PeerMessage:
        """The next message, without reading beyond it."""
        (size,) = _SIZE.unpack(self.read(_SIZE.size))
        if size > MAX_FIRST_BYTES:
            raise ConnectionError("the other end is no node of this version")
        return _parsed(self.read(size))

    def read(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            self._socket.settimeout(self._time_left_s())
            more = self._socket.recv(size - len(data))
            if not more:
                raise ConnectionResetError("the other end hung up")
            data += more
        return data

    def _time_left_s(self) -> float:
        left_s = self._until_s - time.monotonic()
        if left_s <= 0:
            raise TimeoutError(f"the other end did not introduce itself within {PATIENCE_S:.0f} s")
        return left_s

    def let_go(self) -> None:
        """Makes the connection non-blocking."""
        self._socket.setblocking(False)

    # --- on the core thread -----------------------------------------------------------------------------------------

    @property
    def unsent_bytes(self) -> int:
        return len(self._unsent)

    def put(self, message: peer_pb2.PeerMessage) -> None:
        """Goes with the next `send`."""
        self._unsent += _framed(message)

    def send(self) -> None:
        """Sends as much of the queued data as the network takes now."""
        try:
            while self._unsent:
                sent = self._socket.send(self._unsent)
                del self._unsent[:sent]
        except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
            # The rest goes when there is room.
            pass

    @cached_property
    def _buffer(self) -> memoryview:
        """`recv` would map and unmap this much memory for each message."""
        return memoryview(bytearray(_READ_BYTES))

    def take(self) -> list[peer_pb2.PeerMessage]:
        """The messages that have arrived whole."""
        received = self._received
        enough = len(received) + _READ_BYTES
        try:
            while True:
                if not (size := self._socket.recv_into(self._buffer)):
                    raise ConnectionResetError("the other end hung up")
                received += self._buffer[:size]
                if not isinstance(self._socket, ssl.SSLSocket):
                    break
                # No selector would tell of pending data, which is decrypted already.
                if not self._socket.pending() and (size < _TLS_RECORD_BYTES or len(received) >= enough):
                    break
        except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
            # No more data has arrived yet.
            pass
        messages, at = [], 0
        while len(received) - at >= _SIZE.size:
            (size,) = _SIZE.unpack_from(received, at)
            if size > MAX_MESSAGE_BYTES:
                raise ConnectionError(f"a message of {size} bytes; at most {MAX_MESSAGE_BYTES} are right")
            begin, end = at + _SIZE.size, at + _SIZE.size + size
            if end > len(received):
                break
            messages.append(_parsed(bytes(memoryview(received)[begin:end])))
            at = end
        del received[:at]
        return messages


def _may_serve(certificate: bytes) -> bool:
    """Whether a certificate in DER is not limited to other uses than a server's."""
    # Nodes without TLS start faster without this library.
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
        # OpenSSL accepts more than this parser. Such a certificate is judged by its names alone.
        return True
    return x509.OID_SERVER_AUTH in uses.value


def _names_host(names: Any, host: str) -> bool:
    """`names`: (kind, name) each. A first label of "*" stands for any one label, as RFC 6125 has it."""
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
        raise ConnectionError("what came is no message of a node") from error
