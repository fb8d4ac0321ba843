"""A large batch makes no long log entry, stays atomic, and is not converted for a caller who has gone."""

import asyncio
import threading
from datetime import timedelta

import pytest

from raftsched.api.calls.abandonment import run_until_abandoned
from raftsched.api.jobs import new_schedules
from raftsched.api.jobs.creation import convert_request
from raftsched.client import Client, JobSpec, NameTaken
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.store import rows
from raftsched.v1 import job_pb2
from tests.unit.api.harness import Harness
from tests.unit.api.support import Api
from tests.unit.state.support import calendars
from tests.unit.state.support.machines import START_MS


async def test_many_settings_are_interned_ahead_and_swept_if_the_batch_is_refused(
    api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "INTERNED_AT_ONCE", 4)
    core = api.core
    await sdk.create_many([JobSpec("h", concurrency_key=f"k{number}") for number in range(10)])
    assert core.submitted == 1
    await sdk.create_many([JobSpec("h", queue=f"q{number}") for number in range(10)])
    assert core.submitted == 1 + 3 + 1
    with pytest.raises(NameTaken):
        await sdk.create_many([JobSpec("h", queue=f"other{number}", name="same") for number in range(10)])
    assert core.machine.count_jobs() == 20
    core.apply(command_pb2.Command(sweep={"limit": 10_000}))
    assert core.machine.view().entries(core.store.tables.profiles) == 20


async def test_many_schedules_get_short_tick_tables_that_are_extended(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(new_schedules, "COMMAND_MAX_TICKS", 30)
    core, end = harness.core, harness.now + timedelta(hours=10)
    await harness.client.create_many([JobSpec("h", cron=f"{minute} * * * *", end=end) for minute in range(10)])
    assert core.machine.view().entries(core.store.tables.ticks) == 30
    assert len(core.machine.schedules_to_extend(core.now_ms + 3 * limits.HOUR_MS)) == 10


async def test_recreated_schedules_keep_their_unswept_ticks(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    core, specs = harness.core, [JobSpec("h", cron=f"{minute} * * * *") for minute in range(10)]
    for job in await harness.client.create_many(specs):
        await harness.client.cancel(job)
    before = core.machine.view().entries(core.store.tables.ticks)
    monkeypatch.setattr(new_schedules, "COMMAND_MAX_TICKS", 30)
    await harness.client.create_many(specs)
    assert core.machine.view().entries(core.store.tables.ticks) == before > 30
    assert len(core.machine.schedules_to_extend(core.now_ms + 3 * limits.DAY_MS)) == 10


async def test_the_conversion_of_an_abandoned_attempt_stops() -> None:
    crons = [{"expression": f"{minute} 0 * * *", "calendars": [{"calendar": "closed"}]} for minute in range(9)]
    request = job_pb2.BatchCreateJobsRequest(jobs=[{"handler": "h", "cron": cron} for cron in crons])
    begun, abandoned, ended, lookups = threading.Event(), threading.Event(), threading.Event(), []

    def find(_namespace: str, name: str) -> bytes:
        lookups.append(name)
        begun.set()
        abandoned.wait()
        return bytes(rows.CALENDAR.size) + calendars.put("2030-01-01").calendar

    def work() -> None:
        try:
            with pytest.raises(asyncio.CancelledError):
                convert_request(request, START_MS, find)
            lookups.append("stopped")
        finally:
            ended.set()

    call = asyncio.create_task(run_until_abandoned(work))
    assert await asyncio.to_thread(begun.wait, 60)
    call.cancel()
    await asyncio.wait([call])
    abandoned.set()
    await asyncio.to_thread(ended.wait)
    assert lookups == ["closed", "stopped"]
