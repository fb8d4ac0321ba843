"""A worker keeps working through firewalls and proxies."""

import pytest

from raftsched.client import Context, Worker
from raftsched.client.transport import channels
from raftsched.client.worker import session, streams
from raftsched.v1.worker_pb2 import WorkerMessage
from tests.unit.client.faulty_proxy import FaultyProxy
from tests.unit.client.scripted_cluster import ScriptedCluster, serving
from tests.waiting import EXPIRING_S


def worker_at(address: str, runs: list[int]) -> Worker:
    worker = Worker([address], concurrency=1_000)

    @worker.handler("returns")
    async def returns(context: Context, _payload: bytes) -> bytes:
        runs.append(context.execution_id)
        return bytes(4_000)

    @worker.handler("fails")
    async def fails(context: Context, _payload: bytes) -> None:
        runs.append(context.execution_id)
        raise ValueError("x" * 4_000)

    return worker


@pytest.mark.parametrize(("handler", "state"), [("returns", "SUCCEEDED"), ("fails", "FAILED")])
async def test_results_pass_a_proxy_that_ends_streams_early(handler: str, state: str) -> None:
    runs: list[int] = []
    async with ScriptedCluster() as cluster, FaultyProxy(cluster.addresses[0], cut_after_bytes=1 << 18) as proxy:
        entries = cluster.add(handler, 200)
        async with serving(worker_at(proxy.address, runs)):
            await cluster.until(lambda: cluster.states(entries) == {state})
        assert proxy.connections > 1
        assert sorted(runs) == [entry.id for entry in entries]


@pytest.mark.parametrize("fault", ["forgotten connection", "hanging node"])
async def test_a_worker_replaces_its_only_stream_when_it_is_silent(monkeypatch: pytest.MonkeyPatch, fault: str) -> None:
    monkeypatch.setattr(session, "_AT_RISK_FRACTION", 0.01)
    async with (
        ScriptedCluster() as cluster,
        FaultyProxy(cluster.addresses[0]) as proxy,
        serving(worker_at(proxy.address, [])),
    ):
        await cluster.until(lambda: cluster.all_messages("credit"))
        if fault == "forgotten connection":
            proxy.forget()
        else:
            cluster.renewing = False
        await cluster.until(lambda: proxy.connections > 1)
        cluster.renewing = True
        (entry,) = cluster.add("returns")
        await cluster.until(lambda: entry.state == "SUCCEEDED")
        assert cluster.sessions == {1}


@pytest.mark.parametrize("limit", ["session", "half-close timeout"])
async def test_the_stream_to_a_node_that_hangs_during_its_shutdown_is_aborted(
    monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    monkeypatch.setattr(session, "_AT_RISK_FRACTION", 0.01 if limit == "session" else 100)
    monkeypatch.setattr(streams, "_HALF_CLOSE_TIMEOUT_S", 3_600 if limit == "session" else EXPIRING_S)
    # Disable the ping timeout, because a load balancer would respond to pings for the hung node.
    options = dict(channels.CHANNEL_OPTIONS) | {"grpc.http2.ping_timeout_ms": 3_600_000}
    monkeypatch.setattr(channels, "CHANNEL_OPTIONS", tuple(options.items()))
    half_close = streams.NodeStream.half_close

    def hang_and_leave(stream: streams.NodeStream) -> None:
        proxy.forget()
        # This message is so large that its write blocks on flow control.
        stream.send(WorkerMessage(ack={"leases": [{"results": [bytes(16 << 20)]}]}))
        half_close(stream)

    monkeypatch.setattr(streams.NodeStream, "half_close", hang_and_leave)
    async with (
        ScriptedCluster() as cluster,
        FaultyProxy(cluster.addresses[0]) as proxy,
        serving(worker_at(proxy.address, [])),
    ):
        await cluster.until(lambda: cluster.all_messages("credit"))
        cluster.connections[0].send(drain={})
        await cluster.until(lambda: len(cluster.all_messages("hello")) > 1)
        assert cluster.sessions == {1}


async def test_heartbeats_continue_while_results_wait_for_the_send_window() -> None:
    runs: list[int] = []
    async with ScriptedCluster() as cluster, serving(worker_at(cluster.addresses[0], runs)):
        (node,) = cluster.nodes
        await cluster.until(lambda: node.messages("credit"))
        node.without_quorum = True
        entries = cluster.add("returns", 500)
        await cluster.until(lambda: len(runs) == 500)
        beats = len(node.messages("heartbeat"))
        await cluster.until(lambda: len(node.messages("heartbeat")) > beats + 1)
        sent = {number for ack in node.messages("ack") for lease in ack.leases for number in lease.execution_ids}
        assert 0 < len(sent) < 20
        node.without_quorum = False
        await cluster.until(lambda: cluster.states(entries) == {"SUCCEEDED"})


async def test_a_heartbeat_overtakes_queued_results_but_no_release() -> None:
    stream = streams.NodeStream("127.0.0.1:1", owner=None, credentials=None)
    for kind in ("ack", "release", "fail", "heartbeat"):
        stream.send(WorkerMessage(**{kind: {}}))
    assert [kind for kind, _ in stream._queue] == ["release", "heartbeat", "ack", "fail"]


async def test_a_worker_sends_the_receipts_that_it_has_promised() -> None:
    async with ScriptedCluster() as cluster, serving(worker_at(cluster.addresses[0], [])):
        await cluster.until(lambda: cluster.connections)
        assert cluster.all_messages("hello")[0].sends_receipts
        for token in (5, 6):
            cluster.connections[0].send(lease_batch={"token": token, "wants_receipt": token == 6})
        await cluster.until(lambda: cluster.all_messages("receipt"))
        assert [receipt.token for receipt in cluster.all_messages("receipt")] == [6]


async def test_a_worker_says_that_its_connection_is_refused(caplog: pytest.LogCaptureFixture) -> None:
    async with ScriptedCluster() as cluster:
        await cluster.nodes[0].stop()
        async with serving(worker_at(cluster.addresses[0], [])):
            await cluster.until(lambda: "no node responds" in caplog.text)
        assert "refused" in caplog.text
