"""Stored calendars and schedules, turned into the values that ticks are computed from."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache

from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.internal.v1 import command_pb2
from raftsched.model.calendars import Calendar, CalendarUse, calendar_of
from raftsched.model.errors import ImpossibleState, InvalidField
from raftsched.model.recurrence import CronSchedule, Fold, Gap
from raftsched.model.zones import TZDATA, ZoneData
from raftsched.state.context import Context
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.v1 import calendar_pb2, job_pb2


@dataclass(frozen=True, slots=True)
class CalendarRecord:
    """A calendar as it is stored, with its version: the index of the entry that put it."""

    version: int
    message: calendar_pb2.Calendar


# (namespace, name) -> the calendar's row.
FindCalendar = Callable[[str, str], bytes | None]


def check_calendars(context: Context, schedule: command_pb2.Schedule, field: str) -> None:
    """Raises InvalidField unless all calendars that the schedule names are there."""
    for number, use in enumerate(schedule.calendars):
        key = keys.calendar(use.namespace, use.calendar)
        if len(key) > keys.MAX_KEY_BYTES or context.writer.get(context.tables.calendars, key) is None:
            raise InvalidField(f"there is no calendar `{use.calendar}`", field=f"{field}.calendars[{number}].calendar")


def cron_schedule(schedule: command_pb2.Schedule, find: FindCalendar) -> tuple[CronSchedule, int]:
    """A cron schedule as a value, and the version of its newest calendar (0: it has none).

    Raises InvalidField, field "calendars[0].calendar"…, when there is no such calendar.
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
        uses.append(CalendarUse(_as_value(value), use.rule == job_pb2.CALENDAR_RULE_NEXT_OPEN_DAY))
        version = max(version, rows.CALENDAR.unpack_from(value)[0])
    return (
        CronSchedule(
            expressions=(schedule.expression, *schedule.more_expressions),
            time_zone=schedule.time_zone,
            exclude=tuple(schedule.exclude),
            gap=Gap(schedule.gap or Gap.SHIFT),
            fold=Fold(schedule.fold or Fold.FIRST),
            start_ms=schedule.start_ms or None,
            end_ms=schedule.end_ms or None,
            calendars=tuple(uses),
        ),
        version,
    )


def tick_rules(schedule: CronSchedule, calendars_version: int, zones: ZoneData = TZDATA) -> command_pb2.TickRules:
    """What ticks of the schedule follow from when they are evaluated now."""
    database = "" if schedule.time_zone == "UTC" else zones.version
    return command_pb2.TickRules(time_zone_database=database, calendars_version=calendars_version)


def found_by(view: View) -> FindCalendar:
    """The calendars of a view."""
    return lambda namespace, name: view.get(view.tables.calendars, keys.calendar(namespace, name))


def unpack_calendar(value: bytes | None) -> tuple[int, bytes]:
    """Version and message of a row; (0, b"") when there is none."""
    if value is None:
        return 0, b""
    return rows.CALENDAR.unpack_from(value)[0], value[rows.CALENDAR.size :]


def calendar_record(value: bytes) -> CalendarRecord:
    version, serialized = unpack_calendar(value)
    return CalendarRecord(version, calendar_pb2.Calendar.FromString(serialized))


def or_empty(find: FindCalendar) -> FindCalendar:
    """Also those that there are not, without dates."""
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
        raise ImpossibleState(f"calendar {message.name} holds what is no date") from error


def _ms(moment: Timestamp) -> int:
    return moment.seconds * 1000 + moment.nanos // 1_000_000
