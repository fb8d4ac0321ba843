"""The choice of a node's HTTP port."""

import socket
from pathlib import Path

import pytest

from raftsched.api.http.listener import open_listener
from raftsched.node.config import NodeConfig
from raftsched.node.http_settings import HttpSettings
from tests.cluster.processes import free_ports


def url_of(*grpc_ports: int, **settings: str) -> str | None:
    peers = {number: f"127.0.0.1:{port}" for number, port in enumerate(grpc_ports, 1)}
    listener = open_listener(NodeConfig(1, Path(), f"0.0.0.0:{grpc_ports[0]}", peers, http=HttpSettings(**settings)))
    if listener is None:
        return None
    with listener.socket:
        assert listener.socket.getsockname()[0] == "127.0.0.1"
    return listener.url


def test_only_the_default_port_falls_back_to_a_free_port() -> None:
    (port,) = free_ports(1)
    usual = f"127.0.0.1:{port + 1000}"
    assert url_of(port) == f"http://{usual}"
    assert url_of(port, port + 1000) not in (None, f"http://{usual}")
    assert url_of(65_000) is not None
    with socket.create_server(("127.0.0.1", port + 1000)):
        assert url_of(port) not in (None, f"http://{usual}")
        with pytest.raises(OSError, match=f"cannot listen for HTTP on {usual}"):
            url_of(port, listen=usual)


def test_the_port_can_be_off_or_behind_a_proxy() -> None:
    assert url_of(7100, listen="off") is None
    assert url_of(7100, listen="127.0.0.1:0", url="https://jobs.example") == "https://jobs.example"


@pytest.mark.parametrize("has_ipv6", sorted({False, socket.has_dualstack_ipv6()}))
def test_a_wildcard_covers_the_kernels_families(monkeypatch: pytest.MonkeyPatch, has_ipv6: bool) -> None:
    monkeypatch.setattr(socket, "has_ipv6", has_ipv6)
    http = HttpSettings(listen="[::]:0", insecure=True)
    listener = open_listener(NodeConfig(1, Path(), "127.0.0.1:7100", {1: "127.0.0.1:7100"}, http=http))
    assert listener is not None
    with listener.socket, socket.create_connection(("127.0.0.1", listener.socket.getsockname()[1])):
        assert listener.socket.family == (socket.AF_INET6 if has_ipv6 else socket.AF_INET)
