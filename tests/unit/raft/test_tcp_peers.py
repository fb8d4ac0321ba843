"""Connections between nodes: admission, invalid input, large messages and slow peers."""

import asyncio
import pickle
import queue
import socket
import threading
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.internal.v1 import peer_pb2
from raftsched.model.levels import HIGHEST
from raftsched.node.config import TlsFiles
from raftsched.node.credentials.files import watch_tls
from raftsched.raft import peer_handshake, tcp_peers
from raftsched.raft.peer_auth import NO_AUTH, PeerAuth
from raftsched.raft.peer_connection import PeerConnection, names_host, peer_address
from raftsched.raft.peer_handshake import PeerListener
from raftsched.raft.tcp_peers import TcpPeers
from tests.unit.raft.bomb import Bomb
from tests.unit.raft.callers import (
    call,
    free_addresses,
    is_closed_by_peer,
    make_certificate,
    make_tls,
    propose,
    result,
    tls_of,
)
from tests.unit.raft.live import LiveNode
from tests.waiting import DEADLINE_S, eventually, until


@pytest.fixture(params=["plain", "encrypted"])
def tls(request: pytest.FixtureRequest, tmp_path: Path) -> PeerAuth:
    return make_tls(tmp_path / "tls") if request.param == "encrypted" else NO_AUTH


@pytest.mark.parametrize(
    ("hello", "problem"),
    [
        (peer_pb2.PeerMessage(report=b"no hello"), "did not begin with Hello"),
        (peer_pb2.PeerMessage(hello=peer_pb2.Hello(node=2, cluster="test", to=1, version="9.9")), "runs raftsched 9.9"),
        (peer_pb2.PeerMessage(hello=peer_pb2.Hello(node=9, cluster="test", to=1)), "not another member"),
        (peer_pb2.PeerMessage(hello=peer_pb2.Hello(node=1, cluster="test", to=1)), "not another member"),
        (peer_pb2.PeerMessage(hello=peer_pb2.Hello(node=2, cluster="test", to=3)), "wanted to reach node 3"),
    ],
)
async def test_a_caller_that_is_no_peer_is_refused(tmp_path: Path, hello: peer_pb2.PeerMessage, problem: str) -> None:
    addresses = free_addresses(3)
    node = LiveNode(1, tmp_path, addresses)
    await node.start()
    try:
        connection = call(addresses[1], hello)
        assert problem in connection.receive_blocking().refusal.problem
        with pytest.raises(ConnectionError):
            connection.receive_blocking()
        connection.close()
    finally:
        await node.stop()


@pytest.mark.parametrize("has_size", [True, False])
async def test_bytes_that_are_no_message_end_the_connection_and_run_nothing(tmp_path: Path, has_size: bool) -> None:
    addresses = free_addresses(1)
    node = LiveNode(1, tmp_path / "node", addresses)
    await node.start()
    target = tmp_path / "made by a stranger"
    data = pickle.dumps(Bomb(target))
    try:
        with socket.create_connection(peer_address(addresses[1]), 5) as stranger:
            stranger.sendall(len(data).to_bytes(4, "big") + data if has_size else data)
            assert is_closed_by_peer(stranger)
        assert not target.exists()
        await propose(node)
    finally:
        await node.stop()


@pytest.mark.parametrize("address", ["", "h", "h:", "h:x", "h:0", "h:70000", "h:²", "\0:1", "a" * 1_000 + ":1", ".:1"])
async def test_any_address_in_a_hello_is_harmless(tmp_path: Path, address: str) -> None:
    # There are two nodes, because a sole member would stop when a Hello names a newer membership.
    addresses = free_addresses(2)
    node, other = (LiveNode(number, tmp_path / str(number), addresses) for number in addresses)
    await asyncio.gather(node.start(), other.start())
    hello = peer_pb2.Hello(node=3, cluster="test", to=1, address=address, membership_index=1_000)
    try:
        connection = call(addresses[1], peer_pb2.PeerMessage(hello=hello))
        assert connection.receive_blocking().HasField("welcome" if address else "refusal")
        await propose(node)
        connection.close()
        await propose(node)
        assert node.error is None
    finally:
        await asyncio.gather(node.stop(), other.stop())


