import time
from pathlib import Path

import pytest

from raftsched.node.certificates import certificate_expiries
from raftsched.node.config import NodeConfig, TlsFiles
from tests.unit.raft.callers import make_certificate


def days_left(certificate: Path, authority: Path) -> dict[str, int]:
    tls = TlsFiles(certificate, certificate, authority)
    config = NodeConfig(1, certificate.parent, "127.0.0.1:7100", {1: "127.0.0.1:7100"}, tls=tls)
    return {one.use: round((one.expires_ms / 1000 - time.time()) / 86_400) for one in certificate_expiries(config)}


def test_only_the_authority_that_signed_the_node_counts(tmp_path: Path) -> None:
    authorities = [make_certificate(tmp_path / f"for-{days}", "DNS:ca", days=days) for days in (1, 40, 900)]
    node = make_certificate(tmp_path / "node", "DNS:node", authorities[1], days=5)
    bundle = tmp_path / "bundle.pem"
    bundle.write_bytes(b"".join((folder / "certificate.pem").read_bytes() for folder in authorities))
    assert days_left(node / "certificate.pem", bundle) == {"node": 5, "authority": 40}


def test_a_file_without_a_readable_certificate_is_named(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    (tmp_path / "odd.pem").write_text("hello")
    assert days_left(tmp_path / "odd.pem", tmp_path / "odd.pem") == {}
    assert "odd.pem" in caplog.text
