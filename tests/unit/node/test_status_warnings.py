"""A node's status warns of an unprotected port, and of an aborted verification."""

from pathlib import Path

import pytest

from raftsched.node.config import NodeConfig, TlsFiles
from raftsched.node.status_warnings import warnings_of
from raftsched.v1 import cluster_pb2


def config(host: str, tls: TlsFiles | None = None) -> NodeConfig:
    return NodeConfig(node_id=2, data_dir=Path(), listen=f"{host}:7100", peers={2: "127.0.0.1:7100"}, tls=tls)


@pytest.mark.parametrize("host", ["127.0.0.1", "127.8.9.1", "[::1]", "[::ffff:127.0.0.1]", "localhost", "LocalHost."])
def test_loopback_needs_no_tls(host: str) -> None:
    assert not warnings_of(config(host))


@pytest.mark.parametrize("host", ["0.0.0.0", "[::]", "*", "10.0.0.2", "[fe80::1%eth0]", "node2", "localhost.example"])
def test_any_other_address_is_warned_of_unless_it_has_tls(host: str) -> None:
    (warning,) = warnings_of(config(host))
    assert f"node 2 listens on {host}:7100 without TLS" in warning
    assert not warnings_of(config(host, TlsFiles(Path(), Path(), Path())))


def test_tls_without_clients_certificates_is_warned_of_until_roles_are_enforced() -> None:
    node = config("0.0.0.0", TlsFiles(Path(), Path(), Path(), require_client_certificate=False))
    assert "neither certificates nor tokens" in warnings_of(node, is_open=True)[0]
    assert not warnings_of(node, is_open=False)


def test_without_tls_the_risk_depends_on_whether_the_cluster_enforces_roles() -> None:
    assert "can read and run jobs" in warnings_of(config("0.0.0.0"), is_open=True)[0]
    assert "can read tokens" in warnings_of(config("0.0.0.0"), is_open=False)[0]


def test_an_aborted_verification_causes_a_warning() -> None:
    given_up = cluster_pb2.GetVerificationResponse(state=cluster_pb2.VERIFICATION_STATE_CANCELLED, problem="no room")
    assert warnings_of(config("localhost"), given_up) == ("node 2 could not finish its last verification: no room",)
