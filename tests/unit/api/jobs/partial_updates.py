"""Checks that an update keeps the subfields that it does not name."""

import asyncio
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

from raftsched.client import Calendar, CalendarUse, Client, FoldPolicy, GapPolicy, Retention

START, END = datetime(2080, 1, 1, tzinfo=UTC), datetime(2090, 1, 1, tzinfo=UTC)

HOUR = timedelta(hours=1)
# The original and the updated value for each subfield of a cron schedule.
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

    retry = shorter.retry
    await asyncio.gather(
        client.update(job.id, retry={"max_attempts": 9}),
        client.update(job.id, retry={"max_backoff": 2 * HOUR}),
        client.update(job.id, retention={"max_age": HOUR}),
        client.update(job.id, retention={"max_executions": 5}),
    )
    job = await client.get(job.id)
    assert (job.retry, job.retention) == (replace(retry, max_attempts=9, max_backoff=2 * HOUR), Retention(HOUR, 5))
