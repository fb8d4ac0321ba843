"""An update keeps every setting that it does not name."""

import asyncio
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from raftsched.client import Calendar, CalendarUse, Client, FoldPolicy, GapPolicy, InvalidField, Retention, RetryPolicy
from tests.unit.api.support import Api

HOUR = timedelta(hours=1)
START, END = datetime(2080, 1, 1, tzinfo=UTC), datetime(2090, 1, 1, tzinfo=UTC)
# The first and the second value of each part of a cron schedule.
PARTS: dict[str, tuple[Any, Any]] = {
    "cron": ("0 9 * * *", "0 10 * * *"),
    "time_zone": ("Europe/Berlin", "Asia/Tokyo"),
    "more_crons": (("0 18 * * *",), ()),
    "exclude": (("* * * * 0",), ("* * * * 6",)),
    "gap": (GapPolicy.SKIP, GapPolicy.SHIFT),
    "fold": (FoldPolicy.LAST, FoldPolicy.BOTH),
    "calendars": ((CalendarUse("holidays"),), ()),
    "start": (START, None),
    "end": (END, END + HOUR),
}


async def check_partial_updates(client: Client) -> None:
    await client.put_calendar(Calendar("holidays", [START.date()]))
    job = await client.create("h", **{name: first for name, (first, _) in PARTS.items()})
    for name, (_, value) in PARTS.items():
        before, job = job, await client.update(job.id, request_id=name, **{name: value})
        assert job == replace(before, etag=job.etag, next_run_time=job.next_run_time, **{name: value})
        assert await client.update(job.id, request_id=name, **{name: value}) == job

    interval = await client.update(job.id, every=HOUR)
    assert (interval.cron, interval.end) == (None, END + HOUR)
    shorter = await client.update(job.id, end=END)
    assert (shorter.every, shorter.end, shorter.next_run_time) == (HOUR, END, interval.next_run_time)

    await asyncio.gather(
        client.update(job.id, retry={"max_attempts": 9}),
        client.update(job.id, retry={"max_backoff": 2 * HOUR}),
        client.update(job.id, retention={"max_age": HOUR}),
        client.update(job.id, retention={"max_executions": 5}),
    )
    job = await client.get(job.id)
    assert (job.retry, job.retention) == (RetryPolicy(9, max_backoff=2 * HOUR), Retention(HOUR, 5))


async def test_each_part_changes_alone(api: Api) -> None:
    async with Client([api.address]) as client:
        await check_partial_updates(client)


async def test_an_interval_keeps_its_phase_and_a_start_that_is_to_come(api: Api) -> None:
    async with Client([api.address]) as client:
        job = await client.create("h", every=HOUR)
        await client.pause(job.id)
        api.core.now_ms += 1_234
        await client.update(job.id, end=9 * HOUR)
        assert (await client.resume(job.id)).next_run_time == job.next_run_time
        later = await client.create("h", every=HOUR, start=START)
        assert (await client.update(later.id, every=2 * HOUR)).next_run_time == START
        assert (await client.update(later.id, cron="0 9 * * *")).start == START


async def test_a_part_that_the_schedule_cannot_have_is_refused(api: Api) -> None:
    async with Client([api.address]) as client:
        with pytest.raises(InvalidField, match="no cron or interval schedule"):
            await client.update((await client.create("h", delay=HOUR)).id, end=END)
        with pytest.raises(InvalidField, match="an interval has no such setting"):
            await client.update((await client.create("h", every=HOUR)).id, time_zone="Asia/Tokyo")
