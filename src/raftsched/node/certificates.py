"""Reads when a node's certificates expire. A node loads its certificates at its start, so read these times then too."""

import logging
from dataclasses import dataclass
from pathlib import Path

from raftsched.node.config import NodeConfig

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class CertificateExpiry:
    """The time at which the certificates in a file stop working. `use` is "node", "authority" or "http"."""

    use: str
    path: Path
    expires_ms: int


def certificate_expiries(config: NodeConfig) -> tuple[CertificateExpiry, ...]:
    """Empty without TLS."""
    found = []
    if config.tls is not None and (chain := _read(config.tls.certificate)):
        found.append(CertificateExpiry("node", config.tls.certificate, min(one.expires_ms for one in chain)))
        # A bundle may also hold unrelated authorities, or an old one beside its renewal.
        names = {one.issuer for one in chain}
        if issuers := [one for one in _read(config.tls.authority) if one.subject in names]:
            found.append(CertificateExpiry("authority", config.tls.authority, max(one.expires_ms for one in issuers)))
    if config.http.certificate is not None and (chain := _read(config.http.certificate)):
        found.append(CertificateExpiry("http", config.http.certificate, min(one.expires_ms for one in chain)))
    return tuple(found)


@dataclass(frozen=True, slots=True)
class _Certificate:
    subject: object
    issuer: object
    expires_ms: int


def _read(path: Path) -> list[_Certificate]:
    # Nodes without TLS start faster without this library.
    from cryptography import x509

    try:
        return [
            _Certificate(one.subject, one.issuer, int(one.not_valid_after_utc.timestamp()) * 1000)
            for one in x509.load_pem_x509_certificates(path.read_bytes())
        ]
    except (OSError, ValueError, x509.InvalidVersion) as error:
        # OpenSSL accepts more than this parser, and a certificate that works must not stop the node.
        logger.warning("the expiry of %s is not watched, since the file cannot be read: %s", path, error)
        return []
