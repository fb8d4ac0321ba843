"""A reminder as the application stores it, and its ticks. Shares no code with the product."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from itertools import count
from zoneinfo import ZoneInfo

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MS = timedelta(milliseconds=1)


def to_ms(moment: datetime) -> int:
    return (moment - _EPOCH) // _MS


def to_time(time_ms: int) -> datetime:
    return _EPOCH + time_ms * _MS


def local_ms(day: date, hour: int, minute: int, zone: str) -> int:
    """Returns the first moment at which the zone's clocks show this time or a later one."""
    wall = datetime.combine(day, time(hour, minute))
    while to_time(found_ms := to_ms(wall.replace(tzinfo=ZoneInfo(zone)))).astimezone(ZoneInfo(zone)).hour != wall.hour:
        wall += timedelta(minutes=1)
    return found_ms


@dataclass(frozen=True)
class Cron:
    hours: tuple[int, ...]
    minute: int
    zone: str

    def after(self, time_ms: int) -> int:
        days = (to_time(time_ms + offset * DAY_MS).date() for offset in count(-1))
        ticks = (local_ms(day, hour, self.minute, self.zone) for day in days for hour in self.hours)
        return next(tick_ms for tick_ms in ticks if tick_ms > time_ms)


@dataclass(frozen=True)
class Days:
    """An interval of whole days, at one local time."""

    days: int
    first: date
    hour: int
    minute: int
    zone: str

    def after(self, time_ms: int) -> int:
        days = (self.first + timedelta(offset) for offset in count(0, self.days))
        ticks = (local_ms(day, self.hour, self.minute, self.zone) for day in days)
        return next(tick_ms for tick_ms in ticks if tick_ms > time_ms)


@dataclass(frozen=True)
class Interval:
    every_ms: int
    start_ms: int | None

    def after(self, time_ms: int) -> int:
        assert self.start_ms is not None
        return self.start_ms + max(0, (time_ms - self.start_ms) // self.every_ms + 1) * self.every_ms


@dataclass(frozen=True)
class Once:
    at_ms: int


Timing = Cron | Days | Interval | Once


@dataclass(frozen=True)
class Reminder:
    timing: Timing
    # With `failures`, the handler's arguments. That many attempts of each run fail.
    text: str
    failures: int = 0
    max_runs: int = 0
    # "LATEST", "ALL", "NONE", or empty if the application names no policy.
    catch_up: str = ""
    allows_overlap: bool = False
    # Empty for the queue of the task.
    own_queue: str = ""


@dataclass(frozen=True)
class Release:
    """The settings of the task in one deployment of the application."""

    queue: str
    max_attempts: int
    backoff_ms: int


@dataclass(frozen=True)
class Change:
    """A save if it has a `reminder`, a removal if it `removes`, and otherwise a pause or a resume."""

    # For a removal, this is a prefix if it ends in "/".
    name: str
    reminder: Reminder | None = None
    paused: bool | None = None
    removes: bool = False
    # If a handler makes the save: the tick of its run, and the time of its attempt.
    author: tuple[int, int] | None = None

    def covers(self, name: str) -> bool:
        return name.startswith(self.name) if self.name.endswith("/") else name == self.name
