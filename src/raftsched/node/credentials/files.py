"""Loads and validates the files of a node's credentials: its TLS and HTTPS certificates, and the cluster secrets."""

import logging
import ssl
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from raftsched.node.config import NodeConfig, TlsFiles
from raftsched.node.credentials.cluster_secret import NONE, read_secrets
from raftsched.node.credentials.expiry import CertificateExpiry, ca_expiry, chain_expiry, read_certificates
from raftsched.node.credentials.watched import Watched
from raftsched.node.http_settings import OFF, HttpSettings
from raftsched.raft.peer_auth import NO_AUTH, PeerAuth, certificate_auth, load_key_pair, secret_auth

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class NodeTls:
    """The contents of the `[tls]` files, after they were validated together."""

    files: TlsFiles
    certificate: bytes
    key: bytes = field(repr=False)
    ca_bundle: bytes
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
    """All of a node's credentials.

    Only one thread at a time may call `refresh`; any thread may call the other methods.
    """

    def __init__(self, config: NodeConfig) -> None:
        """Loads the files. Raises OSError, which names the unusable file."""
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

    def peer_auth_methods(self) -> tuple[PeerAuth, ...]:
        """Returns the methods with which this node authenticates peers, in the order in which it tries them.

        With a cluster secret file, these are its secrets. Only if that file has the line "none" does the node also
        accept what it would without the file: certificates, or no authentication if TLS is off.
        """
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
    """Loads the `[tls]` files into a value that can be reloaded. Raises OSError."""
    ca_path = files.authority
    logger.info("using TLS", extra={"certificate": str(files.certificate), "authority": str(ca_path)})

    def make(certificate: bytes, key: bytes, ca_bundle: bytes) -> NodeTls:
        _server_context(files.certificate, files.key, certificate, key)
        try:
            auth = certificate_auth(certificate, key, ca_bundle)
        except ssl.SSLError as error:
            what = f"{ca_path} is not a CA certificate"
            raise OSError(f"{what}: {error.reason or error}") from error
        chain, bundle = read_certificates(files.certificate, certificate), read_certificates(ca_path, ca_bundle)
        expiries = chain_expiry("node", files.certificate, chain) + ca_expiry(ca_path, bundle, chain)
        return NodeTls(files, certificate, key, ca_bundle, auth, expiries)

    return Watched([files.certificate, files.key, ca_path], make)


def watch_https(settings: HttpSettings) -> Watched[HttpTls] | None:
    """Loads the HTTPS certificate into a value that can be reloaded. Returns None if HTTPS is off. Raises OSError."""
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
