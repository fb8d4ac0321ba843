"""The probe tells a link that drops large packets from a peer that is merely busy, and from a partition."""

import ctypes
import socket
import struct
import sys
from contextlib import closing
from functools import partial

import pytest

from raftsched.common import system
from raftsched.internal.v1 import peer_pb2
from raftsched.raft.mtu_probe import MtuProbe
from raftsched.raft.peer_connection import LOST_AFTER_RETRANSMISSIONS, LOST_AFTER_S, PeerConnection, Stall
from raftsched.raft.peer_handshake import PeerDialer, connect
from tests.waiting import until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports retransmissions")

SO_ATTACH_FILTER = 26
LARGE, ALL, NONE = 1_400, 0, 1 << 20


def drop(receiver: socket.socket, above_bytes: int) -> None:
    # Classic BPF: load the packet's length; above the limit, drop it; otherwise accept it.
    steps = (0x80, 0, 0, 0), (0x25, 0, 1, above_bytes), (0x06, 0, 0, 0), (0x06, 0, 0, 0xFFFF)
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    receiver.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(steps), ctypes.addressof(program)))


def drops_large_packets(peer: socket.socket) -> bool:
    probe = MtuProbe(partial(connect, peer.getsockname()), pytest.fail)
    probe.run()
    return probe.drops_large_packets


def test_a_peer_that_does_not_read_has_a_good_link() -> None:
    with socket.create_server(("127.0.0.1", 0)) as busy:
        assert not drops_large_packets(busy)


def test_a_link_that_drops_large_packets_is_found() -> None:
    with socket.create_server(("127.0.0.1", 0)) as peer:
        drop(peer, LARGE)
        assert drops_large_packets(peer)


@pytest.mark.parametrize(
    ("tcp_adapts", "dropped", "stall"),
    [(True, LARGE, Stall.WAITING), (True, ALL, Stall.LOST), (False, LARGE, Stall.LOST)],
    ids=["a wrong MTU that TCP repairs", "a partition", "a wrong MTU that TCP does not repair"],
)
def test_a_stalled_connection_is_kept_only_while_tcp_will_repair_it(
    monkeypatch: pytest.MonkeyPatch, tcp_adapts: bool, dropped: int, stall: Stall
) -> None:
    monkeypatch.setattr(system, "tcp_adapts_packet_size", lambda: tcp_adapts)
    with socket.create_server(("127.0.0.1", 0)) as peer, connect(peer.getsockname()) as sender:
        dialer = PeerDialer(2, peer.getsockname(), hello=peer_pb2.Hello, auth_methods=tuple, on_response=pytest.fail)
        receiver, _ = peer.accept()
        with closing(receiver):
            drop(peer, dropped)
            drop(receiver, dropped)
            connection = PeerConnection(sender)
            connection.send_blocking(peer_pb2.PeerMessage(report=bytes(5_000)))
            check = partial(connection.check_stall, dialer.mtu.tcp_will_repair)
            try:
                until(
                    lambda: check() and (system.retransmissions(sender) or 0) >= LOST_AFTER_RETRANSMISSIONS,
                    "TCP has timed out several times",
                )
                assert check() is stall
                patience_ms = sender.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
                assert (patience_ms > LOST_AFTER_S * 1_000) == (stall is Stall.WAITING)
                if stall is Stall.WAITING:
                    # Once a new connection would carry the data, the stalled one is replaced.
                    drop(peer, NONE)
                    until(lambda: check() is Stall.LOST, "a probe gets through")
                    assert sender.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == LOST_AFTER_S * 1_000
            finally:
                dialer.stop()
