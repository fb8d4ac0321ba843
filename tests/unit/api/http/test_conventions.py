"""The rules that hold for every call: values, payloads, names, headers and errors."""

import asyncio
import re
from typing import Any
from urllib.parse import quote

import pytest

from raftsched.api.http.problems import STATUS_OF_CODE
from raftsched.api.http.routes import ROUTES
from raftsched.model.errors import Code
from raftsched.v1 import cluster_pb2, job_pb2
from tests.unit.api.http.support import AT_ONCE, NIGHTLY, Http
from tests.unit.api.support import Api
from tests.waiting import DEADLINE_S


@pytest.mark.parametrize(
    "payload",
    ['{"b":19.90,"a":[1e400,0.1,null]}', '"zoë <b>"', "0", "false", "[]", '""', '"\\ud83d"', "9" * 5000],
    ids=lambda text: text[:12],
)
async def test_a_json_payload_is_stored_and_shown_as_it_is(http: Http, api: Api, payload: str) -> None:
    response = await http.send("POST /api/jobs", f'{{"handler": "h", "delay": "1h", "payload": {payload}}}'.encode())
    assert f'"payload":{payload},'.encode() in response.body
    job = (await api.jobs.GetJob(job_pb2.GetJobRequest(id=1))).job
    assert (job.payload.decode(), job.content_type) == (payload, "application/json")


@pytest.mark.parametrize(
    ("given", "shown"),
    [
        ({}, {"payload": None}),
        ({"payload_base64": "_w"}, {"payload_base64": "/w=="}),
        ({"payload_text": "12"}, {"payload_base64": "MTI=", "payload_text": "12"}),
        ({"payload_text": "{", "content_type": "application/json"}, {"payload_base64": "ew==", "payload_text": "{"}),
        ({"payload_base64": "e3\n0=", "content_type": "application/ld+json; v=1"}, {"payload": {}}),
    ],
)
async def test_other_payloads_take_other_keys(http: Http, given: dict[str, str], shown: dict[str, Any]) -> None:
    job = await http.ok("POST /api/jobs", NIGHTLY | given)
    assert {key: value for key, value in job.items() if key.startswith("payload")} == shown | {"payload_preview": ""}


@pytest.mark.parametrize(
    ("wrong", "pointer", "advice"),
    [
        ({"cron_expr": "61 * * * *"}, "/cron_expr", "61"),
        ({"cron_expr": None, "cron": {"expression": "61 * * * *"}}, "/cron/expression", "61"),
        ({"cron": {"expression": "@daily"}}, "/cron/expression", "only once"),
        ({"time_zone": "Mars/Olympus"}, "/time_zone", "Mars"),
        ({"every": "5m"}, "/every", "the choices are"),
        ({"max_attemps": 3}, "/max_attemps", "did you mean max_attempts"),
        ({"max_attempts": True}, "/max_attempts", "whole number"),
        ({"max_attempts": 2**32}, "/max_attempts", "too large"),
        ({"max_attempts": 10_001}, "/max_attempts", "10"),
        ({"type": "one_off"}, "/type", "needs run_at"),
        ({"type": ["weekly"]}, "/type", "one_off or recurring"),
        ({"run_at": "2030-01-01T00:00:00Z"}, "/run_at", "cannot be combined"),
        ({"cron_expr": None, "run_at": "2030-01-01T00:00:00"}, "/run_at", "offset"),
        ({"cron_expr": None, "depends_on": ["x"]}, "/depends_on/0", "must be an id"),
        ({"jitter": 30}, "/jitter", '"90s"'),
        ({"overlap": "never"}, "/overlap", "SKIP, ALLOW"),
        ({"labels": {"a/b": 1}}, "/labels/a~1b", "string"),
        ({"name": "\ud83d"}, "/name", "Unicode"),
        ({"payload": "x", "content_type": "text/plain"}, "/payload", "payload_text"),
        ({"payload_base64": "*"}, "/payload_base64", "base64"),
        ({"payload_text": "x" * 4_200_000}, "/payload_text", "4,200,000"),
    ],
)
async def test_an_error_points_at_the_value_as_it_was_sent(http: Http, wrong: Any, pointer: str, advice: str) -> None:
    alone = await http.send("POST /api/jobs", NIGHTLY | wrong)
    in_batch = await http.send("POST /api/jobs:batch-create", {"jobs": [NIGHTLY, NIGHTLY | wrong]})
    for response, prefix in ((alone, ""), (in_batch, "/jobs/1")):
        assert response.refusal == (400, "INVALID_FIELD")
        assert response.json["errors"][0]["pointer"] == prefix + pointer
        assert advice in response.json["detail"]


