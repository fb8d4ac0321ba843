"""The proofs by which nodes know each other: a certificate, a cluster secret, or none.

A secret is never sent. Both ends derive the same Ed25519 key from it (HKDF, RFC 5869), and demand that key of each
other in a TLS 1.3 handshake. The connection is then as safe as one with certificates, and runs the same code.
"""

import hashlib
import os
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime

# A caller with a secret sends this byte and the secret's id before its handshake. No other caller begins so.
SECRET_MARK = b"S"
OPENING_BYTES = 17
_KEY_BYTES = 32


@dataclass(frozen=True, slots=True)
class PeerTls:
    """The TLS contexts for incoming and outgoing connections. Both ends show a certificate."""

    server: ssl.SSLContext
    client: ssl.SSLContext


@dataclass(frozen=True, slots=True)
class Proof:
    """One way to connect. Proofs are equal if they admit the same nodes, so a renewal leaves a proof equal."""

    # The bytes that a caller sends first; empty unless the proof is a secret.
    opening: bytes = b""
    # A digest of the authorities; empty unless the proof is a certificate.
    authorities: bytes = b""
    tls: PeerTls | None = field(default=None, compare=False)


NO_PROOF = Proof()


def certificate_proof(certificate: bytes, key: bytes, authority: bytes) -> Proof:
    """Takes PEM. Raises ssl.SSLError."""
    return Proof(authorities=hashlib.sha256(authority).digest(), tls=_mutual_tls(certificate, key, authority))


def secret_proof(secret: str) -> Proof:
    # Nodes without a secret start faster without this library.
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF

    def derived(purpose: bytes, size: int) -> bytes:
        return HKDF(hashes.SHA256(), size, salt=b"raftsched cluster secret", info=purpose).derive(secret.encode())

    key = Ed25519PrivateKey.from_private_bytes(derived(b"key", _KEY_BYTES))
    name = x509.Name.from_rfc4514_string("CN=raftsched cluster secret")
    # Every node makes the same certificate, and it is valid whatever a node's clock says.
    ever = datetime(1970, 1, 1, tzinfo=UTC), datetime(9999, 1, 1, tzinfo=UTC)
    pem = serialization.Encoding.PEM
    certificate = x509.CertificateBuilder(name, name, key.public_key(), 1, *ever).sign(key, None).public_bytes(pem)
    key_pem = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    tls = _mutual_tls(certificate, key_pem, certificate)
    tls.client.check_hostname = False
    tls.client.minimum_version = tls.server.minimum_version = ssl.TLSVersion.TLSv1_3
    return Proof(opening=SECRET_MARK + derived(b"id", OPENING_BYTES - len(SECRET_MARK)), tls=tls)


def load_pair(context: ssl.SSLContext, certificate: bytes, key: bytes) -> None:
    """Gives the context its certificate and key, from PEM. Raises ssl.SSLError."""
    with _as_file(certificate) as certificate_file, _as_file(key) as key_file:
        # Without a password, OpenSSL would ask the terminal for that of an encrypted key.
        context.load_cert_chain(certificate_file, key_file, password="")


def _mutual_tls(certificate: bytes, key: bytes, authority: bytes) -> PeerTls:
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    server.verify_mode = ssl.CERT_REQUIRED
    for context in (server, client):
        load_pair(context, certificate, key)
        with _as_file(authority) as authority_file:
            context.load_verify_locations(authority_file)
    return PeerTls(server, client)


@contextmanager
def _as_file(content: bytes) -> Iterator[str]:
    """A path for the module ssl, which reads keys only from files. On Linux the content stays in memory."""
    in_memory = hasattr(os, "memfd_create") and os.path.isdir("/proc/self/fd")
    with open(os.memfd_create("pem"), "wb") if in_memory else tempfile.NamedTemporaryFile() as file:
        file.write(content)
        file.flush()
        yield f"/proc/self/fd/{file.fileno()}" if in_memory else file.name
