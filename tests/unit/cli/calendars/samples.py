"""Writes and reads small calendar files."""

from typing import Any

from raftsched.cli.calendars.content import CalendarContent
from raftsched.cli.calendars.file import parse_calendar
from raftsched.cli.calendars.text import TextOptions
from raftsched.model.zones import zone


def read(text: str, encoding: str = "utf-8", **options: Any) -> CalendarContent:
    return parse_calendar(text.encode(encoding), TextOptions(zone("Europe/Berlin"), **options))


def ics(*events: str) -> str:
    """Builds an iCalendar file. Each event is given as its properties, separated by spaces."""
    return "\n".join(
        (
            "BEGIN:VCALENDAR",
            *(f"BEGIN:VEVENT UID:a {event} END:VEVENT".replace(" ", "\n") for event in events),
            "END:VCALENDAR",
        )
    )
