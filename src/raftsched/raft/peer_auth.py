"""The methods by which nodes authenticate each other: certificates, a shared cluster secret, or none.

A secret is never sent. Both ends derive the same Ed25519 key from it (HKDF, RFC 5869), and require that key of each
other in a TLS 1.3 handshake. The connection is then as safe as one with certificates, and runs the same code.
"""

import hashlib
import ssl
from dataclasses import dataclass, field
from datetime import UTC, datetime

from raftsched.pki.pem import present, trust

# A node that dials with a secret first sends a preamble: this byte, and an id derived from the secret, by which the
# listener picks among its secrets. Neither a TLS handshake nor an unauthenticated node's first message begins with this
# byte.
SECRET_PREFIX = b"S"
PREAMBLE_BYTES = 17
_KEY_BYTES = 32


@dataclass(frozen=True, slots=True)
class PeerTls:
    """The TLS contexts for inbound and outbound connections. Both ends present a certificate."""

    server: ssl.SSLContext
    client: ssl.SSLContext


@dataclass(frozen=True, slots=True)
class PeerAuth:
    """One authentication method.

    Two are equal if they admit the same nodes, so rotating a certificate under the same CA yields an equal value, and
    connections stay open.
    """

    # The bytes that the dialing node sends before the TLS handshake. Empty unless the method is a secret.
    preamble: bytes = b""
    # The SHA-256 of the CA bundle. Empty unless the method is certificates.
    ca_digest: bytes = b""
    tls: PeerTls | None = field(default=None, compare=False)


NO_AUTH = PeerAuth()


def certificate_auth(certificate: bytes, key: bytes, ca_bundle: bytes) -> PeerAuth:
    """Returns the method for mutual TLS with these PEM contents. Raises ssl.SSLError."""
    return PeerAuth(ca_digest=hashlib.sha256(ca_bundle).digest(), tls=_mutual_tls(certificate, key, ca_bundle))


def secret_auth(secret: str) -> PeerAuth:
    # The import is lazy, so that nodes without a secret start faster.
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF

    def derived(purpose: bytes, size: int) -> bytes:
        return HKDF(hashes.SHA256(), size, salt=b"raftsched cluster secret", info=purpose).derive(secret.encode())

    key = Ed25519PrivateKey.from_private_bytes(derived(b"key", _KEY_BYTES))
    name = x509.Name.from_rfc4514_string("CN=raftsched cluster secret")
    # Every node builds the same certificate, which is valid whatever the node's clock says.
    ever = datetime(1970, 1, 1, tzinfo=UTC), datetime(9999, 1, 1, tzinfo=UTC)
    pem = serialization.Encoding.PEM
    certificate = x509.CertificateBuilder(name, name, key.public_key(), 1, *ever).sign(key, None).public_bytes(pem)
    key_pem = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    tls = _mutual_tls(certificate, key_pem, certificate)
    tls.client.check_hostname = False
    tls.client.minimum_version = tls.server.minimum_version = ssl.TLSVersion.TLSv1_3
    return PeerAuth(preamble=SECRET_PREFIX + derived(b"id", PREAMBLE_BYTES - len(SECRET_PREFIX)), tls=tls)


def _mutual_tls(certificate: bytes, key: bytes, ca_bundle: bytes) -> PeerTls:
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    server.verify_mode = ssl.CERT_REQUIRED
    for context in (server, client):
        present(context, certificate, key)
        trust(context, ca_bundle)
    return PeerTls(server, client)