async def test_a_newer_connection_of_a_node_replaces_the_older_one(tmp_path: Path) -> None:
    addresses = free_addresses(2)
    node = LiveNode(1, tmp_path, addresses)
    await node.start()
    hello = peer_pb2.PeerMessage(hello=peer_pb2.Hello(node=2, cluster="test", to=1))
    try:
        old = call(addresses[1], hello)
        assert old.receive_blocking().welcome.node == 1
        new = call(addresses[1], hello)
        assert new.receive_blocking().welcome.node == 1
        with pytest.raises(ConnectionError):
            old.receive_blocking()
        new.send_blocking(peer_pb2.PeerMessage(report=b"from now"))
        await eventually(lambda: node.reports == [(2, b"from now")])
        for connection in (old, new):
            connection.close()
    finally:
        await node.stop()


async def test_of_two_processes_with_one_node_id_the_first_stays_and_the_other_is_refused(tmp_path: Path) -> None:
    """This happens when a machine is cloned. A restarted node is admitted at once."""
    addresses = free_addresses(2)
    node = LiveNode(1, tmp_path, addresses)
    await node.start()

    calls: list[PeerConnection] = []

    def call_as(run: int) -> str:
        """Connects as process `run`, and returns the reason of the refusal, or ""."""
        hello = peer_pb2.Hello(node=2, cluster="test", to=1, run=run)
        calls.append(call(addresses[1], peer_pb2.PeerMessage(hello=hello)))
        return calls[-1].receive_blocking().refusal.problem

    try:
        assert [call_as(run) for run in (5, 6, 7, 6)] == [""] * 4
        assert "another process runs as node 2" in call_as(7)
        assert not call_as(6), "its connection was lost, and it reconnected"
        assert "another process runs as node 2" in call_as(7)
        for connection in calls:
            connection.close()
        # Once the other process has disconnected, this one is admitted.
        await eventually(lambda: not call_as(7))
    finally:
        for connection in calls:
            connection.close()
        await node.stop()


async def test_the_process_at_the_nodes_address_stays_though_a_copy_of_it_was_there_before(tmp_path: Path) -> None:
    addresses = free_addresses(2)
    nodes = [LiveNode(number, tmp_path / str(number), addresses) for number in (1, 2)]
    await nodes[0].start()
    hello = peer_pb2.PeerMessage(hello=peer_pb2.Hello(node=2, cluster="test", to=1, run=5))
    copy = call(addresses[1], hello)
    try:
        assert copy.receive_blocking().HasField("welcome")
        await nodes[1].start()
        await propose(nodes[1])
        again = call(addresses[1], hello)
        assert "another process runs as node 2" in again.receive_blocking().refusal.problem
        again.close()
        await propose(nodes[1])
    finally:
        copy.close()
        for node in nodes:
            await node.stop()


@pytest.mark.suite("long")
@pytest.mark.parametrize("size", [1, 100_000, 10_000_000])
async def test_messages_of_any_size_arrive_whole_and_in_order(tmp_path: Path, size: int, tls: PeerAuth) -> None:
    """Large messages need several writes to the socket."""
    addresses = free_addresses(2)
    nodes = [LiveNode(number, tmp_path / f"{number}", addresses, auth=tls) for number in addresses]
    reports = [bytes([number]) * size for number in range(3)]
    for node in nodes:
        await node.start()
    try:
        one, other = nodes
        await eventually(lambda: 2 in one.replica.connected_ids)
        waiting = list(reports)
        one.peers.report_for = lambda _peer: waiting.pop(0) if waiting else b""
        for _ in reports:
            await result(one.call(lambda: one.peers.send_report(2)))
        await eventually(lambda: len(other.reports) >= 3)
        assert other.reports[:3] == [(1, report) for report in reports]
    finally:
        for node in nodes:
            await node.stop()


