"""Requests as a proxy forwards them: decoded, under a path prefix, and in HTTP/1.0."""

import pytest

from raftsched.api.cluster import backup
from raftsched.model.errors import DiskFull
from tests.unit.api.http.support import NIGHTLY, Http, read_response


@pytest.mark.parametrize("name", ["db:backup", "db:pause", "1:delete"])
async def test_a_name_may_hold_plain_colons(http: Http, name: str) -> None:
    await http.ok("POST /api/jobs:batch-create", {"jobs": [NIGHTLY | {"name": one} for one in ("db", name)]})
    for line in ("GET {}", "POST {}:pause", "DELETE {}"):
        assert (await http.ok(line.format(f"/api/jobs/{name}")))["job_id"] == "2"
    await http.ok(f"GET /api/jobs/{name}/executions")
    assert (await http.send("GET /api/jobs/db:other")).refusal == (404, "JOB_NOT_FOUND")


@pytest.mark.parametrize(
    ("stated", "prefix"), [("/sched", "/sched"), ("/a/, /b", "/a/b"), ("/", ""), ("//host/\\>", "/host/%5C%3E")]
)
async def test_links_begin_with_the_forwarded_prefix(http: Http, stated: str, prefix: str) -> None:
    for number in (1, 2):
        created = await http.send("POST /api/jobs", NIGHTLY, x_forwarded_prefix=stated)
        assert created.headers["Location"] == f"{prefix}/api/jobs/{number}"
    page = await http.send("GET /api/jobs?limit=1", x_forwarded_prefix=stated)
    assert page.headers["Link"].startswith(f"<{prefix}/api/jobs?limit=1&cursor=")


async def test_an_aborted_backup_is_shorter_than_its_content_length(
    http: Http, monkeypatch: pytest.MonkeyPatch
) -> None:
    request, whole = b"GET /api/backup HTTP/1.0\r\nHost: localhost\r\n\r\n", backup.backup_chunks
    async with http.raw(request) as (reader, _):
        assert (await read_response(reader)).status == 200
        assert await reader.read() == b""

    def failing(*arguments):
        yield next(whole(*arguments))
        raise DiskFull()

    monkeypatch.setattr(backup, "backup_chunks", failing)
    async with http.raw(request) as (reader, _):
        with pytest.raises(EOFError):
            await read_response(reader)