@pytest.mark.parametrize(
    ("line", "parameter"),
    [
        *((f"GET /api/jobs?limit={text}", "limit") for text in ("1001", "-1", "x", "1&limit=2")),
        ("GET /api/dead-letter?cursor=nonsense", "cursor"),
        ("GET /api/jobs?state=PAUSED", "state"),
        ("GET /api/jobs?labels=team", "labels"),
        ("GET /api/jobs/" + "9" * 21, "job_id"),
        ("GET /api/jobs/x/skipped?namespace=A%20B", "namespace"),
        ("GET /api/executions/0", "execution_id"),
        ("POST /api/apply?dry_run=true", "dry_run"),
    ],
)
async def test_an_error_names_the_parameter(http: Http, line: str, parameter: str) -> None:
    response = await http.send(line)
    assert response.refusal == (400, "INVALID_FIELD")
    assert response.json["errors"][0]["parameter"] == parameter


async def test_unknown_paths_and_verbs_are_problems(http: Http) -> None:
    for path in ("/api/job", "/api/jobs/1:toggle", "/api/executions/1:toggle", "/api/%0A", "/nothing"):
        assert (await http.send(f"GET {path}")).refusal == (404, "PATH_NOT_FOUND")
    for line, allowed in (("GET /api/jobs/1:pause", "POST"), ("PUT /api/access", "GET, HEAD")):
        response = await http.send(line)
        assert (response.refusal, response.headers["Allow"]) == ((405, "METHOD_NOT_ALLOWED"), allowed)
    assert (await http.send("HEAD /api/jobs/")).status == 200


@pytest.mark.parametrize("body", [None, {"request_id": None}])
async def test_every_custom_verb_on_a_resource_needs_post(http: Http, body: object) -> None:
    for path in [re.sub(r"{\w+}", "1", route.path) for route in ROUTES if "}:" in route.path]:
        response = await http.send(f"GET {path}", body)
        assert (response.refusal, response.headers.get("Allow")) == ((405, "METHOD_NOT_ALLOWED"), "POST"), path


async def test_a_name_that_ends_like_a_custom_verb_keeps_its_errors(http: Http) -> None:
    await http.ok("POST /api/jobs", NIGHTLY | {"name": "a:pause"})
    for line, body in (("GET /api/jobs/a:pause?colour=1", None), ("PATCH /api/jobs/a:pause", {"priority": "x"})):
        assert (await http.send(line, body)).refusal == (400, "INVALID_FIELD")


async def test_a_path_accepts_a_name_instead_of_an_id(http: Http) -> None:
    name = "reports/zoë 100%:pause"
    await http.ok("POST /api/jobs", NIGHTLY | {"name": name, "namespace": "shop"})
    path = f"/api/jobs/{quote(name, safe='')}"
    assert (await http.ok(f"POST {path}:pause?namespace=shop"))["status"] == "PAUSED"
    assert (await http.ok(f"PATCH {path}?namespace=shop", {"priority": 2}))["priority"] == 2
    assert (await http.ok(f"GET {path}?namespace=shop"))["job_id"] == "1"
    assert (await http.ok(f"GET {path}/executions?namespace=shop"))["items"] == []
    assert (await http.send(f"GET {path}")).refusal == (404, "JOB_NOT_FOUND")


async def test_a_list_is_filtered_by_its_parameters(http: Http) -> None:
    await http.ok("POST /api/jobs:batch-create", {"jobs": [NIGHTLY | {"labels": {"k": v}} for v in ("a", "b=c,d")]})
    assert [job["job_id"] for job in (await http.ok("GET /api/jobs?labels=k=b=c,d&status=scheduled"))["items"]] == ["2"]
    await http.ok("GET /api/jobs/1/occurrences?start=2030-01-01T00:00:00+02:00")


async def test_a_patch_changes_only_what_it_names(http: Http) -> None:
    settings = {"time_zone": "Asia/Tokyo", "max_attempts": 7, "jitter": "1m", "priority": 4, "payload_text": "x"}
    await http.ok("POST /api/jobs", NIGHTLY | settings)
    change = {"cron_expr": "0 3 * * *", "retry": {"backoff": "FIXED"}, "jitter": None, "payload": [1]}
    job = await http.ok("PATCH /api/jobs/1", change)
    assert (job["time_zone"], job["max_attempts"], job["priority"]) == ("Asia/Tokyo", 7, 4)
    assert {key: job[key] for key in change} == change | {"retry": job["retry"] | change["retry"]}
    for nothing in ({}, {"status": "PAUSED"}, {"job_id": "2", "priority": 1}):
        assert (await http.send("PATCH /api/jobs/1", nothing)).refusal == (400, "INVALID_FIELD")


