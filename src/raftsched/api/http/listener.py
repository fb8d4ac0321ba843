"""Opens the HTTP port's listening socket. A node does this first, because it advertises the address to its peers."""

import logging
import socket
import ssl
from dataclasses import dataclass
from urllib.parse import urlsplit

from raftsched.node.config import NodeConfig
from raftsched.node.http_settings import DEFAULT_PORT_DISTANCE, OFF, origin_of
from raftsched.raft.peer_connection import peer_address, split_address

log = logging.getLogger(__name__)

_LOOPBACK = "127.0.0.1"


@dataclass(frozen=True, slots=True)
class Listener:
    """An open socket. `url` is where browsers reach the port, and `names` are the accepted values of the
    Host header.
    """

    socket: socket.socket
    tls: ssl.SSLContext | None
    url: str
    names: frozenset[str]


def open_listener(config: NodeConfig, tls: ssl.SSLContext | None = None) -> Listener | None:
    """Opens the socket, or returns None if the HTTP port is disabled. Raises OSError."""
    settings = config.http
    if settings.listen == OFF:
        return None
    opened = _bind(*split_address(settings.listen)) if settings.listen else _bind_default(config)
    own_host = split_address(config.peers[config.node_id])[0]
    bound_host, port = opened.getsockname()[:2]
    host = own_host if bound_host in ("0.0.0.0", "::") else split_address(settings.listen)[0] or bound_host
    host_and_port = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    url = origin_of(settings.url or f"{'https' if tls else 'http'}://{host_and_port}")
    names = (own_host, host, socket.gethostname(), urlsplit(url).hostname or host, *settings.hosts)
    return Listener(opened, tls, url, frozenset(name.lower().removesuffix(".") for name in names))


def _bind_default(config: NodeConfig) -> socket.socket:
    """Binds the default HTTP port on loopback: the node's gRPC port plus DEFAULT_PORT_DISTANCE.

    Binds any free port instead if that one is in use, or is a cluster member's port. The operator did not ask for the
    default port, so a conflict must not prevent this node from starting, nor a member on the same machine that starts
    later.
    """
    port = split_address(config.listen)[1] + DEFAULT_PORT_DISTANCE
    of_members = {split(address)[1] for address in config.peers.values() for split in (split_address, peer_address)}
    if port in of_members or port > 65_535:
        return _bind(_LOOPBACK, 0)
    try:
        return _bind(_LOOPBACK, port)
    except OSError as error:
        log.warning("%s; taking a free port instead, since --http-listen names none", error)
        return _bind(_LOOPBACK, 0)


def _bind(host: str, port: int) -> socket.socket:
    if host in ("*", "::"):
        # As on the peer port, "*" and "::" mean all IPv4 addresses and, if the kernel supports them, all IPv6
        # addresses.
        host = "::" if socket.has_dualstack_ipv6() else "0.0.0.0"
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, port), family=family, dualstack_ipv6=host == "::")
    except (OSError, ValueError) as error:
        raise OSError(f"cannot listen for HTTP on {host}:{port}: {error}") from error
