"""Reads of calendars: one by name, and those of a namespace."""

from raftsched.state.queries.pages import Page
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs.calendar_rows import CalendarRecord, calendar_record

# The most bytes of calendars in one page.
PAGE_MAX_BYTES = 1024 * 1024


def get_calendar(view: View, namespace: str, name: str) -> CalendarRecord | None:
    value = view.get(view.tables.calendars, keys.calendar(namespace, name))
    return calendar_record(value) if value is not None else None


def list_calendars(view: View, namespace: str, *, after: str, limit: int) -> Page[CalendarRecord, str]:
    """The calendars of a namespace whose names come after `after`, in order of name."""
    items: list[CalendarRecord] = []
    size_bytes = 0
    prefix = keys.calendars_of(namespace)
    cursor = view.cursor(view.tables.calendars)
    if cursor.set_range(keys.calendar(namespace, after) + (b"\x00" if after else b"")):
        for key, value in cursor.iternext():
            if not key.startswith(prefix):
                break
            if len(items) == limit or (items and size_bytes + len(value) > PAGE_MAX_BYTES):
                return Page(items, items[-1].message.name, len(items), size_bytes)
            items.append(calendar_record(value))
            size_bytes += len(value)
    return Page(items, None, len(items), size_bytes)
