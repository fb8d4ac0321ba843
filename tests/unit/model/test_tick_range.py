"""A TickRange has exactly the ticks that plain enumeration finds."""

import random
from bisect import bisect_right

import pytest

from raftsched.model.calendars import Calendar, CalendarUse, calendar_of
from raftsched.model.limits import DAY_MS, HOUR_MS
from raftsched.model.recurrence import CronSchedule, Fold, Gap
from raftsched.model.schedule import ticks_after
from raftsched.model.tick_range import TickRange
from raftsched.model.zones import offset_periods
from tests.soak import seeds

# Among their clock changes are some of half an hour, two hours and a whole day, at midnight and at the turn of a year.
ZONES = (
    ("UTC", 2028),
    ("Europe/Berlin", 2027),
    ("America/Havana", 2027),
    ("America/Nuuk", 2027),
    ("Australia/Lord_Howe", 2027),
    ("Antarctica/Troll", 2027),
    ("Pacific/Apia", 2011),
    ("Africa/Sao_Tome", 2019),
    ("Asia/Kathmandu", 1985),
)
DAYS = ("* * *",) * 5 + ("* * 0", "* * 1-6", "*/2 * *", "L * 6", "LW,1W * *", "* * 0L,0#1", "* 1-6 *")


def any_expression(rng: random.Random, *, is_sparse: bool = False) -> str:
    times = ("0", "30", "15,59") if is_sparse else ("0", "*/20", "0-59/15", "* 0", "59 59", "*/30 */10", "*", "0-59")
    return f"{rng.choice(times)} {rng.choice(('*', '0-23', '0-3', '2', '3', '0,23', '*/2'))} {rng.choice(DAYS)}"


@pytest.mark.parametrize("seed", seeds(1, 25))
def test_any_schedule_has_the_enumerated_ticks_around_a_clock_change(seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(160):
        compare(rng)


def compare(rng: random.Random) -> None:
    zone, year = rng.choice(ZONES)
    change_ms = rng.choice(offset_periods(zone, year)).start_s * 1000

    def near_ms() -> int:
        return change_ms + rng.randint(-4, 4) * rng.choice((HOUR_MS // 2, DAY_MS)) + rng.choice((0, 0, 1, -1, -1000))

    def calendar() -> Calendar:
        windows = [(start := near_ms(), start + rng.choice((1, HOUR_MS, DAY_MS))) for _ in range(rng.randrange(4))]
        days = frozenset(near_ms() // DAY_MS for _ in range(rng.randrange(2)))
        return Calendar(days, calendar_of((), windows).windows_ms)

    moves = rng.random() < 0.05
    schedule = CronSchedule(
        tuple(any_expression(rng, is_sparse=moves) for _ in range(rng.randint(1, 2 if moves else 3))),
        zone,
        tuple(any_expression(rng) for _ in range(rng.choice((0, 0, 1, 2)))),
        rng.choice(list(Gap)),
        rng.choice(list(Fold)),
        near_ms() if rng.random() < 0.1 else None,
        near_ms() if rng.random() < 0.1 else None,
        tuple(CalendarUse(calendar(), moves) for _ in range(rng.randrange(3))),
    )
    after_ms, _, until_ms = sorted(near_ms() for _ in range(3))
    case = schedule, after_ms, until_ms
    found, expected = TickRange(*case), ticks_after(schedule, after_ms, count=10**9, until_ms=until_ms)
    assert len(found) == len(expected), case
    for at in rng.sample(range(len(expected)), min(len(expected), 5)):
        assert found[at] == expected[at], case
    for time_ms in (after_ms, near_ms(), change_ms, until_ms):
        assert found.count_until(time_ms) == bisect_right(expected, time_ms), case


def test_a_year_of_seconds_costs_its_days() -> None:
    start_ms = 1_800_000_000_000
    ticks = TickRange(CronSchedule(("* * * * * *",), "Europe/Berlin"), start_ms, start_ms + 365 * DAY_MS)
    assert (len(ticks), ticks[20_000_000 - 1]) == (365 * 86_400, start_ms + 20_000_000_000)
    assert ticks.cost < 400
