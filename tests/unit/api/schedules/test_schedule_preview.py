"""PreviewSchedule shows when a job would run, without creating the job."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.client import Client, InvalidField, JobSpec
from raftsched.model.limits import HOUR_MS
from raftsched.v1 import calendar_pb2, calendar_pb2_grpc, job_pb2
from tests.unit.api.support import START_MS, Api, refused

NOW = datetime.fromtimestamp(START_MS / 1000, UTC)
AUTUMN = datetime(2026, 10, 24, 12, tzinfo=UTC)


async def test_ticks_follow_clock_changes_and_nothing_is_registered(api: Api) -> None:
    async with Client([api.address]) as client:
        spec = JobSpec("h", cron="30 2 * * *", time_zone="Europe/Berlin")
        ticks = await client.next_ticks(spec, after=AUTUMN, count=2)
        assert [tick.isoformat() for tick in ticks] == ["2026-10-25T00:30:00+00:00", "2026-10-26T01:30:00+00:00"]
        assert len(await client.next_ticks(spec)) == 10
    assert api.core.machine.counters.jobs == 0


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        (JobSpec("h", run_at=NOW + timedelta(hours=1)), [timedelta(hours=1)]),
        (JobSpec("h", every=timedelta(hours=2)), [timedelta(hours=2), timedelta(hours=4), timedelta(hours=6)]),
        (
            JobSpec("h", every=timedelta(hours=2), start=NOW, end=NOW + timedelta(hours=3)),
            [timedelta(0), timedelta(hours=2)],
        ),
        (JobSpec("h", cron="@every 90s"), [timedelta(seconds=90), timedelta(seconds=180), timedelta(seconds=270)]),
    ],
)
async def test_every_kind_of_schedule_has_its_ticks(api: Api, spec: JobSpec, expected: list[timedelta]) -> None:
    async with Client([api.address]) as client:
        assert await client.next_ticks(spec, count=3) == [NOW + after for after in expected]


@pytest.mark.parametrize("schedule", [{"cron": "0 * * * *"}, {"every": timedelta(hours=1)}])
async def test_a_job_that_runs_a_few_times_has_no_more_ticks_than_those(api: Api, schedule: dict[str, Any]) -> None:
    async with Client([api.address]) as client:
        ticks = await client.next_ticks(JobSpec("h", max_runs=2, **schedule))
        job = await client.create("h", max_runs=2, **schedule)
        session = api.core.open_session()
        for _ in range(4):
            api.core.now_ms += HOUR_MS
            api.core.fire()
            api.core.succeed(api.core.lease(session))
        ran = [execution.scheduled_for async for execution in client.executions(job.id, linearizable=True)]
    assert ticks == ran[::-1]


async def test_calendars_exclude_days(api: Api) -> None:
    day = (NOW + timedelta(days=1)).date()
    calendars = calendar_pb2_grpc.CalendarServiceStub(api.channel)
    calendar = calendar_pb2.Calendar(name="holidays", dates=[day.isoformat()])
    await calendars.PutCalendar(calendar_pb2.PutCalendarRequest(calendar=calendar))
    async with Client([api.address]) as client:
        (tick,) = await client.next_ticks(JobSpec("h", cron="0 0 * * *", calendars=["holidays"]), count=1)
    assert tick.date() == day + timedelta(days=1)


async def test_a_preview_may_start_at_any_valid_time(api: Api) -> None:
    async with Client([api.address]) as client:
        for year in (1, 1969, 9990):
            after = datetime(year, 1, 1, tzinfo=UTC)
            (tick,) = await client.next_ticks(JobSpec("h", cron="0 9 * * *"), after=after, count=1)
            assert tick > after


async def test_interval_ticks_stop_at_the_maximum_time(api: Api) -> None:
    spec = JobSpec("h", every=timedelta(days=3650))
    async with Client([api.address]) as client:
        ticks = await client.next_ticks(spec, count=1000)
        assert len(ticks) < 1000
        assert 9988 < ticks[-1].year < 9999
        assert await client.next_ticks(spec, after=datetime(9998, 12, 30, tzinfo=UTC)) == []


async def test_an_invalid_job_is_refused(api: Api) -> None:
    async with Client([api.address]) as client:
        with pytest.raises(InvalidField) as error:
            await client.next_ticks(JobSpec("h", cron="0 0 31 2 *"))
        assert error.value.field == "job.cron.expression"
    job = job_pb2.Job(handler="h", run_at=Timestamp(seconds=START_MS // 1000))
    for request, field in (
        (job_pb2.PreviewScheduleRequest(), "job"),
        (job_pb2.PreviewScheduleRequest(job=job, count=1_001), "count"),
    ):
        async with refused() as refusal:
            await api.jobs.PreviewSchedule(request)
        assert refusal.field == field
