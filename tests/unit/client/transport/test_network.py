"""Calls get through firewalls, proxies and slow networks, or fail with an error that says why."""

import asyncio
import socket

import grpc
import pytest

from raftsched.api.server import MIN_PING_INTERVAL_MS
from raftsched.cli.cluster.node_stubs import cluster_stub
from raftsched.client import (
    Client,
    DeadlineExceeded,
    InvalidField,
    NoQuorum,
    OutcomeUnknown,
    RaftschedError,
    Unavailable,
)
from raftsched.client.transport import blocking, channels, failover, sockets
from raftsched.client.transport.network import CHANNEL_OPTIONS, MAX_MESSAGE_BYTES
from raftsched.client.transport.target import Target
from raftsched.v1 import cluster_pb2, job_pb2
from tests.unit.client.faulty_proxy import FaultyProxy
from tests.unit.client.scripted_jobs import JobsNode, hang, refusal
from tests.waiting import DEADLINE_S, EXPIRING_S, eventually


@pytest.fixture
def _short_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failover, "_FIRST_ATTEMPT_S", EXPIRING_S)
    monkeypatch.setattr(channels, "_REPLACE_AFTER_S", EXPIRING_S / 2)


def test_a_timeout_hides_an_earlier_error_only_if_it_puts_the_outcome_in_doubt() -> None:
    timeout, page, refusal = DeadlineExceeded(), OutcomeUnknown("a proxy's page"), NoQuorum()
    assert failover.more_informative(timeout, page, mutates=True) is page
    assert failover.more_informative(page, timeout, mutates=True) is page
    assert failover.more_informative(timeout, refusal, mutates=True) is timeout
    assert failover.more_informative(timeout, refusal) is refusal


@pytest.mark.parametrize("left_s", [0.05, -1.0])
async def test_no_retry_begins_without_the_time_for_it(monkeypatch: pytest.MonkeyPatch, left_s: float) -> None:
    async def oversleep(_duration_s: float) -> None:
        clock_s.append(DEADLINE_S - left_s)

    clock_s = [0.0]
    monkeypatch.setattr(blocking, "now_s", lambda: sum(clock_s))
    monkeypatch.setattr(blocking, "sleep", oversleep)
    monkeypatch.setattr(failover, "_FIRST_ATTEMPT_S", DEADLINE_S)
    async with JobsNode() as node, Client([node.address], timeout_s=DEADLINE_S) as client:
        node.script.extend([refusal(grpc.StatusCode.UNAVAILABLE, "NO_QUORUM"), hang])
        with pytest.raises(NoQuorum):
            await client.cancel(1)


@pytest.mark.parametrize("variable", ["http_proxy", "https_proxy", "grpc_proxy"])
async def test_proxies_in_the_environment_are_ignored(monkeypatch: pytest.MonkeyPatch, variable: str) -> None:
    async with JobsNode() as node, FaultyProxy(node.address) as proxy:
        for name in ("no_proxy", "no_grpc_proxy", "https_proxy", "grpc_proxy"):
            monkeypatch.delenv(name, raising=False)
        monkeypatch.setenv(variable, f"http://{proxy.address}")
        async with Client([node.address]) as client:
            await client.status()
        with cluster_stub(node.address, None) as stub:
            await asyncio.to_thread(stub.GetStatus, cluster_pb2.GetStatusRequest())
        assert proxy.connections == 0


@pytest.mark.suite("long")
@pytest.mark.parametrize("kind", [channels.ChannelPool, sockets.SocketPool])
async def test_a_request_that_no_node_would_read_is_refused_before_it_is_sent(kind: type[failover.NodePool]) -> None:
    request = job_pb2.CreateJobRequest(job=job_pb2.Job(payload=bytes(MAX_MESSAGE_BYTES)))
    async with JobsNode() as node, FaultyProxy(node.address) as proxy:
        pool = kind(Target([proxy.address]))
        with pytest.raises(InvalidField, match="at most 67,108,864 can be sent: split it"):
            await pool.call(lambda stubs: stubs.jobs.CreateJob, request, timeout_s=DEADLINE_S)
        await pool.close()
        assert proxy.connections == 0


