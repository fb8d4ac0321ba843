"""The definition of a cron schedule as one immutable value, from which `tick_search.py` computes ticks."""

from dataclasses import dataclass
from enum import IntEnum

from raftsched.model.calendars import CalendarUse
from raftsched.model.cron import DAY_S, CronExpression, parse_cron


class Gap(IntEnum):
    """The policy for a fixed time of day that the clocks skip; numbered as raftsched.v1.GapPolicy.

    The tick fires right after the clock change (SHIFT), or not at all (SKIP).
    """

    SHIFT = 1
    SKIP = 2


class Fold(IntEnum):
    """The policy for a fixed time of day that occurs twice; numbered as raftsched.v1.FoldPolicy.

    The tick fires the first time, the last time, or both times.
    """

    FIRST = 1
    LAST = 2
    BOTH = 3


@dataclass(frozen=True, slots=True)
class CronSchedule:
    """A schedule that fires at the times of all its `expressions`, except at the times of `exclude` and `calendars`.

    A calendar either removes the ticks that it covers, or moves them to a later day. Expressions have the syntax of
    cron.py, and ticks that coincide fire once. All ticks lie in [start_ms, end_ms).
    """

    expressions: tuple[str, ...]
    time_zone: str = "UTC"
    exclude: tuple[str, ...] = ()
    gap: Gap = Gap.SHIFT
    fold: Fold = Fold.FIRST
    start_ms: int | None = None
    end_ms: int | None = None
    calendars: tuple[CalendarUse, ...] = ()


class Exclusion:
    """A cron expression whose local times are excluded from a schedule.

    With five fields it excludes each matching minute entirely, and with six fields the matching seconds.
    """

    def __init__(self, expression: str) -> None:
        cron = parse_cron(expression)
        self._cron: CronExpression = cron
        self._hours = frozenset(cron.hours)
        self._seconds_of_hour = frozenset(cron.seconds_of_hour)
        self._resolution_s = 1 if cron.has_seconds else 60
        # True if the exclusion covers every time of the days that it matches.
        self.takes_whole_days = len(cron.hours) == 24 and len(cron.seconds_of_hour) * self._resolution_s == 3600
        self._day = -(1 << 62)
        self._day_matches = False

    def has_day(self, day: int) -> bool:
        if day != self._day:
            self._day, self._day_matches = day, self._cron.has_day(day)
        return self._day_matches

    def has(self, wall_s: int) -> bool:
        """Whether a local time, in seconds since 1970-01-01T00:00, is excluded."""
        second = wall_s % DAY_S
        return (
            second // 3600 in self._hours
            and second % 3600 // self._resolution_s * self._resolution_s in self._seconds_of_hour
            and self.has_day(wall_s // DAY_S)
        )
