"""An empty filter condition or namespace never widens a call, and a call stays within its namespace."""

from typing import Any

import pytest

from raftsched.client import BulkKind, Client, InvalidField, JobSpec, JobState, Node
from tests.unit.api.http.support import NIGHTLY, Http
from tests.unit.api.support import Api

REFUSED = (400, "INVALID_FIELD")


async def test_a_bulk_action_refuses_empty_conditions(http: Http) -> None:
    await http.ok("POST /api/jobs", NIGHTLY)
    empty: dict[str, Any] = {"namespace": "", "queue": "", "labels": {}, "last_outcomes": [], "name_contains": ""}
    for key, value in (*empty.items(), ("recurring", False)):
        for path in ("bulk-actions", "bulk-actions:preview"):
            action = {"kind": "DELETE_JOBS", "jobs": {"namespace": "*", "handler": NIGHTLY["handler"], key: value}}
            response = await http.send(f"POST /api/{path}", action)
            assert response.refusal == REFUSED
            assert f"/jobs/{key}" in response.body.decode()
    absent = {"namespace": "*", "handler": NIGHTLY["handler"], "queue": None, "unresolved": False}
    await http.ok("POST /api/bulk-actions", {"kind": "CANCEL_EXECUTIONS", "executions": absent})


async def test_a_list_refuses_recurring_false(http: Http) -> None:
    await http.ok("POST /api/jobs", NIGHTLY)
    response = await http.send("GET /api/jobs?recurring=false")
    assert (response.refusal, response.json["errors"][0]["parameter"]) == (REFUSED, "recurring")
    assert len((await http.ok("GET /api/jobs?recurring=true"))["items"]) == 1


async def test_the_client_refuses_empty_conditions(api: Api, sdk: Client) -> None:
    await sdk.create("h", cron="0 * * * *")
    empty: dict[str, Any] = {
        "namespace": "",
        "queue": "",
        "labels": {},
        "last_outcome": iter(()),
        "state": JobState.UNSPECIFIED,
        "recurring": False,
    }
    for name, value in empty.items():
        with pytest.raises(InvalidField) as refusal:
            await sdk.create_bulk_action(BulkKind.DELETE_JOBS, handler="h", **{name: value})
        assert refusal.value.field == name
    async with Client([api.address], "") as nowhere:
        with pytest.raises(InvalidField, match="namespace"):
            await nowhere.create_bulk_action(BulkKind.DELETE_JOBS, all=True)
    assert (await sdk.preview_bulk_action(BulkKind.DELETE_JOBS, handler="h", state=None)).count == 1


async def test_an_empty_namespace_means_default_in_an_apply_and_is_refused_in_a_prune(http: Http) -> None:
    for namespace in ("", "other"):
        jobs = [NIGHTLY | {"name": "nightly"}]
        await http.ok("POST /api/apply", {"application": "shop", "namespace": namespace, "jobs": jobs})
    response = await http.send("POST /api/apply", {"application": "shop", "namespace": "", "prune": True})
    assert response.refusal == REFUSED
    assert (await http.send("POST /api/apply?namespace=", {"application": "shop", "prune": True})).refusal == REFUSED
    assert (await http.ok("GET /api/jobs/nightly"))["status"] == "SCHEDULED"
    await http.ok("POST /api/apply", {"application": "shop", "prune": True})
    assert (await http.ok("GET /api/jobs/nightly"))["status"] == "CANCELLED"
    assert (await http.ok("GET /api/jobs/nightly?namespace=other"))["status"] == "SCHEDULED"


async def test_an_empty_namespace_in_a_url_means_default_alone(http: Http) -> None:
    for namespace in ("default", "other"):
        await http.ok("POST /api/jobs", NIGHTLY | {"name": "nightly", "namespace": namespace})
    await http.ok("DELETE /api/jobs/nightly?namespace=")
    assert (await http.ok("GET /api/jobs/nightly"))["status"] == "CANCELLED"
    action = {"kind": "DELETE_JOBS", "jobs": {"handler": NIGHTLY["handler"]}}
    assert (await http.send("POST /api/bulk-actions?namespace=", action)).status == 400
    assert (await http.ok("GET /api/jobs/nightly?namespace=other"))["status"] == "SCHEDULED"


async def test_a_change_stays_within_the_namespace_of_its_url(http: Http, sdk: Client) -> None:
    job = await sdk.create("h", name="nightly", cron="0 * * * *")
    workflow = await sdk.create_workflow([Node("a", JobSpec("h", cron="0 * * * *"))])
    for line in (
        "DELETE /api/grants/ada?namespace=",
        f"DELETE /api/jobs/{job.id}?namespace=other",
        f"POST /api/jobs/job_{job.id}:delete?namespace=other",
        f"DELETE /api/workflows/{workflow.id}?namespace=other",
    ):
        assert (await http.send(line)).refusal == REFUSED
    await http.ok(f"POST /api/workflows/{workflow.id}:pause?namespace=default")
    for _ in range(2):
        await http.ok(f"POST /api/jobs/{job.id}:delete?namespace=default", idempotency_key="once")


@pytest.mark.parametrize("kind", ["jobs", "workflows"])
async def test_a_name_that_looks_like_an_id_never_changes_another(http: Http, kind: str) -> None:
    async def create(namespace: str, name: str) -> None:
        job = NIGHTLY | {"namespace": namespace}
        wanted = job if kind == "jobs" else {"namespace": namespace, "nodes": [{"name": "a", "job": job}]}
        await http.ok(f"POST /api/{kind}:ensure", wanted | {"name": name})

    async def reached(line: str) -> str:
        response = await http.send(line.replace(" ", f" /api/{kind}/"))
        if response.status != 200:
            return response.json["reason"]
        return response.json.get("job_id") or response.json["id"]

    for namespace, name in (
        ("default", "a"),
        ("orders", "1"),
        ("default", "001"),
        ("orders", "2"),
        ("default", "job_1"),
    ):
        await create(namespace, name)
    for line, expected in {
        "GET 1?namespace=orders": "2",
        "POST 1:pause?namespace=orders": "2",
        "POST 1:pause?namespace=orders&by=id": "INVALID_FIELD",
        "GET 3?namespace=orders": "INVALID_FIELD",
        "POST 3:pause?namespace=orders": "INVALID_FIELD",
        "GET 2?namespace=orders": "INVALID_FIELD",
        "POST 2:pause?namespace=orders": "INVALID_FIELD",
        "GET 2?namespace=orders&by=name": "4",
        "GET 2?namespace=orders&by=id": "2",
        "DELETE 001": "INVALID_FIELD",
        "DELETE job_1": "INVALID_FIELD",
        "POST 001:pause?by=name": "3",
        "POST job_1:pause?by=id": "1",
        "POST 1:resume": "1",
        "GET a?by=id": "INVALID_FIELD",
        "GET 1?by=luck": "INVALID_FIELD",
    }.items():
        assert await reached(line) == expected, line
