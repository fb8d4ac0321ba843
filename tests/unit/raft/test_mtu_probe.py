"""The probe tells a link that drops large packets from a peer that is merely busy."""

import ctypes
import socket
import struct
import sys

import pytest

from raftsched.raft.peer_handshake import _drops_large_packets

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports retransmissions")

SO_ATTACH_FILTER = 26
# Classic BPF: load the packet's length; above 1,400 bytes, drop it; otherwise accept it.
DROP_LARGE = (0x80, 0, 0, 0), (0x25, 0, 1, 1_400), (0x06, 0, 0, 0), (0x06, 0, 0, 0xFFFF)


def test_a_peer_that_does_not_read_has_a_good_link() -> None:
    with socket.create_server(("127.0.0.1", 0)) as busy:
        assert not _drops_large_packets(busy.getsockname())


def test_a_link_that_drops_large_packets_is_found() -> None:
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in DROP_LARGE))
    with socket.create_server(("127.0.0.1", 0)) as peer:
        peer.setsockopt(
            socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(DROP_LARGE), ctypes.addressof(program))
        )
        assert _drops_large_packets(peer.getsockname())
