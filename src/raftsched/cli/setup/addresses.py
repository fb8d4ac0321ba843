"""Parses and checks the addresses of a new cluster's nodes."""

from collections.abc import Sequence
from dataclasses import dataclass
from ipaddress import ip_address

from raftsched.cli.parsing.values import parse_address
from raftsched.node.http_settings import DEFAULT_PORT_DISTANCE, is_loopback
from raftsched.raft.peer_connection import peer_address, split_address

DEFAULT_PORT = 7100
_MAX_PORT = 65_535 - DEFAULT_PORT_DISTANCE
_SAME_HOST = ("localhost", "127.0.0.1")


@dataclass(frozen=True, slots=True)
class NodeAddress:
    """The host and the client port at which everybody reaches a node. An IPv6 host has no brackets."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_local(self) -> bool:
        return is_loopback(self.host)

    @property
    def http_port(self) -> int:
        return self.port + DEFAULT_PORT_DISTANCE

    def listen(self, port: int) -> str:
        """Returns the address to bind for `port`. It is a wildcard unless the host is loopback, because a machine's
        public address need not belong to one of its interfaces.
        """
        wildcard = "::" if ":" in self.host else "0.0.0.0"
        return str(NodeAddress(self.host if self.is_local else wildcard, port))


def parse_nodes(texts: Sequence[str]) -> list[NodeAddress]:
    """Parses HOST or HOST:PORT for each node. Raises ValueError unless the nodes can form a cluster."""
    nodes = [_parse(text) for text in texts]
    if not nodes:
        raise ValueError("give each node's HOST or HOST:PORT")
    if len({node.is_local for node in nodes}) > 1:
        raise ValueError("other machines cannot reach a loopback address; give every node an address in the network")
    owners: dict[tuple[str, int], int] = {}
    for number, node in enumerate(nodes, start=1):
        for port in (node.port, node.http_port, peer_address(str(node))[1]):
            if (other := owners.setdefault(("" if node.host in _SAME_HOST else node.host, port), number)) != number:
                raise ValueError(
                    f"nodes {other} and {number} would both use {NodeAddress(node.host, port)}; a node also needs its "
                    "port plus 1,000 and plus 10,000, so give nodes on one machine ports such as 7101, 7102 and 7103"
                )
    return nodes


def _parse(text: str) -> NodeAddress:
    if ":" not in text or text.endswith("]"):
        text = f"{text}:{DEFAULT_PORT}"
    host, port = split_address(parse_address(text))
    try:
        address = ip_address(host)
    except ValueError:
        host, is_wildcard = host.lower().removesuffix("."), "*" in host
    else:
        host, is_wildcard = str(address), address.is_unspecified
    if is_wildcard:
        raise ValueError(f"nobody can connect to {host}; give the machine's name or IP address")
    if port > _MAX_PORT:
        raise ValueError(f"{text!r} needs a port up to {_MAX_PORT}, because its HTTP port is 1,000 higher")
    return NodeAddress(host, port)
