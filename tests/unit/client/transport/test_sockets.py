"""Tasks reach the cluster without threads and without the gRPC library, with the same results as other clients."""

import asyncio
import random
import socket
from collections.abc import AsyncIterator, Callable
from datetime import timedelta
from pathlib import Path

import grpc
import pytest

from raftsched.api.credential_reload import grpc_credentials
from raftsched.api.server import ApiServer
from raftsched.client import (
    NO_TLS,
    Client,
    ClientClosed,
    EventType,
    InvalidField,
    JobSpec,
    NoQuorum,
    OutcomeUnknown,
    RaftschedError,
    SyncClient,
    Task,
    Unavailable,
    WaitTimeout,
    Worker,
)
from raftsched.client.transport import blocking, busy_loop, failover, pem_files, sockets
from raftsched.node.config import NodeConfig
from raftsched.node.credentials.files import Credentials
from tests.certificates import Certs, variables_of
from tests.unit.api.support import LocalCore
from tests.unit.client.faulty_proxy import FaultyProxy
from tests.unit.client.programs import program
from tests.unit.client.scripted_jobs import JobsNode, hang, last, refusal
from tests.waiting import DEADLINE_S, EXPIRING_S, eventually

pytestmark = pytest.mark.usefixtures("_send_streams")

Code = grpc.StatusCode


