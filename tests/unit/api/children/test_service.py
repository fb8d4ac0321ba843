"""ChildService over a real channel, and families in the other services."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from raftsched.client import AccessMode, Client, JobNotFound, Role
from raftsched.model import limits
from raftsched.state.commands import family_work
from raftsched.v1 import (
    bulk_pb2,
    bulk_pb2_grpc,
    child_pb2,
    child_pb2_grpc,
    execution_pb2,
    job_pb2,
)
from tests.unit.api.access.support import two_teams
from tests.unit.api.children.support import PART, Parent, start
from tests.unit.api.http.support import serving_http
from tests.unit.api.support import Api, refused


@pytest.fixture
async def parent(api: Api, sdk: Client) -> Parent:
    return await start(api, sdk, name="order", labels={"team": "a"})


async def test_children_inherit_what_they_do_not_set(api: Api) -> None:
    labels = {"team": "a", "mail": "7", "raftsched.application": "x", "raftsched/metrics": "true"}
    async with Client([api.address], "shop") as client:
        parent = await start(api, client, tenant="acme", labels=labels)
        ids = await parent.spawn(PART, {**PART, "tenant": "other", "labels": {"team": "b"}})
        jobs = [await client.get(job) for job in (*ids, *await parent.spawn(PART, key="alone"))]
    inherited = ("shop", "acme", {"team": "a", "mail": "7"})
    own = ("shop", "other", {"team": "b", "mail": "7"})
    assert [(job.namespace, job.tenant, job.labels) for job in jobs] == [inherited, own, inherited]


async def test_invalid_requests_name_their_field_and_never_reach_the_log(parent: Parent) -> None:
    odd_children = {
        "name": "n",
        "cron": {"expression": "* * * * *"},
        "interval": {"every": {"seconds": 5}},
        "dependencies": {"job_ids": [1]},
        "namespace": "other",
        "queue": "No Such",
        "labels": {f"l{number}": "" for number in range(limits.LABELS_MAX_COUNT)},
    }
    cases: list[tuple[str, dict[str, Any], str]] = [
        *(
            ("SpawnChildren", {"jobs": [PART, {**PART, key: odd}]}, f"jobs[1].{key}")
            for key, odd in odd_children.items()
        ),
        ("SpawnChildren", {"jobs": [PART] * 1_001}, "jobs"),
        ("SpawnChildren", {"jobs": [{**PART, "payload": bytes(60_000)}] * 18}, "jobs"),
        ("SpawnChildren", {"key": "k" * 201}, "key"),
        ("SpawnChildren", {"upload": 0}, "upload"),
        ("CheckWait", {"token": 0}, "token"),
        ("CheckWait", {"signal": "paid", "fail_fast": True}, "signal"),
        ("CheckWait", {"after_spawn": 1}, "after_spawn"),
        ("CheckWait", {"timeout": {"seconds": -1}}, "timeout"),
        ("CheckWait", {"signal": "paid", "sleep": {}}, "sleep"),
        ("CheckWait", {"signal": "raftsched.sleep", "sleep": {"name": "n" * 151}}, "sleep.name"),
        ("CheckWait", {"signal": "raftsched.sleep", "sleep": {"duration": {"seconds": -1}}}, "sleep.duration"),
        ("CancelChildren", {}, "spawn"),
        ("ListChildren", {"page_token": "x"}, "page_token"),
        ("SignalJob", {}, "signal"),
        ("SignalJob", {"signal": "s", "id": 1}, "execution_id"),
        ("SignalJob", {"signal": "s", "execution_id": 0}, "id"),
        ("SignalJob", {"signal": "s", "value": bytes(limits.SIGNAL_MAX_BYTES + 1)}, "value"),
        ("SignalJob", {"signal": "s", "encoding": 300}, "encoding"),
    ]
    index = parent.api.core.machine.applied_index
    for name, fields, field in cases:
        async with refused() as error:
            await parent.call(name, **fields)
        assert (error.reason, error.field) == ("INVALID_FIELD", field)
    async with refused() as error:
        await parent.spawn(PART, token=parent.token + 1)
    assert (error.reason, parent.api.core.machine.applied_index) == ("LEASE_OVER", index)


async def test_lists_and_bulk_actions_filter_by_parent(api: Api, sdk: Client, parent: Parent) -> None:
    children = await parent.spawn(PART, PART, PART)
    other = await start(api, sdk)
    await other.spawn(PART, PART)
    children += await parent.spawn(PART, PART, key="more")
    await other.spawn(PART, key="more")
    wanted = {"parent_job_id": parent.job}
    for order, expected in (("JOB_ORDER_OLDEST", children), ("JOB_ORDER_NEWEST", children[::-1])):
        pages = [await api.jobs.ListJobs(request := job_pb2.ListJobsRequest(filter=wanted, order=order, page_size=1))]
        while pages[-1].next_page_token:
            request.page_token = pages[-1].next_page_token
            pages.append(await api.jobs.ListJobs(request))
        assert [job.id for page in pages for job in page.jobs] == expected
    fired = await api.executions.ListExecutions(execution_pb2.ListExecutionsRequest(filter=wanted))
    assert sorted(execution.job_id for execution in fired.executions) == children[:3]
    for kind, side in (("BULK_KIND_CANCEL_JOBS", "jobs"), ("BULK_KIND_CANCEL_EXECUTIONS", "executions")):
        preview = bulk_pb2.PreviewBulkActionRequest(action={"kind": kind, side: wanted})
        assert (await bulk_pb2_grpc.BulkServiceStub(api.channel).PreviewBulkAction(preview)).count == len(children)
    with pytest.raises(JobNotFound):
        await anext(aiter(sdk.list(parent_job_id=99)))


async def test_rest_sends_typed_signals_and_pages_children(api: Api, parent: Parent) -> None:
    children, path = await parent.spawn(PART, PART), f"/api/executions/{parent.execution}"
    async with serving_http(api) as http:
        first = await http.ok(f"GET {path}/children?limit=1")
        second = await http.ok(f"GET {path}/children?cursor={first['next_cursor']}")
        assert [int(child["job_id"]) for child in first["items"] + second["items"]] == children
        for existed in (False, True):
            assert (await http.ok("POST /api/jobs/order:signal", {"signal": "a", "value": 12}))["existed"] is existed
        conflict = await http.send("POST /api/jobs/order:signal", {"signal": "a", "value": 13})
        assert conflict.refusal == (409, "SIGNAL_CONFLICT")
        await http.ok(f"POST {path}:signal", {"signal": "b", "value_text": "12"})
        for name, expected in (
            ("a", {"encoding": "JSON", "value": 12}),
            ("b", {"encoding": "TEXT", "value_text": "12"}),
        ):
            checked = await http.ok(f"POST {path}:check-wait", {"signal": name, "token": str(parent.token)})
            assert expected.items() <= checked.items()
        records = (await http.ok(f"GET /api/audit?action=job.signal&job_id={parent.job}"))["items"]
    assert [record["changes"][-1]["after"] for record in records] == ["2 bytes"] * 2


async def test_rest_and_python_send_the_same_signal(api: Api, sdk: Client, parent: Parent) -> None:
    value = {"name": "Zoë", "amounts": [1, 2.5]}
    async with serving_http(api) as http:
        await http.ok("POST /api/jobs/order:signal", {"signal": "paid", "value": value})
    assert not await sdk.signal(parent.job, "paid", value)


async def test_a_repeated_signal_is_compared_by_value(sdk: Client, parent: Parent) -> None:
    cases = [
        ("Ada", b'"Ada"', b"Ada"),
        ("12", b'"12"', b"12"),
        (None, b"null", b'""'),
        (1.0, b"1", b"true"),
        (2**63, b"9223372036854775808.0", b"9223372036854775809"),
        ({"b": "<", "a": 1}, rb'{"a": 1, "b": "\u003c"}', b"[" * 50_000),
    ]
    await parent.spawn(PART)
    for number, (value, same, other) in enumerate(cases):
        await sdk.signal(parent.job, str(number), value)
        for receiver in ({}, {"execution_id": 0, "id": parent.job}):
            fields = {"signal": str(number), "encoding": "RESULT_ENCODING_JSON", **receiver}
            sent = await parent.call("SignalJob", value=same, **fields)
            assert (sent.job_id, sent.existed) == (parent.job, True)
            async with refused() as error:
                await parent.call("SignalJob", value=other, **fields)
            assert error.reason == "SIGNAL_CONFLICT"


async def test_a_cancelled_spawn_is_listed_once_all_its_children_have_ended(
    parent: Parent, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(family_work, "ROWS", 5)
    monkeypatch.setattr(family_work, "AT_ONCE", 1)
    await parent.spawn(*[PART] * 4)
    await parent.call("CancelChildren", spawn=1)
    with monkeypatch.context() as patch:
        patch.setattr("raftsched.api.children.service.remaining_s", lambda _: 0)
        async with refused() as error:
            await parent.call("ListChildren", spawn=1)
    assert error.reason == "READ_TIMEOUT"
    listing = asyncio.create_task(parent.call("ListChildren", spawn=1))
    for _ in range(4):
        # Each log entry advances the cancel by one child.
        await parent.call("SignalJob", signal="any")
    assert [child.state for child in (await listing).children] == [job_pb2.JOB_STATE_CANCELLED] * 4


@pytest.mark.parametrize(
    ("recurs", "traced", "expected"),
    [
        (False, ["create"], ["create"]),
        (False, ["create", "spawn"], ["spawn"]),
        (True, ["create"], []),
        (True, ["create", "trigger"], ["trigger"]),
    ],
)
async def test_children_of_an_untraced_spawn_join_their_parents_trace(
    api: Api, recurs: bool, traced: list[str], expected: list[str]
) -> None:
    def headers(call: str) -> list[tuple[str, str]]:
        return [("traceparent", f"00-{'a' * 32}-{'b' * 16}-01"), ("tracestate", f"by={call}")] if call in traced else []

    schedule = {"cron": {"expression": "0 0 1 1 *"}} if recurs else {"delay": {}}
    await api.jobs.CreateJob(job_pb2.CreateJobRequest(job={"handler": "h", **schedule}), metadata=headers("create"))
    if recurs:
        await api.jobs.TriggerJob(job_pb2.TriggerJobRequest(id=1), metadata=headers("trigger"))
    api.core.fire()
    session = api.core.open_session()
    spawn = child_pb2.SpawnChildrenRequest(
        execution_id=1, token=api.core.lease(session).token, upload=1, last=True, jobs=[{"handler": "h"}]
    )
    await child_pb2_grpc.ChildServiceStub(api.channel).SpawnChildren(spawn, metadata=headers("spawn"))
    api.core.fire()
    child = api.core.lease(session)
    assert (list(child.jobs), [one.tracestate for one in child.traces]) == ([2], [f"by={call}" for call in expected])


async def test_full_disks_refuse_only_new_spawns(parent: Parent) -> None:
    children = await parent.spawn(PART)
    await parent.call("SpawnChildren", key="begun", jobs=[PART], last=False)
    parent.api.core.takes_work = False
    for fields in ({"key": "new", "jobs": [PART]}, {"key": "begun", "offset": 1}):
        async with refused() as error:
            await parent.call("SpawnChildren", **fields)
        assert error.reason == "DISKS_NEARLY_FULL"
    assert await parent.spawn(last=False) == await parent.spawn(PART) == children
    await parent.call("SignalJob", signal="paid")
    await parent.suspend()


async def test_a_worker_spawns_within_its_namespace_and_queues(tmp_path: Path) -> None:
    async with two_teams(tmp_path) as teams:
        parent = await start(teams.api, teams.admin)
        await teams.admin.create("downstream", queue="other", depends_on=[parent.job])
        parent.secret = await teams.token(Role.WORKER, queues=["parents", "parts"])
        assert await parent.spawn(PART)
        for secret, job, reason in (
            (parent.secret, {**PART, "queue": "other"}, "PERMISSION_DENIED"),
            (await teams.token(Role.WORKER, queues=["parts"]), PART, "PERMISSION_DENIED"),
            (await teams.token(Role.WORKER, "bank", queues=["*"]), PART, "EXECUTION_NOT_FOUND"),
        ):
            async with refused() as error:
                await replace(parent, secret=secret).call("SpawnChildren", key="more", jobs=[job])
            assert error.reason == reason
        await teams.admin.set_access_mode(AccessMode.OBSERVE)
        counts = [one.count for one in teams.api.server.guard.current_refusals()]
        await parent.spawn(PART, key="observed")
        assert [one.count for one in teams.api.server.guard.current_refusals()] == counts


async def test_a_late_copy_of_a_signal_does_not_reach_the_next_job_of_that_name(api: Api, sdk: Client) -> None:
    stub = child_pb2_grpc.ChildServiceStub(api.channel)
    first = await sdk.create("h", name="invoice", delay=3_600)
    signal = child_pb2.SignalJobRequest(name={"name": "invoice"}, signal="paid", value=b"1", request_id="once")
    assert not (await stub.SignalJob(signal)).existed
    await sdk.cancel(first.id)
    second = await sdk.create("h", name="invoice", delay=3_600)
    repeated = await stub.SignalJob(signal)
    assert (repeated.job_id, repeated.existed) == (first.id, True)
    assert await sdk.signal(second.id, "paid", 2)
