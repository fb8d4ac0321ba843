"""Collects the days and windows that the readers of calendar files find, within the cluster's limits."""

from dataclasses import dataclass, field
from datetime import date, datetime, timedelta

from raftsched.model.limits import CALENDAR_DATES_MAX, CALENDAR_WINDOWS_MAX

_ADVICE = "split the file, or use --exclude for times that repeat every day or week"


@dataclass
class CalendarContent:
    """The content of one file, and warnings about how it was read. A window's end lies outside the window."""

    days: set[date] = field(default_factory=set)
    windows: set[tuple[datetime, datetime]] = field(default_factory=set)
    warnings: list[str] = field(default_factory=list)

    def add_days(self, first: date, last: date) -> None:
        """Adds both days and all days between them. Raises ValueError."""
        if last < first:
            raise ValueError(f"the range ends on {last}, before it begins on {first}")
        for number in range((last - first).days + 1):
            self.days.add(first + timedelta(days=number))
            if len(self.days) > CALENDAR_DATES_MAX:
                raise ValueError(f"a calendar holds at most {CALENDAR_DATES_MAX:,} days; {_ADVICE}")

    def add_window(self, start: datetime, end: datetime) -> None:
        """Adds a window between two times in UTC. Raises ValueError."""
        if end <= start:
            raise ValueError("the window must end after it starts")
        self.windows.add((start, end))
        if len(self.windows) > CALENDAR_WINDOWS_MAX:
            raise ValueError(f"a calendar holds at most {CALENDAR_WINDOWS_MAX:,} windows; {_ADVICE}")
