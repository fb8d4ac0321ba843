"""The four basic REST calls: schedule a job, cancel it, read its history, and list dead letters."""

from datetime import datetime
from typing import Any

from tests.unit.api.http.support import AT_ONCE, Http

KEY = "5f0c1b0e-8f43-4c5b-9d0a-3f6f2a7c9e11"
RECURRING = {
    "type": "recurring",
    "cron_expr": "0 2 * * *",
    "handler": "reports.nightly",
    "payload": {"region": "eu"},
    "max_attempts": 3,
}


def set_clock(http: Http, time: str) -> None:
    http.core.now_ms = int(datetime.fromisoformat(time).timestamp()) * 1000


def has(document: dict[str, Any], **expected: Any) -> bool:
    return {key: document[key] for key in expected} == expected


async def test_a_recurring_job_is_scheduled_for_the_first_tick_after_now(http: Http) -> None:
    set_clock(http, "2026-07-11T09:30:00Z")
    response = await http.send("POST /api/jobs", RECURRING, idempotency_key=KEY)
    assert response.status == 201
    assert has(response.json, job_id="1", status="SCHEDULED", next_run_at="2026-07-12T02:00:00Z", **RECURRING)
    assert response.headers["Location"] == "/api/jobs/1"


async def test_a_retried_registration_returns_the_stored_result(http: Http) -> None:
    first = await http.ok("POST /api/jobs", RECURRING, idempotency_key=KEY)
    again = await http.send("POST /api/jobs", RECURRING, idempotency_key=f'"{KEY}"')
    assert again.status == 201
    assert has(again.json, job_id=first["job_id"], next_run_at=first["next_run_at"], existed=True)
    other = await http.send("POST /api/jobs", RECURRING | {"max_attempts": 4}, idempotency_key=KEY)
    assert other.refusal == (422, "IDEMPOTENCY_CONFLICT")
    assert other.json["errors"][0]["header"] == "Idempotency-Key"
    assert len((await http.ok("GET /api/jobs"))["items"]) == 1


async def test_a_one_off_runs_at_its_time_and_its_downstream_after_it(http: Http) -> None:
    first = await http.ok("POST /api/jobs", {"type": "one_off", "run_at": "2030-07-12T04:00:00+02:00", "handler": "a"})
    assert has(first, type="one_off", status="SCHEDULED", next_run_at="2030-07-12T02:00:00Z")
    second = await http.ok("POST /api/jobs", {"type": "one_off", "depends_on": [first["job_id"]], "handler": "b"})
    assert has(second, type="one_off", status="BLOCKED", next_run_at=None, depends_on=[first["job_id"]])
    set_clock(http, first["next_run_at"])
    for job in (first, second):
        http.core.fire()
        http.core.succeed(http.core.lease(http.core.open_session()))
        assert has(await http.ok(f"GET /api/jobs/{job['job_id']}?linearizable"), status="SUCCEEDED")


async def test_a_cancel_returns_200_also_when_repeated(http: Http) -> None:
    await http.ok("POST /api/jobs", RECURRING)
    for job in ("job_1", "1"):
        response = await http.send(f"DELETE /api/jobs/{job}")
        assert response.status == 200
        assert has(response.json, job_id="1", status="CANCELLED")


async def test_a_cancel_returns_409_while_an_execution_runs(http: Http) -> None:
    await http.ok("POST /api/jobs", AT_ONCE)
    http.core.fire()
    http.core.started(http.core.lease(http.core.open_session()))
    assert (await http.send("DELETE /api/jobs/1")).refusal == (409, "JOB_RUNNING")


async def test_a_job_comes_with_its_recent_executions(http: Http) -> None:
    set_clock(http, "2026-07-11T09:30:00Z")
    await http.ok("POST /api/jobs", RECURRING)
    set_clock(http, "2026-07-12T02:00:00Z")
    session = http.core.open_session()
    http.core.fire()
    http.core.fail(http.core.lease(session), permanent=False)
    set_clock(http, "2026-07-12T02:00:02Z")
    http.core.fire()
    http.core.succeed(http.core.lease(session))
    job = await http.ok("GET /api/jobs/1?linearizable=true")
    assert has(job, job_id="1", type="recurring", next_run_at="2026-07-13T02:00:00Z")
    (execution,) = job["recent_executions"]
    assert has(execution, scheduled_for="2026-07-12T02:00:00Z", attempt=2, status="SUCCEEDED")


async def test_dead_letters_are_paged_by_an_opaque_cursor(http: Http) -> None:
    assert has(await http.ok("GET /api/dead-letter?cursor=&limit="), items=[], next_cursor=None)
    created = await http.ok("POST /api/jobs:batch-create", {"jobs": [AT_ONCE | {"max_attempts": 3}] * 25})
    for _ in range(3):
        http.core.now_ms += 5_000
        http.core.fire()
        http.core.fail(http.core.lease(http.core.open_session()), permanent=False, error="no such host")
    http.core.machine.commit()
    first = await http.send("GET /api/dead-letter?cursor=&limit=20")
    following = f"/api/dead-letter?cursor={first.json['next_cursor']}&limit=20"
    assert first.headers["Link"] == f'<{following}>; rel="next"'
    last = await http.send(f"GET {following}")
    assert (len(last.json["items"]), last.json["next_cursor"], last.headers.get("Link")) == (5, None, None)
    items = first.json["items"] + last.json["items"]
    assert sorted(item["job_id"] for item in items) == sorted(created["job_ids"])
    assert all(has(item, last_error="no such host", attempts=3) for item in items)
