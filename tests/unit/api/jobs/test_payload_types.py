"""A worker gets each payload with that payload's content type."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from raftsched.client import Client, IdempotencyConflict, OverlapPolicy
from raftsched.internal.v1 import command_pb2
from raftsched.model.content_types import JSON, TEXT, UNKNOWN
from tests.unit.api.apply.support import received
from tests.unit.api.http.support import NIGHTLY, serving_http
from tests.unit.api.support import START_MS, Api

VENDOR = "application/vnd.api+json"


async def test_a_trigger_has_the_type_of_its_job_only_if_that_suits(api: Api) -> None:
    cases: list[tuple[str, dict[str, Any], str]] = [
        (UNKNOWN, {"payload": {"a": 1}}, JSON),
        (UNKNOWN, {"payload_text": "a"}, TEXT),
        ("text/csv", {"payload": [1]}, JSON),
        ("text/csv", {"payload_text": "a,b"}, "text/csv"),
        (VENDOR, {"payload": [1]}, VENDOR),
        (JSON, {"payload_text": "[1]"}, JSON),
        (JSON, {"payload_text": "hello"}, TEXT),
        ("image/png", {"payload_base64": "AA=="}, "image/png"),
        (JSON, {"payload_base64": "AA==", "content_type": "image/png"}, "image/png"),
    ]
    async with serving_http(api) as http:
        for of_job, trigger, expected in cases:
            job = await http.ok("POST /api/jobs", NIGHTLY | {"content_type": of_job})
            started = await http.ok(f"POST /api/jobs/{job['job_id']}:trigger", trigger)
            assert received(api)[1] == expected, (of_job, trigger)
            assert (await http.ok(f"GET /api/executions/{started['execution_id']}"))["content_type"] == expected
        for wrong in ({"content_type": JSON}, {"payload": 1, "content_type": "text/csv"}):
            assert (await http.send("POST /api/jobs/1:trigger", wrong)).refusal == (400, "INVALID_FIELD")


async def test_a_queued_and_a_replayed_trigger_keep_their_type_over_an_update(api: Api, sdk: Client) -> None:
    job = await sdk.create("h", cron="@yearly", payload={"a": 1}, overlap=OverlapPolicy.QUEUE)
    await sdk.trigger(job.id, payload="<a/>", content_type="text/xml")
    await sdk.trigger(job.id, payload=[2])
    await sdk.update(job.id, payload="new")
    assert received(api, fails=True) == (b"<a/>", "text/xml")
    assert received(api) == (b"[2]", JSON)
    await sdk.replay([1])
    assert received(api) == (b"<a/>", "text/xml")


async def test_a_request_id_covers_the_content_type_that_its_trigger_stated(sdk: Client) -> None:
    job = await sdk.create("h", cron="@yearly", payload="a,b", content_type="text/csv", overlap=OverlapPolicy.ALLOW)
    stated = await sdk.trigger(job.id, payload="<a/>", content_type="text/xml", request_id="stated")
    derived = await sdk.trigger(job.id, payload="<a/>", request_id="derived")
    await sdk.update(job.id, payload={"a": 1})
    assert await sdk.trigger(job.id, payload="<a/>", content_type="text/xml", request_id="stated") == stated
    assert await sdk.trigger(job.id, payload="<a/>", request_id="derived") == derived
    for request_id, content_type in (("stated", "text/html"), ("stated", ""), ("derived", "text/html")):
        with pytest.raises(IdempotencyConflict):
            await sdk.trigger(job.id, payload="<a/>", content_type=content_type, request_id=request_id)


async def test_a_backfill_takes_a_new_payload_with_its_type(api: Api, sdk: Client) -> None:
    job = await sdk.create("h", cron="0 0 * * *", payload={"a": 1})
    now = datetime.fromtimestamp(START_MS / 1000, UTC)
    await sdk.create_backfill(job.id, now - timedelta(days=1), now)
    await sdk.update(job.id, payload="new")
    api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=10)))
    assert received(api) == (b"new", TEXT)
