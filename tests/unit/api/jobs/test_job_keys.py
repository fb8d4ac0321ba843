"""Job keys through the API: the three creates, retries, refusals, roles and the audit trail."""

from pathlib import Path
from typing import Any

import pytest
from google.rpc.code_pb2 import Code

from raftsched.api.children.commands import ParentSettings, page_of
from raftsched.client import AccessMode, Client, IdempotencyConflict, JobSpec, PermissionDenied, RaftschedError, Role
from raftsched.client.errors import JobKeyTaken
from raftsched.client.messages import batches
from raftsched.client.tasks.cancels import CancelByKey
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.state.rules.job_keys import decision
from raftsched.v1 import job_pb2
from tests.unit.api.access.support import bearer, two_teams
from tests.unit.api.http.support import serving_http
from tests.unit.api.support import START_MS, Api, running_api


def job(key: str, **fields: Any) -> job_pb2.Job:
    return job_pb2.Job(handler="h", delay={}, key=key, **fields)


async def bulk(api: Api, *jobs: job_pb2.Job, **options: Any) -> list[str | tuple[int, bool]]:
    request = job_pb2.BulkCreateJobsRequest(requests=[{"job": one} for one in jobs])
    outcomes = (await api.jobs.BulkCreateJobs(request, **options)).outcomes
    return [
        Code.Name(one.error.code) if one.error.code else (one.created.job.id, one.created.merged) for one in outcomes
    ]


async def test_sends_are_decided_in_order_and_by_their_own_settings(api: Api, sdk: Client) -> None:
    jobs = [job("k", payload=b"1"), job(""), job("k", payload=b"2"), job("k", if_waiting="IF_WAITING_KEEP")]
    assert await bulk(api, *jobs) == [(1, False), (2, False), (1, True), (1, True)]
    assert (await sdk.get(1)).payload == b"2"
    for existed in (False, True):
        batch = await api.jobs.BatchCreateJobs(job_pb2.BatchCreateJobsRequest(jobs=jobs[::-1], request_id="r"))
        assert (batch.job_ids, batch.merged, batch.existed) == ([1, 1, 3, 1], [True, True, False, True], existed)
    api.core.fire()
    last = await sdk.create("h", key="k", if_waiting="keep")
    assert (last.key, last.sends, last.merged, last.payload, last.state) == ("k", 7, True, b"1", "ACTIVE")


async def test_only_the_sends_that_meet_another_tenants_job_are_refused(api: Api, sdk: Client) -> None:
    taken = "ALREADY_EXISTS"
    jobs = [job("k", tenant="a"), job("k", tenant="b"), job("l", tenant="b"), job("k"), job("k", tenant="a")]
    assert await bulk(api, *jobs) == [(1, False), taken, (2, False), taken, (1, True)]
    with pytest.raises(JobKeyTaken, match=r"jobs\[1\]\.key"):
        await sdk.create_many(JobSpec(handler="h", key="m", tenant=tenant) for tenant in "ab")
    api.core.fire()
    leased = api.core.lease(api.core.open_session())
    for if_running in ("queue", "skip", "replace"):
        with pytest.raises(JobKeyTaken):
            await sdk.create("h", key="k", tenant="b", if_running=if_running)
    api.core.fail(leased)
    assert await bulk(api, job("k", tenant="b")) == [(3, False)]


async def test_a_cancel_that_names_a_tenant_spares_the_others(api: Api, sdk: Client) -> None:
    await sdk.create("h", key="k", tenant="a")
    api.core.fire()
    api.core.lease(api.core.open_session())
    await sdk.create("h", key="k", tenant="a")
    for tenant, ids in (("b", ()), ("a", (1, 2))):
        request = job_pb2.CancelJobsByKeyRequest(handler="h", key="k", tenant=tenant, dry_run=True)
        assert await CancelByKey(request).rehearse(sdk) == ids
        assert await sdk.cancel_by_key("h", "k", tenant=tenant) == ids


