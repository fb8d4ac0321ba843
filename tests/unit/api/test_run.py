"""A node waits at startup until the host name that it listens on resolves."""

import socket
from pathlib import Path

import pytest

from raftsched.api import run
from raftsched.node.config import NodeConfig


@pytest.mark.parametrize(("wait_s", "looks"), [(60, 3), (0, 1)])
async def test_the_dns_wait_ends_when_the_name_resolves_or_on_timeout(
    monkeypatch: pytest.MonkeyPatch, wait_s: int, looks: int
) -> None:
    asked: list[str] = []

    def look_up(host: str, _port: None) -> None:
        asked.append(host)
        if len(asked) < 3:
            raise socket.gaierror

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(run, "DNS_POLL_INTERVAL_S", 0)
    monkeypatch.setattr(run, "DNS_WAIT_S", wait_s)
    await run.wait_for_dns(NodeConfig(1, Path("data"), "node-1:7100", {1: "node-1:7100"}))
    assert asked == ["node-1"] * looks
