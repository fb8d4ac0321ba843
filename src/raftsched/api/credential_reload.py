"""Brings renewed certificates and secrets to the ports of a running node. Open connections of clients go on."""

import asyncio
import logging
import signal
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress

import grpc

from raftsched.node.credentials.files import Credentials, HttpTls
from raftsched.node.credentials.watched import Watched
from raftsched.raft.peer_auth import PeerAuth

logger = logging.getLogger(__name__)

POLL_INTERVAL_S = 2.0


async def reload_credentials(credentials: Credentials, set_auth_methods: Callable[[Sequence[PeerAuth]], None]) -> None:
    """Reads the files again at intervals and on SIGHUP, until cancelled."""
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
    """None without TLS. gRPC for Python either requires a client's certificate or asks for none."""
    if (tls := credentials.tls) is None:
        return None
    in_use = tls.value

    def configuration() -> grpc.ServerCertificateConfiguration:
        return grpc.ssl_server_certificate_configuration([(in_use.key, in_use.certificate)], in_use.authority)

    def renewed() -> grpc.ServerCertificateConfiguration | None:
        """Called by gRPC before each handshake."""
        nonlocal in_use
        if tls.value is in_use:
            return None
        in_use = tls.value
        return configuration()

    required = in_use.files.require_client_certificate
    return grpc.dynamic_ssl_server_credentials(configuration(), renewed, required)  # type: ignore[arg-type]


def https_context(https: Watched[HttpTls] | None) -> ssl.SSLContext | None:
    """A context that hands each handshake to the newest one. OpenSSL calls back even if the client names no host."""
    if https is None:
        return None

    def choose(connection: ssl.SSLObject | ssl.SSLSocket, _host: str | None, _context: object) -> None:
        connection.context = https.value.context

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.sni_callback = choose
    return context
