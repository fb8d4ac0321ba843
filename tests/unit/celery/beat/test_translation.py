"""Compares the cluster's ticks with the times at which Celery's own schedules come due."""

import random
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from celery import Celery
from celery.schedules import crontab, schedule

from raftsched.celery.beat.translation import NeedsBeat, timing_of
from raftsched.model import zones
from raftsched.model.recurrence import CronSchedule
from raftsched.model.schedule import next_interval_tick, ticks_after

ZONES = (
    "UTC",
    "Europe/Berlin",
    "America/New_York",
    "Asia/Kathmandu",
    "Australia/Lord_Howe",
    "America/Santiago",
    "America/Havana",
    "Africa/Casablanca",
    "Pacific/Chatham",
)
HOUR, DAY = timedelta(hours=1), timedelta(days=1)


def app_in(zone: ZoneInfo | str | None, **settings: Any) -> Celery:
    app = Celery(set_as_current=False)
    app.conf.update(timezone=zone, **settings)
    return app


def celery_runs(periodic: Any, start: datetime) -> Iterator[datetime]:
    """Plays beat, which sleeps for as long as `is_due` says."""
    now = last_run = start
    periodic.nowfun = lambda: now.astimezone(periodic.app.timezone)
    while True:
        is_due, wait_s = periodic.is_due(last_run.astimezone(periodic.app.timezone))
        if is_due:
            yield (last_run := now)
        now += timedelta(seconds=max(wait_s, 1))


def cluster_ticks(timing: dict[str, Any], start: datetime, count: int) -> list[datetime]:
    after_ms = int(start.timestamp() * 1000)
    if "every" in timing:
        every_ms = timing["every"] // timedelta(milliseconds=1)
        first_ms = next_interval_tick(every_ms, int(timing.get("start", start).timestamp() * 1000), after_ms)
        ticks_ms = [first_ms + number * every_ms for number in range(count)]
    else:
        cron = CronSchedule((timing["cron"],), timing["time_zone"], tuple(timing.get("exclude", ())))
        ticks_ms = ticks_after(cron, after_ms, count=count)
    return [datetime.fromtimestamp(tick_ms / 1000, UTC) for tick_ms in ticks_ms]


def random_field(rng: random.Random, low: int, high: int, star_odds: float) -> object:
    if rng.random() < star_odds:
        return "*"
    first, last, step = rng.randint(low, high), rng.randint(low, high), rng.randint(1, (high + 1) // 2)
    some = rng.sample(range(low, high + 1), rng.randint(1, high - low + 1))
    return rng.choice([first, f"*/{step}", f"{first}-{last}", f"{first}-{last}/{step}", some, f"{low}-{low + 3}"])


def random_start(rng: random.Random, zone: ZoneInfo) -> datetime:
    """Half of the starts are shortly before a clock change, if the zone has any."""
    start = datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=rng.randrange(3 * 365 * 86_400))
    if rng.random() < 0.5:
        days = (start + number * DAY for number in range(366))
        return next((day for day in days if offset(day, zone) != offset(day + DAY, zone)), start)
    return start


def offset(instant: datetime, zone: ZoneInfo) -> timedelta | None:
    return instant.astimezone(zone).utcoffset()


def comparable(times: list[datetime], zone: ZoneInfo, end: datetime) -> list[datetime]:
    """Leaves out the hour after a clock change, which has a test of its own."""
    return [one for one in times if one <= end and offset(one - HOUR, zone) == offset(one, zone)]


@pytest.mark.suite("long")
@pytest.mark.parametrize("seeds", [range(80), pytest.param(range(80, 5_000), marks=pytest.mark.soak)], ids=str)
def test_a_generated_crontab_ticks_when_celery_would_run_it(seeds: range) -> None:
    # Celery gets the cluster's tz database, because the system's may have another version.
    apps = {name: app_in(zones.zone(name)) for name in ZONES}
    for seed in seeds:
        rng = random.Random(seed)
        zone = zones.zone(rng.choice(ZONES))
        fields = [(0, 59, 0.05), (0, 23, 0.3), (0, 6, 0.6), (1, 31, 0.6), (1, 12, 0.7)]
        try:
            periodic = crontab(*(random_field(rng, *field) for field in fields), app=apps[zone.key])
        except ValueError:
            continue  # Celery refuses a day that none of the months has.
        timing, start = timing_of(periodic), random_start(rng, zone)
        ticks, runs = cluster_ticks(timing, start, 40), list(islice(celery_runs(periodic, start), 40))
        end = min(ticks[-1], runs[-1])
        assert comparable(ticks, zone, end) == comparable(runs, zone, end), (seed, periodic, timing)


