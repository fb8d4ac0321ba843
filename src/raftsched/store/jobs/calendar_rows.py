"""Decodes the row of a calendar, whose layout is `rows.CALENDAR`."""

from dataclasses import dataclass

from raftsched.store import rows
from raftsched.v1 import calendar_pb2


@dataclass(frozen=True, slots=True)
class CalendarRecord:
    """A stored calendar. Its version is the index of the log entry that last wrote it."""

    version: int
    message: calendar_pb2.Calendar


def unpack_calendar(value: bytes | None) -> tuple[int, bytes]:
    """Returns the version and the serialized message of a calendar row, or (0, b"") for None."""
    if value is None:
        return 0, b""
    return rows.CALENDAR.unpack_from(value)[0], value[rows.CALENDAR.size :]


def calendar_record(value: bytes) -> CalendarRecord:
    version, serialized = unpack_calendar(value)
    return CalendarRecord(version, calendar_pb2.Calendar.FromString(serialized))
