"""Applies PutCalendar and DeleteCalendar. A calendar is a named set of days and time windows that schedules avoid.

Each change gives the calendar a new version, the index of the log entry. The leader compares versions to find the
schedules whose precomputed ticks are out of date.
"""

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.calendars import day_number
from raftsched.model.errors import CalendarChanged, CalendarInUse, CalendarNotFound, InvalidField
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.state.rules.jobs import declarations
from raftsched.store import keys, rows
from raftsched.store.jobs import declared_keys
from raftsched.store.jobs.calendar_rows import unpack_calendar
from raftsched.v1 import apply_pb2, calendar_pb2


def apply_put_calendar(context: ApplyContext, command: command_pb2.PutCalendar) -> Done:
    """Creates or replaces a calendar; does nothing if the content is unchanged.

    Raises InvalidField, or CalendarChanged if the stored version is not `command.replaced`.
    """
    calendar = _decode_and_check(command.calendar)
    key = keys.calendar(calendar.namespace, calendar.name)
    value = context.writer.get(context.tables.calendars, key)
    version, stored = unpack_calendar(value)
    if value is not None and stored == command.calendar:
        return Done()
    if version != command.replaced:
        raise CalendarChanged(field="calendar")
    context.writer.put(context.tables.calendars, key, rows.CALENDAR.pack(context.index) + command.calendar)
    context.ticks.rules.calendar_changed(key)
    return Done()


def apply_delete_calendar(context: ApplyContext, command: command_pb2.DeleteCalendar) -> Done:
    """Deletes a calendar that no schedule uses. Raises CalendarNotFound, CalendarInUse or CalendarChanged."""
    key = keys.calendar(command.namespace, command.name)
    value = context.writer.get(context.tables.calendars, key) if len(key) <= keys.MAX_KEY_BYTES else None
    if value is None:
        raise CalendarNotFound(field="name")
    if unpack_calendar(value)[0] != command.replaced:
        raise CalendarChanged(field="name")
    if context.ticks.rules.is_calendar_used(key):
        raise CalendarInUse(
            "The schedule of a job uses the calendar. A job that was cancelled right after an outage uses it for a"
            " moment longer, until its missed ticks are counted.",
            field="name",
        )
    context.writer.delete(context.tables.calendars, key)
    declared = declared_keys.declaration(apply_pb2.RESOURCE_KIND_CALENDAR, command.namespace, command.name)
    declarations.forget(context, declared)
    return Done()


def _decode_and_check(serialized: bytes) -> calendar_pb2.Calendar:
    try:
        calendar = calendar_pb2.Calendar.FromString(serialized)
    except DecodeError:
        raise InvalidField("is not a serialized Calendar message", field="calendar") from None
    if not calendar.namespace or not calendar.name:
        raise InvalidField("a calendar needs both a namespace and a name", field="calendar.name")
    if len(keys.calendar(calendar.namespace, calendar.name)) > keys.MAX_KEY_BYTES:
        raise InvalidField("is too long; shorten the name or the namespace", field="calendar.name")
    if len(calendar.dates) > limits.CALENDAR_DATES_MAX or len(calendar.windows) > limits.CALENDAR_WINDOWS_MAX:
        raise InvalidField(
            f"may have at most {limits.CALENDAR_DATES_MAX:,} dates and {limits.CALENDAR_WINDOWS_MAX:,} windows",
            field="calendar",
        )
    for number, text in enumerate(calendar.dates):
        try:
            day_number(text)
        except ValueError:
            raise InvalidField("is not a date; write YYYY-MM-DD", field=f"calendar.dates[{number}]") from None
    return calendar
