"""Loads and validates the files of a node's credentials: its TLS and HTTPS certificates, and the cluster secrets."""

import logging
import ssl
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from raftsched.node.config import NodeConfig, TlsFiles
from raftsched.node.credentials.cluster_secret import NONE, read_secrets
from raftsched.node.credentials.expiry import CertificateExpiry, ca_expiry, chain_expiry, read_certificates
from raftsched.node.credentials.loaded import HttpTls, NodeTls
from raftsched.node.credentials.rehearsal import Check, Rehearsed, https_checks, node_checks
from raftsched.node.credentials.watched import Watched
from raftsched.node.http_settings import OFF, HttpSettings
from raftsched.pki.pem import UnusableFile, parse_bundle, parse_key_pair, present
from raftsched.raft.peer_auth import NO_AUTH, PeerAuth, certificate_auth, secret_auth

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class CredentialStatus:
    """The facts about a node's credentials that its status, alarms and metrics show."""

    expiries: tuple[CertificateExpiry, ...] = ()
    warnings: tuple[str, ...] = ()
    # Whether the node has a cluster secret, and whether it admits only nodes that have one.
    has_secret: bool = field(default=False, kw_only=True)
    requires_secret: bool = field(default=False, kw_only=True)
    # The ids of its cluster secrets, as the peer handshake sends them in the clear.
    secret_ids: tuple[bytes, ...] = field(default=(), kw_only=True)
    # The files that the node has refused, and those that it uses although they fail a required check (rehearsal.py).
    # `warnings` has a sentence for each.
    problems: tuple[UnusableFile, ...] = ()


class Credentials:
    """All of a node's credentials.

    Only one thread at a time may call `refresh`; any thread may call the other methods.
    """

    def __init__(self, config: NodeConfig) -> None:
        """Loads the files, and *rehearses* the TLS files: tries them in real handshakes (rehearsal.py).

        It blocks. Raises OSError, which names a file that cannot be loaded.
        """
        self._config = config
        self._node_id = config.node_id
        self.tls = watch_tls(config.tls) if config.tls else None
        self.https = watch_https(config.http)
        path = config.cluster_secret_file
        self._secrets = Watched([path], partial(_secret_auth_methods, path)) if path else None
        self._watched = [one for one in (self.tls, self.https, self._secrets) if one is not None]
        self._rehearsed: list[Rehearsed[NodeTls] | Rehearsed[HttpTls]] = []
        if self.tls:
            self._rehearsed.append(Rehearsed(self.tls, self._node_checks))
        if self.https:
            self._rehearsed.append(Rehearsed(self.https, self._https_checks))

    @property
    def has_files(self) -> bool:
        return bool(self._watched)

    def refresh(self) -> None:
        """Adopts the changed files that pass their rehearsal, and tries refused files again. It blocks."""
        if self._secrets:
            self._secrets.refresh()
        for one in self._rehearsed:
            one.refresh()

    def _node_checks(self, in_use: NodeTls) -> list[Check[NodeTls]]:
        return node_checks(self._config, in_use, serves_peers=in_use.auth in self.peer_auth_methods())

    def _https_checks(self, in_use: HttpTls) -> list[Check[HttpTls]]:
        return https_checks(self._config, in_use, self.tls.value.bundle if self.tls else None)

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
        refused = _distinct(one.problem for one in self._watched)
        flaws = _distinct(one.flaw for one in self._rehearsed)
        warnings = [f"{node} keeps its earlier files in use: {problem}" for problem in refused]
        warnings += [f"{node} uses TLS files that do not work: {flaw}" for flaw in flaws]
        if self._secrets and NO_AUTH in self._secrets.value:
            warnings.append(f"{node} still admits nodes without the cluster secret: see docs/operating/tls.md")
        expiries = (expiry for one in (self.tls, self.https) if one for expiry in one.value.expiries)
        secrets = self._secrets.value if self._secrets else (NO_AUTH,)
        return CredentialStatus(
            tuple(expiries),
            tuple(warnings),
            problems=(*refused, *flaws),
            has_secret=any(auth != NO_AUTH for auth in secrets),
            requires_secret=NO_AUTH not in secrets,
            secret_ids=tuple(auth.preamble for auth in secrets if auth != NO_AUTH),
        )


def _distinct(problems: Iterable[UnusableFile | None]) -> list[UnusableFile]:
    """Returns each problem once. `[tls]` and `[http]` may name the same files."""
    return [*{str(problem): problem for problem in problems if problem}.values()]


def watch_tls(files: TlsFiles) -> Watched[NodeTls]:
    """Loads the `[tls]` files into a value that can be reloaded. Raises OSError."""
    ca_path = files.authority
    logger.info("using TLS", extra={"certificate": str(files.certificate), "authority": str(ca_path)})

    def make(certificate: bytes, key: bytes, ca_bundle: bytes) -> NodeTls:
        pair, bundle = parse_key_pair(files.certificate, files.key, certificate, key), parse_bundle(ca_path, ca_bundle)
        chain, cas = read_certificates(files.certificate, pair.chain), read_certificates(ca_path, bundle.pem)
        expiries = chain_expiry("node", files.certificate, chain) + ca_expiry(ca_path, cas, chain)
        return NodeTls(files, pair, bundle, certificate_auth(pair.chain, pair.key, bundle.pem), expiries)

    return Watched([files.certificate, files.key, ca_path], make)


def watch_https(settings: HttpSettings) -> Watched[HttpTls] | None:
    """Loads the HTTPS certificate into a value that can be reloaded. Returns None if HTTPS is off. Raises OSError."""
    path, key_path = settings.certificate, settings.key
    if path is None or key_path is None or settings.listen == OFF:
        return None

    def make(certificate: bytes, key: bytes) -> HttpTls:
        pair, context = parse_key_pair(path, key_path, certificate, key), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        present(context, pair.chain, pair.key)
        return HttpTls(pair, context, chain_expiry("http", path, read_certificates(path, pair.chain)))

    return Watched([path, key_path], make)


def _secret_auth_methods(path: Path, content: bytes) -> tuple[PeerAuth, ...]:
    try:
        return tuple(NO_AUTH if line == NONE else secret_auth(line) for line in read_secrets(content))
    except ValueError as error:
        raise UnusableFile(path, "format", f"{path}: {error}") from None
