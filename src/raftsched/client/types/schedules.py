"""Daylight saving time policies and calendars, which modify the ticks of cron schedules."""

from collections.abc import Sequence
from dataclasses import KW_ONLY
from datetime import date, datetime

from raftsched.client.enums.schedules import CalendarRule as CalendarRule
from raftsched.client.enums.schedules import FoldPolicy as FoldPolicy
from raftsched.client.enums.schedules import GapPolicy as GapPolicy
from raftsched.client.messages.frozen import frozen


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
