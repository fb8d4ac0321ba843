"""Reads the expiry times of a node's certificates, for its alarms and metrics."""

import logging
from dataclasses import dataclass
from pathlib import Path

logger = logging.getLogger(__name__)

CA_USE = "authority"


@dataclass(frozen=True, slots=True)
class CertificateExpiry:
    """The time at which the certificates in one file stop working."""

    # The certificate's purpose, as a metric label: "node", "http", or CA_USE.
    use: str
    path: Path
    expires_ms: int


@dataclass(frozen=True, slots=True)
class Certificate:
    subject: object
    issuer: object
    expires_ms: int


def read_certificates(path: Path, content: bytes) -> list[Certificate]:
    """Parses the PEM certificates in `content`. Logs a warning and returns an empty list if that fails."""
    # The import is lazy, so that nodes without TLS start faster.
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
    """Returns the earliest expiry in a certificate chain, as a tuple of one, or () for an empty chain."""
    return (CertificateExpiry(use, path, min(one.expires_ms for one in chain)),) if chain else ()


def ca_expiry(path: Path, bundle: list[Certificate], chain: list[Certificate]) -> tuple[CertificateExpiry, ...]:
    """Returns the latest expiry among the CAs in `bundle` that issued `chain`, as a tuple of at most one item.

    The bundle may also have unrelated CAs, or both an old CA and its replacement.
    """
    names = {one.issuer for one in chain}
    ends_ms = [one.expires_ms for one in bundle if one.subject in names]
    return (CertificateExpiry(CA_USE, path, max(ends_ms)),) if ends_ms else ()