async def test_if_match_refuses_a_job_that_has_changed(http: Http) -> None:
    old = (await http.send("POST /api/jobs", NIGHTLY)).headers["ETag"]
    for _ in range(2):
        new = (await http.send("PATCH /api/jobs/1", {"priority": 1}, if_match=old, idempotency_key="k")).headers["ETag"]
    for stale in (old, '""'):
        for key in ({}, {"idempotency_key": "other"}):
            response = await http.send("PATCH /api/jobs/1", {"priority": 2}, if_match=stale, **key)
            assert response.refusal == (412, "ETAG_MISMATCH")
        assert (await http.send("DELETE /api/jobs/1", if_match=stale)).refusal == (412, "ETAG_MISMATCH")
    await http.ok("PATCH /api/jobs/1", {"priority": 2}, if_match=f"{old}, {new}")
    await http.ok("DELETE /api/jobs/1", if_match="*")


@pytest.mark.parametrize(
    ("line", "body"),
    [
        ("DELETE /api/jobs/1", None),
        ("DELETE /api/jobs/later", None),
        *((f"POST /api/jobs/1:{verb}", {}) for verb in ("pause", "resume", "trigger", "delete", "retry")),
        ("POST /api/jobs/1:reschedule", {"run_at": "2031-01-01T00:00:00Z"}),
        ("POST /api/jobs/1:signal", {"signal": "go"}),
    ],
)
async def test_if_match_notices_an_update_that_overtakes_the_call(
    http: Http, monkeypatch: pytest.MonkeyPatch, line: str, body: object
) -> None:
    later = {"handler": "ping", "name": "later", "run_at": "2030-01-01T00:00:00Z"}
    etag = (await http.send("POST /api/jobs", later)).headers["ETag"]
    submit = http.core.submit

    async def update_first(*arguments: Any) -> Any:
        monkeypatch.setattr(http.core, "submit", submit)
        await http.ok("PATCH /api/jobs/1", {"priority": 1})
        return await submit(*arguments)

    monkeypatch.setattr(http.core, "submit", update_first)
    assert (await http.send(line, body, if_match=etag)).refusal == (412, "ETAG_MISMATCH")
    current = (await http.send("GET /api/jobs/1")).headers["ETag"]
    assert (await http.send(line, body, if_match=f"{etag}, {current}")).status != 412


SAVES = [
    ("/api/limits/QUEUE/mail", [{"concurrency": number} for number in (1, 2, 3)]),
    ("/api/calendars/holidays", [{"dates": [f"2040-01-0{number}"]} for number in (1, 2, 3)]),
]


@pytest.mark.parametrize(("path", "bodies"), SAVES)
async def test_a_save_is_refused_for_another_etag(http: Http, path: str, bodies: list[dict[str, Any]]) -> None:
    put, (first, second, third) = f"PUT {path}", bodies
    old = (await http.send(put, first | {"expected_etag": ""})).headers["ETag"]
    assert (await http.send(put, second | {"expected_etag": ""})).refusal == (412, "ETAG_MISMATCH")
    for _ in range(2):
        new = (await http.send(put, second, if_match=old, idempotency_key="k")).headers["ETag"]
    assert (await http.send(put, third, if_match=old)).refusal == (412, "ETAG_MISMATCH")
    assert (await http.send(put, third, if_match=f"{old}, {new}")).refusal == (400, "INVALID_FIELD")
    assert (await http.send(f"DELETE {path}", if_match=old)).refusal == (412, "ETAG_MISMATCH")
    (listed,) = (await http.ok(f"GET /api/{path.split('/')[2]}"))["items"]
    assert f'"{listed["etag"]}"' == new
    await http.ok(f"DELETE {path}", if_match=new)
    assert (await http.send(put, third, if_match=new)).refusal == (412, "ETAG_MISMATCH")
    # What a program has read can be put back, also after a deletion.
    assert (await http.ok(put, listed))["etag"] == listed["etag"]


@pytest.mark.parametrize("verb", ["PUT", "DELETE"])
@pytest.mark.parametrize(("path", "bodies"), SAVES)
async def test_if_match_notices_a_save_that_overtakes_the_call(
    http: Http, monkeypatch: pytest.MonkeyPatch, verb: str, path: str, bodies: list[dict[str, Any]]
) -> None:
    etag = (await http.send(f"PUT {path}", bodies[0])).headers["ETag"]
    submit = http.core.submit

    async def save_first(*arguments: Any) -> Any:
        monkeypatch.setattr(http.core, "submit", submit)
        await http.ok(f"PUT {path}", bodies[1])
        return await submit(*arguments)

    monkeypatch.setattr(http.core, "submit", save_first)
    response = await http.send(f"{verb} {path}", bodies[2] if verb == "PUT" else None, if_match=etag)
    assert response.refusal == (412, "ETAG_MISMATCH")
    (listed,) = (await http.ok(f"GET /api/{path.split('/')[2]}"))["items"]
    assert bodies[1].items() <= listed.items()


