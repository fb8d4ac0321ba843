"""Decides whether new TLS files may replace those in use, by trying them in real handshakes.

A *rehearsal* is a list of checks, each of one property. New files are refused if they fail a check that the files in
use pass. A check that both fail proves nothing against the new files: the node does not know which CAs its clients
trust, or under which name they call it, so it may work well although such a check fails. For the same reason, a failed
check never keeps a node from starting.

The handshakes block, and run in memory or against a listener of their own on the loopback interface.
"""

import logging
import ssl
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar
from urllib.parse import urlsplit

from raftsched.node.config import NodeConfig
from raftsched.node.credentials.expiry import read_certificates
from raftsched.node.credentials.grpc_handshake import check_grpc
from raftsched.node.credentials.hosts import check_host, hosts_of
from raftsched.node.credentials.loaded import HttpTls, NodeTls
from raftsched.node.credentials.watched import Watched, as_problem
from raftsched.pki import handshake
from raftsched.pki.pem import Bundle, KeyPair, UnusableFile, reason_of
from raftsched.raft.peer_connection import names_host, split_address

logger = logging.getLogger(__name__)

T = TypeVar("T", NodeTls, HttpTls)


@dataclass(frozen=True, slots=True)
class Check(Generic[T]):
    """A test of one property of TLS files. `run` raises UnusableFile if they fail it.

    `is_required` means that such files certainly break a port, whoever its clients are.
    """

    run: Callable[[T], None]
    is_required: bool = True

    def problem_of(self, files: T) -> UnusableFile | None:
        try:
            self.run(files)
        except UnusableFile as problem:
            return problem
        return None


class Rehearsed(Generic[T]):
    """Reloads watched files only after a rehearsal. `checks` builds the rehearsal from the files in use.

    One thread at a time may call `refresh`. Any thread may read `flaw`.
    """

    def __init__(self, watched: Watched[T], checks: Callable[[T], Sequence[Check[T]]]) -> None:
        self._watched: Watched[T] = watched
        self._checks: Callable[[T], Sequence[Check[T]]] = checks
        # The first required check that the files in use fail. The checks are repeated at each refresh until all pass.
        self.flaw: UnusableFile | None = self._find_flaw()
        if self.flaw is None:
            for check in checks(watched.value):
                if not check.is_required and (doubt := check.problem_of(watched.value)):
                    logger.warning("clients may refuse this node's certificate: %s", doubt)

    def refresh(self) -> None:
        self._watched.refresh(self._approve)
        if self.flaw:
            self.flaw = self._find_flaw()

    def _approve(self, new: T) -> None:
        """Raises UnusableFile to refuse `new`. Otherwise `new` is about to be used, so `flaw` is updated for it."""
        in_use, flaws = self._watched.value, []
        for check in self._checks(in_use):
            if problem := check.problem_of(new):
                if not check.problem_of(in_use):
                    raise problem
                if check.is_required:
                    flaws.append(problem)
        self.flaw = flaws[0] if flaws else None

    def _find_flaw(self) -> UnusableFile | None:
        in_use = self._watched.value
        try:
            for check in self._checks(in_use):
                if check.is_required:
                    check.run(in_use)
        except OSError as error:
            return as_problem(error, in_use.pair.path)
        return None


def node_checks(config: NodeConfig, in_use: NodeTls, *, serves_peers: bool) -> list[Check[NodeTls]]:
    """Returns the rehearsal of the `[tls]` files. `serves_peers` is false if only secrets authenticate nodes."""
    host = _own_host(config)
    has_peers = serves_peers and len(config.peers) > 1

    def check_issuer(tls: NodeTls) -> None:
        try:
            (handshake.check_issuer if serves_peers else handshake.check_known_issuer)(tls.pair, tls.bundle)
        except UnusableFile as problem:
            # The error concerns both the certificate and the CA bundle. If only the bundle has changed, it is to blame.
            if tls.pair == in_use.pair and tls.bundle != in_use.bundle:
                problem.path = tls.bundle.path
            raise

    checks = [
        Check(lambda tls: handshake.check_leaf(tls.pair)),
        Check(lambda tls: _check_bundle(tls.bundle), in_use.files.require_client_certificate),
        Check(check_issuer, has_peers),
        Check(lambda tls: check_host(tls.pair, [host]), has_peers),
        Check(lambda tls: _check_keeps_a_host(tls.pair, in_use.pair, host), is_required=False),
    ]
    if serves_peers:
        checks.append(Check(lambda tls: _check_peer_port(tls, host), has_peers))
    return [*checks, Check(lambda tls: check_grpc(tls, host))]


def https_checks(config: NodeConfig, in_use: HttpTls, bundle: Bundle | None) -> list[Check[HttpTls]]:
    """Returns the rehearsal of the HTTPS certificate. `bundle` holds the CAs of `[tls]`."""
    host = urlsplit(config.http.url).hostname or _own_host(config)
    return [
        Check(lambda https: handshake.check_leaf(https.pair)),
        Check(lambda https: handshake.check_known_issuer(https.pair, bundle), is_required=False),
        Check(lambda https: check_host(https.pair, [host]), is_required=False),
        Check(lambda https: _check_keeps_a_host(https.pair, in_use.pair, host), is_required=False),
    ]


def _own_host(config: NodeConfig) -> str:
    return split_address(config.peers[config.node_id])[0]


def _check_keeps_a_host(pair: KeyPair, in_use: KeyPair, own_host: str) -> None:
    """Requires the new certificate to cover the node's own host, or one of the hosts of the certificate in use.

    That catches a certificate that was meant for another server, even if the node's settings lack the host name that
    clients use.
    """
    check_host(pair, list(dict.fromkeys([*hosts_of(in_use), own_host])))


def _check_bundle(bundle: Bundle) -> None:
    ends_ms = [one.expires_ms for one in read_certificates(bundle.path, bundle.pem)]
    if ends_ms and max(ends_ms) < time.time() * 1000:
        raise UnusableFile(bundle.path, "expired", f"every CA certificate in {bundle.path} has expired")


def _check_peer_port(tls: NodeTls, host: str) -> None:
    """Lets the node dial itself, with the contexts that the peer port would use."""
    path, contexts = tls.pair.path, tls.auth.tls
    assert contexts is not None
    try:
        listener = handshake.shake_hands(contexts.server, contexts.client, host)
    except (ssl.SSLError, ValueError) as error:
        try:
            handshake.check_leaf(tls.pair, as_client=True)
        except UnusableFile as problem:
            advice = "so the node cannot dial others unless they share a cluster secret (cluster_secret_file)"
            raise UnusableFile(path, problem.cause, f"{problem}, {advice}") from None
        what = f"{path} and {tls.bundle.path} fail in a handshake between nodes"
        raise UnusableFile(path, "handshake", f"{what}: {reason_of(error)}") from None
    if not names_host((listener.getpeercert() or {}).get("subjectAltName", ()), host):
        raise UnusableFile(path, "host", f"{path} lacks {host} as a subject alternative name, which other nodes need")
