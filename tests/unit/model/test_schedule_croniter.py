"""Compares ticks with croniter, the second oracle after cronsim (test_schedule.py), and lists where it differs."""

import random
from datetime import UTC, datetime, timedelta
from itertools import islice

import pytest
from croniter import CroniterError, croniter
from cronsim import CronSim

from raftsched.model.errors import InvalidField
from raftsched.model.recurrence import CronSchedule
from raftsched.model.schedule import ticks_after
from raftsched.model.zones import zone

NEW_YEAR = datetime(2026, 1, 1, tzinfo=UTC)
BEFORE_GAP = datetime(2026, 3, 29, 1, tzinfo=zone("Europe/Berlin"))
BEFORE_FOLD = datetime(2026, 10, 25, 1, tzinfo=zone("Europe/Berlin"))
REFUSED = "refused"

# Each row has an expression, a start, raftsched's next two ticks and croniter's. The rule above each row shows that
# raftsched is right, and cronsim agrees.
CRONITER_IS_WRONG = [
    # Debian's cron(8): a fixed time that occurs twice runs once.
    ("30 2 * * *", BEFORE_FOLD, "10-25 02:30, 10-26 02:30", "10-25 02:30, 10-25 02:30"),
    # Debian's cron(8): only a fixed time is run after the gap that skipped it.
    ("0 */2 * * *", BEFORE_GAP, "03-29 04:00, 03-29 06:00", "03-29 03:00, 03-29 04:00"),
    # crontab(5): a range includes its ends and nothing beyond them.
    ("0 9-9 * * *", NEW_YEAR, "01-01 09:00, 01-02 09:00", "01-01 01:00, 01-01 02:00"),
    # crontab(5): with both day fields restricted, a day matches if either does.
    ("0 0 1 * 0#1", NEW_YEAR, "01-04 00:00, 02-01 00:00", "02-01 00:00, 03-01 00:00"),
]
# Neither is wrong here: these are extensions of cron, which docs/cron.md defines for raftsched.
DIALECTS_DIFFER = [
    ("0 0 * * 5L", NEW_YEAR, "01-30 00:00, 02-27 00:00", REFUSED),
    ("0 0 LW * *", NEW_YEAR, "01-30 00:00, 02-27 00:00", REFUSED),
    ("0 0 1 * L0", NEW_YEAR, "01-25 00:00, 02-01 00:00", REFUSED),
    ("0 0 * * 1,5#2", NEW_YEAR, "01-05 00:00, 01-09 00:00", REFUSED),
    ("0 0 31W * *", NEW_YEAR, "01-30 00:00, 03-31 00:00", "01-30 00:00, 02-27 00:00"),
    ("0 22-2 * * *", NEW_YEAR, REFUSED, "01-01 01:00, 01-01 02:00"),
]


def raftsched_ticks(expression: str, after: datetime, count: int) -> list[int] | None:
    """Returns raftsched's ticks in milliseconds, or None if it refuses the expression."""
    try:
        return ticks_after(CronSchedule((expression,), str(after.tzinfo)), int(after.timestamp() * 1000), count=count)
    except InvalidField:
        return None


def croniter_ticks(expression: str, after: datetime, count: int) -> list[int] | None:
    """Returns croniter's ticks, with seconds first and Vixie cron's rule for a day field that begins with `*`."""
    try:
        ticks = croniter(expression, after, second_at_beginning=True, implement_cron_bug=True)
        return [int(ticks.get_next(float) * 1000) for _ in range(count)]
    except CroniterError:
        return None


def assert_same_ticks(expression: str, after: datetime) -> None:
    expected = croniter_ticks(expression, after, 8)
    assert expected
    assert raftsched_ticks(expression, after, 8) == expected, f"{expression} after {after}"


def random_field(chance: random.Random, low: int, high: int) -> str:
    first, last = sorted(chance.sample(range(low, high + 1), 2))
    step = chance.randint(2, high // 2)
    terms = (f"{first}", f"{first}-{last}", f"{first}-{last}/{step}", f"{first},{last}", f"*/{step}")
    return chance.choice(("*", "*", *terms))


@pytest.mark.parametrize("name", ["UTC", "Asia/Kathmandu", "Pacific/Honolulu"])
def test_random_expressions_have_the_ticks_that_croniter_finds(name: str) -> None:
    chance = random.Random(name)
    for _ in range(200):
        fields = [random_field(chance, *span) for span in ((0, 59), (0, 59), (0, 23), (1, 28), (1, 12), (0, 6))]
        after = (NEW_YEAR + timedelta(seconds=chance.randrange(10**8))).astimezone(zone(name))
        assert_same_ticks(" ".join(chance.choice((fields, fields[1:]))), after)


@pytest.mark.parametrize(
    "days", ["L * *", "1W * *", "15W * *", "31 * *", "29 feb *", "* * L5", "* * 1#5", "? * mon", "* * sat-sun", "* * 7"]
)
def test_special_days_are_those_that_croniter_finds(days: str) -> None:
    assert_same_ticks(f"5/30 9 {days}", NEW_YEAR)


@pytest.mark.parametrize("after", [BEFORE_GAP, BEFORE_FOLD], ids=["gap", "fold"])
@pytest.mark.parametrize("expression", ["*/30 * * * *", "@hourly", "30 1,3 * * *", "@daily", "@weekly", "@monthly"])
def test_ticks_around_a_clock_change_are_those_that_croniter_finds(expression: str, after: datetime) -> None:
    assert_same_ticks(expression, after)


def test_a_fixed_time_in_a_gap_moves_as_with_croniter() -> None:
    assert_same_ticks("30 2 * * *", BEFORE_GAP)


@pytest.mark.parametrize(("expression", "after", "our_ticks", "their_ticks"), CRONITER_IS_WRONG + DIALECTS_DIFFER)
def test_croniter_differs_as_listed(expression: str, after: datetime, our_ticks: str, their_ticks: str) -> None:
    def shown(ticks_ms: list[int] | None) -> str:
        if ticks_ms is None:
            return REFUSED
        return ", ".join(f"{datetime.fromtimestamp(tick_ms / 1000, after.tzinfo):%m-%d %H:%M}" for tick_ms in ticks_ms)

    assert shown(raftsched_ticks(expression, after, 2)) == our_ticks
    assert shown(croniter_ticks(expression, after, 2)) == their_ticks


@pytest.mark.parametrize(("expression", "after"), [case[:2] for case in CRONITER_IS_WRONG])
def test_cronsim_agrees_with_us_where_croniter_is_wrong(expression: str, after: datetime) -> None:
    assert raftsched_ticks(expression, after, 8) == [
        int(at.timestamp() * 1000) for at in islice(CronSim(expression, after), 8)
    ]