async def test_a_peer_that_does_not_keep_up_is_reconnected_and_raft_is_notified(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tcp_peers, "QUEUE_MAX_BYTES", 1_000_000)
    addresses = free_addresses(2)
    node = LiveNode(1, tmp_path, addresses)
    events: list[str] = []
    welcomed = []
    with socket.create_server(peer_address(addresses[2])) as server:

        def welcome() -> None:
            """Accepts two connections with Welcome, and reads nothing more from them."""
            for _ in range(2):
                connection = PeerConnection(server.accept()[0])
                welcomed.append((connection, connection.receive_blocking()))
                connection.send_blocking(peer_pb2.PeerMessage(welcome=peer_pb2.Welcome(node=2)))

        await node.start()
        # The start sets Raft's own callbacks, so the connection must not come up before these replace them.
        node.peers.setOnNodeConnectedCallback(lambda peer: events.append(f"up {peer}"))
        node.peers.setOnNodeDisconnectedCallback(lambda peer: events.append(f"down {peer}"))
        listening = asyncio.create_task(asyncio.to_thread(welcome))
        try:
            await eventually(lambda: events == ["up 2"])
            node.peers.report_for = lambda _peer: b"x" * 500_000

            def send_report() -> None:
                node.peers.send_report(2)
                node.peers.flush()

            async with asyncio.timeout(DEADLINE_S):
                while "down 2" not in events:
                    await result(node.call(send_report))
            node.peers.report_for = lambda _peer: b""
            await eventually(lambda: events == ["up 2", "down 2", "up 2"])
            await listening
        finally:
            await node.stop()
    for connection, _ in welcomed:
        connection.close()


@pytest.mark.suite("long")
async def test_silent_connections_are_evicted_for_new_handshakes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tls: PeerAuth
) -> None:
    monkeypatch.setattr(peer_handshake, "MAX_PENDING_HANDSHAKES", 3)
    addresses = free_addresses(2)
    first, second = (LiveNode(number, tmp_path / f"{number}", addresses, auth=tls) for number in addresses)
    await first.start()
    silent = [socket.create_connection(peer_address(addresses[1]), 5) for _ in range(5)]
    try:
        await second.start()
        await eventually(lambda: 1 in second.replica.connected_ids)
        for one in silent[:3]:
            assert is_closed_by_peer(one)
    finally:
        for one in silent:
            one.close()
        await first.stop()
        await second.stop()


async def test_nodes_find_each_other_once_there_are_threads_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    has_threads = False
    start = threading.Thread.start

    def start_if_possible(thread: threading.Thread) -> None:
        if not has_threads and thread.name.startswith(("dial-", "peer-handshake")):
            raise RuntimeError("can't start new thread")
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", start_if_possible)
    monkeypatch.setattr(peer_handshake, "LONGEST_BACKOFF_S", 0.1)
    addresses = free_addresses(2)
    nodes = [LiveNode(number, tmp_path / f"{number}", addresses) for number in addresses]
    for node in nodes:
        await node.start()
    try:
        hello = peer_pb2.PeerMessage(hello=peer_pb2.Hello(node=2, cluster="test", to=1))
        connection = call(addresses[1], hello)
        with pytest.raises(ConnectionError):
            connection.receive_blocking()
        connection.close()
        await eventually(lambda: "cannot accept a connection" in caplog.text and "cannot reach peer" in caplog.text)
        has_threads = True
        await propose(nodes[0])
        assert [node.error for node in nodes] == [None, None]
    finally:
        for node in nodes:
            await node.stop()


async def test_the_number_of_guests_is_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tcp_peers, "MAX_GUESTS", 2)
    addresses = free_addresses(2)
    node = LiveNode(1, tmp_path, addresses)
    await node.start()
    connections = []

    def greet(number: int) -> str:
        hello = peer_pb2.Hello(node=number, cluster="test", to=1, address="127.0.0.1:9", membership_index=1_000)
        connections.append(call(addresses[1], peer_pb2.PeerMessage(hello=hello)))
        return str(connections[-1].receive_blocking().WhichOneof("body"))

    try:
        assert [greet(number) for number in (7, 8, 9, 8, 2)] == ["welcome", "welcome", "refusal", "welcome", "welcome"]
    finally:
        for connection in connections:
            connection.close()
        await node.stop()


