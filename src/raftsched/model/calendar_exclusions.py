"""Lists the ticks that calendars exclude from a schedule, which a job's history shows as skipped occurrences.

A calendar is a set of days and time windows. A schedule uses it either to move the ticks that it covers to a later day,
or as an *excluding* calendar, which removes them.
"""

from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime

from raftsched.model.limits import DAY_MS
from raftsched.model.recurrence import CronSchedule
from raftsched.model.tick_search import TickSearch
from raftsched.model.zones import zone

_MARGIN_DAYS = 1


def excluded_by_calendars(schedule: CronSchedule, from_ms: int, until_ms: int) -> Iterator[int]:
    """Yields the ticks in [from_ms, until_ms) that an excluding calendar covers, ascending."""
    calendars = [use.calendar for use in schedule.calendars if not use.moves]
    bare = replace(schedule, calendars=())
    time_zone = zone(schedule.time_zone)
    after_s, is_over = (from_ms - 1) // 1000, False
    while not is_over and after_s * 1000 < until_ms:
        search = TickSearch(bare, after_s)
        for tick_s in search:
            if tick_s * 1000 >= until_ms:
                return
            wall = datetime.fromtimestamp(tick_s, UTC).astimezone(time_zone).replace(tzinfo=UTC)
            if any(calendar.has(tick_s, int(wall.timestamp())) for calendar in calendars):
                yield tick_s * 1000
        after_s, is_over = search.searched_s, search.is_over


def may_exclude(schedule: CronSchedule, from_ms: int, until_ms: int) -> bool:
    """Whether an excluding calendar may overlap the range. This is a cheap check that can give false positives."""
    days = range(from_ms // DAY_MS - _MARGIN_DAYS, until_ms // DAY_MS + _MARGIN_DAYS + 1)
    return any(
        not use.moves and (use.calendar.touches(from_ms, until_ms) or any(map(use.calendar.has_day, days)))
        for use in schedule.calendars
    )
