"""Single creates travel on streams that stay open, and leave a node that cannot serve, in both transports."""

import asyncio
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest
from opentelemetry.sdk.trace import TracerProvider

from raftsched.client import Client, OutcomeUnknown, Overloaded, Worker, tracing
from raftsched.client.tracing.otel_spans import Spans
from raftsched.client.transport import blocking, channels, failover, send_streams, sockets, token
from raftsched.client.transport.byte_stream import ByteStream
from tests.unit.client.faulty_proxy import FaultyProxy
from tests.unit.client.scripted_jobs import JobsNode, create_error, hang, refusal
from tests.waiting import DEADLINE_S, EXPIRING_S, eventually

pytestmark = pytest.mark.usefixtures("_send_streams")

Code = grpc.StatusCode
NO_QUORUM = refusal(Code.UNAVAILABLE, "NO_QUORUM")


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps a busy machine from causing repeats, connections and streams, which the tests count."""
    monkeypatch.setattr(failover, "_FIRST_ATTEMPT_S", DEADLINE_S)
    monkeypatch.setattr(sockets, "_MAX_IDLE_S", DEADLINE_S)
    monkeypatch.setattr(channels, "_STREAMS_IDLE_S", DEADLINE_S)
    monkeypatch.setattr(send_streams, "_UNARY_PERIODS_S", [DEADLINE_S])


def task_at(address: str):
    return Worker([address], send_timeout=DEADLINE_S).task(name="note")(lambda: None)


@pytest.fixture(params=["Client", "send", "asend"])
async def connect(request: pytest.FixtureRequest):
    """Takes an address, and returns a function that creates a job there."""
    clients: list[Client] = []

    def connect(address: str):
        if request.param == "Client":
            clients.append(client := Client([address], timeout_s=DEADLINE_S))
            return lambda: client.create("note")
        task = task_at(address)
        return task.asend if request.param == "asend" else lambda: asyncio.to_thread(task.send)

    yield connect
    for client in clients:
        await client.close()


async def test_creates_share_a_stream_until_the_token_changes(connect, tmp_path: Path, monkeypatch, request) -> None:
    (file := tmp_path / "token").write_text("first")
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", str(file))
    monkeypatch.setattr(token, "_READ_EVERY_S", 0)
    async with JobsNode() as node, FaultyProxy(node.address) as proxy:
        create = connect(proxy.address)
        for text in ("first", "first", "second"):
            file.write_text(text)
            await create()
        streams = [(headers["authorization"], len(messages)) for headers, messages in node.send_streams]
        assert (streams, proxy.connections) == ([("Bearer first", 2), ("Bearer second", 1)], 1)
        message = node.send_streams[0][1][0]
        assert 0 < message.timeout_ms <= DEADLINE_S * 1000
        assert message.sends[0].id_only == (request.node.callspec.id != "Client")


@pytest.mark.parametrize("has_streams", [True, False])
async def test_concurrent_creates_keep_their_own_traces(connect, monkeypatch, has_streams: bool) -> None:
    monkeypatch.setattr(tracing, "spans", spans := Spans(exports=False))
    spans._tracer = TracerProvider().get_tracer("test")
    parents = []

    async def note_header(context) -> None:
        parents.extend(value for name, value in context.invocation_metadata() if name == "traceparent")

    async with JobsNode() as node:
        node.has_streams = has_streams
        node.script.extend([note_header] * 3)
        create = connect(node.address)
        await asyncio.gather(create(), create(), create())
        parents += [send.traceparent for _, messages in node.send_streams for one in messages for send in one.sends]
    assert len({parent.split("-")[1] for parent in parents}) == len(parents) == 3


@pytest.mark.parametrize("fault", ["buffers", "lacks the call", "ends the stream"])
async def test_a_peer_that_cannot_stream_gets_unary_calls(connect, monkeypatch, fault: str) -> None:
    streams = []

    async def serve(_node, _messages, context) -> None:
        streams.append(context.peer())
        if fault == "buffers":
            await hang(context)
        elif fault == "lacks the call":
            await context.abort(Code.UNIMPLEMENTED)
        await context.read()

    monkeypatch.setattr(JobsNode, "SendJobs", serve)
    if fault == "buffers":
        monkeypatch.setattr(failover, "_FIRST_ATTEMPT_S", EXPIRING_S)
    async with JobsNode() as node:
        create = connect(node.address)
        await create()
        monkeypatch.setattr(failover, "_FIRST_ATTEMPT_S", DEADLINE_S)
        before = len(streams)
        await create()
        assert len({request.request_id for request in node.requests}) == 2
        assert len(streams) - before == (fault == "ends the stream")


async def test_an_overloaded_node_gets_its_pause_and_keeps_its_stream(connect, monkeypatch) -> None:
    pauses_s, real_sleep = [], blocking.sleep

    async def sleep(duration_s: float) -> None:
        pauses_s.append(duration_s)
        await real_sleep(duration_s)

    monkeypatch.setattr(blocking, "sleep", sleep)
    async with JobsNode() as node:
        create = connect(node.address)
        node.refusals[""] = create_error(Code.RESOURCE_EXHAUSTED, "OVERLOADED", retry_after_ms="400")
        await create()
        node.refusals[""] = create_error(Code.RESOURCE_EXHAUSTED, "OVERLOADED", retry_after_ms="1000000000")
        for _ in range(2):
            with pytest.raises(Overloaded):
                await create()
        assert [len(messages) for _, messages in node.send_streams] == [3]
    assert pauses_s == [pytest.approx(0.5, abs=0.1)]


async def test_the_error_page_of_a_proxy_is_an_unknown_outcome(connect, monkeypatch) -> None:
    monkeypatch.setattr(failover, "_FIRST_BACKOFF_S", 1e9)
    async with JobsNode() as node:
        node.script.append(lambda call: call.abort(Code.UNKNOWN, "Received http2 header with status: 500"))
        with pytest.raises(OutcomeUnknown, match=r"^No complete response arrived.*500"):
            await connect(node.address)()


async def test_a_channel_reaches_the_other_ip_addresses_of_its_target(monkeypatch) -> None:
    monkeypatch.setattr(failover, "_FIRST_BACKOFF_S", 0)
    async with JobsNode() as bad, JobsNode() as good, Client([f"ipv4:{bad.address},{good.address}"]) as client:
        bad.script.extend([NO_QUORUM] * 100)
        await client.create("note")
        assert len(good.jobs) == 1


async def test_a_task_tries_the_next_ip_address_although_the_resolver_fails(monkeypatch) -> None:
    async with JobsNode() as bad, JobsNode() as good:
        results = [[socket.getaddrinfo(*one.address.split(":"))[0] for one in (bad, good)]]

        def look_up(*_, **__):
            if not results:
                raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
            return results.pop()

        monkeypatch.setattr(socket, "getaddrinfo", look_up)
        bad.script.append(NO_QUORUM)
        await task_at("nodes.test:1").asend()
        assert (len(bad.requests), len(good.jobs)) == (1, 1)


async def test_a_name_lookup_does_not_wait_for_the_threads_of_the_application() -> None:
    loop, over = asyncio.get_running_loop(), threading.Event()
    loop.set_default_executor(ThreadPoolExecutor(1))
    async with JobsNode() as node:
        work = loop.run_in_executor(None, over.wait, DEADLINE_S)
        await task_at(node.address.replace("127.0.0.1", "localhost")).asend()
        over.set()
        assert await work


async def test_handshakes_do_not_use_up_the_timeout(monkeypatch) -> None:
    now_s = blocking.now_s

    async def slow_handshake(*_) -> None:
        monkeypatch.setattr(blocking, "now_s", lambda: now_s() + DEADLINE_S)

    monkeypatch.setattr("raftsched.client.transport.http2._FREE_HANDSHAKE_S", DEADLINE_S)
    monkeypatch.setattr(ByteStream, "handshake", slow_handshake)
    async with JobsNode() as node:
        assert (await asyncio.to_thread(task_at(node.address).send)).job_id == 1


async def test_threads_share_a_bounded_number_of_connections(monkeypatch) -> None:
    monkeypatch.setattr(sockets, "_BLOCKING_CONNECTIONS", 2)
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(20))
    async with JobsNode() as node, FaultyProxy(node.address) as proxy:
        task = task_at(proxy.address)
        await task.asend()
        node.script.append(lambda _: eventually(lambda: len(node.jobs) == 20))
        await asyncio.gather(*(asyncio.to_thread(task.send) for _ in range(20)))
        assert (len(node.jobs), proxy.connections) == (21, 2)
