"""An empty `depends_on` lets a new job run at once, and never replaces another schedule."""

from raftsched.client import Client
from tests.unit.api.http.support import serving_http
from tests.unit.api.support import Api


async def test_only_new_jobs_without_another_schedule_run_at_once(api: Api, sdk: Client) -> None:
    job = {"handler": "h", "depends_on": []}
    async with serving_http(api) as http:
        await http.ok("POST /api/jobs", job | {"delay": "3600s"})
        await http.send("PATCH /api/jobs/1", {"depends_on": []})
        await http.ok("POST /api/jobs", job | {"type": "one_off", "run_at": None})
        await http.ok("POST /api/jobs:batch-create", {"jobs": [job, job | {"cron_expr": "0 0 1 1 *"}]})
        await http.ok("POST /api/jobs:bulk-create", {"requests": [job]})
    api.core.fire()
    assert [one.id async for one in sdk.list() if one.state == "ACTIVE"] == [2, 3, 5]
