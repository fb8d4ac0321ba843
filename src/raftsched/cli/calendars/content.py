"""Accumulates the days and windows that a calendar file's parser finds, and enforces the size limits as they arrive.

A calendar lists closed days, and closed periods of time called windows. Schedules that use it do not fire then.
"""

from dataclasses import dataclass, field
from datetime import date, datetime

from raftsched.cli.parsing.periods import days_between
from raftsched.model.limits import CALENDAR_DATES_MAX, CALENDAR_WINDOWS_MAX

# Entries may repeat and overlap, so the limits on a calendar's final size do not bound the parsing work. These limits
# do.
_MAX_ENTRIES = 500_000
_MAX_LISTED_DAYS = 5_000_000
_ADVICE = "split the file, or use --exclude for times that repeat every day or week"


@dataclass
class CalendarContent:
    """The closed days and windows of one file, and warnings about how it was interpreted. Window ends are exclusive."""

    days: set[date] = field(default_factory=set)
    windows: set[tuple[datetime, datetime]] = field(default_factory=set)
    warnings: list[str] = field(default_factory=list)
    _entries: int = 0
    _listed_days: int = 0

    def add_days(self, first: date, last: date) -> None:
        """Adds the days from `first` to `last`, inclusive. Raises ValueError."""
        days = days_between(first, last)
        self._count(len(days))
        self.days.update(days)
        if len(self.days) > CALENDAR_DATES_MAX:
            raise ValueError(f"a calendar holds at most {CALENDAR_DATES_MAX:,} days; {_ADVICE}")

    def add_window(self, start: datetime, end: datetime) -> None:
        """Adds a window between two times in UTC. Raises ValueError."""
        if end <= start:
            raise ValueError("the window must end after it starts")
        self._count(0)
        self.windows.add((start, end))
        if len(self.windows) > CALENDAR_WINDOWS_MAX:
            raise ValueError(f"a calendar holds at most {CALENDAR_WINDOWS_MAX:,} windows; {_ADVICE}")

    def _count(self, days: int) -> None:
        self._entries += 1
        self._listed_days += days
        if self._entries > _MAX_ENTRIES or self._listed_days > _MAX_LISTED_DAYS:
            raise ValueError(
                f"the file exceeds the limit of {_MAX_ENTRIES:,} entries or {_MAX_LISTED_DAYS:,} listed days; "
                "remove the entries that repeat others"
            )
