"""Converts stored schedules and calendars to the model's CronSchedule, from which ticks are computed."""

from collections.abc import Callable
from functools import lru_cache

from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.calendars import Calendar, CalendarUse, calendar_of
from raftsched.model.errors import ImpossibleState, InvalidField
from raftsched.model.recurrence import CronSchedule
from raftsched.model.zones import TZDATA, ZoneData
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Schedule
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs.calendar_rows import calendar_record
from raftsched.v1 import job_pb2

# Returns the stored row of the calendar with this (namespace, name), or None.
FindCalendar = Callable[[str, str], bytes | None]


def check_calendars(context: ApplyContext, schedule: command_pb2.Schedule, field: str) -> None:
    """Raises InvalidField unless every calendar that the schedule uses exists."""
    for number, use in enumerate(schedule.calendars[:]):
        key = keys.calendar(use.namespace, use.calendar)
        if len(key) > keys.MAX_KEY_BYTES or context.writer.get(context.tables.calendars, key) is None:
            raise InvalidField(f"there is no calendar `{use.calendar}`", field=f"{field}.calendars[{number}].calendar")


def cron_schedule(schedule: command_pb2.Schedule, find: FindCalendar) -> tuple[CronSchedule, int]:
    """Returns the CronSchedule, and the highest version among its calendars (0 if it uses none).

    Raises InvalidField for a missing calendar, with a field such as "calendars[0].calendar".
    """
    uses = []
    version = 0
    for number, use in enumerate(schedule.calendars):
        value = find(use.namespace, use.calendar)
        if value is None:
            raise InvalidField(
                f"there is no calendar `{use.calendar}` in namespace `{use.namespace}`",
                field=f"calendars[{number}].calendar",
            )
        uses.append(CalendarUse(_as_value(value), use.rule == job_pb2.CALENDAR_RULE_NEXT_OPEN_DAY, use.calendar))
        version = max(version, rows.CALENDAR.unpack_from(value)[0])
    return CronSchedule.of(schedule, tuple(uses)), version


def tick_rules(schedule: CronSchedule, calendars_version: int, zones: ZoneData = TZDATA) -> command_pb2.TickRules:
    """Returns the versions of the time zone database and of the calendars that ticks computed now would depend on."""
    database = "" if schedule.time_zone == "UTC" else zones.version
    return command_pb2.TickRules(time_zone_database=database, calendars_version=calendars_version)


def keep_start_offset(context: ApplyContext, schedule: Schedule, rules: command_pb2.TickRules) -> None:
    """Stores the offset that these ticks of an interval were computed with, so that later ones keep the local time."""
    if rules.HasField("start_offset_s") and context.level >= levels.LOCAL_INTERVAL_STARTS:
        context.catalog.set_start_offset(schedule, rules.start_offset_s)


def calendar_finder(view: View) -> FindCalendar:
    """Returns a function that looks calendars up in this read transaction."""
    return lambda namespace, name: view.get(view.tables.calendars, keys.calendar(namespace, name))


def or_empty(find: FindCalendar) -> FindCalendar:
    """Wraps a calendar lookup so that it returns an empty calendar in place of a missing one."""
    return lambda namespace, name: find(namespace, name) or rows.CALENDAR.pack(0)


@lru_cache(maxsize=64)
def _as_value(value: bytes) -> Calendar:
    message = calendar_record(value).message
    try:
        return calendar_of(
            message.dates,
            [(_ms(window.start), _ms(window.end)) for window in message.windows],
        )
    except ValueError as error:
        raise ImpossibleState(f"calendar {message.name} contains an invalid date") from error


def _ms(moment: Timestamp) -> int:
    return moment.seconds * 1000 + moment.nanos // 1_000_000