@pytest.fixture(autouse=True)
def _patient_attempts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps a busy machine from causing repeats and new connections, which the tests count."""
    monkeypatch.setattr(sockets.SocketPool, "_first_attempt_s", lambda *_: DEADLINE_S)
    monkeypatch.setattr(sockets, "_MAX_IDLE_S", DEADLINE_S)
    monkeypatch.setattr(sockets, "_HANDSHAKE_SILENCE_S", DEADLINE_S)


def application(*addresses: str, **settings) -> tuple[Worker, Task]:
    app = Worker(addresses, **{"send_timeout": DEADLINE_S, **settings})

    @app.task(name="note")
    def note(text: str = "") -> None: ...

    return app, note


@pytest.fixture(params=["send", "asend"])
def send(request: pytest.FixtureRequest):
    """Sends in one of the two ways. The blocking one runs in a thread, since the fake node needs the event loop."""
    if request.param == "send":
        return lambda task, *arguments: asyncio.to_thread(task.send, *arguments)
    return lambda task, *arguments: task.asend(*arguments)


@pytest.mark.suite("long")
async def test_a_send_and_its_result_start_no_thread_and_import_no_grpc(tmp_path: Path, node: str) -> None:
    source = """
        import contextlib, os, sys
        import django
        from django.conf import settings
        settings.configure(INSTALLED_APPS=["raftsched.django"])
        django.setup()
        from raftsched import WaitTimeout
        from raftsched.django import app

        @app.task(queue="nobody")
        def note() -> None: ...

        with contextlib.suppress(WaitTimeout):
            note.send().result(0)
        print(app.client.status().has_quorum, len(os.listdir("/proc/self/task")), "grpc" in sys.modules)
    """
    async with program(tmp_path, [node], source) as script:
        assert (await script.exit_code(), script.out, script.err) == (0, "True 1 False\n", "")


@pytest.mark.parametrize(
    "step",
    [
        refusal(Code.INVALID_ARGUMENT, "INVALID_FIELD", message="ü: 100% wrong\n", field="job.queue", index="7"),
        refusal(Code.PERMISSION_DENIED, "PERMISSION_DENIED", message="x" * 3_000),
        refusal(Code.FAILED_PRECONDITION, "OF_A_LATER_RELEASE"),
        lambda context: context.abort(Code.UNIMPLEMENTED, "no such method"),
        lambda context: context.abort(Code.DATA_LOSS),
    ],
)
async def test_errors_equal_those_of_the_grpc_library(send, step) -> None:
    async with JobsNode() as node, Client([node.address]) as client:
        # After an error that names no reason, a send is repeated as a unary call.
        node.script.extend([step] * 4)
        with pytest.raises(RaftschedError) as expected:
            await client.create("note", request_id="r")
        with pytest.raises(RaftschedError) as raised:
            await send(application(node.address)[1].using(request_id="r"))
    assert (raised.type, vars(raised.value)) == (expected.type, vars(expected.value))
    assert isinstance(raised.value.code, Code)


async def test_sends_reuse_one_connection_and_replace_a_closed_one(send) -> None:
    async with JobsNode() as node, FaultyProxy(node.address) as first, FaultyProxy(node.address) as second:
        _, note = application(first.address, second.address)
        assert [(await send(note, "x" * 80_000 * size)).job_id for size in (0, 3, 0)] == [1, 2, 3]
        assert len(node.jobs[2].payload) > 240_000
        used = max(first, second, key=lambda proxy: proxy.connections)
        assert first.connections + second.connections == 1
        used.cut()
        await eventually(lambda: not used.open_connections)
        assert ((await send(note)).job_id, used.connections, len(node.requests)) == (4, 2, 4)


async def test_a_send_whose_connection_breaks_is_repeated_on_another_node_with_its_request_id(send) -> None:
    async with JobsNode() as node, FaultyProxy(node.address) as first, FaultyProxy(node.address) as second:

        async def cut(context) -> None:
            first.cut()
            second.cut()
            await hang(context)

        node.script.append(cut)
        assert (await send(application(first.address, second.address)[1])).job_id == 1
        assert (first.connections, second.connections, node.requests[0]) == (1, 1, node.requests[1])


@pytest.mark.parametrize("hung", [1, 2])
async def test_a_node_that_is_silent_in_the_handshake_is_passed_over(send, hung: int, monkeypatch) -> None:
    """An attempt may take the whole send timeout here, so waiting for one would fail the send."""
    monkeypatch.setattr(sockets, "_HANDSHAKE_SILENCE_S", EXPIRING_S)
    # While the silent nodes cool down, the last node's handshake has no limit.
    monkeypatch.setattr(failover, "_COOLDOWN_S", DEADLINE_S)
    monkeypatch.setattr(sockets.SocketPool, "_pick", lambda pool: pool._first_healthy(-pool._next, advance=0))
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        silent = [f"127.0.0.1:{server.getsockname()[1]}" for server in (first, second)[:hung]]
        async with JobsNode() as node:
            assert (await send(application(*silent, node.address)[1])).job_id == 1
            assert len(node.requests) == 1


async def test_a_distant_cluster_is_reached_although_every_handshake_is_slow(send, monkeypatch) -> None:
    monkeypatch.setattr(sockets, "_HANDSHAKE_SILENCE_S", 0.0)
    async with JobsNode() as node, FaultyProxy(node.address) as first, FaultyProxy(node.address) as second:
        assert (await send(application(first.address, second.address)[1])).job_id == 1


async def test_after_a_timeout_the_outcome_is_unknown_and_the_next_send_fails_at_once(send, monkeypatch) -> None:
    async with JobsNode() as node:
        app, note = application(node.address)
        await send(note)
        app.send_timeout = timedelta(seconds=EXPIRING_S)
        # Every attempt hangs, because a send gets a second try if a busy host has stalled its event loop.
        node.script.extend([hang] * 10)
        # The clock of the breaker stands still, so its pause never ends.
        monkeypatch.setattr("raftsched.client.transport.breaker.now_s", lambda: 0.0)
        with pytest.raises(Unavailable) as first:
            await send(note)
        with pytest.raises(Unavailable, match="nothing was sent") as second:
            await send(note.using(request_id="r"))
        assert (first.value.code, second.value.request_id) == (Code.DEADLINE_EXCEEDED, "r")
        assert "r" not in [request.request_id for request in node.requests]


async def test_a_probe_tries_three_connections_to_one_address(send, monkeypatch) -> None:
    for name, value in {"_MAX_PAUSE_S": 0.0, "_PROBE_S": DEADLINE_S, "_PROBE_SILENCE_S": DEADLINE_S}.items():
        monkeypatch.setattr(f"raftsched.client.transport.breaker.{name}", value)
    refuse = refusal(Code.UNAVAILABLE, "NO_QUORUM")
    async with JobsNode() as node:
        _, note = application(node.address)
        with pytest.MonkeyPatch.context() as patch:
            node.script.extend([last(refuse, patch), *[refuse] * 4])
            with pytest.raises(NoQuorum):
                await send(note)
        with pytest.raises(NoQuorum):
            await send(note)
        assert len(node.requests) == 1 + 3


def probing(app: Worker, monkeypatch: pytest.MonkeyPatch, silence_s: float) -> None:
    """Opens the application's circuit breaker, so that its next send is a probe."""
    for name, value in {"_MAX_PAUSE_S": 0.0, "_PROBE_S": DEADLINE_S, "_PROBE_SILENCE_S": silence_s}.items():
        monkeypatch.setattr(f"raftsched.client.transport.breaker.{name}", value)
    monkeypatch.setattr("raftsched.client.transport.breaker._JOIN_S", DEADLINE_S)
    with pytest.raises(NoQuorum), app._current_route().breaker.guard(DEADLINE_S):
        raise NoQuorum