@pytest.mark.parametrize(
    ("fields", "day", "in_celery", "in_cluster"),
    [
        ("30 2", "2026-03-29", "03:30+02", "03:00+02"),
        ("0 2", "2026-03-29", "03:00+02", "03:00+02"),
        ("*/30 2", "2026-03-29", "03:00+02", "03:00+02"),
        ("30 *", "2026-03-29", "01:30+01 03:30+02 04:30+02", "01:30+01 03:30+02 04:30+02"),
        ("30 2", "2026-10-25", "02:30+02", "02:30+02"),
        ("*/30 2", "2026-10-25", "02:00+02 02:30+02", "02:00+02 02:30+02"),
        ("30 *", "2026-10-25", "02:30+02 03:30+01", "02:30+02 02:30+01 03:30+01"),
    ],
)
def test_the_runs_at_a_clock_change_are_the_documented_ones(
    fields: str, day: str, in_celery: str, in_cluster: str
) -> None:
    periodic, start = crontab(*fields.split(), app=app_in("Europe/Berlin")), datetime.fromisoformat(f"{day}T01:15")
    start = (start + HOUR / 2 * ("-10-" in day)).replace(tzinfo=ZoneInfo("Europe/Berlin")).astimezone(UTC)

    def local(times: Any) -> str:
        early = (one.astimezone(ZoneInfo("Europe/Berlin")) for one in times if one < start + 3 * HOUR)
        return " ".join(one.strftime("%H:%M%z")[:-2] for one in early)

    assert local(cluster_ticks(timing_of(periodic), start, 4)) == in_cluster
    assert local(islice(celery_runs(periodic, start), 4)) == in_celery


@pytest.mark.parametrize(
    ("every_s", "relative"),
    [(every_s, False) for every_s in (1, 2.5, 90, 9_000, 100_000)]
    + [(every_s, True) for every_s in (1, 45, 60, 420, 3_600, 7_200, 86_400)],
)
def test_an_interval_keeps_celerys_spacing_and_rounding(every_s: float, relative: bool) -> None:
    periodic = schedule(every_s, relative, app=app_in("Asia/Kathmandu"))
    timing = timing_of(periodic)
    # Beat counts from its own start, so it starts at a tick.
    first, *ticks = cluster_ticks(timing, datetime(2027, 5, 5, 5, 5, 5, tzinfo=UTC), 6)
    assert ticks == list(islice(celery_runs(periodic, first), 5))


def test_the_expressions_are_readable() -> None:
    def expressions(**fields: Any) -> list[str]:
        timing = timing_of(crontab(**fields, app=app_in("UTC")))
        return [timing["cron"], *timing["exclude"]]

    assert expressions(minute="*/15") == ["*/15 * * * *"]
    assert expressions(minute=30, hour="7,9-11", day_of_week="sun") == ["30 7,9-11 * * 0"]
    assert expressions(minute=0, hour=9, day_of_week="mon", day_of_month="1-7") == ["0 9 1-7 * *", "* * * * 0,2-6"]


def test_the_zone_is_celerys_and_its_starting_deadline_applies() -> None:
    assert timing_of(crontab(app=app_in(None)))["time_zone"] == "UTC"
    assert timing_of(crontab(app=app_in(None, TIME_ZONE="Asia/Tokyo")))["time_zone"] == "Asia/Tokyo"
    assert timing_of(crontab(app=app_in("UTC", beat_cron_starting_deadline=90)))["start_deadline"] == 90


class Nightly(crontab):
    def __init__(self, **options: Any) -> None:
        super().__init__(0, 3, **options)


class OnWorkdays(Nightly):
    def is_due(self, last_run_at: datetime) -> Any:
        return super().is_due(last_run_at)


def test_a_subclass_without_behaviour_is_translated() -> None:
    assert timing_of(Nightly(app=app_in("UTC")))["cron"] == "0 3 * * *"


@pytest.mark.parametrize(
    ("periodic", "reason"),
    [
        (OnWorkdays(), "the class OnWorkdays"),
        (None, "the class NoneType"),
        (crontab(nowfun=datetime.now), "nowfun"),
        (crontab(minute=[]), "empty field"),
        (schedule(0.5), "between a second"),
        (schedule(90, relative=True), "round number"),
        (schedule(7 * DAY, relative=True), "calendar days"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_what_has_no_exact_translation_needs_beat(periodic: Any, reason: str) -> None:
    with pytest.raises(NeedsBeat, match=reason):
        timing_of(periodic)
