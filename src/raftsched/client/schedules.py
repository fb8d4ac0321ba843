"""Values that tell when a schedule ticks where clocks change, and on which days it does not."""

from collections.abc import Sequence
from dataclasses import KW_ONLY
from datetime import date, datetime
from enum import StrEnum

from raftsched.client.messages.frozen import frozen


class GapPolicy(StrEnum):
    """The policy for a fixed time of day that is skipped when clocks go forward."""

    UNSPECIFIED = "UNSPECIFIED"
    SHIFT = "SHIFT"  # it fires at the first instant after the gap
    SKIP = "SKIP"


class FoldPolicy(StrEnum):
    """The policy for a fixed time of day that comes twice when clocks go back."""

    UNSPECIFIED = "UNSPECIFIED"
    FIRST = "FIRST"
    LAST = "LAST"
    BOTH = "BOTH"


class CalendarRule(StrEnum):
    """The rule for a tick that falls within a calendar."""

    UNSPECIFIED = "UNSPECIFIED"
    EXCLUDE = "EXCLUDE"  # it is left out
    NEXT_OPEN_DAY = "NEXT_OPEN_DAY"  # it moves to the same time of the next day that is open


@frozen()
class CalendarUse:
    """The name of a calendar in the job's namespace, and the rule for ticks within it."""

    calendar: str
    rule: CalendarRule = CalendarRule.EXCLUDE


@frozen()
class Calendar:
    """A named set of days and time windows for schedules to avoid.

    `dates` are read in each schedule's time zone. A window is a pair (start, end) of aware datetimes, and excludes its
    end. `namespace` defaults to the client's.
    """

    name: str
    dates: Sequence[date] = ()
    windows: Sequence[tuple[datetime, datetime]] = ()
    _: KW_ONLY
    # The client's when empty.
    namespace: str = ""
