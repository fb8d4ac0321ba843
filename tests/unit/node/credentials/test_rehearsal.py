"""A node adopts TLS files only after a rehearsal, and starts with any files that it can load."""

import codecs
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from raftsched.client import InvalidField, TlsFiles
from raftsched.node import config
from raftsched.node.credentials.files import Credentials
from raftsched.node.http_settings import HttpSettings
from raftsched.pki import handshake
from tests.certificates import CLIENT, SERVER, Certs, Issued
from tests.waiting import until

ROOT, OTHER = Issued("root"), Issued("other")
MIDDLE = Issued("middle", ROOT)
BOTH = [SERVER, CLIENT]
GOOD = Issued("node", ROOT, BOTH)
PEERS = {1: "127.0.0.1:7100", 2: "127.0.0.1:7101"}


class Machine:
    """The files of one node of two."""

    def __init__(self, directory: Path) -> None:
        self.files = config.TlsFiles(directory / "node.pem", directory / "node.key", directory / "ca.pem")
        self.secret = directory / "secret"
        self.secret.write_text("s3cret-" * 5)
        self.write(GOOD)

    def write(self, own: Issued, ca: bytes = ROOT.pem, chain: bytes = b"") -> None:
        self.files.certificate.write_bytes(own.pem + chain)
        self.files.key.write_bytes(own.key_pem)
        self.files.authority.write_bytes(ca)

    def start(self, **settings: Any) -> Credentials:
        return Credentials(config.NodeConfig(1, Path(), PEERS[1], PEERS, **{"tls": self.files} | settings))


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


def problems_after_refresh(credentials: Credentials) -> list[tuple[str, str]]:
    credentials.refresh()
    status = credentials.status()
    assert all(one.path.name in warning for one, warning in zip(status.problems, status.warnings, strict=True))
    return [(one.path.name, one.cause) for one in status.problems]


@pytest.mark.parametrize(
    ("bad", "cause"),
    [
        (Issued("node", ROOT, BOTH, valid_s=(-900, -60)), "expired"),
        (Issued("node", ROOT, BOTH, valid_s=(9_000, 90_000)), "not_yet_valid"),
        (Issued("node", ROOT, BOTH, host="elsewhere.example"), "host"),
        (Issued("node", MIDDLE, BOTH), "issuer"),
        (Issued("node", ROOT, [CLIENT]), "usage"),
        (Issued("node", ROOT, [SERVER]), "usage"),
        (Issued("only-openssl", ROOT, BOTH, key=ed25519.Ed25519PrivateKey.generate()), "handshake"),
    ],
)
def test_a_bad_renewal_is_refused_but_a_node_starts_with_it(machine: Machine, bad: Issued, cause: str) -> None:
    running = machine.start()
    machine.write(bad)
    assert problems_after_refresh(running) == [("node.pem", cause)]
    assert running.tls.value.pair.leaf == GOOD.pem
    assert [one.cause for one in machine.start().status().problems] == [cause]


def test_a_flaw_of_the_first_files_ends_with_their_renewal(machine: Machine) -> None:
    machine.write(Issued("node", ROOT, BOTH, valid_s=(-900, -60)))
    credentials = machine.start()
    assert problems_after_refresh(credentials) == [("node.pem", "expired")]
    machine.write(GOOD)
    assert problems_after_refresh(credentials) == []


def test_refused_files_are_adopted_once_their_ca_or_their_time_has_come(machine: Machine) -> None:
    credentials, renewed = machine.start(), Issued("node", OTHER, BOTH)
    machine.write(GOOD, OTHER.pem)
    assert problems_after_refresh(credentials) == [("ca.pem", "issuer")]
    machine.write(renewed)
    assert problems_after_refresh(credentials) == [("node.pem", "issuer")]
    machine.write(renewed, ROOT.pem + OTHER.pem)
    assert problems_after_refresh(credentials) == []
    early = Issued("node", OTHER, BOTH, valid_s=(2, 900))
    machine.write(early, OTHER.pem)
    until(lambda: not problems_after_refresh(credentials), "the certificate is valid", every_s=0.5)
    assert credentials.tls.value.pair.leaf == early.pem


def test_a_certificate_for_another_key_is_one_problem_although_two_ports_use_it(machine: Machine) -> None:
    credentials = machine.start(http=HttpSettings(certificate=machine.files.certificate, key=machine.files.key))
    machine.files.certificate.write_bytes(Issued("node", ROOT, BOTH).pem)
    assert problems_after_refresh(credentials) == [("node.pem", "key")]
    assert credentials.status().warnings[0].endswith("the certificate was issued for another key")


def test_each_step_of_a_ca_rotation_passes(tmp_path: Path) -> None:
    certs = Certs(tmp_path)
    files = certs.node()
    https = HttpSettings(certificate=files.certificate, key=files.key)
    credentials = Credentials(config.NodeConfig(1, Path(), PEERS[1], PEERS, tls=files, http=https))
    for step in (("init", "--next"), ("renew",), ("retire",)):
        before = credentials.tls.value
        certs.do(*step)
        assert problems_after_refresh(credentials) == []
        assert credentials.tls.value is not before
    assert credentials.https.value.pair == credentials.tls.value.pair


