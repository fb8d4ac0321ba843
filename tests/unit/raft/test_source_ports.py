"""A node can listen on a port that another node's connection has used as its source."""

import socket

import pytest

from raftsched.raft.peer_handshake import connect


def test_a_dialer_that_reached_itself_leaves_the_port_free(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.socket() as dialing:
        # The kernel chooses the dialed port as the source only once in thousands of times.
        dialing.bind(("127.0.0.1", 0))
        dialing.connect(address := dialing.getsockname())
        monkeypatch.setattr(socket, "create_connection", lambda *_: dialing)
        connect(address).close()
    with socket.create_server(address) as listener:
        assert listener.getsockname() == address
