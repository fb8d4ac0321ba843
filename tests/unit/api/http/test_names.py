"""A name in a path also covers the replaced jobs that had it, as it does over gRPC."""

import pytest

from raftsched.client import Client, JobSpec
from tests.unit.api.apply.support import downstream, lease, outcomes, run_all
from tests.unit.api.http.support import Http
from tests.unit.api.support import Api


@pytest.fixture(autouse=True)
async def replaced(api: Api, sdk: Client) -> None:
    """Job 1 has a pending retry, and its successor, job 3, has taken its name."""
    upstream = JobSpec("up", name="up", cron="@yearly")
    await outcomes(sdk, [JobSpec("a", name="a", cron="* * * * *"), upstream])
    api.core.fail(lease(api, 60), permanent=False)
    await outcomes(sdk, [downstream("a", "up"), upstream])


@pytest.mark.parametrize("line", ["DELETE /api/jobs/a", "POST /api/jobs/a:delete"])
async def test_ending_a_job_with_if_match_stops_its_predecessors_retry(api: Api, http: Http, line: str) -> None:
    assert (await http.send(line, if_match='"stale"')).refusal == (412, "ETAG_MISMATCH")
    await http.ok(line, if_match=(await http.send("GET /api/jobs/a")).headers["ETag"])
    assert run_all(api, 30) == []


async def test_the_executions_of_a_name_include_those_of_predecessors(http: Http) -> None:
    for path, jobs in (("a/executions", ["1"]), ("a/executions?namespace=default", ["1"]), ("3/executions", [])):
        assert [one["job_id"] for one in (await http.ok(f"GET /api/jobs/{path}"))["items"]] == jobs
    assert (await http.send("GET /api/jobs/b/executions")).refusal == (404, "JOB_NOT_FOUND")
    assert (await http.send("GET /api/jobs/a/executions?job_name=up")).refusal == (400, "INVALID_FIELD")


async def test_a_name_lists_its_predecessors_while_they_have_work(api: Api, http: Http) -> None:
    assert (await http.ok("GET /api/jobs/a"))["earlier_ids"] == ["1"]
    assert (await http.ok("GET /api/jobs/3"))["earlier_ids"] == []
    run_all(api, 30)
    assert (await http.ok("GET /api/jobs/a"))["earlier_ids"] == []