async def test_a_replay_does_not_cancel_another_tenants_replay(api: Api, sdk: Client) -> None:
    session = api.core.open_session()
    for tenant in "ab":
        await sdk.create("h", key="k", tenant=tenant)
        api.core.fire()
        api.core.fail(api.core.lease(session))
    await sdk.replay([1])
    with pytest.raises(RaftschedError, match="job 1 has the same job key"):
        await sdk.replay([2])


async def test_the_fast_path_for_unused_keys_writes_the_same(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def jobs(*keys: str) -> list[Any]:
        late = {"handler": "g", "key": keys[0], "run_at": {"seconds": START_MS // 1000 + 60}}
        return [late | {"max_delay": {"seconds": 5}}, *(job(key, payload=b"p", labels={"a": key}) for key in keys)]

    outcomes = []
    for fewest in (1, 1_000):
        monkeypatch.setattr(decision, "UNCONTESTED_FROM", fewest)
        async with running_api(tmp_path / str(fewest)) as api:
            responses = [
                await api.jobs.BatchCreateJobs(job_pb2.BatchCreateJobsRequest(jobs=jobs(*keys), request_id=str(keys)))
                for keys in ("abc", "abc", "cd", "ee", ("f", ""))
            ]
            each: Any = [{"job": one, "request_id": str(at)} for at, one in enumerate(jobs(*"xy"))]
            last = await api.jobs.BulkCreateJobs(job_pb2.BulkCreateJobsRequest(requests=each))
            outcomes.append((responses, last, api.core.machine.digest))
    assert outcomes[0] == outcomes[1]


async def test_a_request_id_covers_the_key_and_its_settings(sdk: Client) -> None:
    await sdk.create("h", key="k", request_id="r")
    again = await sdk.create("h", key="k", if_waiting="replace", if_running="queue", request_id="r")
    assert (again.sends, again.merged) == (1, False)
    others: list[Any] = [{"key": None}, {"key": "l"}, {"if_waiting": "keep"}, {"if_running": "skip"}, {"max_delay": 0}]
    for other in others:
        with pytest.raises(IdempotencyConflict):
            await sdk.create("h", request_id="r", **{"key": "k"} | other)


@pytest.mark.parametrize("count", [1, 200])
async def test_max_delay_excludes_a_start_deadline(sdk: Client, count: int) -> None:
    with pytest.raises(RaftschedError, match="max_delay: excludes start_deadline"):
        await sdk.create_many([JobSpec("h", key="k", max_delay=10, start_deadline=60)] * count)


async def test_rest_merges_updates_and_cancels_and_refuses_odd_combinations(api: Api) -> None:
    key = {"handler": "h", "key": "k"}
    send = key | {"delay": "5s"}
    async with serving_http(api) as http:
        await http.ok("POST /api/jobs", send)
        assert (await http.ok("POST /api/jobs", send | {"max_delay": "60s", "if_running": "skip"}))["merged"]
        assert (await http.ok("PATCH /api/jobs/1", {"priority": 3}))["key"] == "k"
        declared = {"handler": "h", "cron_expr": "@daily", "name": "n"}
        await http.ok("POST /api/jobs:ensure", declared)
        for line, body, words in (
            ("PATCH /api/jobs/1", {"key": "l"}, "cannot be changed"),
            ("PATCH /api/jobs/1", {"handler": "g"}, "cannot be changed"),
            ("PATCH /api/jobs/1", {"max_delay": "9s"}, "input only"),
            ("PATCH /api/jobs/1", {"name": "m"}, "either a name or a key"),
            ("PATCH /api/jobs/1", {"cron_expr": "@daily"}, "excludes cron"),
            ("POST /api/jobs:ensure", send | {"name": "new"}, "a declared job"),
            ("POST /api/jobs:ensure", declared | key, "a declared job"),
            ("POST /api/jobs:ensure", declared | {"if_waiting": "keep"}, "needs a key"),
            ("POST /api/workflows", {"nodes": [{"name": "a", "job": send}]}, "a workflow step"),
            ("POST /api/jobs:cancel-by-key", {"handler": "h"}, "empty"),
        ):
            assert words in (await http.send(line, body)).json["detail"]
        for cancelled in (["1"], []):
            assert (await http.ok("POST /api/jobs:cancel-by-key", key))["job_ids"] == cancelled
    with pytest.raises(InvalidField, match="a child"):
        page_of([job("k")], ParentSettings("default", "", {}, ""), START_MS)


async def test_a_key_gives_no_access_to_a_queue_outside_the_grant(tmp_path: Path) -> None:
    async with two_teams(tmp_path) as teams:
        shell = (await teams.admin.create("h", key="k", queue="shell")).id
        editor = await teams.client(Role.EDITOR)
        with pytest.raises(PermissionDenied):
            await editor.create("h", key="k")
        with pytest.raises(PermissionDenied):
            await editor.cancel_by_key("h", "k")
        outcomes = await bulk(teams.api, job("l"), job("k"), job("l"), metadata=bearer(teams.tokens[0]))
        assert outcomes == [(shell + 1, False), "PERMISSION_DENIED", (shell + 1, True)]
        await teams.admin.set_access_mode(AccessMode.OBSERVE)
        await editor.cancel_by_key("h", "l")
        assert (await editor.create("h", key="k")).sends == 2
        assert [(one.call, "queue shell" in one.message) for one in await teams.admin.refusals()] == [
            ("CreateJob", True)
        ]


async def test_merged_sends_and_cancels_are_audited_once(api: Api, sdk: Client) -> None:
    for request_id in "abbc":
        await sdk.create("h", key="k", request_id=request_id)
    for _ in range(2):
        await sdk.cancel_by_key("h", "k", request_id="d")
    async with serving_http(api) as http:
        everything, of_job = [(await http.ok(f"GET /api/audit{query}"))["items"] for query in ("", "?job_id=1")]
    changes = [{one["field"]: one["after"] for one in record["changes"]} for record in everything]
    assert changes == [{"handler": "h", "key": "(hidden)"}, {"merged_into": "1"}, {"merged_into": "1"}, {}]
    assert of_job == [everything[0], everything[-1]]


async def test_a_batch_has_a_limited_number_of_different_keys(sdk: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    assert batches.BATCH_KEYS == limits.BATCH_MAX_KEYS
    monkeypatch.setattr(limits, "BATCH_MAX_KEYS", 2)
    by_text, by_handler = [JobSpec("h", key=key) for key in "abacde"], [JobSpec(name, key="a") for name in "fgh"]
    for specs in (by_text, by_handler):
        with pytest.raises(RaftschedError, match="2 different job keys"):
            await sdk.create_many(specs)
    monkeypatch.setattr(batches, "BATCH_KEYS", 2)
    assert await sdk.create_many([JobSpec("h"), *by_text, *by_handler]) == [1, 2, 3, 2, 4, 5, 6, 7, 8, 2]


async def test_a_send_cannot_start_a_downstream_job_outside_the_grant(tmp_path: Path) -> None:
    async with two_teams(tmp_path) as teams:
        editor = await teams.client(Role.EDITOR)
        upstream = (await editor.create("h", key="k", delay=3_600)).id
        between = (await editor.create("h", depends_on=[upstream])).id
        assert (await editor.create("h", key="k", delay=3_600)).merged
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(decision, "MAX_CHECKED_EDGES", 1)
            with pytest.raises(PermissionDenied, match="too many"):
                await editor.create("h", key="k")
        shell = (await teams.admin.create("h", queue="shell", depends_on=[between])).id
        with pytest.raises(PermissionDenied, match="shell"):
            await editor.create("h", key="k")
        jobs = job("l"), job("k"), job("k", if_waiting="IF_WAITING_KEEP")
        outcomes = await bulk(teams.api, *jobs, metadata=bearer(teams.tokens[0]))
        assert outcomes == [(shell + 1, False), "PERMISSION_DENIED", (upstream, True)]
