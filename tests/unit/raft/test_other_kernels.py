"""Nodes connect, commit and stop where socket calls answer differently than on Linux."""

import asyncio
import errno
import os
import socket
from pathlib import Path

import pytest

from tests.unit.raft.callers import free_addresses, propose
from tests.unit.raft.live import LiveNode

LINUX = socket.SocketType


def refusing(number: int):
    def call(*_):
        raise OSError(number, os.strerror(number))

    return call


def short_answer(self, level, option, *size):
    answer = LINUX.getsockopt(self, level, option, *size)
    return answer[:4] if size else answer


def only_for_listeners(self, level, option, value):
    if option != socket.SO_REUSEADDR or self.getsockname()[1]:
        refusing(errno.ENOPROTOOPT)()
    LINUX.setsockopt(self, level, option, value)


def first_is_aborted():
    linux_accept, listeners = socket.socket.accept, set()

    def accept(self):
        connected, address = linux_accept(self)
        if self not in listeners:
            listeners.add(self)
            connected.close()
            refusing(errno.ECONNABORTED)()
        return connected, address

    return accept


@pytest.mark.parametrize(
    ("name", "call"),
    [
        pytest.param("getsockopt", short_answer, id="QEMU shortens TCP_INFO"),
        pytest.param("getsockopt", refusing(errno.ENOPROTOOPT), id="a sandbox reports no options"),
        pytest.param("setsockopt", only_for_listeners, id="a sandbox refuses the options of connections"),
        pytest.param("accept", first_is_aborted(), id="macOS reports a connection that was reset"),
    ],
)
async def test_nodes_commit_and_stop_without_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, name: str, call
) -> None:
    addresses = free_addresses(2)
    monkeypatch.setattr(socket.socket, name, call)
    nodes = [LiveNode(number, tmp_path / str(number), addresses) for number in addresses]
    for node in nodes:
        await node.start()
    try:
        await propose(nodes[0])
        for node in nodes:
            assert await asyncio.wrap_future(node.call(node.peers.check_stalls)) == set()
    finally:
        for node in nodes:
            await node.stop()
    assert [node.error for node in nodes] == [None, None]
    assert "cannot accept" not in caplog.text
