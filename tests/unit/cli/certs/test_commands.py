"""Tests `raftsched certs`, and verifies its certificates with OpenSSL's strict checks."""

import json
import ssl
import stat
from contextlib import suppress
from pathlib import Path

import pytest
from click.testing import CliRunner
from cryptography import x509

from raftsched.cli.main import main
from raftsched.node.config import TlsFiles
from raftsched.node.credentials.cluster_secret import read_secrets
from tests.certificates import Certs
from tests.unit.raft.callers import make_certificate


def shake_hands(server: TlsFiles, client: TlsFiles, host: str = "127.0.0.1") -> None:
    """Performs an in-memory TLS handshake with the checks that Python 3.13 enables by default. Raises SSLError."""
    there, back, ends = ssl.MemoryBIO(), ssl.MemoryBIO(), []
    for files, purpose in ((client, ssl.Purpose.SERVER_AUTH), (server, ssl.Purpose.CLIENT_AUTH)):
        context = ssl.create_default_context(purpose, cafile=files.authority)
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.load_cert_chain(files.certificate, files.key)
        ends.append(context.wrap_bio(there, back, True) if ends else context.wrap_bio(back, there, False, host))
    for end in ends:
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    for end in ends:
        end.do_handshake()


def read(file: Path) -> x509.Certificate:
    return x509.load_pem_x509_certificate(file.read_bytes())


@pytest.fixture
def certs(tmp_path: Path) -> Certs:
    return Certs(tmp_path / "new" / "certs")


def test_certificates_pass_the_strict_checks_for_their_hosts_and_uses(certs: Certs) -> None:
    node = certs.node("node-1", "--host=[::1]", "--host=Node-1.Example.org.", "--host=*.nodes.example.org")
    client = certs.issue("ann@example.org")
    for renewed in (False, True):
        if renewed:
            certs.do("renew")
        for host in ("127.0.0.1", "::1", "node-1.example.org", "a.nodes.example.org"):
            shake_hands(node, client, host)
        shake_hands(node, node)
        with pytest.raises(ssl.SSLError, match="mismatch"):
            shake_hands(node, client, "127.0.0.2")
        with pytest.raises(ssl.SSLError, match="purpose"):
            shake_hands(client, client, "ann@example.org")
    assert {stat.S_IMODE(file.stat().st_mode) for file in certs.directory.glob("*.key")} == {0o600}
    assert len(list(certs.directory.iterdir())) == 6


def test_a_renewal_changes_only_the_named_certificate_and_expires_with_the_ca(certs: Certs) -> None:
    node, client = certs.node("node", "--days=1"), certs.issue("client")
    before = {file: file.read_bytes() for file in certs.directory.iterdir()}
    (response,) = json.loads(certs.do("renew", "node", "--days=9999", "--json"))["certificates"]
    assert (response["file"], response["subject"]) == (str(node.certificate), "CN=node")
    assert [file for file, content in before.items() if file.read_bytes() != content] == [node.certificate]
    assert read(node.certificate).not_valid_after_utc == read(certs.authority).not_valid_after_utc
    shake_hands(node, client)


def test_a_ca_rotation_finishes_only_when_the_new_ca_signed_all_certificates(certs: Certs, tmp_path: Path) -> None:
    node, client = certs.node(), certs.issue("client")
    old = TlsFiles(tmp_path / "old.pem", client.key, certs.authority)
    old.certificate.write_bytes(client.certificate.read_bytes())
    certs.do("init", "--next")
    certs.do("renew", "node")
    shake_hands(node, client)
    refusal = certs.run("retire")
    assert (refusal.exit_code, "client.pem" in refusal.stderr, "node.pem" in refusal.stderr) == (1, True, False)
    certs.do("renew")
    certs.do("retire")
    shake_hands(node, client)
    with pytest.raises(ssl.SSLError, match="issuer"):
        shake_hands(node, old)
    old.certificate.replace(client.certificate)
    assert "no CA" in certs.run("renew", "client").stderr


@pytest.mark.suite("long")
def test_openssl_certificates_are_renewed_and_move_to_a_strict_ca(certs: Certs, tmp_path: Path) -> None:
    ca = make_certificate(tmp_path / "authority", "DNS:ca")
    for made in (ca, make_certificate(tmp_path / "node", "IP:127.0.0.1", ca)):
        (made / "certificate.pem").replace(certs.directory / f"{made.name}.pem")
        (made / "key.pem").replace(certs.directory / f"{made.name}.key")
    assert "node.pem" in certs.do("renew")
    for step in (("init", "--next"), ("renew",), ("retire",)):
        certs.do(*step)
    node = TlsFiles(certs.directory / "node.pem", certs.directory / "node.key", certs.authority)
    shake_hands(node, node)


@pytest.mark.parametrize(
    ("arguments", "exit_code", "problem"),
    [
        (("init",), 1, "has a CA already"),
        (("issue", "node"), 1, "exists already"),
        (("issue", "Authority"), 2, "NAME"),
        (("issue", "../up"), 2, "NAME"),
        (("issue", "a", "--host=node:7100"), 2, "without a port"),
        (("issue", "a", "--host=10.0.0.256"), 2, "--host"),
        (("issue", "a", "--host="), 2, "--host"),
        (("issue", "a", "--days=0"), 2, "--days"),
        (("renew", "node", "nobody"), 1, "nobody.pem"),
    ],
)
def test_a_refused_command_changes_no_file(
    certs: Certs, arguments: tuple[str, ...], exit_code: int, problem: str
) -> None:
    certs.node()
    before = {file: file.read_bytes() for file in certs.directory.iterdir()}
    result = certs.run(*arguments)
    assert (result.exit_code, problem in result.stderr) == (exit_code, True), result.output
    assert {file: file.read_bytes() for file in certs.directory.iterdir()} == before


def test_each_secret_is_unique_and_valid_as_a_cluster_secret() -> None:
    printed = b"".join(CliRunner().invoke(main, ["certs", "secret"]).stdout_bytes for _ in range(2))
    assert len(read_secrets(printed)) == 2
