"""The contents of a node's TLS files, in the forms that its ports use."""

import ssl
from dataclasses import dataclass

from raftsched.node.config import TlsFiles
from raftsched.node.credentials.expiry import CertificateExpiry
from raftsched.pki.pem import Bundle, KeyPair
from raftsched.raft.peer_auth import PeerAuth


@dataclass(frozen=True, slots=True)
class NodeTls:
    """The `[tls]` files. The client port uses `pair` and `bundle`, and `auth` holds the same for the peer port."""

    files: TlsFiles
    pair: KeyPair
    bundle: Bundle
    auth: PeerAuth
    expiries: tuple[CertificateExpiry, ...]


@dataclass(frozen=True, slots=True)
class HttpTls:
    """The HTTPS certificate, and the context that presents it."""

    pair: KeyPair
    context: ssl.SSLContext
    expiries: tuple[CertificateExpiry, ...]