async def test_a_member_with_a_newer_membership_is_dialed_at_its_new_address(tmp_path: Path) -> None:
    """The loss of the old connection is reported before the new one, even if the core thread is busy."""
    addresses = free_addresses(3)
    node = LiveNode(1, tmp_path, {number: addresses[number] for number in (1, 2)})
    has_responded = threading.Event()
    connections = []

    def respond(server: socket.socket) -> None:
        connections.append(PeerConnection(server.accept()[0]))
        connections[-1].receive_blocking()
        connections[-1].send_blocking(peer_pb2.PeerMessage(welcome=peer_pb2.Welcome(node=2)))

    def be_busy() -> None:
        """Blocks the core thread until the new connection is waiting for it."""
        assert has_responded.wait(DEADLINE_S)
        until(lambda: node.peers._arriving, every_s=0.001)

    with (
        socket.create_server(peer_address(addresses[2])) as old,
        socket.create_server(peer_address(addresses[3])) as new,
    ):
        await node.start()
        try:
            await asyncio.to_thread(respond, old)
            await eventually(lambda: node.replica.connected_ids == {2})
            hello = peer_pb2.Hello(node=2, cluster="test", to=1, address=addresses[3], membership_index=1_000)
            # The core thread handles the loss and the new connection in the same round.
            connections.append(call(addresses[1], peer_pb2.PeerMessage(hello=hello)))
            assert connections[-1].receive_blocking().HasField("welcome")
            node.call(be_busy)
            await asyncio.to_thread(respond, new)
            has_responded.set()
            await eventually(lambda: node.replica.connected_ids == {2})
            await result(node.call(lambda: node.peers.send_report(2)))
            assert node.replica.connected_ids == {2}
        finally:
            await node.stop()
            for connection in connections:
                connection.close()


async def test_a_guest_needs_only_a_newer_membership_than_the_applied_one(tmp_path: Path) -> None:
    addresses = free_addresses(3)
    guest_address = addresses.pop(3)
    # The peer is down, so Raft does not change the members. A sole leader would stop at the guest's Hello.
    node = LiveNode(1, tmp_path, addresses)
    await node.start()
    try:
        with socket.create_server(peer_address(guest_address)) as server:
            server.settimeout(DEADLINE_S)
            await result(node.call(lambda: node.peers.set_peers(addresses, 9, 1)))
            hello = peer_pb2.Hello(node=7, cluster="test", to=1, address=guest_address, membership_index=5)
            with closing(call(addresses[1], peer_pb2.PeerMessage(hello=hello))) as guest:
                assert guest.receive_blocking().HasField("welcome")
                with closing(PeerConnection((await asyncio.to_thread(server.accept))[0])) as responding:
                    assert responding.receive_blocking().hello.to == 7
    finally:
        await node.stop()


@pytest.mark.suite("long")
async def test_only_nodes_with_a_certificate_of_the_same_ca_are_admitted(tmp_path: Path) -> None:
    ours, theirs = (make_tls(tmp_path / name) for name in ("ours", "theirs"))
    addresses = free_addresses(3)
    nodes = {number: LiveNode(number, tmp_path / f"{number}", addresses, auth=ours) for number in addresses}
    for node in nodes.values():
        await node.start()
    try:
        await propose(nodes[1])
        await nodes.pop(3).stop()
        await eventually(lambda: not any(3 in node.replica.connected_ids for node in nodes.values()))
        await propose(nodes[1])
        stranger = nodes[3] = LiveNode(3, tmp_path / "stranger", addresses, auth=theirs)
        await stranger.start()
        unencrypted = call(addresses[1], peer_pb2.PeerMessage(hello=peer_pb2.Hello(node=3, cluster="test", to=1)))
        with pytest.raises(ConnectionError):
            unencrypted.receive_blocking()
        unencrypted.close()
        await propose(nodes[1])
        assert not stranger.replica.connected_ids
        assert not any(3 in node.replica.connected_ids for node in nodes.values())
    finally:
        for node in nodes.values():
            await node.stop()


