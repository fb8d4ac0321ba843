"""Presents a credential at one port of a test's node, always on a new connection."""

import socket
import ssl
from collections.abc import Iterable
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPSConnection
from pathlib import Path

import grpc

from raftsched.internal.v1 import peer_pb2
from raftsched.raft.peer_auth import PeerAuth
from raftsched.raft.peer_connection import PeerConnection, peer_address, split_address
from raftsched.v1 import access_pb2, access_pb2_grpc
from tests.cluster.api import Node
from tests.cluster.processes import HTTP_PORT_DISTANCE
from tests.waiting import DEADLINE_S

# The results of `grant_names` for a token without a grant: in a cluster that enforces roles, and in another.
REFUSED, NO_GRANT = "(refused)", ""
# The result for every token if the TLS handshake fails, or if the node cannot respond yet.
UNAVAILABLE = "(unavailable)"


@dataclass(frozen=True, slots=True)
class KeyPair:
    """The PEM contents of a certificate and its key."""

    certificate: bytes
    key: bytes

    @classmethod
    def read(cls, directory: Path, name: str) -> "KeyPair":
        return cls((directory / f"{name}.pem").read_bytes(), (directory / f"{name}.key").read_bytes())

    def credentials(self, ca_file: Path) -> grpc.ChannelCredentials:
        return grpc.ssl_channel_credentials(ca_file.read_bytes(), self.key, self.certificate)


def grant_names(address: str, ca_file: Path, own: KeyPair, tokens: Iterable[str]) -> list[str]:
    """Returns for each token the name of its grant at the client port, from a linearizable read."""

    def name_of(token: str) -> str:
        request = access_pb2.WhoAmIRequest(read={"linearizable": True})
        try:
            return stub.WhoAmI(request, metadata=[("authorization", f"Bearer {token}")], timeout=DEADLINE_S).grant.name
        except grpc.RpcError as error:
            return {grpc.StatusCode.UNAUTHENTICATED: REFUSED, grpc.StatusCode.UNAVAILABLE: UNAVAILABLE}[error.code()]

    with closing(Node(address, own.credentials(ca_file))) as node:
        stub = access_pb2_grpc.AccessServiceStub(node.channel)
        return [name_of(token) for token in tokens]


def http_statuses(address: str, ca_file: Path, tokens: Iterable[str]) -> list[int]:
    """Returns for each token the status of a request that only an admin may make at the HTTP port."""
    host, port = split_address(address)
    context, statuses = ssl.create_default_context(cafile=ca_file), []
    with closing(HTTPSConnection(host, port + HTTP_PORT_DISTANCE, context=context, timeout=DEADLINE_S)) as connection:
        for token in tokens:
            connection.request("GET", "/api/grants", headers={"Authorization": f"Bearer {token}"})
            with connection.getresponse() as response:
                response.read()
                statuses.append(response.status)
    return statuses


def authenticates_as_peer(address: str, auth: PeerAuth) -> bool:
    """Whether the peer port responds to a Hello, as it does only after authentication.

    The Hello names another cluster, so that the node never takes the probe for a member.
    """
    host, port = peer_address(address)
    with socket.create_connection((host, port), DEADLINE_S) as plain:
        try:
            plain.sendall(auth.preamble)
            with auth.tls.client.wrap_socket(plain, server_hostname=host) as connected:
                connection = PeerConnection(connected, auth)
                connection.send_blocking(peer_pb2.PeerMessage(hello=peer_pb2.Hello(cluster="probe")))
                return connection.receive_blocking().HasField("refusal")
        except (ConnectionError, ssl.SSLError):
            return False
