"""Decodes the row of a calendar, whose layout is `rows.CALENDAR`."""

from dataclasses import dataclass

from raftsched.store import rows
from raftsched.v1 import calendar_pb2


@dataclass(frozen=True, slots=True)
class CalendarRecord:
    """A calendar as it is stored, with its version: the index of the entry that put it."""

    version: int
    message: calendar_pb2.Calendar


def unpack_calendar(value: bytes | None) -> tuple[int, bytes]:
    """Version and message of a row; (0, b"") when there is none."""
    if value is None:
        return 0, b""
    return rows.CALENDAR.unpack_from(value)[0], value[rows.CALENDAR.size :]


def calendar_record(value: bytes) -> CalendarRecord:
    version, serialized = unpack_calendar(value)
    return CalendarRecord(version, calendar_pb2.Calendar.FromString(serialized))
