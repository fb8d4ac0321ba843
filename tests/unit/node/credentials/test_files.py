"""A node's credentials: their expiry, their rotation, and the cluster secret file."""

import time
from pathlib import Path
from typing import Any

import pytest

from raftsched.cli.node.settings import SettingsError, node_config, read_settings_file
from raftsched.node.config import NodeConfig, TlsFiles
from raftsched.node.credentials.cluster_secret import read_secrets
from raftsched.node.credentials.expiry import read_certificates
from raftsched.node.credentials.files import Credentials
from raftsched.raft.peer_auth import NO_AUTH, secret_auth
from tests.certificates import Certs
from tests.unit.raft.callers import make_certificate

SECRET, OTHER = "s3cret-" * 5, "0ther-" * 6


def credentials_of(**settings: Any) -> Credentials:
    return Credentials(NodeConfig(1, Path(), "127.0.0.1:7100", {1: "127.0.0.1:7100"}, **settings))


def days_left(credentials: Credentials) -> dict[str, int]:
    return {one.use: round((one.expires_ms / 1000 - time.time()) / 86_400) for one in credentials.status().expiries}


@pytest.mark.suite("long")
def test_only_the_expiry_of_the_issuing_ca_is_reported(tmp_path: Path) -> None:
    ca_directories = [make_certificate(tmp_path / f"for-{days}", "DNS:ca", days=days) for days in (1, 40, 900)]
    node = make_certificate(tmp_path / "node", "DNS:node", ca_directories[1], days=5)
    bundle = tmp_path / "bundle.pem"
    bundle.write_bytes(b"".join((directory / "certificate.pem").read_bytes() for directory in ca_directories))
    tls = TlsFiles(node / "certificate.pem", node / "key.pem", bundle)
    assert days_left(credentials_of(tls=tls)) == {"node": 5, "authority": 40}


def test_a_file_without_a_readable_certificate_is_named(caplog: pytest.LogCaptureFixture) -> None:
    assert read_certificates(Path("odd.pem"), b"hello") == []
    assert "odd.pem" in caplog.text


def test_rotated_files_are_used_once_they_fit_together(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    certs = Certs(tmp_path)
    own, new = certs.node("own", "--days=5"), certs.node("new", "--days=90")
    credentials = credentials_of(tls=own)
    auth_methods = credentials.peer_auth_methods()
    for spoil in (own.key.unlink, own.key.touch, lambda: own.key.write_bytes(new.key.read_bytes())):
        spoil()
        caplog.clear()
        credentials.refresh()
        credentials.refresh()
        (warning,) = credentials.status().warnings
        assert str(own.key) in warning
        assert caplog.text.count("earlier files stay in use") == 1
        assert days_left(credentials)["node"] == 5
    new.certificate.replace(own.certificate)
    credentials.refresh()
    assert (days_left(credentials)["node"], credentials.status().warnings) == (90, ())
    assert credentials.peer_auth_methods() == auth_methods
    certs.do("init", "--next")
    credentials.refresh()
    assert credentials.peer_auth_methods() != auth_methods


def test_the_line_none_admits_peers_without_a_secret(tmp_path: Path) -> None:
    file, tls = tmp_path / "secret", Certs(tmp_path).node()
    file.write_bytes(f"\ufeff# since May\r\nnone\r\n\r\n {SECRET}\r\n".encode())
    assert credentials_of(cluster_secret_file=file).peer_auth_methods() == (secret_auth(SECRET), NO_AUTH)
    credentials = credentials_of(cluster_secret_file=file, tls=tls)
    assert credentials.peer_auth_methods() == (secret_auth(SECRET), *credentials_of(tls=tls).peer_auth_methods())
    assert "still admits nodes without the cluster secret" in credentials.status().warnings[0]
    file.write_text(f"{OTHER}\n{SECRET}")
    credentials.refresh()
    assert credentials.peer_auth_methods() == (secret_auth(OTHER), secret_auth(SECRET))
    assert credentials.status().warnings == ()


@pytest.mark.parametrize("content", ["", "# nothing\n", "s3cret", f"{SECRET} {SECRET}", f"none\n{SECRET}ü"])
def test_an_invalid_secret_file_is_neither_used_nor_quoted(
    tmp_path: Path, content: str, caplog: pytest.LogCaptureFixture
) -> None:
    file = tmp_path / "file"
    file.write_text(SECRET)
    credentials = credentials_of(cluster_secret_file=file)
    file.write_text(content, encoding="utf-8")
    credentials.refresh()
    assert credentials.peer_auth_methods() == (secret_auth(SECRET),)
    with pytest.raises(ValueError, match="raftsched certs secret") as caught:
        read_secrets(file.read_bytes())
    assert "s3cret" not in f"{caught.value}{credentials.status()}{caplog.text}{credentials.peer_auth_methods()}"


def test_the_settings_name_the_files(tmp_path: Path) -> None:
    Certs(tmp_path).node()
    (tmp_path / "secret").write_text(SECRET)
    (tmp_path / "node.toml").write_text(
        'node_id = 1\ndata_dir = "d"\nlisten = "127.0.0.1:7100"\ncluster_secret_file = "secret"\n[tls]\n'
        'certificate = "node.pem"\nkey = "node.key"\nrequire_client_certificate = false\n'
        'authority = "authority.pem"'
    )
    settings = read_settings_file(tmp_path / "node.toml")
    config = node_config(settings)
    assert (config.cluster_secret_file, config.tls.require_client_certificate) == (tmp_path / "secret", False)
    with pytest.raises(SettingsError, match="cluster_secret_file must name a readable file") as caught:
        node_config(settings | {"cluster_secret_file": Path(SECRET)})
    assert SECRET not in str(caught.value)
