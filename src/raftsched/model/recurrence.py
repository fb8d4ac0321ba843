"""The definition of a cron schedule as one immutable value, from which `tick_search.py` computes ticks."""

from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from enum import IntEnum
from typing import Self

from raftsched.internal.v1.command_pb2 import Schedule
from raftsched.model.calendars import CalendarUse
from raftsched.model.cron import DAY_S, CronExpression, parse_cron
from raftsched.model.zones import zone, zone_names

# An interval with a time zone is stored as a cron schedule whose expression is this, the number of days, and "d".
ZONED_INTERVAL = "@every "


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
    # The expressions apply only on every nth local day, counted from `first_day` (days since 1970-01-01).
    every_days: int = 1
    first_day: int = 0

    @classmethod
    def of(cls, stored: Schedule, calendars: tuple[CalendarUse, ...] = ()) -> Self:
        """Converts a stored cron schedule. Raises InvalidField for the unknown zone of an interval."""
        expression, first_day, start_ms = stored.expression, 0, start_of(stored)
        if every_days := days_of_interval(expression):
            start = _local_start(stored)
            expression = f"{start.second} {start.minute} {start.hour} * * *"
            first_day = (start.date() - date(1970, 1, 1)).days
        return cls(
            expressions=(expression, *stored.more_expressions),
            time_zone=stored.time_zone,
            exclude=tuple(stored.exclude),
            gap=Gap(stored.gap or Gap.SHIFT),
            fold=Fold(stored.fold or Fold.FIRST),
            start_ms=start_ms or None,
            end_ms=stored.end_ms or None,
            calendars=calendars,
            every_days=every_days or 1,
            first_day=first_day,
        )


def days_of_interval(stored_expression: str) -> int:
    """Returns the length of an interval with a time zone, and 0 for any other stored expression."""
    return int(stored_expression[len(ZONED_INTERVAL) : -1]) if stored_expression.startswith(ZONED_INTERVAL) else 0


def start_of(stored: Schedule) -> int:
    """Returns the start. That of an interval keeps its local time, so it moves if the zone's offset has changed."""
    if not stored.HasField("start_offset_s") or stored.time_zone not in zone_names():
        return stored.start_ms
    present_s = _offset_s(_local_start(stored).astimezone(zone(stored.time_zone)))
    return stored.start_ms + (stored.start_offset_s - present_s) * 1000


def start_offset_s(stored: Schedule) -> int | None:
    """Returns the UTC offset that gives the start of an interval with a time zone its local time; otherwise None."""
    return _offset_s(_local_start(stored)) if days_of_interval(stored.expression) else None


def identity_of(stored: Schedule) -> Schedule:
    """Returns the schedule as a request for it would be converted: without `start_offset_s`."""
    if not stored.HasField("start_offset_s"):
        return stored
    identity = Schedule.FromString(stored.SerializeToString())
    identity.ClearField("start_offset_s")
    return identity


def _local_start(stored: Schedule) -> datetime:
    is_known = stored.HasField("start_offset_s")
    tz = timezone(timedelta(seconds=stored.start_offset_s)) if is_known else zone(stored.time_zone)
    return datetime.fromtimestamp(-(-stored.start_ms // 1000), tz)


def _offset_s(moment: datetime) -> int:
    return round((moment.utcoffset() or timedelta()).total_seconds())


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
