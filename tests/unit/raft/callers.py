"""Who calls replicas that run as in production: clients, other nodes, strangers; and their certificates."""

import asyncio
import socket
import subprocess
from concurrent.futures import Future
from pathlib import Path

from raftsched.internal.v1 import peer_pb2
from raftsched.model import levels
from raftsched.node.config import TlsFiles
from raftsched.node.credentials.files import watch_tls
from raftsched.raft.peer_auth import PeerAuth
from raftsched.raft.peer_connection import PeerConnection, peer_address
from tests.cluster.processes import free_ports
from tests.unit.raft.live import LiveNode
from tests.waiting import DEADLINE_S


def free_addresses(count: int) -> dict[int, str]:
    """Where nothing of these tests is bound but the port for nodes, which no connection gets while its node is away."""
    return {number: f"127.0.0.1:{port}" for number, port in enumerate(free_ports(count), 1)}


def call(address: str, first: peer_pb2.PeerMessage) -> PeerConnection:
    """A connection to the node there, which begins with this message: of the oldest release, unless it names one."""
    if first.HasField("hello") and not first.hello.version:
        first.hello.version = levels.RELEASE_OF_LEVEL[levels.LOWEST]
    connection = PeerConnection(socket.create_connection(peer_address(address)))
    connection.send_blocking(first)
    return connection


def is_closed_by_peer(connected: socket.socket) -> bool:
    """Waits for the other end to do it; whatever it had not read resets the connection."""
    try:
        return connected.recv(1) == b""
    except ConnectionResetError:
        return True


def make_certificate(directory: Path, names: str, signed_by: Path | None = None, *, days: int = 2) -> Path:
    """In a new directory, for these subject alternative names; signed by that directory's, else by itself."""
    directory.mkdir()
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    command += ["-subj", f"/CN={directory.name}", "-addext", f"subjectAltName={names}", "-days", str(days)]
    command += ["-keyout", str(directory / "key.pem"), "-out", str(directory / "certificate.pem")]
    if signed_by is not None:
        command += ["-CA", str(signed_by / "certificate.pem"), "-CAkey", str(signed_by / "key.pem")]
        command += ["-addext", "basicConstraints=critical,CA:FALSE"]
    subprocess.run(command, check=True, capture_output=True)
    return directory


def tls_of(directory: Path, ca: Path) -> PeerAuth:
    return watch_tls(TlsFiles(directory / "certificate.pem", directory / "key.pem", ca / "certificate.pem")).value.auth


def make_tls(directory: Path) -> PeerAuth:
    """A certificate for 127.0.0.1 that is its own authority."""
    made = make_certificate(directory, "IP:127.0.0.1")
    return tls_of(made, made)


async def result(future: "Future[object]") -> object:
    return await asyncio.wait_for(asyncio.wrap_future(future), DEADLINE_S)


async def propose(node: LiveNode, payload: str = "") -> None:
    """Proposes once a second until any copy is applied, since a change of leader may lose a command."""
    copies: list[asyncio.Future[None]] = []
    try:
        async with asyncio.timeout(DEADLINE_S):
            while not any(copy.done() for copy in copies):
                copies.append(asyncio.wrap_future(node.propose(payload)))
                await asyncio.wait(copies, timeout=1, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for copy in copies:
            copy.cancel()
