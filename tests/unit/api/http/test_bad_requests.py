"""Oversized, malformed, slow and truncated requests get a clear error, and the node keeps serving."""

import asyncio
import codecs
import json
import logging
from collections.abc import AsyncIterator

import pytest

from raftsched.api.http import bodies, connection
from tests.unit.api.http.support import NIGHTLY, Http, read_response
from tests.waiting import DEADLINE_S, EXPIRING_S

POST = b"POST /api/jobs HTTP/1.1\r\nHost: localhost\r\n"
CHUNKED = POST + b"Transfer-Encoding: chunked\r\n\r\n"
JOB = json.dumps(NIGHTLY).encode()
# A complete job, in a body whose Content-Length announces more bytes.
UNFINISHED = POST + b"Content-Length: 100000\r\n\r\n" + JOB
MALFORMED = (400, "MALFORMED_REQUEST")


@pytest.fixture(autouse=True)
async def _keeps_serving(http: Http, caplog: pytest.LogCaptureFixture) -> AsyncIterator[None]:
    yield
    assert (await http.ok("POST /api/jobs", codecs.BOM_UTF8 + JOB))["job_id"] == "1"
    assert [record.getMessage() for record in caplog.get_records("call") if record.levelno >= logging.ERROR] == []


@pytest.mark.parametrize(
    ("body", "advice"),
    [
        (b'{"handler": ', "line 1 column 13"),
        (JOB + JOB, "Extra data"),
        (b'{"handler": "\xff"}', "not UTF-8"),
        (b'{"payload": NaN}', "no NaN"),
        (b'{"handler": "a", "handler": "b"}', "twice"),
        (b"[" * 500_000, "deep"),
        (b'{"payload": ' + b"[" * 200 + b"]" * 200 + b"}", "deep"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_malformed_json_is_explained(http: Http, body: bytes, advice: str) -> None:
    response = await http.send("POST /api/jobs", body)
    assert response.refusal == MALFORMED
    assert advice in response.json["detail"]


async def test_a_body_must_be_a_plain_json_object(http: Http) -> None:
    for body in (b"[]", b"null", b"7", b""):
        assert (await http.send("POST /api/jobs", body)).refusal == (400, "INVALID_FIELD")
    for headers in ({"content_type": "text/plain"}, {"content_encoding": "gzip"}):
        assert (await http.send("POST /api/jobs", JOB, **headers)).refusal == (415, "UNSUPPORTED_MEDIA_TYPE")


async def test_a_large_body_is_refused_before_its_end(http: Http) -> None:
    for start in (POST + b"Content-Length: 9999999999\r\n\r\n", CHUNKED + b"ffffff\r\n" + bytes(14 << 20)):
        async with http.raw(start) as (reader, _):
            assert (await read_response(reader)).refusal == (413, "BODY_TOO_LARGE")


async def test_a_body_that_would_swell_in_memory_is_not_parsed(http: Http) -> None:
    body = b'{"jobs": [' + b"{}," * 1_000_000 + b"{}]}"
    assert (await http.send("POST /api/jobs:batch-create", body)).refusal == (413, "BODY_TOO_LARGE")


@pytest.mark.parametrize("start", [UNFINISHED, CHUNKED + b"%x\r\n%b\r\n" % (len(JOB), JOB)], ids=["sized", "chunked"])
async def test_a_body_that_is_cut_off_changes_nothing(http: Http, start: bytes) -> None:
    async with http.raw(start) as (reader, writer):
        writer.write_eof()
        assert (await read_response(reader)).refusal == MALFORMED
        assert await reader.read() == b""
    async with http.raw(start):
        await http.ok("GET /healthz")


@pytest.mark.parametrize(
    "data",
    [b"\x16\x03\x01 hello", POST + b"Content-Length: -1\r\n\r\n", POST + b"X: " + b"x" * 9000, CHUNKED + b"zz\r\n"],
    ids=["tls", "length", "header", "chunk"],
)
async def test_bytes_that_are_not_http_are_refused(http: Http, data: bytes) -> None:
    async with http.raw(data) as (reader, _):
        assert (await read_response(reader)).refusal == MALFORMED


async def test_a_slow_request_times_out(http: Http) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(bodies, "STALL_TIMEOUT_S", EXPIRING_S)
        async with http.raw(UNFINISHED) as (reader, _):
            assert (await read_response(reader)).refusal == (408, "BODY_TOO_SLOW")
            assert await reader.read() == b""
        patch.setattr(connection, "IDLE_S", EXPIRING_S)
        async with http.raw(b"") as (reader, _):
            assert await reader.read() == b""


async def test_the_memory_bound_refuses_large_bodies_but_not_small_ones(
    http: Http, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def until_large_body_gets(status: int) -> None:
        async with asyncio.timeout(DEADLINE_S):
            while (await http.send("POST /api/schedules:preview", preview + b" " * 20_000)).status != status:
                pass

    monkeypatch.setattr(bodies, "MAX_BUFFERED_BYTES", 30_000)
    preview = json.dumps({"job": NIGHTLY}).encode()
    async with http.raw(UNFINISHED + b" " * 16_000):
        await until_large_body_gets(429)
        await http.ok("POST /api/schedules:preview", preview + b" " * 16_000)
    await until_large_body_gets(200)


async def test_an_idle_connection_is_evicted_for_a_new_one(http: Http, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "MAX_CONNECTIONS", 2)
    async with http.raw(b"") as (oldest, _), http.raw(b""):
        await http.ok("GET /healthz")
        assert await oldest.read() == b""
