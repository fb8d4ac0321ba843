"""ListOccurrences includes the ticks that calendars have excluded."""

import threading
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from google.protobuf.field_mask_pb2 import FieldMask

from raftsched.api.schedules import excluded_ticks as excluded_ticks
from raftsched.client import Client
from raftsched.internal.v1 import command_pb2
from raftsched.model.calendar_exclusions import excluded_by_calendars, may_exclude
from raftsched.model.calendars import Calendar, CalendarUse
from raftsched.model.limits import DAY_MS
from raftsched.model.recurrence import CronSchedule
from raftsched.model.schedule import ticks_after
from raftsched.v1 import calendar_pb2, calendar_pb2_grpc, execution_pb2, job_pb2
from tests.unit.api.support import START_MS, Api, searching

HOUR_MS = 3_600_000
CALENDAR = execution_pb2.SKIP_REASON_CALENDAR


def at(time_ms: int) -> datetime:
    return datetime.fromtimestamp(time_ms / 1000, UTC)


async def put(api: Api, *windows: tuple[int, int]) -> None:
    """Stores the calendar `closed`. Times are in milliseconds."""
    calendar = calendar_pb2.Calendar(name="closed")
    for start_ms, end_ms in windows:
        window = calendar.windows.add()
        window.start.FromDatetime(at(start_ms))
        window.end.FromDatetime(at(end_ms))
    calendars = calendar_pb2_grpc.CalendarServiceStub(api.channel)
    await calendars.PutCalendar(calendar_pb2.PutCalendarRequest(calendar=calendar))


async def create(api: Api, expression: str, **fields: Any) -> int:
    job = job_pb2.Job(handler="h", overlap=job_pb2.OVERLAP_POLICY_ALLOW, **fields)
    job.cron.expression = expression
    job.cron.calendars.add(calendar="closed")
    return (await api.jobs.CreateJob(job_pb2.CreateJobRequest(job=job))).job.id


