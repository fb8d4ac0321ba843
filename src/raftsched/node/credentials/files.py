"""The certificates and cluster secrets that a node has in use."""

import logging
import ssl
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from raftsched.node.config import NodeConfig, TlsFiles
from raftsched.node.credentials.cluster_secret import NONE, read_secrets
from raftsched.node.credentials.expiry import CertificateExpiry, authority_expiry, chain_expiry, read_certificates
from raftsched.node.credentials.watched import Watched
from raftsched.node.http_settings import OFF, HttpSettings
from raftsched.raft.peer_auth import NO_AUTH, PeerAuth, certificate_auth, load_key_pair, secret_auth

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class NodeTls:
    """The content of the `[tls]` files, known to fit together."""

    files: TlsFiles
    certificate: bytes
    key: bytes = field(repr=False)
    authority: bytes
    auth: PeerAuth
    expiries: tuple[CertificateExpiry, ...]


@dataclass(frozen=True, slots=True)
class HttpTls:
    context: ssl.SSLContext
    expiries: tuple[CertificateExpiry, ...]


@dataclass(frozen=True, slots=True)
class CredentialStatus:
    """The facts about a node's credentials that its status, alarms and metrics show."""

    expiries: tuple[CertificateExpiry, ...] = ()
    warnings: tuple[str, ...] = ()


class Credentials:
    """One thread at a time may call `refresh`, and any thread the rest."""

    def __init__(self, config: NodeConfig) -> None:
        """Raises OSError, which names the unfit file."""
        self._node_id = config.node_id
        self.tls = watch_tls(config.tls) if config.tls else None
        self.https = watch_https(config.http)
        path = config.cluster_secret_file
        self._secrets = Watched([path], partial(_secret_auth_methods, path)) if path else None
        self._watched = [one for one in (self.tls, self.https, self._secrets) if one is not None]

    @property
    def has_files(self) -> bool:
        return bool(self._watched)

    def refresh(self) -> None:
        for one in self._watched:
            one.refresh()

    def peer_proofs(self) -> tuple[PeerAuth, ...]:
        """The proofs that this node accepts, in the order in which it tries them. A secret replaces certificates."""
        without_secret = self.tls.value.auth if self.tls else NO_AUTH
        auth_methods = self._secrets.value if self._secrets else (NO_AUTH,)
        return tuple(without_secret if auth == NO_AUTH else auth for auth in auth_methods)

    def status(self) -> CredentialStatus:
        node = f"node {self._node_id}"
        warnings = [f"{node} keeps its earlier files in use: {one.problem}" for one in self._watched if one.problem]
        if self._secrets and NO_AUTH in self._secrets.value:
            warnings.append(f"{node} still admits nodes without the cluster secret: see docs/operating/tls.md")
        expiries = (expiry for one in (self.tls, self.https) if one for expiry in one.value.expiries)
        return CredentialStatus(tuple(expiries), tuple(warnings))


def watch_tls(files: TlsFiles) -> Watched[NodeTls]:
    """Raises OSError."""
    logger.info("using TLS", extra={"certificate": str(files.certificate), "authority": str(files.authority)})

    def make(certificate: bytes, key: bytes, authority: bytes) -> NodeTls:
        _server_context(files.certificate, files.key, certificate, key)
        try:
            auth = certificate_auth(certificate, key, authority)
        except ssl.SSLError as error:
            what = f"{files.authority} is not the certificate of an authority"
            raise OSError(f"{what}: {error.reason or error}") from error
        chain, bundle = read_certificates(files.certificate, certificate), read_certificates(files.authority, authority)
        expiries = chain_expiry("node", files.certificate, chain) + authority_expiry(files.authority, bundle, chain)
        return NodeTls(files, certificate, key, authority, auth, expiries)

    return Watched([files.certificate, files.key, files.authority], make)


def watch_https(settings: HttpSettings) -> Watched[HttpTls] | None:
    """None unless the port serves HTTPS. Raises OSError."""
    path, key_path = settings.certificate, settings.key
    if path is None or key_path is None or settings.listen == OFF:
        return None

    def make(certificate: bytes, key: bytes) -> HttpTls:
        context = _server_context(path, key_path, certificate, key)
        return HttpTls(context, chain_expiry("http", path, read_certificates(path, certificate)))

    return Watched([path, key_path], make)


def _server_context(path: Path, key_path: Path, certificate: bytes, key: bytes) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        load_key_pair(context, certificate, key)
    except ssl.SSLError as error:
        what = f"{path} and {key_path} are not a certificate and its unencrypted key"
        raise OSError(f"{what}: {error.reason or error}") from error
    return context


def _secret_auth_methods(path: Path, content: bytes) -> tuple[PeerAuth, ...]:
    try:
        return tuple(NO_AUTH if line == NONE else secret_auth(line) for line in read_secrets(content))
    except ValueError as error:
        raise OSError(f"{path}: {error}") from None
