"""Tells whether a gRPC client reads its response, and disconnects one that does not.

gRPC's server neither reports how much of a response it has sent, nor can it abort the sending. So this finds the call's
socket among the process's files, and asks the kernel. Only Linux answers. Elsewhere every client counts as reading,
until gRPC's keepalive closes its connection.
"""

import ipaddress
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from urllib.parse import unquote

# Fewer bytes are no progress, because the kernel of a frozen client still acknowledges pings.
PROGRESS_BYTES = 1024
# `struct tcp_info` of linux/tcp.h, up to `tcpi_bytes_acked`.
_BYTES_ACKED = struct.Struct("120xQ")


class PeerSockets:
    """Finds the process's TCP sockets by their peers, as gRPC names them."""

    def __init__(self) -> None:
        self._descriptors: dict[str, list[int]] | None = None

    def forget(self) -> None:
        """Makes the next search list the sockets again."""
        self._descriptors = None

    def open(self, peer: str) -> socket.socket:
        """Returns a duplicate of the peer's socket. Raises OSError unless the peer has exactly one."""
        if self._descriptors is None:
            self._descriptors = {}
            for descriptor in map(int, os.listdir("/proc/self/fd")):
                with suppress(OSError), _borrowed(descriptor) as found:
                    self._descriptors.setdefault(_peer_of(found), []).append(descriptor)
        if len(descriptors := self._descriptors.get(peer, [])) == 1:
            with _borrowed(descriptors[0]) as found:
                duplicate = socket.socket(fileno=os.dup(found.fileno()))
            # gRPC's threads may have closed the descriptor meanwhile, and reused its number.
            with suppress(OSError):
                if _peer_of(duplicate) == peer:
                    return duplicate
            duplicate.close()
        raise OSError(f"no single socket is connected to {peer}")


class GrpcDownload:
    """The connection of one gRPC call. The responses to its other calls count as progress too."""

    def __init__(self, peer: str, sockets: PeerSockets) -> None:
        self._peer, self._sockets = unquote(peer), sockets
        # The bytes that the client had acknowledged at its last progress; None before the first check.
        self._acked_bytes: int | None = None

    def has_progressed(self) -> bool:
        if self._acked_bytes is None:
            # Nearly every response is sent before a second check, and never costs a search.
            self._acked_bytes = 0
            return True
        try:
            with self._sockets.open(self._peer) as found:
                (acked_bytes,) = _BYTES_ACKED.unpack(
                    found.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_ACKED.size)
                )
        except (OSError, struct.error):
            return True
        # Some sandboxes always report 0.
        if acked_bytes and acked_bytes < self._acked_bytes + PROGRESS_BYTES:
            return False
        self._acked_bytes = acked_bytes
        return True

    def abort(self) -> None:
        """Ends all calls of the connection, for the client with UNAVAILABLE. Does nothing if it has closed already."""
        with suppress(OSError), self._sockets.open(self._peer) as found:
            found.shutdown(socket.SHUT_RDWR)


@contextmanager
def _borrowed(descriptor: int) -> Iterator[socket.socket]:
    """Raises OSError for any other kind of file. Closing a duplicate of that would release its POSIX locks."""
    found = socket.socket(fileno=descriptor)
    try:
        yield found
    finally:
        found.detach()


def _peer_of(connected: socket.socket) -> str:
    if connected.family not in (socket.AF_INET, socket.AF_INET6):
        return ""
    host, port = connected.getpeername()[:2]
    ipv4 = host if connected.family == socket.AF_INET else ipaddress.IPv6Address(host).ipv4_mapped
    return f"ipv4:{ipv4}:{port}" if ipv4 else f"ipv6:[{host}]:{port}"