async def record(api: Api, job: int, page_size: int = 0) -> list[tuple[int, int, int]]:
    """Returns (first time, last time, skip reason or 0) from all pages, newest first.

    Times are hours since the start.
    """
    request = execution_pb2.ListOccurrencesRequest(job_id=job, page_size=page_size)
    found = []
    while True:
        page = await api.executions.ListOccurrences(request)
        assert not page_size or len(page.occurrences) <= page_size
        for one in page.occurrences:
            times = (one.scheduled_for.ToMilliseconds(), one.last_scheduled_for.ToMilliseconds())
            first, last = ((time_ms - START_MS) // HOUR_MS for time_ms in times)
            assert one.count == last - first + 1
            found.append((first, last, one.skipped))
        if not page.next_page_token:
            return found
        request.page_token = page.next_page_token


def run_hours(api: Api, hours: int) -> None:
    for _ in range(hours):
        api.core.now_ms += HOUR_MS
        api.core.fire()


async def test_consecutive_excluded_ticks_form_one_range_between_runs(api: Api) -> None:
    assert START_MS % HOUR_MS == 0
    await put(api, (START_MS + 3 * HOUR_MS, START_MS + 6 * HOUR_MS))
    job = await create(api, "0 * * * *")
    run_hours(api, 7)
    expected = [(7, 7, 0), (6, 6, 0), (3, 5, CALENDAR), (2, 2, 0), (1, 1, 0)]
    assert await record(api, job) == expected
    assert await record(api, job, page_size=1) == expected
    assert await record(api, job, page_size=2) == expected


async def test_excluded_ticks_inside_a_skipped_range_are_not_listed_separately(api: Api) -> None:
    await put(api, (START_MS + 6 * HOUR_MS, START_MS + 7 * HOUR_MS))
    job = await create(api, "0 * * * *", catch_up=job_pb2.CATCH_UP_POLICY_NONE)
    run_hours(api, 1)
    await api.jobs.PauseJob(job_pb2.PauseJobRequest(id=job))
    api.core.now_ms += 4 * HOUR_MS + HOUR_MS // 2
    await api.jobs.TriggerJob(job_pb2.TriggerJobRequest(id=job))
    api.core.now_ms += 2 * HOUR_MS
    await api.jobs.ResumeJob(job_pb2.ResumeJobRequest(id=job))
    api.core.fire()
    request = execution_pb2.ListOccurrencesRequest(job_id=job)
    at_once = (await api.executions.ListOccurrences(request)).occurrences
    assert [one.skipped for one in at_once] == [0, execution_pb2.SKIP_REASON_PAUSED, 0]
    request.page_size = 1
    one_by_one = []
    while not one_by_one or request.page_token:
        page = await api.executions.ListOccurrences(request)
        one_by_one += page.occurrences
        request.page_token = page.next_page_token
    assert one_by_one == list(at_once)


async def test_only_the_current_schedule_counts_and_only_while_the_job_is_active(api: Api) -> None:
    await put(api, (START_MS + 2 * HOUR_MS, START_MS + 3 * HOUR_MS), (START_MS + 5 * HOUR_MS, START_MS + 6 * HOUR_MS))
    job = await create(api, "0 * * * *")
    run_hours(api, 4)
    changed = job_pb2.Job(id=job)
    changed.cron.expression = "0 0-23 * * *"
    changed.cron.calendars.add(calendar="closed")
    await api.jobs.UpdateJob(job_pb2.UpdateJobRequest(job=changed, update_mask=FieldMask(paths=["cron"])))
    run_hours(api, 2)
    assert (5, 5, CALENDAR) in await record(api, job)
    assert not any(first == 2 for first, _, _ in await record(api, job)), "that was another schedule"
    await api.jobs.CancelJob(job_pb2.CancelJobRequest(id=job))
    await put(api, (START_MS + 7 * HOUR_MS, START_MS + 9 * HOUR_MS))
    api.core.now_ms += 4 * HOUR_MS
    api.core.fire()
    assert max(last for _, last, _ in await record(api, job)) <= 6


def test_every_tick_either_runs_or_is_excluded() -> None:
    day = START_MS // DAY_MS + 3
    window = (START_MS + DAY_MS, START_MS + DAY_MS + 5 * HOUR_MS)
    closed = Calendar(frozenset({day}), (window,))
    bare = CronSchedule(("*/20 * * * *",), "America/New_York")
    schedule = CronSchedule(bare.expressions, bare.time_zone, calendars=(CalendarUse(closed),))
    until_ms = START_MS + 5 * DAY_MS
    ran = ticks_after(schedule, START_MS - 1, count=10_000, until_ms=until_ms - 1)
    gone = list(excluded_by_calendars(schedule, START_MS, until_ms))
    assert sorted([*ran, *gone]) == ticks_after(bare, START_MS - 1, count=10_000, until_ms=until_ms - 1)
    assert len(gone) == 3 * 5 + 3 * 24
    assert may_exclude(schedule, window[0], window[0] + 1)
    assert not may_exclude(schedule, until_ms + DAY_MS, until_ms + 2 * DAY_MS)


@pytest.mark.parametrize("hours", [4, pytest.param(48, marks=pytest.mark.soak)])
async def test_a_long_closure_is_listed_in_several_pages(api: Api, hours: int) -> None:
    await put(api, (START_MS, START_MS + 30 * DAY_MS))
    job = await create(api, "* * * * * *")
    api.core.now_ms += round(timedelta(hours=hours).total_seconds() * 1000)
    api.core.fire()
    request = execution_pb2.ListOccurrencesRequest(job_id=job)
    count = pages = 0
    while True:
        with searching() as threads:
            page = await api.executions.ListOccurrences(request)
        assert threads
        assert threading.get_ident() not in threads, "the search must not run on the event loop"
        assert sum(one.count for one in page.occurrences) <= 3_600
        count += sum(one.count for one in page.occurrences)
        pages += 1
        if not page.next_page_token:
            break
        request.page_token = page.next_page_token
    assert count == hours * 3_600
    assert pages == hours


async def test_a_page_evaluates_a_bounded_number_of_ticks_however_few_are_excluded(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(excluded_ticks, "MAX_TICKS", 3 * 1_440)
    starts_ms = [START_MS + day * DAY_MS + 2 * HOUR_MS for day in range(1, 10)]
    await put(api, *[(start_ms, start_ms + HOUR_MS) for start_ms in starts_ms])
    job = await create(api, "* * * * *")
    api.core.now_ms += 10 * DAY_MS
    api.core.fire()
    request = execution_pb2.ListOccurrencesRequest(job_id=job)
    counts = []
    while not counts or request.page_token:
        page = await api.executions.ListOccurrences(request)
        counts.append(sum(one.count for one in page.occurrences if one.skipped == CALENDAR))
        request.page_token = page.next_page_token
    # The calendar excludes one hour of each day.
    assert counts == [180, 180, 180, 0]


@pytest.mark.parametrize("page_size", [0, 1, 2, 3])
async def test_a_backfill_of_a_skipped_range_s_first_tick_is_on_some_page(api: Api, page_size: int) -> None:
    await put(api, (START_MS + 5 * HOUR_MS, START_MS + 6 * HOUR_MS))
    job = await create(api, "0 * * * *")
    api.core.now_ms += 3 * HOUR_MS
    run_hours(api, 2)
    async with Client([api.address]) as client:
        await client.create_backfill(job, at(START_MS + HOUR_MS), at(START_MS + 2 * HOUR_MS))
    for _step in ("search", "fire"):
        api.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=100)))
    missed = execution_pb2.SKIP_REASON_CATCH_UP
    assert await record(api, job, page_size) == [(5, 5, CALENDAR), (4, 4, 0), (1, 3, missed), (1, 1, 0)]
