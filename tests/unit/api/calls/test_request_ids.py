"""A delayed duplicate of a call with a request_id gets a normal response, and changes nothing."""

from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any

import grpc
import pytest
from google.protobuf.duration_pb2 import Duration
from google.protobuf.field_mask_pb2 import FieldMask
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.client.async_client import Client
from raftsched.v1 import (
    backfill_pb2,
    backfill_pb2_grpc,
    calendar_pb2,
    calendar_pb2_grpc,
    execution_pb2,
    job_pb2,
    job_pb2_grpc,
    limit_pb2,
    limit_pb2_grpc,
)
from tests.unit.api.support import START_MS, Api, another_node, refused

HOUR_S = 3_600
QUEUE = limit_pb2.LIMIT_SCOPE_QUEUE


async def create(api: Api, **fields: Any) -> job_pb2.Job:
    job = job_pb2.Job(**{"handler": "h", "interval": job_pb2.Interval(every=Duration(seconds=60)), **fields})
    created: job_pb2.Job = (await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=job))).job
    return created


async def state(api: Api, job: int) -> int:
    read = job_pb2.ReadOptions(linearizable=True)
    return int((await api.jobs.GetJob(job_pb2.GetJobRequest(id=job, read=read))).job.state)


async def conflict(call: Callable[[], Awaitable[Any]]) -> None:
    async with refused() as error:
        await call()
    assert (error.code, error.reason) == (grpc.StatusCode.ALREADY_EXISTS, "IDEMPOTENCY_CONFLICT")


async def test_a_duplicate_pause_after_the_resume_returns_the_job_unchanged(api: Api) -> None:
    job = await create(api)
    pause = job_pb2.PauseJobRequest(id=job.id, note="why", request_id="p")
    assert (await api.jobs.PauseJob(pause)).job.state == job_pb2.JOB_STATE_PAUSED
    await api.jobs.ResumeJob(job_pb2.ResumeJobRequest(id=job.id, request_id="r"))
    assert (await api.jobs.PauseJob(pause)).job == job
    assert await state(api, job.id) == job_pb2.JOB_STATE_SCHEDULED
    other = job_pb2.PauseJobRequest(id=job.id, note="another", request_id="p")
    await conflict(lambda: api.jobs.PauseJob(other))
    await conflict(lambda: api.jobs.ResumeJob(job_pb2.ResumeJobRequest(id=job.id, request_id="p")))
    assert await state(api, job.id) == job_pb2.JOB_STATE_SCHEDULED