@pytest.mark.usefixtures("_short_timeouts")
async def test_one_timeout_replaces_all_connections_that_a_firewall_dropped() -> None:
    async with (
        JobsNode() as node,
        FaultyProxy(node.address) as first,
        FaultyProxy(node.address) as second,
        Client([first.address, second.address]) as client,
    ):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(failover, "_FIRST_ATTEMPT_S", DEADLINE_S)
            for proxy in (first, second):
                await client.status(proxy.address)
                proxy.forget()
        await client.status(first.address)
        await eventually(lambda: (first.open_connections, second.open_connections) == (1, 0))


@pytest.mark.usefixtures("_short_timeouts")
async def test_a_call_in_flight_survives_the_replacement_of_its_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    gate = asyncio.Event()
    async with JobsNode() as node, FaultyProxy(node.address) as proxy, Client([proxy.address]) as client:
        node.script.extend([lambda _context: gate.wait(), hang])
        with monkeypatch.context() as patch:
            patch.setattr(failover, "_FIRST_ATTEMPT_S", DEADLINE_S)
            slow = asyncio.create_task(client.cancel(7))
            await eventually(lambda: node.requests)
        await client.status()
        assert proxy.open_connections >= 2
        gate.set()
        assert (await slow).id == 7
        assert node.requests.count(node.requests[0]) == 1
        await eventually(lambda: proxy.open_connections == 1)


@pytest.mark.usefixtures("_short_timeouts")
async def test_a_slow_handshake_is_not_restarted() -> None:
    async with JobsNode() as node, FaultyProxy(node.address) as proxy:
        proxy.may_connect.clear()
        pool = channels.ChannelPool(Target([proxy.address]))
        request = cluster_pb2.GetStatusRequest()
        with pytest.raises(Unavailable):
            await pool.call(lambda stubs: stubs.cluster.GetStatus, request, timeout_s=EXPIRING_S)
        proxy.may_connect.set()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(failover, "_FIRST_ATTEMPT_S", DEADLINE_S)
            await pool.call(lambda stubs: stubs.cluster.GetStatus, request, timeout_s=DEADLINE_S)
        await pool.close()
        assert proxy.connections == 1


async def test_attempts_get_more_time_after_a_slow_response(monkeypatch: pytest.MonkeyPatch) -> None:
    given_s, clock_s = [], [0.0]
    monkeypatch.setattr(blocking, "now_s", lambda: sum(clock_s))

    async def slow(_request: object, **options: float) -> None:
        given_s.append(options["timeout"])
        clock_s.append(0.8 * options["timeout"])

    pool = channels.ChannelPool(Target(["127.0.0.1:1"]))
    for _ in range(2):
        await pool.call(lambda _stubs: slow, None, timeout_s=DEADLINE_S)
    await pool.close()
    assert given_s[1] > 1.5 * given_s[0]


async def test_a_refused_connection_is_logged_once_while_calls_keep_retrying(caplog: pytest.LogCaptureFixture) -> None:
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{refusing.getsockname()[1]}"
        async with Client([address]) as client:
            calls = asyncio.gather(client.status(), client.status())
            await eventually(lambda: f"no node responds at {address}; trying" in caplog.text)
            refusing.close()
            async with JobsNode(address):
                await calls
    assert caplog.text.count("no node responds") == 1


async def test_the_error_without_any_node_says_what_to_check(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failover, "_FIRST_BACKOFF_S", 1e9)
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{refusing.getsockname()[1]}"
        async with Client([address]) as client:
            with pytest.raises(Unavailable, match=f"no node responds at {address}: check the addresses"):
                await client.status()


async def test_a_call_that_a_proxy_resets_is_repeated_and_one_that_is_too_large_is_not() -> None:
    async with JobsNode() as node, Client([node.address]) as client:
        node.script.append(lambda call: call.abort(grpc.StatusCode.INTERNAL, "Received RST_STREAM with error code 2"))
        node.script.append(lambda call: call.abort(grpc.StatusCode.UNKNOWN, "Received http2 header with status: 413"))
        with pytest.raises(RaftschedError, match="client_max_body_size"):
            await client.cancel(1)


def test_clients_ping_half_as_often_as_nodes_allow() -> None:
    assert dict(CHANNEL_OPTIONS)["grpc.keepalive_time_ms"] >= 2 * MIN_PING_INTERVAL_MS


@pytest.mark.soak
async def test_an_idle_client_closes_a_connection_that_a_firewall_dropped() -> None:
    async with JobsNode() as node, FaultyProxy(node.address) as proxy, Client([proxy.address]) as client:
        await client.status()
        proxy.forget()
        await eventually(lambda: not proxy.open_connections, deadline_s=55)