async def test_a_duplicate_of_an_in_flight_request_gets_409(http: Http, monkeypatch: pytest.MonkeyPatch) -> None:
    submit, arrived, may_continue = http.core.submit_many, asyncio.Event(), asyncio.Event()

    async def slow_quorum(*arguments: Any) -> Any:
        arrived.set()
        await may_continue.wait()
        return await submit(*arguments)

    monkeypatch.setattr(http.core, "submit_many", slow_quorum)
    first = asyncio.create_task(http.ok("POST /api/jobs", NIGHTLY, idempotency_key="k"))
    await asyncio.wait_for(arrived.wait(), DEADLINE_S)
    duplicate = await http.send("POST /api/jobs", NIGHTLY, idempotency_key="k")
    assert duplicate.refusal == (409, "REQUEST_UNDER_WAY")
    may_continue.set()
    assert (await first)["job_id"] == (await http.ok("POST /api/jobs", NIGHTLY, idempotency_key="k"))["job_id"]


async def test_a_read_waits_for_min_index_and_outlasts_a_drain(http: Http, api: Api) -> None:
    index = http.core.machine.applied_index + 1
    read = asyncio.create_task(http.ok(f"GET /api/jobs?min_index={index}"))
    await http.core.until_waiting(1)
    assert api.server.calls_in_flight == 1
    http.server.drain()
    assert (await http.send("GET /api/jobs")).refusal == (503, "NODE_DRAINING")
    await http.core.apply_nothing()
    assert (await read)["index"] == index


async def test_a_bulk_create_returns_each_outcome_and_can_be_repeated(http: Http) -> None:
    body = {"requests": [NIGHTLY, NIGHTLY | {"priority": 10}, NIGHTLY]}
    for _ in range(2):
        first, second, third = (await http.ok("POST /api/jobs:bulk-create", body, idempotency_key="k"))["outcomes"]
        assert (first["created"]["job_id"], third["created"]["job_id"]) == ("1", "2")
        assert (second["error"]["status"], second["error"]["errors"][0]["pointer"]) == (400, "/priority")


@pytest.mark.suite("long")
async def test_the_largest_batch_fits(http: Http) -> None:
    created = await http.ok("POST /api/jobs:batch-create", {"jobs": [AT_ONCE | {"payload": {"x": "y" * 300}}] * 10_000})
    assert len(created["job_ids"]) == 10_000


async def test_a_node_in_trouble_is_alive_but_not_ready(http: Http) -> None:
    assert await http.ok("GET /readyz") == {"status": "SERVING"}
    http.core.takes_work = False
    assert (await http.send("POST /api/jobs", NIGHTLY)).refusal == (507, "DISKS_NEARLY_FULL")
    http.core.has_quorum, http.core.health = False, cluster_pb2.NODE_HEALTH_NO_QUORUM
    for response in (await http.send("GET /readyz"), await http.send("POST /api/jobs", NIGHTLY)):
        assert (response.refusal, response.headers["Retry-After"]) == ((503, "NO_QUORUM"), "1")
    await http.ok("GET /healthz")


async def test_a_node_that_lags_or_hangs_is_not_ready_and_one_that_hangs_refuses_calls(http: Http) -> None:
    http.core.health = cluster_pb2.NODE_HEALTH_BEHIND
    assert (await http.send("GET /readyz")).refusal == (503, "NODE_NOT_READY")
    await http.ok("POST /api/jobs", NIGHTLY)
    http.core.health = cluster_pb2.NODE_HEALTH_STALLED
    for line, body in (("GET /readyz", None), ("POST /api/jobs", NIGHTLY), ("GET /api/jobs", None)):
        assert (await http.send(line, body)).refusal == (503, "NODE_NOT_READY")
    assert (await http.ok("GET /api/status"))["health"] == "STALLED"


def test_every_code_has_a_status() -> None:
    assert set(STATUS_OF_CODE) == set(Code)


async def test_the_demand_is_a_number_even_for_unknown_queues(http: Http) -> None:
    """Autoscalers treat a missing field or a 404 as an error."""
    assert (await http.ok("GET /api/demand?queues=mail&queues=default"))["demand"] == 0
    await http.ok("POST /api/jobs", AT_ONCE)
    assert (await http.ok("GET /api/demand?queues=mail&queues=default"))["demand"] == 1