def test_a_server_certificate_for_another_name_and_ca_is_renewed_with_a_secret(machine: Machine) -> None:
    def public(host: str = "jobs.example", **options: Any) -> Issued:
        return Issued("node", OTHER, [SERVER], host=host, **options)

    machine.write(public())
    credentials = machine.start(cluster_secret_file=machine.secret)
    assert credentials.status().warnings == ()
    for own, ca, problems in (
        (public(valid_s=(-900, -60)), ROOT, [("node.pem", "expired")]),
        (public("mail.example"), ROOT, [("node.pem", "host")]),
        (public(), Issued("old", valid_s=(-900, -60)), [("ca.pem", "expired")]),
        (renewed := public(), ROOT, []),
    ):
        machine.write(own, ca.pem)
        assert problems_after_refresh(credentials) == problems
    assert credentials.tls.value.pair.leaf == renewed.pem


def test_the_https_certificate_is_rehearsed(machine: Machine) -> None:
    credentials = machine.start(
        tls=None, http=HttpSettings(certificate=machine.files.certificate, key=machine.files.key)
    )
    for own, problems in (
        (Issued("node", ROOT, [SERVER], valid_s=(-900, -60)), [("node.pem", "expired")]),
        (Issued("node", ROOT, [SERVER], host="elsewhere.example"), [("node.pem", "host")]),
        (Issued("node", OTHER, [SERVER]), []),
    ):
        machine.write(own)
        assert problems_after_refresh(credentials) == problems
        assert credentials.https.value.pair.leaf == (GOOD if problems else own).pem


SAVED: dict[str, Callable[[bytes], bytes]] = {
    "notepad": lambda pem: codecs.BOM_UTF8 + pem.replace(b"\n", b"\r\n"),
    "openssl": lambda pem: "Bag Attributes\n    friendlyName: Zoë\n".encode() + pem + b"trailing text",
    "concatenated": lambda pem: pem.replace(b"-----\n-----BEGIN", b"-----" + codecs.BOM_UTF8 + b"-----BEGIN").rstrip(),
}


def test_a_ca_that_was_appended_in_utf_16_is_not_skipped(machine: Machine) -> None:
    credentials = machine.start()
    machine.write(GOOD, ROOT.pem + OTHER.pem.decode().encode("utf-16"))
    assert problems_after_refresh(credentials) == [("ca.pem", "format")]
    assert "save as UTF-8" in credentials.status().warnings[0]


@pytest.mark.parametrize("tool", SAVED)
def test_files_as_tools_save_them_work_on_nodes_and_clients(machine: Machine, tool: str) -> None:
    credentials, own, files = machine.start(), Issued("node", MIDDLE, BOTH), machine.files
    files.certificate.write_bytes(SAVED[tool](ROOT.pem + MIDDLE.pem + own.pem))
    files.key.write_bytes(SAVED[tool](own.key_pem))
    files.authority.write_bytes(SAVED[tool](MIDDLE.pem + OTHER.pem))
    assert problems_after_refresh(credentials) == []
    loaded = credentials.tls.value
    assert (loaded.pair.chain, loaded.bundle.pem) == (own.pem + MIDDLE.pem + ROOT.pem, MIDDLE.pem + OTHER.pem)
    client = TlsFiles(files.authority, files.certificate, files.key)
    listener = handshake.shake_hands(loaded.auth.tls.server, client.context(), "127.0.0.1")
    assert listener.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert(own.pem.decode())
    assert client.current()._credentials._certificate_chain == loaded.pair.chain


def test_a_ca_that_is_commented_out_is_not_trusted(machine: Machine) -> None:
    machine.write(GOOD, b"".join(b"# " + line for line in OTHER.pem.splitlines(keepends=True)) + ROOT.pem)
    assert machine.start().tls.value.bundle.pem == ROOT.pem


ENCRYPTED = GOOD.key.private_bytes(
    serialization.Encoding.PEM,
    serialization.PrivateFormat.TraditionalOpenSSL,
    serialization.BestAvailableEncryption(b"passphrase"),
)


@pytest.mark.parametrize(
    ("part", "content", "reason"),
    [
        ("authority", ssl.PEM_cert_to_DER_cert(ROOT.pem.decode()), "is binary"),
        ("authority", ROOT.pem + OTHER.pem[:-40], "may be truncated"),
        ("authority", ROOT.pem.replace(b"CERTIFICATE", b"PKCS7"), "only PKCS7"),
        ("certificate", b"", "no line begins with"),
        ("key", ENCRYPTED, "has a passphrase"),
    ],
    ids=["der", "truncated", "pkcs7", "empty", "encrypted"],
)
def test_another_format_is_refused_with_its_cause(machine: Machine, part: str, content: bytes, reason: str) -> None:
    files = machine.files
    getattr(files, part).write_bytes(content)
    with pytest.raises(OSError, match=reason) as caught:
        machine.start()
    assert caught.value.path == getattr(files, part)
    with pytest.raises(InvalidField, match=reason):
        TlsFiles(files.authority, files.certificate, files.key)
