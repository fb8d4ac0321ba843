"""BroadcastService over a real channel, and the clients' calls to it."""

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import grpc
import pytest

from raftsched.api.broadcasts import service
from raftsched.client import (
    Broadcast,
    Client,
    InvalidField,
    ReceivedBroadcasts,
    Role,
    SyncClient,
    Unauthenticated,
)
from raftsched.client.calls import broadcast_calls
from raftsched.client.errors import from_rpc
from raftsched.client.threadless import ThreadlessClient
from raftsched.client.transport import failover
from raftsched.testing import LocalCluster
from raftsched.v1 import cluster_pb2
from raftsched.v1.broadcast_pb2 import PublishBroadcastsRequest, ReceiveBroadcastsRequest
from raftsched.v1.broadcast_pb2_grpc import BroadcastServiceStub
from tests.unit.api.access.support import two_teams
from tests.unit.api.http.support import serving_http
from tests.unit.api.support import Api, another_node, running_api
from tests.unit.client.programs import program
from tests.waiting import DEADLINE_S, EXPIRING_S, eventually

PING = Broadcast("control", b"ping")


async def cursor_of(client: Client) -> str:
    return (await client.receive_broadcasts(["control"], wait=DEADLINE_S)).cursor


async def waiting(api: Api, client: Client, *topics: str) -> asyncio.Task[ReceivedBroadcasts]:
    before = api.server.broadcasts._polls
    poll = asyncio.create_task(client.receive_broadcasts(topics, await cursor_of(client), wait=DEADLINE_S))
    await eventually(lambda: api.server.broadcasts._polls > before)
    return poll


async def refusal(call: Any) -> str:
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await call
    return from_rpc(raised.value).reason


async def test_a_message_wakes_only_the_polls_of_its_topic_and_namespace(api: Api, sdk: Client, monkeypatch) -> None:
    await sdk.publish_broadcasts([Broadcast("control", b"too early")])
    async with Client([api.address], "other") as other:
        polls = [await waiting(api, sdk, "control"), await waiting(api, sdk, "control", "control", "more")]
        idle = [await waiting(api, sdk, "contro"), await waiting(api, other, "control")]
        reads, read = [], service.read
        monkeypatch.setattr(service, "read", lambda *arguments: reads.append(arguments) or read(*arguments))
        await sdk.publish_broadcasts([PING])
        assert [(one.messages, one.missed) for one in await asyncio.gather(*polls)] == [((PING,), False)] * 2
        assert (len(reads), api.core.submitted) == (2, 0)
        for poll in idle:
            poll.cancel()
        await eventually(lambda: not api.server.broadcasts._waiting)
    assert (
        await sdk.receive_broadcasts(["control"], polls[0].result().cursor, wait=EXPIRING_S + 0.0005)
    ).messages == ()


@pytest.fixture(params=["sync", "threadless"])
def blocking_client(request: pytest.FixtureRequest, api: Api) -> Iterator[SyncClient]:
    with SyncClient([api.address]) as client, ThreadlessClient.like(client) as threadless:
        yield client if request.param == "sync" else threadless


async def test_many_and_large_messages_are_split_and_keep_their_order(blocking_client: SyncClient) -> None:
    sent = [Broadcast("ab"[number % 2], b"%d" % number) for number in range(2_100)]
    sent[1_500:1_500] = [Broadcast("a", bytes(4 << 20)), Broadcast("b", bytes(2 << 20))]

    def exchange() -> list[tuple[Broadcast, ...]]:
        last = blocking_client.receive_broadcasts(["a"])
        blocking_client.publish_broadcasts([])
        blocking_client.publish_broadcasts(sent)
        pages = []
        while (last := blocking_client.receive_broadcasts(["b", "a"], last.cursor, wait=EXPIRING_S)).messages:
            pages.append(last.messages)
        return pages

    pages = await asyncio.to_thread(exchange)
    assert [*map(len, pages)] == [1_500, 1, 1, 600]
    assert [message for page in pages for message in page] == sent


async def test_a_repeated_request_is_delivered_once(api: Api, sdk: Client) -> None:
    cursor, stub = await cursor_of(sdk), BroadcastServiceStub(api.channel)
    for request_id in ("a", "a", "b", None, None):
        await stub.PublishBroadcasts(PublishBroadcastsRequest(messages=[{"topic": "t"}], request_id=request_id))
    assert len((await sdk.receive_broadcasts(["t"], cursor)).messages) == 4


async def test_bad_input_is_refused_by_its_field(sdk: Client) -> None:
    anything: Any = sdk
    for field, call in (
        ("messages", anything.publish_broadcasts(PING)),
        ("messages[1]", anything.publish_broadcasts([PING, "text"])),
        ("messages[0].data", sdk.publish_broadcasts([Broadcast("t", "text")])),  # type: ignore[arg-type]
        ("messages[0].data", sdk.publish_broadcasts([Broadcast("t", bytes((4 << 20) + 1))])),
        ("messages[1000].topic", sdk.publish_broadcasts([PING] * 1_000 + [Broadcast("", b"")])),
        ("topics", sdk.receive_broadcasts("control")),
        ("topics", sdk.receive_broadcasts([])),
        ("topics[1]", sdk.receive_broadcasts(["t" * 200, "t" * 201])),
        ("cursor", sdk.receive_broadcasts(["t"], "12", wait=1)),
        ("wait", sdk.receive_broadcasts(["t"], wait=-1)),
    ):
        with pytest.raises(InvalidField) as raised:
            await call
        assert raised.value.field == field


