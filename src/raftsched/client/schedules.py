"""Daylight saving time policies and calendars, which modify the ticks of cron schedules."""

from collections.abc import Sequence
from dataclasses import KW_ONLY
from datetime import date, datetime
from enum import StrEnum

from raftsched.client.messages.frozen import frozen


class GapPolicy(StrEnum):
    """What happens to a tick at a fixed local time that does not exist because the clocks go forward."""

    UNSPECIFIED = "UNSPECIFIED"
    SHIFT = "SHIFT"  # The tick fires at the first instant after the gap.
    SKIP = "SKIP"


class FoldPolicy(StrEnum):
    """When a tick fires whose fixed local time occurs twice because the clocks go back."""

    UNSPECIFIED = "UNSPECIFIED"
    FIRST = "FIRST"
    LAST = "LAST"
    BOTH = "BOTH"


class CalendarRule(StrEnum):
    """What happens to a tick that falls on a calendar's dates or in its windows."""

    UNSPECIFIED = "UNSPECIFIED"
    EXCLUDE = "EXCLUDE"  # The tick is dropped.
    NEXT_OPEN_DAY = "NEXT_OPEN_DAY"  # The tick moves to the same time on the next day that is not excluded.


@frozen()
class CalendarUse:
    """A reference to a calendar in the job's namespace, with the rule for the ticks that it covers."""

    calendar: str
    rule: CalendarRule = CalendarRule.EXCLUDE


@frozen()
class Calendar:
    """A named set of days and time windows for schedules to avoid.

    `dates` are interpreted in each schedule's time zone. A window is a pair (start, end) of timezone-aware datetimes,
    and excludes its end. `namespace` defaults to the client's namespace.
    """

    name: str
    dates: Sequence[date] = ()
    windows: Sequence[tuple[datetime, datetime]] = ()
    _: KW_ONLY
    namespace: str = ""
