# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class GapPolicy(StrEnum):
    """The policy for a fixed time of day that is skipped when clocks go forward.

    * UNSPECIFIED: Means SHIFT.
    * SHIFT: The tick fires at the first instant after the gap.
    """

    __module__ = "raftsched.client.types.schedules"

    UNSPECIFIED = "UNSPECIFIED"
    SHIFT = "SHIFT"
    SKIP = "SKIP"


class FoldPolicy(StrEnum):
    """The policy for a fixed time of day that occurs twice when clocks go back.

    * UNSPECIFIED: Means FIRST.
    """

    __module__ = "raftsched.client.types.schedules"

    UNSPECIFIED = "UNSPECIFIED"
    FIRST = "FIRST"
    LAST = "LAST"
    BOTH = "BOTH"


class CalendarRule(StrEnum):
    """What happens to a tick that falls on a calendar's dates or in its windows.

    * UNSPECIFIED: Means EXCLUDE.
    * EXCLUDE: A tick within the calendar is excluded.
    * NEXT_OPEN_DAY: A tick within the calendar moves to the same time on the next day when no calendar or exclusion
      covers it, by at most 366 days. Ticks that land on the same time run once. Only for schedules with at most 96
      ticks a day.
    """

    __module__ = "raftsched.client.types.schedules"

    UNSPECIFIED = "UNSPECIFIED"
    EXCLUDE = "EXCLUDE"
    NEXT_OPEN_DAY = "NEXT_OPEN_DAY"
