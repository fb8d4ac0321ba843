"""The backup as a download, and the change feed as server-sent events."""

import asyncio
import json
from collections.abc import Iterator
from contextlib import AsyncExitStack
from itertools import repeat
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from raftsched.api.cluster import backup
from raftsched.api.http import connection, streams
from raftsched.api.http.mapping.writing import document_of
from raftsched.model.errors import DiskFull
from raftsched.store.files.backup_file import read_backup
from raftsched.v1 import cluster_pb2, event_pb2
from tests.unit.api.http.support import NIGHTLY, Http
from tests.waiting import DEADLINE_S, EXPIRING_S, eventually


async def next_event(response: aiohttp.ClientResponse) -> dict[str, Any]:
    text = await asyncio.wait_for(response.content.readuntil(b"\n\n"), DEADLINE_S)
    event = dict(line.split(": ", 1) for line in text.decode().strip().split("\n"))
    return event | {"data": json.loads(event["data"])}


async def next_batch(response: aiohttp.ClientResponse) -> dict[str, Any]:
    """Returns the next non-empty batch, skipping heartbeats."""
    async with asyncio.timeout(DEADLINE_S):
        while (event := await next_event(response))["data"].get("events") == []:
            pass
    return event


async def until_status(http: Http, path: str, status: int) -> None:
    async def has_status() -> bool:
        async with http.session.get(http.url + path) as response:
            return response.status == status

    await eventually(has_status, f"{path} returns {status}")


async def test_a_downloaded_backup_is_whole(http: Http, tmp_path: Path) -> None:
    created = await http.ok("POST /api/jobs:batch-create", {"jobs": [NIGHTLY | {"payload": "x" * 200_000}] * 20})
    (tmp_path / "backup").write_bytes((await http.send("GET /api/backup")).body)
    assert read_backup(tmp_path / "backup").index == created["index"]


async def test_a_failed_backup_never_looks_like_a_download(http: Http, monkeypatch: pytest.MonkeyPatch) -> None:
    def failing(*_: object) -> Iterator[bytes]:
        yield b"start"
        raise DiskFull()

    http.core.has_quorum = False
    assert (await http.send("GET /api/backup")).refusal == (503, "NO_QUORUM")
    monkeypatch.setattr(backup, "backup_chunks", failing)
    with pytest.raises(aiohttp.ClientPayloadError):
        await http.send("GET /api/backup?without_quorum")


async def test_a_reader_that_stops_reading_is_dropped(http: Http, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "UNREAD_S", EXPIRING_S)
    contents = [repeat(bytes(1 << 20)), [b"short"]]
    monkeypatch.setattr(backup, "backup_chunks", lambda *_: contents.pop(0))
    async with http.raw(b"GET /api/backup HTTP/1.1\r\nHost: localhost\r\n\r\n"):
        await eventually(lambda: len(contents) == 1, "the endless backup begins")
        # A node makes one backup at a time.
        await until_status(http, "/api/backup", 200)


async def test_events_are_filtered_and_resume_after_the_last_id(http: Http) -> None:
    url = f"{http.url}/api/events?types=JOB_CREATED,JOB_CANCELLED&after_index={http.core.machine.applied_index}"
    async with http.session.get(url) as response:
        assert response.content_type == "text/event-stream"
        job = await http.ok("POST /api/jobs", NIGHTLY)
        http.core.machine.commit()
        first = await next_batch(response)
    (event,) = first["data"]["events"]
    assert (first["id"], event["type"]) == (str(job["index"]), "JOB_CREATED")
    assert event["ids"] == [{"job_id": "1", "execution_id": None, "count": 1}]
    await http.ok("POST /api/jobs/1:pause")
    await http.ok("DELETE /api/jobs/1")
    async with http.session.get(url, headers={"Last-Event-ID": first["id"]}) as response:
        assert [event["type"] for event in (await next_batch(response))["data"]["events"]] == ["JOB_CANCELLED"]


async def test_events_fail_with_a_status_before_the_start_and_with_an_event_after_it(http: Http) -> None:
    assert (await http.send("GET /api/events", last_event_id="99999")).refusal == (410, "FEED_POSITION_LOST")
    assert (await http.send("GET /api/events", last_event_id="x")).json["errors"][0]["header"] == "Last-Event-ID"
    async with http.session.get(f"{http.url}/api/events") as response:
        http.core.health = cluster_pb2.NODE_HEALTH_DRAINING
        last = await next_batch(response)
        assert (last["event"], last["data"]["reason"], await response.read()) == ("problem", "NODE_DRAINING", b"")


async def test_ten_streams_of_events_share_one_conversion(http: Http, monkeypatch: pytest.MonkeyPatch) -> None:
    convert, batches = streams.server_sent_event, []
    monkeypatch.setattr(streams, "server_sent_event", lambda batch: batches.append(batch) or convert(batch))
    monkeypatch.setattr(streams, "MAX_EVENT_STREAMS", 10)
    async with AsyncExitStack() as stack:
        readers = [await stack.enter_async_context(http.session.get(f"{http.url}/api/events")) for _ in range(10)]
        assert (await http.send("GET /api/events")).refusal == (429, "OVERLOADED")
        await http.ok("POST /api/jobs", NIGHTLY)
        http.core.machine.commit()
        assert len({str(await next_batch(reader)) for reader in readers}) == 1
    assert len([batch for batch in batches if batch.events]) == 1
    await until_status(http, "/api/events", 200)


@pytest.mark.parametrize("step", [0, 3])
def test_the_fast_path_for_id_ranges_gives_the_same_json(step: int) -> None:
    ids = [event_pb2.IdRange(job_id=5 * n, execution_id=step * n, count=2) for n in range(1, 100)]
    sent = streams.server_sent_event(event_pb2.WatchEventsResponse(events=[event_pb2.Event(ids=ids)]))
    assert json.loads(sent.partition(b"data: ")[2])["events"][0]["ids"] == [*map(document_of, ids)]
