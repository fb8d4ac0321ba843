"""Nodes authenticate with a secret or a certificate. A peer that fails to authenticate can read and change nothing."""

import asyncio
import queue
import socket
import struct
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.cli.certs import directory, signing
from raftsched.internal.v1.peer_pb2 import Hello, PeerMessage
from raftsched.model.levels import HIGHEST
from raftsched.node.credentials.files import watch_tls
from raftsched.raft.peer_auth import NO_AUTH, SECRET_PREFIX, PeerAuth, secret_auth
from raftsched.raft.peer_connection import MAX_HANDSHAKE_BYTES, PeerConnection, peer_address
from raftsched.raft.peer_handshake import PeerDialer, PeerListener
from tests.certificates import Certs
from tests.unit.raft.callers import free_addresses, propose, result
from tests.unit.raft.live import LiveNode
from tests.waiting import DEADLINE_S, eventually

SEEDED = settings(derandomize=True, database=None, deadline=None, max_examples=100)
SECRET = "0123456789abcdef" * 2
OLD, NEW = secret_auth(SECRET), secret_auth(SECRET[::-1])
HELLO = PeerMessage(hello=Hello(node=2, cluster="test", to=1, highest_level=HIGHEST))
TLS_ALERT = b"\x15"


@asynccontextmanager
async def running(
    directory: Path, addresses: dict[int, str], auth: PeerAuth, count: int = 1
) -> AsyncIterator[list[LiveNode]]:
    nodes = [LiveNode(number, directory / f"{number}", addresses, auth=auth) for number in range(1, count + 1)]
    for node in nodes:
        await node.start()
    try:
        yield nodes
    finally:
        for node in nodes:
            await node.stop()
    assert not any(node.error for node in nodes)


@contextmanager
def calling(address: str, auth: PeerAuth, first: PeerMessage = HELLO) -> Iterator[PeerConnection]:
    with socket.create_connection(peer_address(address), DEADLINE_S) as plain:
        plain.sendall(auth.preamble)
        with auth.tls.client.wrap_socket(plain, server_hostname="127.0.0.1") if auth.tls else plain as connected:
            connection = PeerConnection(connected)
            connection.send_blocking(first)
            yield connection


def response_to(address: str, auth: PeerAuth, first: PeerMessage = HELLO) -> str | None:
    """Returns the kind of the node's response, or None if it closes the connection without one."""
    with suppress(OSError), calling(address, auth, first) as connection:
        return connection.receive_blocking().WhichOneof("body")
    return None


def without_checks(auth: PeerAuth, preamble: bytes = b"") -> PeerAuth:
    """Returns a client that accepts any server certificate, so that only the node's checks decide."""
    auth.tls.client.check_hostname, auth.tls.client.verify_mode = False, 0
    return PeerAuth(preamble, tls=auth.tls)


def auth_methods_in_use(node: LiveNode) -> list[PeerAuth]:
    """Returns the authentication method of each open connection. Must run on the core thread."""
    ends = (*node.peers._outbound.values(), *node.peers._inbound.values())
    return [end.connection.auth for end in ends if end.connection is not None]


async def test_a_secret_is_introduced_and_rotated_node_by_node(tmp_path: Path) -> None:
    async def all_use(auth_methods: Sequence[PeerAuth], node: LiveNode) -> bool:
        in_use = await result(node.call(lambda: auth_methods_in_use(node)))
        return len(in_use) == 4 and set(in_use) <= set(auth_methods)

    addresses = free_addresses(3)
    async with running(tmp_path, addresses, NO_AUTH, 3) as nodes:
        for auth_methods in ((OLD, NO_AUTH), (OLD,), (NEW, OLD), (NEW,)):
            for node in nodes:
                node.peers.set_auth_methods(auth_methods)
                await eventually(lambda auth_methods=auth_methods, node=node: all_use(auth_methods, node))
                await propose(node)
        assert [response_to(addresses[1], auth) for auth in (NO_AUTH, OLD)] == [None, None]


async def test_a_connection_is_closed_when_its_authentication_method_is_withdrawn(tmp_path: Path) -> None:
    addresses = free_addresses(2)
    async with running(tmp_path, addresses, NO_AUTH) as (node,):
        with calling(addresses[1], NO_AUTH) as connection:
            assert connection.receive_blocking().HasField("welcome")
            node.peers.set_auth_methods((OLD,))
            with pytest.raises(ConnectionError):
                connection.receive_blocking()


async def test_a_node_with_a_secret_admits_only_peers_with_that_secret(tmp_path: Path) -> None:
    addresses, certified = free_addresses(2), watch_tls(Certs(tmp_path / "certs").node()).value.auth
    # The id of a secret is sent in the clear, so an eavesdropper can know it.
    knows_the_id = without_checks(secret_auth("another" * 5), OLD.preamble)
    async with running(tmp_path, addresses, OLD) as (node,):
        for auth in (NO_AUTH, NEW, without_checks(certified), knows_the_id):
            assert response_to(addresses[1], auth) is None
        assert not node.peers.peer_releases
        assert response_to(addresses[1], secret_auth(SECRET)) == "welcome"


