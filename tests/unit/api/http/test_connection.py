"""The memory that a keep-alive connection takes."""

import tracemalloc

from tests.unit.api.http.support import NIGHTLY, Http, read_response
from tests.waiting import eventually


async def test_an_idle_connection_does_not_keep_its_last_response(http: Http) -> None:
    size_bytes = 4_000_000
    await http.ok("POST /api/jobs", NIGHTLY | {"payload": "x" * size_bytes})
    tracemalloc.start()
    try:
        async with http.raw(b"GET /api/jobs/1 HTTP/1.1\r\nHost: localhost\r\n\r\n") as (reader, _):
            assert len((await read_response(reader)).body) > size_bytes
            await eventually(lambda: tracemalloc.get_traced_memory()[0] < size_bytes, "the body is freed")
    finally:
        tracemalloc.stop()
