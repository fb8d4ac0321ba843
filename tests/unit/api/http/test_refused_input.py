"""Input that would not mean what it says is refused, with its place."""

from typing import Any

import pytest

from tests.unit.api.http.support import Http

JOB = {"handler": "h", "cron_expr": "0 2 * * *"}


@pytest.mark.parametrize(
    ("line", "body", "pointer"),
    [
        ("POST /api/jobs", JOB | {"max_attempts": 0}, "/max_attempts"),
        ("POST /api/jobs", JOB | {"retry": {"max_attempts": 0}}, "/retry/max_attempts"),
        ("POST /api/jobs", JOB | {"retry": {"multiplier": "0.0"}}, "/retry/multiplier"),
        # A large body is parsed in another thread.
        ("POST /api/jobs", JOB | {"max_attempts": 0, "payload_text": "x" * 5_000}, "/max_attempts"),
        ("POST /api/jobs:batch-create", {"jobs": [JOB, JOB | {"max_attempts": 0}]}, "/jobs/1/max_attempts"),
        ("PATCH /api/jobs/1", {"max_attempts": 0}, "/max_attempts"),
    ],
)
async def test_a_zero_that_would_select_a_default_is_refused(http: Http, line: str, body: Any, pointer: str) -> None:
    await http.ok("POST /api/jobs", JOB | {"max_attempts": 5})
    response = await http.send(line, body)
    assert (response.refusal, response.json["errors"][0]["pointer"]) == ((400, "INVALID_FIELD"), pointer)
    assert "must be at least 1" in response.json["detail"]
    assert [job["max_attempts"] for job in (await http.ok("GET /api/jobs"))["items"]] == [5]


async def test_a_read_is_refused_if_its_id_is_ambiguous_or_of_another_namespace(http: Http) -> None:
    for name in ("first", "1"):
        await http.ok("POST /api/jobs", JOB | {"name": name})
    for path, parameter in (("2?namespace=b", "namespace"), ("1?namespace=default", "by")):
        response = await http.send(f"GET /api/jobs/{path}")
        assert (response.refusal, response.json["errors"][0]["parameter"]) == ((400, "INVALID_FIELD"), parameter)
    for path, job in (("1", "1"), ("2?namespace=default", "2"), ("1?namespace=default&by=id", "1"), ("1?by=name", "2")):
        assert (await http.ok(f"GET /api/jobs/{path}"))["job_id"] == job
