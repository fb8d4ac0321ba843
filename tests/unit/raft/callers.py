"""Helpers for tests of live replicas: free addresses, raw peer connections, certificates and proposals."""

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
from tests.programs import require_program
from tests.unit.raft.live import LiveNode
from tests.waiting import DEADLINE_S


def free_addresses(count: int) -> dict[int, str]:
    """Returns loopback client addresses by node id.

    Only their peer ports are bound, and no outgoing connection can take such a port while its node is down.
    """
    return {number: f"127.0.0.1:{port}" for number, port in enumerate(free_ports(count), 1)}


def call(address: str, first: peer_pb2.PeerMessage) -> PeerConnection:
    """Connects to a node's peer port and sends `first`. A Hello without a release gets today's levels."""
    if first.HasField("hello") and not (first.hello.version or first.hello.release):
        first.hello.lowest_level, first.hello.highest_level = levels.LOWEST, levels.HIGHEST
    connection = PeerConnection(socket.create_connection(peer_address(address)))
    connection.send_blocking(first)
    return connection


def is_closed_by_peer(connected: socket.socket) -> bool:
    """Waits for the next byte, and returns whether the other end closed instead.

    A close with unread data is a reset.
    """
    try:
        return connected.recv(1) == b""
    except ConnectionResetError:
        return True


def make_certificate(directory: Path, names: str, signed_by: Path | None = None, *, days: int = 2) -> Path:
    """Writes a key and a certificate for the subject alternative `names` into a new directory.

    The certificate in the directory `signed_by` signs it; without one it is self-signed.
    """
    directory.mkdir()
    command = [
        require_program("openssl"),
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:prime256v1",
        "-nodes",
    ]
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
    """Returns the authentication for a self-signed certificate for 127.0.0.1, which is also its own CA."""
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