async def test_polls_are_limited_and_end_when_the_node_drains(api: Api, sdk: Client, monkeypatch) -> None:
    monkeypatch.setattr(service, "MAX_POLLS", 1)
    stub = BroadcastServiceStub(api.channel)
    request = ReceiveBroadcastsRequest(topics=["t"], cursor=await cursor_of(sdk), wait={"seconds": 25})
    first = stub.ReceiveBroadcasts(request)
    await eventually(lambda: api.server.broadcasts._polls)
    assert await refusal(stub.ReceiveBroadcasts(request)) == "OVERLOADED"
    await api.server.drain(DEADLINE_S)
    assert await refusal(first) == "NODE_DRAINING"


@pytest.mark.parametrize("fault", ["hangs", "stops", "lacks a quorum"])
async def test_a_client_stays_with_one_node_until_that_has_a_fault(tmp_path: Path, monkeypatch, fault: str) -> None:
    async with AsyncExitStack() as stack:
        apis = [await stack.enter_async_context(running_api(tmp_path / name)) for name in "ab"]
        client = await stack.enter_async_context(Client([api.address for api in apis]))
        cursor = await cursor_of(client)
        for _ in range(2):
            await client.publish_broadcasts([Broadcast("other", b"")])
        spare, used = sorted(apis, key=lambda api: api.server.broadcasts._buffer.own.received)
        assert used.server.broadcasts._buffer.own.received == 2
        if fault == "hangs":
            monkeypatch.setattr(used.server.broadcasts, "_admit", lambda _context: asyncio.Event().wait())
        elif fault == "stops":
            await used.server.drain(0)
        else:
            used.core.health = cluster_pb2.NODE_HEALTH_NO_QUORUM
        async with Client([spare.address]) as publisher:
            await publisher.publish_broadcasts([PING])
        monkeypatch.setattr(broadcast_calls, "_LONGEST_POLL_S", EXPIRING_S)
        monkeypatch.setattr(failover, "_FIRST_ATTEMPT_S", EXPIRING_S)
        assert (await client.receive_broadcasts(["control"], cursor, wait=DEADLINE_S)).messages == (PING,)


async def test_a_reader_stays_with_a_node_that_has_recovered(api: Api) -> None:
    async with another_node(api.core) as other, Client([api.address, other.address]) as client:
        cursor = await cursor_of(client)
        for node in client._pool._nodes:
            node.cooldown_until_s = 1e-9
        used = set()
        for _ in range(3):
            await client.receive_broadcasts(["control"], cursor, wait=EXPIRING_S)
            used.add(client._pool._sticky)
        assert len(used) == 1


async def test_a_token_that_is_revoked_during_a_poll_gets_no_message(tmp_path: Path) -> None:
    async with two_teams(tmp_path) as teams:
        poll = await waiting(teams.api, await teams.client(Role.VIEWER), "control")
        await teams.admin.revoke("t1")
        await teams.admin.publish_broadcasts([PING])
        with pytest.raises(Unauthenticated):
            await poll


async def test_an_application_needs_no_quorum_while_roles_are_enforced(tmp_path: Path) -> None:
    async with two_teams(tmp_path) as teams:
        worker = await teams.client(Role.APPLICATION)
        teams.api.core.has_quorum, teams.api.core.health = False, cluster_pb2.NODE_HEALTH_NO_QUORUM
        cursor = await cursor_of(worker)
        await worker.publish_broadcasts([PING])
        assert (await worker.receive_broadcasts(["control"], cursor)).messages == (PING,)


async def test_both_calls_have_a_rest_route(api: Api, sdk: Client) -> None:
    async with serving_http(api) as http:
        cursor = (await http.ok("POST /api/broadcasts:receive", {"topics": ["control"]}))["cursor"]
        await http.ok("POST /api/broadcasts:publish", {"messages": [{"topic": "control", "data_text": "ping"}]})
        found = await http.ok("POST /api/broadcasts:receive", {"topics": ["control"], "cursor": cursor, "wait": "25s"})
    assert [message["data_text"] for message in found["messages"]] == ["ping"]
    assert (await sdk.receive_broadcasts(["control"], cursor)).messages == (PING,)


@pytest.mark.suite("long")
async def test_a_greenlet_publishes_while_another_polls(api: Api, tmp_path: Path) -> None:
    source = """
        from gevent import monkey, spawn
        monkey.patch_all()
        from raftsched.client import Broadcast, SyncClient
        from raftsched.client.threadless import ThreadlessClient

        client = ThreadlessClient.like(SyncClient())
        poll = spawn(client.receive_broadcasts, ["t"], client.receive_broadcasts(["t"]).cursor, wait=600)
        spawn(client.publish_broadcasts, [Broadcast("t", b"ping")]).get()
        print(poll.get().messages[0].data.decode())
    """
    async with program(tmp_path, [api.address], source) as script:
        assert (await script.exit_code(), script.out) == (0, "ping\n")


async def test_the_in_process_cluster_has_broadcasts() -> None:
    with LocalCluster():
        async with Client() as client:
            poll = client.receive_broadcasts(["control"], await cursor_of(client), wait=DEADLINE_S)
            received, _ = await asyncio.gather(poll, client.publish_broadcasts([PING]))
    assert received.messages == (PING,)
