"""Tracks every version of each calendar, so that the checks can compute which ticks a schedule had at any time."""

import random
from bisect import bisect_right
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime

from raftsched.state.memory.catalog import Schedule
from raftsched.store import rows
from raftsched.v1 import calendar_pb2

SECOND_MS = 1_000
DAY_MS = 86_400_000
# There are few names, so that several schedules share a calendar.
NAMES = ("cal-0", "cal-1", "cal-2")
NEVER_MS = 1 << 60


@dataclass(frozen=True, slots=True)
class Content:
    """The content of a calendar: dates in the schedule's time zone, and (start, end) windows in milliseconds."""

    dates: frozenset[str] = frozenset()
    windows: tuple[tuple[int, int], ...] = ()

    @classmethod
    def drawn(cls, rng: random.Random, now_ms: int) -> "Content":
        """Returns random content near `now_ms`, so that it affects ticks within the simulation."""
        dates = {
            _date(now_ms + days * DAY_MS)
            for days, share in ((-2, 0.3), (-1, 0.6), (0, 0.15), (1, 0.3))
            if rng.random() < share
        }
        windows = []
        for _ in range(rng.randint(0, 2)):
            start_ms = now_ms // SECOND_MS * SECOND_MS + rng.randint(-30, 120) * SECOND_MS
            start_ms -= rng.choice((0, 0, DAY_MS))
            windows.append((start_ms, start_ms + rng.randint(15, 90) * SECOND_MS))
        return cls(frozenset(dates), tuple(sorted(windows)))

    @classmethod
    def of(cls, message: calendar_pb2.Calendar) -> "Content":
        windows = [(window.start.ToMilliseconds(), window.end.ToMilliseconds()) for window in message.windows]
        return cls(frozenset(message.dates), tuple(windows))

    def message(self, name: str) -> calendar_pb2.Calendar:
        """Returns a Calendar message with this name and content."""
        calendar = calendar_pb2.Calendar(name=name, dates=sorted(self.dates))
        for start_ms, end_ms in self.windows:
            window = calendar.windows.add()
            window.start.FromMilliseconds(start_ms)
            window.end.FromMilliseconds(end_ms)
        return calendar

    def has(self, at_ms: int, wall: datetime) -> bool:
        """Whether the calendar covers the instant `at_ms`, whose local time is `wall`."""
        return wall.date().isoformat() in self.dates or any(start <= at_ms < end for start, end in self.windows)


# The contents of calendars, by name.
Contents = Mapping[str, Content]


@dataclass(slots=True)
class Table:
    """One version of a tick table, the stored list of a cron schedule's coming ticks.

    The ticks after `after_ms` were computed from `contents`, until a later version replaced them. Up to
    `unsure_until_ms`, jobs may still have followed the previous version.
    """

    after_ms: int
    contents: Contents
    unsure_until_ms: int = 0


@dataclass(slots=True)
class CalendarBook:
    """All calendars, by name and version."""

    versions: dict[str, list[tuple[int, Content]]] = field(default_factory=dict)

    def put(self, key: bytes, value: bytes) -> None:
        """Records a calendar row that is about to be written."""
        message = calendar_pb2.Calendar.FromString(value[rows.CALENDAR.size :])
        version = rows.CALENDAR.unpack_from(value)[0]
        self.versions.setdefault(key.partition(b"\x00")[2].decode(), []).append((version, Content.of(message)))

    def newest(self, schedule: Schedule) -> int:
        """Returns the highest version among the schedule's calendars, or 0 if it uses none."""
        uses = schedule.message.calendars
        return max((self.versions[use.calendar][-1][0] for use in uses), default=0)

    def as_of(self, names: list[str], version: int) -> Contents:
        """Returns the contents of these calendars as of a version."""
        found = {}
        for name in names:
            versions = self.versions[name]
            found[name] = versions[max(0, bisect_right(versions, version, key=lambda one: one[0]) - 1)][1]
        return found

    def all_of(self, names: list[str]) -> list[Contents]:
        """Returns every combination of contents that these calendars have had."""
        versions = sorted({version for name in names for version, _ in self.versions.get(name, ())})
        return [self.as_of(names, version) for version in versions] if all(map(self.versions.get, names)) else []


def _date(at_ms: int) -> str:
    return datetime.fromtimestamp(at_ms // SECOND_MS, UTC).date().isoformat()