@pytest.mark.parametrize("sends", [1, 3])
async def test_a_node_that_responds_gets_all_of_a_probes_time(send, sends: int, monkeypatch) -> None:
    monkeypatch.setattr(sockets.SocketPool, "_first_attempt_s", lambda *_: 0.0)
    async with JobsNode() as node, FaultyProxy(node.address) as proxy:
        app, note = application(proxy.address)
        probing(app, monkeypatch, DEADLINE_S)
        await asyncio.gather(*(send(note) for _ in range(sends)))
        assert len(node.jobs) == sends >= proxy.connections


async def test_concurrent_sends_probe_a_node_that_holds_its_calls_only_once(monkeypatch) -> None:
    async with JobsNode() as node, FaultyProxy(node.address) as proxy:
        app, note = application(proxy.address)
        probing(app, monkeypatch, EXPIRING_S)
        node.script.extend([hang] * 10)
        errors = await asyncio.gather(*(note.asend() for _ in range(3)), return_exceptions=True)
        assert [isinstance(error, Unavailable) for error in errors] == [True] * 3
        await eventually(lambda: proxy.connections)
        assert proxy.connections == 1


async def test_a_probe_ends_at_the_first_silent_node_and_the_next_one_tries_another(send, monkeypatch) -> None:
    async with JobsNode() as node, FaultyProxy(node.address) as first, FaultyProxy(node.address) as second:
        app, note = application(first.address, second.address)
        probing(app, monkeypatch, EXPIRING_S)
        for proxy in (first, second):
            proxy.may_connect.clear()
        for probes in (1, 2):
            with pytest.raises(Unavailable, match="timed out"):
                await send(note)
            await eventually(lambda probes=probes: first.connections + second.connections == probes)
        assert first.connections == second.connections


async def test_a_lost_connection_has_an_unknown_outcome_and_a_refused_one_has_not(send, monkeypatch) -> None:
    monkeypatch.setattr(failover, "_FIRST_BACKOFF_S", 1e9)
    async with JobsNode() as node, FaultyProxy(node.address, cut_after_bytes=2_000) as proxy:
        with pytest.raises(OutcomeUnknown):
            await send(application(proxy.address)[1], "x" * 100_000)
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        with pytest.raises(Unavailable, match=r"no node responds at .*refused") as raised:
            await send(application(f"127.0.0.1:{refusing.getsockname()[1]}")[1])
    assert raised.type is Unavailable


async def test_concurrent_calls_of_one_event_loop_share_few_connections(monkeypatch) -> None:
    monkeypatch.setattr(sockets, "_CONNECTIONS_PER_LOOP", 3)
    async with JobsNode() as node, FaultyProxy(node.address) as proxy:
        app, note = application(proxy.address)
        sent = await asyncio.gather(*(note.asend() for _ in range(200)))
        assert (len({one.job_id for one in sent}), len(node.requests)) == (200, 1)
        await asyncio.gather(*(app._acall(lambda client: client.get(1)) for _ in range(20)))
        assert proxy.connections == 3


async def test_a_send_does_not_queue_behind_reads(monkeypatch) -> None:
    monkeypatch.setattr(sockets, "_CONNECTIONS_PER_LOOP", 1)
    async with JobsNode() as node:
        _, note = application(node.address)
        node.script.append(hang)
        waiting = asyncio.create_task(note.sent(1).aresult())
        await eventually(lambda: node.requests)
        assert (await note.asend()).job_id == 1
        assert not waiting.done()
        waiting.cancel()