async def test_a_client_certificate_gets_no_response_even_as_a_guest_on_a_nodes_host(tmp_path: Path) -> None:
    certs, addresses = Certs(tmp_path / "certs"), free_addresses(3)
    own, client, named = certs.node(), certs.issue("client"), certs.issue("named")
    # Other CAs put host names into client certificates too.
    holder = signing.request_of(directory._read(named.certificate)[0])
    holder = signing.CertificateRequest(
        holder.subject, holder.public_key, [signing.host_name("127.0.0.1")], is_node=False
    )
    directory._write_certificates(
        named.certificate, [directory.CertificateDirectory(certs.directory)._current_ca().sign(holder, 1)]
    )
    guest = PeerMessage(
        hello=Hello(node=7, cluster="test", to=1, highest_level=HIGHEST, address=addresses.pop(3), membership_index=9)
    )
    async with running(tmp_path, addresses, watch_tls(own).value.auth):
        for first in (HELLO, guest):
            responses = [
                response_to(addresses[1], watch_tls(files).value.auth, first) for files in (client, named, own)
            ]
            assert responses == [None, None, "welcome"]


@pytest.mark.parametrize("kind", ["secret", "certificate"])
def test_a_node_sends_no_message_to_an_impostor_at_a_peers_address(tmp_path: Path, kind: str) -> None:
    if kind == "secret":
        own, strangers = OLD, secret_auth("another" * 5)
    else:
        certs = Certs(tmp_path)
        own, strangers = (watch_tls(files).value.auth for files in (certs.node(), certs.issue("127.0.0.1")))
    strangers.tls.server.verify_mode = 0
    responses: list[object] = []
    with socket.create_server(("127.0.0.1", 0)) as server:
        dialer = PeerDialer(
            1,
            server.getsockname(),
            hello=Hello,
            auth_methods=lambda: (own,),
            on_response=lambda *arguments: responses.append(arguments),
        )
        dialer.dial()
        with server.accept()[0] as plain:
            dialer.stop()
            assert PeerConnection(plain).read(len(own.preamble)) == own.preamble
            with (
                pytest.raises(OSError, match="alert"),
                strangers.tls.server.wrap_socket(plain, server_side=True) as tls,
            ):
                tls.recv(1)
    assert not responses


def framed(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


@st.composite
def corrupt(draw: st.DrawFn, whole: bytes) -> bytes:
    at = draw(st.integers(0, len(whole)))
    return whole[:at] + draw(st.binary(max_size=8)) + whole[draw(st.integers(at, len(whole))) :]


FIRST_BYTES = st.one_of(
    st.binary(max_size=64),
    st.binary(max_size=64).map(framed),
    st.integers(MAX_HANDSHAKE_BYTES - 1, 2**32 - 1).map(struct.Struct(">I").pack),
    corrupt(framed(HELLO.SerializeToString())),
    corrupt(HELLO.SerializeToString()).map(framed),
    # The beginning of a TLS handshake.
    st.binary(max_size=64).map(lambda body: b"\x16\x03\x01" + struct.pack(">H", len(body) + 1) + b"\x01" + body),
)
PREAMBLES = st.sampled_from([b"", SECRET_PREFIX, OLD.preamble]) | corrupt(OLD.preamble)


def exchange(address: str, data: bytes) -> bytes:
    """Sends `data` to the listener, and returns all that it sends before it closes the connection."""
    received = b""
    with socket.create_connection(peer_address(address), DEADLINE_S) as connected:
        connected.sendall(data)
        with suppress(OSError):
            connected.shutdown(socket.SHUT_WR)
        with suppress(ConnectionResetError):
            while more := connected.recv(4096):
                received += more
    return received


@pytest.mark.parametrize("kind", ["secret", "certificate", "none"])
def test_any_bytes_at_the_listener_end_in_a_close_or_a_complete_message(tmp_path: Path, kind: str) -> None:
    auth = {"secret": OLD, "none": NO_AUTH}.get(kind) or watch_tls(Certs(tmp_path).node()).value.auth
    (address,) = free_addresses(1).values()
    admitted: queue.SimpleQueue[PeerMessage] = queue.SimpleQueue()

    def on_inbound(connection: PeerConnection, first: PeerMessage) -> None:
        admitted.put(first)
        connection.close()

    @SEEDED
    @given(PREAMBLES, FIRST_BYTES)
    def check(preamble: bytes, first: bytes) -> None:
        data = preamble + first
        assert exchange(address, data)[:1] in (b"", TLS_ALERT)
        if not admitted.empty():
            assert auth == NO_AUTH
            assert admitted.get() == PeerMessage.FromString(data[4 : 4 + int.from_bytes(data[:4])])

    listener = PeerListener(address, auth_methods=lambda: (auth,), on_inbound=on_inbound)
    listener.open()
    with closing(listener):
        check()
        assert response_to(address, auth) is None
        assert admitted.get(timeout=DEADLINE_S) == HELLO


NUMBERS = st.sampled_from([0, 1, 2, 2**32 - 1])
HELLOS = st.builds(
    Hello,
    node=NUMBERS,
    to=NUMBERS,
    cluster=st.just("test") | st.text(max_size=200),
    address=st.text(max_size=300) | st.text(max_size=20).map("[{}]:7100".format),
    membership_index=st.integers(0, 2**64 - 1),
    version=st.text(max_size=20),
    lowest_level=NUMBERS,
    highest_level=NUMBERS,
)


async def test_no_hello_lets_in_a_certificate_for_another_host(tmp_path: Path) -> None:
    certs, addresses = Certs(tmp_path / "certs"), free_addresses(2)
    other = watch_tls(certs.issue("other", "--host=other.invalid")).value.auth

    @settings(SEEDED, max_examples=40)
    @given(HELLOS)
    def check(hello: Hello) -> None:
        with calling(addresses[1], other, PeerMessage(hello=hello)) as connection:
            refusal = connection.receive_blocking().refusal
        assert refusal.problem.startswith("the certificate of node")
        assert not refusal.HasField("membership_index")

    async with running(tmp_path, addresses, watch_tls(certs.node()).value.auth) as (node,):
        await asyncio.to_thread(check)
        assert not node.peers.peer_releases