@pytest.mark.suite("long")
async def test_a_clients_certificate_does_not_make_a_node(tmp_path: Path) -> None:
    ca = make_certificate(tmp_path / "ca", "DNS:ca")
    node_tls, client_tls = (
        tls_of(make_certificate(tmp_path / name, names, ca), ca)
        for name, names in (("node", "IP:127.0.0.1"), ("client", "DNS:me"))
    )
    addresses = free_addresses(2)
    node = LiveNode(1, tmp_path / "data", addresses, auth=node_tls)
    await node.start()
    hello = peer_pb2.PeerMessage(hello=peer_pb2.Hello(node=2, cluster="test", to=1, highest_level=HIGHEST))
    try:
        for tls, respond in ((client_tls, "refusal"), (node_tls, "welcome")):
            connected = socket.create_connection(peer_address(addresses[1]))
            connection = PeerConnection(tls.tls.client.wrap_socket(connected, server_hostname="127.0.0.1"))
            connection.send_blocking(hello)
            assert connection.receive_blocking().WhichOneof("body") == respond
            connection.close()
    finally:
        await node.stop()


@pytest.mark.suite("long")
async def test_evicting_a_connection_during_its_admission_is_harmless(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer_handshake, "MAX_PENDING_HANDSHAKES", 1)
    both = make_tls(tmp_path / "tls")
    (address,) = free_addresses(1).values()
    certified: queue.SimpleQueue[bool] = queue.SimpleQueue()

    def on_inbound(connection: PeerConnection, _first: peer_pb2.PeerMessage) -> None:
        with socket.create_connection(peer_address(address), 5) as another:
            # Accepting this second connection evicts the first one.
            assert is_closed_by_peer(caller)
            another.shutdown(socket.SHUT_RDWR)
        certified.put(connection.certifies("127.0.0.1"))
        connection.close()

    listener = PeerListener(address, auth_methods=lambda: (both,), on_inbound=on_inbound)
    listener.open()
    caller = both.tls.client.wrap_socket(
        socket.create_connection(peer_address(address), 5), server_hostname="127.0.0.1", suppress_ragged_eofs=True
    )
    PeerConnection(caller).send_blocking(peer_pb2.PeerMessage(hello=peer_pb2.Hello(node=2)))
    assert await asyncio.to_thread(certified.get, timeout=DEADLINE_S)
    caller.close()
    listener.close()


@pytest.mark.parametrize(
    ("name", "host", "is_named"),
    [
        (("IP Address", "10.0.0.1"), "10.0.0.1", True),
        (("IP Address", "10.0.0.1"), "10.0.0.2", False),
        (("IP Address", "0:0:0:0:0:0:0:1"), "::1", True),
        (("DNS", "10.0.0.1"), "10.0.0.1", False),
        (("DNS", "Node-1.example.org"), "node-1.EXAMPLE.org", True),
        (("DNS", "*.example.org"), "node-1.example.org", True),
        (("DNS", "*.example.org"), "a.node-1.example.org", False),
        (("DNS", "*.example.org"), "example.org", False),
        (("DNS", "*"), "localhost", False),
        (("email", "node-1"), "node-1", False),
    ],
)
def test_certificate_names_are_matched_against_the_host(name: tuple[str, str], host: str, is_named: bool) -> None:
    assert names_host([("DNS", "other"), name], host) == is_named


async def test_nothing_is_sent_before_the_transport_is_started() -> None:
    addresses = free_addresses(3)
    peers = TcpPeers(
        node_id=1, peers=addresses, cluster_id="test", run=1, listen=addresses[1], deliver=lambda call: call()
    )
    assert not peers.send_report(2)
    peers.close()


@pytest.mark.parametrize(
    ("address", "expected"),
    [
        ("h:7100", ("h", 17_100)),
        ("[::1]:55535", ("::1", 65_535)),
        ("h:55536", ("h", 45_536)),
        ("h:65535", ("h", 55_535)),
    ],
)
def test_the_peer_port_is_ten_thousand_above_or_below_the_client_port(address: str, expected: tuple[str, int]) -> None:
    assert peer_address(address) == expected


@pytest.mark.suite("long")
def test_files_that_do_not_fit_together_are_named(tmp_path: Path) -> None:
    one, other = (make_certificate(tmp_path / name, "IP:127.0.0.1") for name in ("one", "other"))
    certificate, key = one / "certificate.pem", other / "key.pem"
    with pytest.raises(OSError, match=f"{certificate} and {key} are not a certificate .* issued for another key"):
        watch_tls(TlsFiles(certificate, key, certificate))
    with pytest.raises(OSError, match=f"{key} is not a CA certificate"):
        watch_tls(TlsFiles(certificate, one / "key.pem", key))