@pytest.fixture
def stall(monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Returns a function that seems to block for so many send timeouts."""
    now_s, stalls = blocking.now_s, []
    monkeypatch.setattr(blocking, "now_s", lambda: now_s() + sum(stalls))
    return lambda timeouts=2: stalls.append(timeouts * DEADLINE_S)


async def test_a_slow_name_lookup_does_not_use_up_the_timeout(send, stall, monkeypatch) -> None:
    look_up = socket.getaddrinfo
    async with JobsNode() as node:
        monkeypatch.setattr(socket, "getaddrinfo", lambda *given, **named: stall() or look_up(*given, **named))
        assert (await send(application(node.address)[1])).job_id == 1
        assert len(node.requests) == 1


@pytest.mark.parametrize("recovers", [True, False])
async def test_a_send_gets_one_more_try_after_its_event_loop_was_blocked(stall, recovers: bool) -> None:
    def stalled(reason: str):
        return lambda context: stall() or refusal(Code.UNAVAILABLE, reason)(context)

    async with JobsNode() as node:
        _, note = application(node.address)
        node.script.append(stalled("OUTCOME_UNKNOWN"))
        if recovers:
            assert (await note.asend()).job_id == 1
        else:
            node.script.append(stalled("NO_QUORUM"))
            with pytest.raises(OutcomeUnknown):
                await note.asend()
        assert node.requests == [node.requests[0]] * 2


async def test_the_timeout_of_a_send_in_a_burst_begins_with_its_turn(stall, monkeypatch) -> None:
    monkeypatch.setattr(busy_loop, "_SENDS_PER_LOOP", 2)
    async with JobsNode() as node:
        _, note = application(node.address)
        # Each call fits the timeout, and the burst takes two timeouts.
        node.script.extend([lambda _: asyncio.sleep(0, stall(1 / 4))] * 8)
        sent = await asyncio.gather(*(note.asend() for _ in range(16)))
        assert [one.job_id for one in sent] == list(range(1, 17))
        assert [len(bulk.requests) for bulk in node.requests] == [2] * 8


async def test_a_send_leaves_the_random_numbers_of_the_application_alone(send) -> None:
    state = random.getstate()
    async with JobsNode() as node:
        node.script.append(refusal(Code.UNAVAILABLE, "NO_QUORUM"))
        await send(application(node.address)[1])
        assert len(node.requests) == 2
    assert random.getstate() == state


async def test_a_cancelled_send_closes_its_connection() -> None:
    async with JobsNode() as node, FaultyProxy(node.address) as proxy:
        _, note = application(proxy.address)
        node.script.append(hang)
        sending = asyncio.create_task(note.asend())
        await eventually(lambda: node.requests)
        sending.cancel()
        await eventually(lambda: not proxy.open_connections)
        assert (await note.asend()).job_id == 1


async def test_a_wait_ends_at_its_timeout_although_the_node_hangs(monkeypatch) -> None:
    monkeypatch.setattr("raftsched.client.calls.waiting.LAST_POLL_S", EXPIRING_S)
    async with JobsNode() as node:
        node.script.append(hang)
        with pytest.raises(WaitTimeout, match="no node has responded"):
            await asyncio.to_thread(application(node.address)[0].client.wait_result, 1, 0)


async def test_an_assigned_client_lends_its_settings_and_reads_what_tasks_have_sent() -> None:
    async with JobsNode() as node:
        seen = []

        async def note_metadata(context) -> None:
            seen.append(dict(context.invocation_metadata()))

        node.script.append(note_metadata)
        app, note = application("127.0.0.1:1")
        with SyncClient([node.address], token="secret", caller="shop") as app.client:
            await note.asend()
            await asyncio.to_thread(app.client.get, 1)
        assert (seen[0]["authorization"], seen[0]["raftsched-caller"]) == ("Bearer secret", "shop")
        assert node.requests[1].read.min_index == 1
        with pytest.raises(ClientClosed):
            note.send()


def test_the_default_client_has_every_kind_of_call(node: str) -> None:
    app, _ = application(node.replace("127.0.0.1", "dns:///localhost"), namespace="kinds")
    with app.client as client:
        events = client.watch(types=[EventType.JOB_CREATED])
        next(events)
        ids = client.create_many(JobSpec("big", payload=bytes(250_000), delay=3_600) for _ in range(20))
        assert [job.id for job in client.list(page_size=8)] == ids
        assert len(client.get(ids[0]).payload) == 250_000
        assert next(event for batch in events for event in batch).job_id == ids[0]
    with pytest.raises(ClientClosed):
        client.status()
    assert app.client.status().has_quorum


def test_the_send_timeout_comes_from_the_setting_the_variable_or_the_client(monkeypatch: pytest.MonkeyPatch) -> None:
    async def timeout_of(client: Client) -> float:
        return client._timeout_s

    def timeout_s(assigned: SyncClient | None, setting: float | None = None) -> float:
        app, _ = application("127.0.0.1:1", send_timeout=setting)
        app.client = assigned
        return app._send(timeout_of)

    with SyncClient(["127.0.0.1:1"], timeout_s=7) as client:
        assert (timeout_s(None), timeout_s(client)) == (5, 7)
        monkeypatch.setenv("RAFTSCHED_SEND_TIMEOUT", "2.5")
        assert (timeout_s(None), timeout_s(client), timeout_s(client, 9)) == (2.5, 2.5, 9)


@pytest.mark.parametrize("text", ["0", "-1", "nan", "inf", "5 minutes"])
def test_a_wrong_send_timeout_is_named(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    with pytest.raises(InvalidField, match=r"^send_timeout"):
        Worker(send_timeout=text if " " in text else float(text))
    monkeypatch.setenv("RAFTSCHED_SEND_TIMEOUT", text)
    with pytest.raises(InvalidField, match=r"^RAFTSCHED_SEND_TIMEOUT"):
        application("127.0.0.1:1")[1].send()


@pytest.fixture
async def tls_node(tmp_path: Path) -> AsyncIterator[tuple[str, Certs]]:
    certs = Certs(tmp_path / "certs")
    credentials = Credentials(NodeConfig(1, tmp_path, "127.0.0.1:7100", {1: "127.0.0.1:7100"}, tls=certs.node()))
    core = LocalCore(tmp_path)
    server = ApiServer(core, listen="127.0.0.1:0", credentials=grpc_credentials(credentials))
    yield f"127.0.0.1:{await server.start()}", certs
    await server.drain(0)
    core.machine.close()


async def test_rotated_tls_files_are_used_for_the_next_call(tls_node, monkeypatch: pytest.MonkeyPatch) -> None:
    address, certs = tls_node
    monkeypatch.setattr(pem_files, "RELOAD_INTERVAL_S", 0)
    own, renewed = certs.issue("before"), certs.issue("after")
    for name, value in variables_of(own).items():
        monkeypatch.setenv(name, value)
    app, note = application(address)
    assert (await note.asend("x" * 200_000)).job_id == 1
    assert (await asyncio.to_thread(app.client.who_am_i)).caller.name == "CN=before"
    renewed.key.replace(own.key)
    renewed.certificate.replace(own.certificate)
    assert (await asyncio.to_thread(app.client.who_am_i)).caller.name == "CN=after"


def contents_of(files) -> list[bytes]:
    return [Path(path).read_bytes() for path in variables_of(files).values()]


async def test_every_kind_of_credentials_connects_or_is_refused_as_in_grpc(tls_node, send, monkeypatch) -> None:
    address, certs = tls_node
    monkeypatch.setattr(failover, "_FIRST_BACKOFF_S", 1e9)
    certificate, key, ca = contents_of(certs.issue("me"))
    own = grpc.ssl_channel_credentials(ca, key, certificate)
    with_token = grpc.composite_channel_credentials(own, grpc.metadata_call_credentials(lambda _, done: done((), None)))
    for to, credentials, uses_grpc in (
        (address, own, False),
        (address, with_token, True),
        (f"ipv4:{address}", own, True),
    ):
        app, note = application(to, credentials=credentials)
        with app.client:
            assert ((await send(note)).job_id > 0, app.client.uses_grpc) == (True, uses_grpc)
    for credentials in (NO_TLS, grpc.ssl_channel_credentials(ca), grpc.ssl_channel_credentials(None, key, certificate)):
        with pytest.raises(Unavailable, match="both sides use TLS") as raised:
            await send(application(address, credentials=credentials)[1])
        assert raised.type is Unavailable


@pytest.mark.parametrize("hangs", [False, True])
async def test_a_large_send_gets_no_extra_time_in_an_outage(hangs: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sockets, "_SLOWEST_BYTES_PER_S", 10)
    monkeypatch.setattr(sockets, "_SHORTEST_ATTEMPT_S", EXPIRING_S)
    with socket.socket() as node:
        node.bind(("127.0.0.1", 0))
        if hangs:
            node.listen()
        _, note = application(f"127.0.0.1:{node.getsockname()[1]}", send_timeout=EXPIRING_S)
        with pytest.raises(Unavailable):
            await asyncio.wait_for(note.asend("a" * 100_000), DEADLINE_S)
