"""Tests a node's TLS files with the gRPC library, whose TLS (BoringSSL) accepts less than Python's.

A running gRPC server cannot be asked instead. If it rejects reloaded files, it keeps its earlier ones, and says so only
on standard error.
"""

import re
import secrets
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime

import grpc

from raftsched.node.credentials.hosts import hosts_of
from raftsched.node.credentials.loaded import NodeTls
from raftsched.pki import handshake
from raftsched.pki.pem import UnusableFile

_TIMEOUT_S = 10.0
_KEY_TYPES = "it supports RSA, P-256 and P-384 keys"


def check_grpc(tls: NodeTls, own_host: str) -> None:
    """Tries the files in one call to a temporary gRPC server on the loopback interface. Raises UnusableFile."""
    pair, roots = tls.pair, tls.pair.leaf
    # The test client trusts the CA bundle if OpenSSL finds a chain to it, so that gRPC must find that chain too.
    # Otherwise the client trusts the node's certificate directly.
    with suppress(UnusableFile):
        handshake.check_issuer(pair, tls.bundle)
        roots = tls.bundle.pem
    # The node's certificate may be valid only for servers, so the test client gets a self-signed one. It is appended to
    # the server's CA bundle, so the handshake succeeds only if gRPC can read that bundle to its end.
    caller_key, caller = _self_signed()
    serving = grpc.ssl_server_credentials([(pair.key, pair.chain)], tls.bundle.pem + caller, require_client_auth=True)
    options = [
        ("grpc.ssl_target_name_override", [*hosts_of(pair), own_host][0].replace("*", "any")),
        ("grpc.enable_http_proxy", 0),
        ("grpc.use_local_subchannel_pool", 1),
    ]
    what = f"gRPC cannot use {pair.path} with {tls.bundle.path}"
    with ThreadPoolExecutor(1) as threads:
        server = grpc.server(threads, options=[("grpc.so_reuseport", 0)])
        try:
            port = server.add_secure_port("127.0.0.1:0", serving)
        except RuntimeError:
            raise UnusableFile(pair.path, "handshake", f"{what}: it cannot listen with them; {_KEY_TYPES}") from None
        server.start()
        try:
            calling = grpc.ssl_channel_credentials(roots, caller_key, caller)
            with grpc.secure_channel(f"ipv4:127.0.0.1:{port}", calling, options) as channel:
                channel.unary_unary("/raftsched.Rehearsal/Call", None, None)(b"", timeout=_TIMEOUT_S)
        except grpc.RpcError as error:
            if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                raise TimeoutError("the handshake with gRPC timed out") from None
            if error.code() is not grpc.StatusCode.UNIMPLEMENTED:
                # The random port is cut from the text, so that a repeated failure looks the same and is logged once.
                reason = re.sub(rf"^.*:{port}: ", "", error.details() or "")
                raise UnusableFile(pair.path, "handshake", f"{what} ({reason}); {_KEY_TYPES}") from None
        finally:
            # Without a grace period, gRPC reports the end of the connection on standard error.
            server.stop(_TIMEOUT_S).wait()


def _self_signed() -> tuple[bytes, bytes]:
    """Returns a new key and its certificate, in PEM."""
    # The import is lazy, so that nodes without TLS start faster.
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string(f"CN={secrets.token_hex(8)}")
    ever = datetime(1970, 1, 1, tzinfo=UTC), datetime(9999, 1, 1, tzinfo=UTC)
    certificate = x509.CertificateBuilder(name, name, key.public_key(), 1, *ever).sign(key, hashes.SHA256())
    pem = serialization.Encoding.PEM
    key_pem = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return key_pem, certificate.public_bytes(pem)
