"""Reloads certificates and cluster secrets from their files, so that they can be rotated without a restart.

New TLS handshakes on the gRPC and HTTP ports use the reloaded certificates. Open client connections are not
interrupted.
"""

import asyncio
import logging
import signal
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress

import grpc

from raftsched.node.credentials.files import Credentials
from raftsched.node.credentials.loaded import HttpTls
from raftsched.node.credentials.watched import Watched
from raftsched.raft.peer_auth import PeerAuth

logger = logging.getLogger(__name__)

POLL_INTERVAL_S = 2.0


async def reload_credentials(credentials: Credentials, set_auth_methods: Callable[[Sequence[PeerAuth]], None]) -> None:
    """Reloads the credential files periodically and on SIGHUP, until the task is cancelled.

    After each reload, the callback passes the current credentials for peer authentication to the Raft transport.
    """
    asked = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, asked.set)
    while True:
        with suppress(TimeoutError):
            await asyncio.wait_for(asked.wait(), POLL_INTERVAL_S if credentials.has_files else None)
            logger.info("SIGHUP: reading certificates and secrets again")
        asked.clear()
        await asyncio.to_thread(credentials.refresh)
        set_auth_methods(credentials.peer_auth_methods())


def grpc_credentials(credentials: Credentials) -> grpc.ServerCredentials | None:
    """Returns gRPC server credentials that pick up reloaded certificates, or None if TLS is off.

    gRPC for Python has no optional client certificates: it either requires one or does not ask for one.
    """
    if (tls := credentials.tls) is None:
        return None
    in_use = tls.value

    def configuration() -> grpc.ServerCertificateConfiguration:
        return grpc.ssl_server_certificate_configuration([(in_use.pair.key, in_use.pair.chain)], in_use.bundle.pem)

    def renewed() -> grpc.ServerCertificateConfiguration | None:
        """Returns the new configuration, or None if it is unchanged. gRPC calls this before each handshake."""
        nonlocal in_use
        if tls.value is in_use:
            return None
        in_use = tls.value
        return configuration()

    required = in_use.files.require_client_certificate
    return grpc.dynamic_ssl_server_credentials(configuration(), renewed, required)  # type: ignore[arg-type]


def https_context(https: Watched[HttpTls] | None) -> ssl.SSLContext | None:
    """Returns an SSL context that switches each handshake to the newest certificate, or None if HTTPS is off.

    The switch happens in the SNI callback, which OpenSSL calls even if the client sends no server name.
    """
    if https is None:
        return None

    def choose(connection: ssl.SSLObject | ssl.SSLSocket, _host: str | None, _context: object) -> None:
        connection.context = https.value.context

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.sni_callback = choose
    return context
