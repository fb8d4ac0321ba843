"""Measures how much time a calendar closes, so that the user notices a misread file before jobs stop running.

A calendar lists closed days and time windows, in which the schedules that use it do not fire.
"""

from bisect import bisect_left
from collections.abc import Collection
from datetime import date, datetime

_YEAR_DAYS = 365
# A calendar is suspicious if, within 365 days, it closes more than _MOST_DAYS_A_YEAR days: weekends, public holidays
# and a summer break together close fewer. It is also suspicious if it closes at least _LONGEST_BREAK_DAYS days, and
# these fill more than _BREAK_FRACTION of the period from the first to the last: no holiday break is that long.
_MOST_DAYS_A_YEAR = 183
_LONGEST_BREAK_DAYS = 90
_BREAK_FRACTION = 0.7


def describe_coverage(days: Collection[date]) -> str:
    """Returns a phrase such as "120 of the 365 days from 2030-01-01 to 2030-12-31". `days` must not be empty."""
    return f"{len(days):,} of the {_period_days(days):,} days from {min(days)} to {max(days)}"


def coverage_warning(days: Collection[date], windows: Collection[tuple[datetime, datetime]]) -> str | None:
    """Returns a warning if the calendar closes more than holidays usually do."""
    ordered = sorted(days)
    numbers = [day.toordinal() for day in ordered]
    years = ((at, bisect_left(numbers, number + _YEAR_DAYS)) for at, number in enumerate(numbers))
    first, end = max(years, key=lambda year: year[1] - year[0], default=(0, 0))
    fullest = ordered[first:end]
    is_long_break = len(fullest) >= _LONGEST_BREAK_DAYS and len(fullest) > _BREAK_FRACTION * _period_days(fullest)
    if is_long_break or len(fullest) > _MOST_DAYS_A_YEAR:
        return (
            f"the calendar closes {describe_coverage(fullest)}, which is unusually many; "
            "check that it lists no open days, and the days of one region only"
        )
    for start, stop in sorted(windows):
        if (stop - start).days > _MOST_DAYS_A_YEAR:
            return (
                f"the window from {start.date()} to {stop.date()} closes {(stop - start).days:,} days; check its dates"
            )
    return None


def _period_days(days: Collection[date]) -> int:
    return (max(days) - min(days)).days + 1
