"""ForecastService and annotated previews, through the client."""

from datetime import UTC, date, datetime, timedelta

import pytest

from raftsched.api.forecast import load
from raftsched.client import Calendar, CalendarUse, InvalidField, JobSpec
from tests.unit.api.harness import Harness


async def test_the_forecast_matches_what_later_fires(harness: Harness) -> None:
    for settings in (
        {"cron": "*/15 * * * * *"},
        {"cron": "*/2 * * * *", "jitter": timedelta(seconds=100), "exclude": ["4 * * * *"]},
        {"cron": "* * * * *", "jitter": timedelta(seconds=30), "jitter_mode": "AROUND"},
        {"cron": "* * * * *", "max_runs": 3},
        {"every": timedelta(seconds=45), "end": harness.now + timedelta(minutes=6)},
    ):
        await harness.client.create_many([JobSpec("h", overlap="ALLOW", **settings)] * 3)
    await harness.create(delay=timedelta(minutes=7))
    await harness.create(delay=timedelta(minutes=10))
    forecast, fired = await harness.client.load(minutes=10), []
    harness.advance(milliseconds=-1)
    for _ in range(10):
        for _ in range(6):
            harness.fire_after(seconds=10)
        fired.append(harness.core.machine.counters.executions - sum(fired))
    assert [minute.due for minute in forecast.minutes] == fired
    assert (forecast.estimated, forecast.overdue, forecast.oldest_overdue_time) == (False, 0, None)


async def test_the_backlog_is_overdue_or_ready(harness: Harness) -> None:
    await harness.client.create_many([JobSpec("h")] * 100)
    harness.core.fire(30)
    harness.core.lease(harness.core.open_session(), limit=10)
    found = await harness.client.load(linearizable=True)
    assert (found.overdue, found.ready, found.running, found.oldest_overdue_time) == (70, 20, 10, harness.now)


async def test_a_large_load_is_estimated_and_reused(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(load, "MAX_RANGES", 1_500)
    monkeypatch.setattr(load, "MAX_SAMPLED_JOBS", 768)
    await harness.client.create_many([JobSpec("h", cron="* * * * *"), JobSpec("h", cron="*/2 * * * *")] * 2_048)
    found = await harness.client.load(minutes=5)
    assert found.estimated
    assert [minute.due for minute in found.minutes] == pytest.approx([0, 2_048, 4_096, 2_048, 4_096], rel=0.1)
    harness.advance(milliseconds=100)
    assert (await harness.client.load(minutes=5)).count_time == found.count_time
    harness.advance(seconds=5)
    assert (await harness.client.load(minutes=5)).count_time == harness.now


async def test_clock_changes_cover_all_schedules_in_use(harness: Harness) -> None:
    for cron in ("30 2 * * *", "30 2 * * *", "0 9 * * *"):
        await harness.create(cron=cron, time_zone="Europe/Berlin")
    await harness.create(cron="30 2 * * *", time_zone="Asia/Tokyo")
    await harness.create(cron="30 2 * * *", time_zone="Europe/Rome", end=harness.now + timedelta(days=9))
    await harness.client.cancel(await harness.create(cron="30 2 * * *", time_zone="America/New_York"))
    spring, autumn = await harness.client.clock_changes(page_size=1)
    assert (spring.time, spring.shift, spring.jobs) == (datetime(2027, 3, 28, 1, tzinfo=UTC), timedelta(hours=1), 3)
    assert autumn.shift == -spring.shift
    affected = [(one.jobs, one.mark.kind) for one in (*spring.affected, *autumn.affected)]
    assert affected == [(2, "GAP_SHIFTED"), (2, "FOLD_ONCE")]
    assert await harness.client.clock_changes(days=30) == []


async def test_a_comparison_keeps_removes_and_adds(harness: Harness) -> None:
    await harness.client.put_calendar(Calendar(name="holidays", dates=[date(2027, 1, 18)]))
    old = JobSpec("h", name="report", cron="0 9 * * mon-fri")
    new = JobSpec("h", cron="0 9 * * mon-sat", calendars=[CalendarUse("holidays")])
    for subject in (old, (await harness.client.create_spec(old)).id, "report"):
        found = await harness.client.compare_schedules(subject, new, count=3)
        changes = [(tick.time.day, tick.in_old, tick.in_new) for tick in found.ticks]
        assert changes == [(15, True, True), (16, False, True), (18, True, False)]
    assert found.new == await harness.client.preview(new, count=3)
    assert found.new.description == "at 09:00 on Monday to Saturday (UTC), except in the calendar holidays"
    assert [(mark.kind, mark.cause, mark.time.day) for mark in found.new.marks] == [
        ("CALENDAR_EXCLUDED", "holidays", 18)
    ]


async def test_an_unchanged_interval_keeps_its_phase_and_its_runs(harness: Harness) -> None:
    spec = JobSpec("h", every=timedelta(hours=1), max_runs=3)
    job = await harness.client.create_spec(spec)
    harness.fire_after(minutes=70)
    found = await harness.client.compare_schedules(job.id, spec)
    assert found.old == found.new
    assert [f"{tick.time:%H:%M}" for tick in found.ticks] == ["10:00", "11:00"]


async def test_refusals_name_their_field(harness: Harness) -> None:
    good, bad = JobSpec("h", cron="@daily"), JobSpec("h", cron="61 * * * *")
    for field, call in (
        ("minutes", harness.client.load(minutes=1_441)),
        ("days", harness.client.clock_changes(days=401)),
        ("count", harness.client.compare_schedules(good, good, count=1_001)),
        ("old_job.cron.expression", harness.client.compare_schedules(bad, good)),
        ("new_job.cron.expression", harness.client.compare_schedules(good, bad)),
    ):
        with pytest.raises(InvalidField) as caught:
            await call
        assert caught.value.field == field
