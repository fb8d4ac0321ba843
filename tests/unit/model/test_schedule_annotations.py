"""Annotations account for every difference between an expression and the ticks of its schedule."""

from dataclasses import replace
from itertools import product

import pytest

from raftsched.model.calendars import CalendarUse, calendar_of, day_number
from raftsched.model.limits import DAY_MS
from raftsched.model.recurrence import CronSchedule, Fold, Gap
from raftsched.model.schedule import ticks_after
from raftsched.model.schedule_annotations import AnnotationKind, annotations_between

# A past year, whose rules no release of the tz database changes.
START_MS = day_number("2021-01-01") * DAY_MS
END_MS = START_MS + 365 * DAY_MS


def ticks(schedule: CronSchedule) -> set[int]:
    return set(ticks_after(schedule, START_MS, count=100_000, until_ms=END_MS))


@pytest.mark.parametrize("zone", ["Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "America/Havana"])
def test_clock_change_annotations_account_for_the_ticks(zone: str) -> None:
    for (expression, daily), gap, fold in product(
        (("15,45 0-2 * * 0", 6), ("*/30 0-2 * * 0", 6), ("0 9 * * 0", 1)), Gap, Fold
    ):
        schedule = CronSchedule((expression,), zone, gap=gap, fold=fold)
        (marks, is_complete), real = annotations_between(schedule, START_MS, END_MS), ticks(schedule)
        assert (len(marks), is_complete) == (2, True)
        assert {mark.tick_ms for mark in marks if mark.tick_ms} <= real
        signs = {AnnotationKind.GAP_SKIPPED: -1, AnnotationKind.GAP_SHIFTED: -1, AnnotationKind.FOLD_TWICE: 1}
        change = sum(signs.get(mark.kind, 0) * mark.count + (mark.kind is AnnotationKind.GAP_SHIFTED) for mark in marks)
        assert len(real) == 52 * daily + change


@pytest.mark.parametrize("moves", [False, True])
def test_calendar_annotations_account_for_the_ticks(moves: bool) -> None:
    days = ["2020-12-31", "2021-01-01", "2021-03-28", "2021-05-06", "2021-05-07"]
    calendar = calendar_of(days, [(START_MS + 200 * DAY_MS, START_MS + 215 * DAY_MS)])
    bare = CronSchedule(("30 2,14 * * thu,sun",), "Europe/Berlin")
    schedule = replace(bare, exclude=("* * * 9 *",), calendars=(CalendarUse(calendar, moves, "closed"),))
    marks = [mark for mark in annotations_between(schedule, START_MS, END_MS)[0] if mark.cause]
    assert sum(mark.count for mark in marks if mark.time_ms > START_MS) == len(ticks(bare) - ticks(schedule))
    assert {mark.tick_ms for mark in marks if mark.tick_ms} - ticks(bare) == ticks(schedule) - ticks(bare)
    assert {mark.cause for mark in marks} == {"closed", "* * * 9 *"}


@pytest.mark.parametrize("zone", ["Europe/Berlin", "America/Havana", "Pacific/Kiritimati"])
def test_a_search_skips_the_ticks_between_holidays(zone: str) -> None:
    # In Havana, the clocks change at midnight on the first and the last of these days.
    days = ["2021-03-14", "2021-05-06", "2021-05-07", "2021-11-07"]
    calendar = calendar_of(days, [(START_MS + 200 * DAY_MS + 1, START_MS + 201 * DAY_MS)])
    bare = CronSchedule(("*/30 * * * *",), zone)
    schedule = replace(bare, calendars=(CalendarUse(calendar, name="closed"),))
    marks, is_complete = annotations_between(schedule, START_MS, END_MS, max_ticks=300)
    counts = [mark.count for mark in marks if mark.cause]
    assert (len(counts), sum(counts), is_complete) == (4, len(ticks(bare) - ticks(schedule)), True)


def test_a_search_through_very_many_ticks_says_that_it_stopped() -> None:
    marks, is_complete = annotations_between(
        CronSchedule(("* * * * * *",), exclude=("* * * 1-11 *",)), START_MS, END_MS
    )
    assert (marks[0].kind, is_complete) == (AnnotationKind.EXCLUDED, False)
