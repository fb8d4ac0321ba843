"""Calendars: sets of days and time windows, such as holidays.

If a tick falls within a calendar that its schedule uses, the tick is either excluded or moved to a later day.
"""

from bisect import bisect_right
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import date

from raftsched.model.cron import DAY_S

_EPOCH_ORDINAL = date(1970, 1, 1).toordinal()


@dataclass(frozen=True, slots=True)
class Calendar:
    """A set of days and time windows.

    Days are numbered from 1970-01-01, in the local time of the schedule that uses the calendar. Windows are absolute
    times.
    """

    days: frozenset[int] = frozenset()
    # Pairs of (start, end) in ascending order, with an exclusive end. The windows do not overlap.
    windows_ms: tuple[tuple[int, int], ...] = ()

    def has_day(self, day: int) -> bool:
        return day in self.days

    def window_end_ms(self, time_ms: int) -> int | None:
        """Returns the end of the window that contains `time_ms`, or None if no window contains it."""
        at = bisect_right(self.windows_ms, (time_ms, 1 << 62)) - 1
        return self.windows_ms[at][1] if at >= 0 and time_ms < self.windows_ms[at][1] else None

    def has(self, time_s: int, wall_s: int) -> bool:
        """Whether the calendar covers the instant `time_s`. `wall_s` is the local time at that instant."""
        return wall_s // DAY_S in self.days or self.window_end_ms(time_s * 1000) is not None

    def touches(self, from_ms: int, to_ms: int) -> bool:
        """Whether any window overlaps [from_ms, to_ms)."""
        return bool(self.windows_in(from_ms, to_ms))

    def windows_in(self, from_ms: int, to_ms: int) -> tuple[tuple[int, int], ...]:
        """Returns the windows that overlap [from_ms, to_ms)."""
        first = bisect_right(self.windows_ms, from_ms, key=lambda window: window[1])
        return self.windows_ms[first : bisect_right(self.windows_ms, (to_ms,))]


@dataclass(frozen=True, slots=True)
class CalendarUse:
    """A calendar as one schedule uses it.

    A tick within the calendar is excluded, or with `moves`, it moves to the next day that is not covered.
    """

    calendar: Calendar
    moves: bool = False
    name: str = field(default="", compare=False)


def day_number(text: str) -> int:
    """Returns the number of days from 1970-01-01 to a date such as "2026-12-25". Raises ValueError."""
    if len(text) != 10:
        raise ValueError(text)
    return date.fromisoformat(text).toordinal() - _EPOCH_ORDINAL


def calendar_of(dates: Iterable[str], windows_ms: Iterable[tuple[int, int]]) -> Calendar:
    """Builds a calendar from dates such as "2026-12-25", and from windows that may be unsorted or overlap.

    Raises ValueError for an invalid date.
    """
    joined: list[tuple[int, int]] = []
    for start_ms, end_ms in sorted(windows_ms):
        if joined and start_ms <= joined[-1][1]:
            joined[-1] = (joined[-1][0], max(end_ms, joined[-1][1]))
        else:
            joined.append((start_ms, end_ms))
    return Calendar(frozenset(map(day_number, dates)), tuple(joined))
