"""Reads when a node's certificates expire."""

import logging
from dataclasses import dataclass
from pathlib import Path

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class CertificateExpiry:
    """The time at which the certificates in a file stop working. `use` is "node", "authority" or "http"."""

    use: str
    path: Path
    expires_ms: int


@dataclass(frozen=True, slots=True)
class Certificate:
    subject: object
    issuer: object
    expires_ms: int


def read_certificates(path: Path, content: bytes) -> list[Certificate]:
    """Empty if the content cannot be parsed."""
    # Nodes without TLS start faster without this library.
    from cryptography import x509

    try:
        return [
            Certificate(one.subject, one.issuer, int(one.not_valid_after_utc.timestamp()) * 1000)
            for one in x509.load_pem_x509_certificates(content)
        ]
    except (ValueError, x509.InvalidVersion) as error:
        # OpenSSL accepts more than this parser, and a certificate that works must not stop the node.
        logger.warning("the expiry of %s is not watched, since the file cannot be read: %s", path, error)
        return []


def chain_expiry(use: str, path: Path, chain: list[Certificate]) -> tuple[CertificateExpiry, ...]:
    return (CertificateExpiry(use, path, min(one.expires_ms for one in chain)),) if chain else ()


def authority_expiry(path: Path, bundle: list[Certificate], chain: list[Certificate]) -> tuple[CertificateExpiry, ...]:
    """A bundle may also hold unrelated authorities, or an old one beside its renewal."""
    names = {one.issuer for one in chain}
    ends_ms = [one.expires_ms for one in bundle if one.subject in names]
    return (CertificateExpiry("authority", path, max(ends_ms)),) if ends_ms else ()