async def test_duplicate_resumes_and_reschedules_have_no_effect(api: Api) -> None:
    job = await create(api)
    resume = job_pb2.ResumeJobRequest(id=job.id, request_id="r")
    await api.jobs.ResumeJob(resume)
    await api.jobs.PauseJob(job_pb2.PauseJobRequest(id=job.id))
    assert (await api.jobs.ResumeJob(resume)).job.state == job_pb2.JOB_STATE_PAUSED
    later = await create(api, run_at=Timestamp(seconds=START_MS // 1000 + 60))
    times = [Timestamp(seconds=START_MS // 1000 + seconds) for seconds in (90, 120)]
    moves = [
        job_pb2.RescheduleJobRequest(id=later.id, run_at=time, request_id=f"m{number}")
        for number, time in enumerate(times)
    ]
    for move in (*moves, moves[0]):
        response = await api.jobs.RescheduleJob(move)
    assert response.job.run_at == times[1]


@pytest.mark.parametrize("etag", [False, True])
@pytest.mark.parametrize("first", [3, 7])
async def test_a_duplicate_update_does_not_undo_a_later_update(api: Api, etag: bool, first: int) -> None:
    """This also applies to an update that changed nothing the first time."""
    job = await create(api, priority=3)

    def update(priority: int, request_id: str, etag: str = "") -> job_pb2.UpdateJobRequest:
        return job_pb2.UpdateJobRequest(
            job=job_pb2.Job(id=job.id, priority=priority),
            update_mask=FieldMask(paths=["priority"]),
            request_id=request_id,
            etag=etag,
        )

    copy = update(first, "first", job.etag if etag else "")
    assert (await api.jobs.UpdateJob(copy)).job.priority == first
    await api.jobs.UpdateJob(update(9, "second"))
    assert (await api.jobs.UpdateJob(copy)).job.priority == 9
    await conflict(lambda: api.jobs.UpdateJob(update(8, "first")))


async def test_duplicate_deletes_and_cancels_have_no_effect(api: Api) -> None:
    job = await create(api)
    cancel = job_pb2.CancelJobRequest(id=job.id, request_id="c")
    for _ in range(2):
        assert (await api.jobs.CancelJob(cancel)).job.state == job_pb2.JOB_STATE_CANCELLED
    for _ in range(2):
        await api.jobs.DeleteJob(job_pb2.DeleteJobRequest(id=job.id, request_id="d"))
    async with refused() as error:
        await api.jobs.CancelJob(cancel)
    assert error.reason == "JOB_NOT_FOUND"


async def test_a_duplicate_execution_cancel_has_no_effect(api: Api) -> None:
    await create(api, run_at=Timestamp(seconds=START_MS // 1000))
    api.core.fire()
    cancel = execution_pb2.CancelExecutionRequest(id=1, request_id="c")
    for _ in range(2):
        response = await api.executions.CancelExecution(cancel)
        assert response.execution.state == execution_pb2.EXECUTION_STATE_CANCELLED


async def test_duplicate_limit_changes_have_no_effect(api: Api) -> None:
    stub: Any = limit_pb2_grpc.LimitServiceStub(api.channel)
    put = limit_pb2.PutLimitRequest(limit=limit_pb2.Limit(scope=QUEUE, name="q", concurrency=1), request_id="p")
    first = (await stub.PutLimit(put)).limit
    other = limit_pb2.Limit(scope=QUEUE, name="q", concurrency=2)
    other.etag = (await stub.PutLimit(limit_pb2.PutLimitRequest(limit=other))).limit.etag
    assert (await stub.PutLimit(put)).limit == other
    await conflict(lambda: stub.PutLimit(limit_pb2.PutLimitRequest(limit=other, request_id="p")))
    delete = limit_pb2.DeleteLimitRequest(scope=QUEUE, name="q", request_id="d")
    await stub.DeleteLimit(delete)
    assert (await stub.PutLimit(put)).limit == limit_pb2.Limit(scope=QUEUE, name="q")
    await stub.PutLimit(limit_pb2.PutLimitRequest(limit=first))
    await stub.DeleteLimit(delete)
    assert [limit.name for limit in (await stub.ListLimits(limit_pb2.ListLimitsRequest())).limits] == ["q"]


async def test_duplicate_calendar_changes_have_no_effect(api: Api) -> None:
    stub: Any = calendar_pb2_grpc.CalendarServiceStub(api.channel)

    async def dates() -> list[str]:
        request = calendar_pb2.GetCalendarRequest(name="c", read=job_pb2.ReadOptions(linearizable=True))
        return list((await stub.GetCalendar(request)).calendar.dates)

    def put(date: str, request_id: str) -> calendar_pb2.PutCalendarRequest:
        return calendar_pb2.PutCalendarRequest(
            calendar=calendar_pb2.Calendar(name="c", dates=[date]), request_id=request_id
        )

    await stub.PutCalendar(put("2026-12-25", "first"))
    await stub.PutCalendar(put("2026-12-26", "second"))
    await stub.PutCalendar(put("2026-12-25", "first"))
    assert await dates() == ["2026-12-26"]
    await conflict(lambda: stub.PutCalendar(put("2026-12-24", "first")))
    delete = calendar_pb2.DeleteCalendarRequest(name="c", request_id="d")
    for _ in range(2):
        await stub.DeleteCalendar(delete)
    await stub.PutCalendar(put("2026-12-27", "third"))
    await stub.DeleteCalendar(delete)
    assert await dates() == ["2026-12-27"]


async def test_a_retried_backfill_succeeds_even_if_the_schedule_has_changed(api: Api) -> None:
    stub: Any = backfill_pb2_grpc.BackfillServiceStub(api.channel)
    job = await create(api, cron=job_pb2.Cron(expression="0 * * * *"))
    start, end = (Timestamp(seconds=START_MS // 1000 - hours * HOUR_S) for hours in (5, 1))
    wanted = backfill_pb2.Backfill(job_id=job.id, start=start, end=end)
    request = backfill_pb2.CreateBackfillRequest(backfill=wanted, request_id="b")
    made = (await stub.CreateBackfill(request)).backfill
    yearly = job_pb2.Job(id=job.id, cron=job_pb2.Cron(expression="0 0 29 2 *"))
    await api.jobs.UpdateJob(job_pb2.UpdateJobRequest(job=yearly, update_mask=FieldMask(paths=["cron"])))
    assert (await stub.CreateBackfill(request)).backfill == made
    await api.jobs.CancelJob(job_pb2.CancelJobRequest(id=job.id))
    assert (await stub.CreateBackfill(request)).backfill.id == made.id
    wanted.priority = 2
    await conflict(lambda: stub.CreateBackfill(backfill_pb2.CreateBackfillRequest(backfill=wanted, request_id="b")))
    cancel = backfill_pb2.CancelBackfillRequest(id=made.id, request_id="c")
    for _ in range(2):
        assert (await stub.CancelBackfill(cancel)).backfill.state == backfill_pb2.BACKFILL_STATE_CANCELLED


async def test_a_retry_on_another_node_returns_an_index_that_covers_the_change(api: Api) -> None:
    """Otherwise the client's next read, on a third node, might not see the change."""
    job = await create(api, cron=job_pb2.Cron(expression="0 * * * *"))
    start, end = (Timestamp(seconds=START_MS // 1000 - hours * HOUR_S) for hours in (5, 1))
    backfill = backfill_pb2.Backfill(job_id=job.id, start=start, end=end)
    urgent, calendar = job_pb2.Job(id=job.id, priority=7), calendar_pb2.Calendar(name="c", dates=["2026-12-25"])
    changes: list[tuple[Callable[[grpc.aio.Channel], Any], Any]] = [
        (
            lambda channel: job_pb2_grpc.JobServiceStub(channel).UpdateJob,
            job_pb2.UpdateJobRequest(job=urgent, update_mask=FieldMask(paths=["priority"]), request_id="u"),
        ),
        (
            lambda channel: backfill_pb2_grpc.BackfillServiceStub(channel).CreateBackfill,
            backfill_pb2.CreateBackfillRequest(backfill=backfill, request_id="b"),
        ),
        (
            lambda channel: calendar_pb2_grpc.CalendarServiceStub(channel).PutCalendar,
            calendar_pb2.PutCalendarRequest(calendar=calendar, request_id="p"),
        ),
        (
            lambda channel: calendar_pb2_grpc.CalendarServiceStub(channel).DeleteCalendar,
            calendar_pb2.DeleteCalendarRequest(name="c", request_id="d"),
        ),
    ]
    for method, request in changes:
        first = await method(api.channel)(request)
        async with another_node(api.core) as other:
            assert (await method(other.channel)(request)).index >= first.index


async def test_the_client_gives_each_write_a_request_id(api: Api) -> None:
    """The id lets the client retry a write whose outcome is unknown."""
    async with Client([api.address]) as client:
        job = await client.create("h", every=timedelta(minutes=1))
        await client.pause(job.id)
        await client.resume(job.id)
        await client.update(job.id, priority=7)
        await client.get(job.id, linearizable=True)
    with api.core.store.read() as view:
        # Each request id also has a row in the index by time.
        assert view.entries(view.tables.idempotency) == 2 * 4
