"""WatchEvents through the SDK: positions, slow readers, and nodes that stop."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from typing import Any

import pytest

from raftsched.api.executions import event_service
from raftsched.api.server import ApiServer
from raftsched.client import (
    Client,
    ClientClosed,
    EventBatch,
    EventType,
    FeedPositionLost,
    InvalidField,
    JobNotFound,
    JobSpec,
    RaftschedError,
    SyncClient,
)
from raftsched.state.memory import feed
from raftsched.v1 import cluster_pb2
from tests.unit.api.support import Api, another_node
from tests.unit.state.support.machines import create_command, wrapped
from tests.waiting import DEADLINE_S, EXPIRING_S


@pytest.fixture
async def client(api: Api) -> AsyncIterator[Client]:
    async with Client([api.address]) as client:
        yield client


def create(api: Api, count: int = 1, **settings: Any) -> None:
    api.core.apply(wrapped(create_command(count, **settings)))
    api.core.machine.commit()


async def next_jobs(batches: AsyncIterator[EventBatch]) -> list[int | None]:
    async with asyncio.timeout(DEADLINE_S):
        return await anext([event.job_id for event in batch] async for batch in batches if batch)


async def test_a_stream_starts_now_or_at_the_requested_index(api: Api, client: Client) -> None:
    create(api, names=["first"])
    batches = client.watch()
    start = await anext(batches)
    create(api, 2)
    assert await next_jobs(batches) == [2, 3]
    assert await next_jobs(client.watch(after_index=start.index)) == [2, 3]
    assert await next_jobs(client.watch(from_oldest=True)) == [1, 2, 3]
    assert await next_jobs(client.watch(after_index=0, jobs=["first", 3])) == [1, 3]


async def test_a_name_matches_its_predecessors_and_successors(api: Api, client: Client) -> None:
    upstream = await client.create("h", delay=60)
    first = await client.ensure_job(JobSpec("h", name="report", every=60))
    following = client.watch(jobs=["report"], types=[EventType.JOB_CREATED, EventType.JOB_DELETED])
    await anext(following)
    second = await client.ensure_job(JobSpec("h", name="report", depends_on=[upstream.id]))
    api.core.machine.commit()
    assert await next_jobs(following) == [second.id]
    kept = client.watch(jobs=["report"], types=[EventType.JOB_CREATED], from_oldest=True)
    assert await next_jobs(kept) == [first.id, second.id]
    await client.delete("report")
    api.core.machine.commit()
    assert await next_jobs(following) == [second.id]


async def test_a_broken_stream_resumes_even_if_its_job_name_is_gone(api: Api, client: Client) -> None:
    create(api, names=["report"])
    async with AsyncExitStack() as other_node:
        other = await other_node.enter_async_context(another_node(api.core))
        async with Client([other.address, api.address]) as reader:
            # The client uses the nodes round-robin, so each node gets a stream.
            streams = [reader.watch(jobs=["report"], types=[EventType.JOB_DELETED]) for _ in range(2)]
            for stream in streams:
                await anext(stream)
            await other_node.aclose()
            await client.delete("report")
            api.core.machine.commit()
            assert [await next_jobs(stream) for stream in streams] == [[1], [1]]


async def test_a_broken_stream_resumes_without_loss_or_duplicates(api: Api) -> None:
    servers = [ApiServer(api.core, listen="127.0.0.1:0") for _ in range(2)]
    addresses = [f"127.0.0.1:{await server.start()}" for server in servers]
    async with Client([*addresses, api.address]) as client:
        # The client uses the nodes round-robin, so each node gets a stream.
        readers = [client.watch(after_index=0) for _ in range(3)]
        for job in (1, 2, 3):
            create(api)
            assert [await next_jobs(reader) for reader in readers] == [[job]] * 3
            if servers:
                await servers.pop().drain(0)


async def test_a_reader_that_falls_behind_gets_an_error(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(feed, "KEEP_BYTES", 1_000)
    batches = client.watch()
    await anext(batches)
    for _ in range(15):
        create(api, 50)
    with pytest.raises(FeedPositionLost):
        await next_jobs(batches)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({"after_index": 99}, FeedPositionLost),
        ({"after_index": -1}, InvalidField),
        ({"queue": "no queue"}, InvalidField),
        ({"types": ["JOB_EXPLODED"]}, InvalidField),
        ({"jobs": range(1, 2_000)}, InvalidField),
        ({"jobs": ["nobody"]}, JobNotFound),
    ],
)
async def test_a_wrong_request_is_refused(client: Client, arguments: dict[str, Any], error: type[Exception]) -> None:
    with pytest.raises(error):
        await anext(client.watch(**arguments))


@pytest.mark.parametrize("health", [cluster_pb2.NODE_HEALTH_DRAINING, cluster_pb2.NODE_HEALTH_NO_QUORUM])
async def test_a_node_that_gets_no_entries_ends_its_streams(
    api: Api, client: Client, health: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(event_service, "LEADERLESS_S", 0.0)
    batches = client.watch()
    await anext(batches)
    client._default_timeout_s = EXPIRING_S
    api.core.health = health
    with pytest.raises(RaftschedError) as ended:
        await next_jobs(batches)
    assert ended.value.retryable


async def test_closing_the_client_ends_its_streams(client: Client) -> None:
    batches = client.watch()
    await anext(batches)
    reading = asyncio.create_task(next_jobs(batches))
    await client.close()
    with pytest.raises(ClientClosed):
        await reading


async def test_the_blocking_client_watches_too(api: Api) -> None:
    def read() -> list[int | None]:
        with SyncClient([api.address]) as client:
            return [event.job_id for event in next(filter(None, client.watch(from_oldest=True)))]

    create(api, 2)
    assert await asyncio.to_thread(read) == [1, 2]
