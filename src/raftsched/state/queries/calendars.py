"""Reads calendars, the named sets of days and time windows that schedules avoid, and counts the jobs using them."""

from collections import Counter
from collections.abc import Iterable

from raftsched.internal.v1 import command_pb2
from raftsched.state.queries.pages import Page
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.store.jobs.calendar_rows import CalendarRecord, calendar_record

# The most bytes of calendars in one page.
PAGE_MAX_BYTES = 1024 * 1024


def get_calendar(view: View, namespace: str, name: str) -> CalendarRecord | None:
    value = view.get(view.tables.calendars, keys.calendar(namespace, name))
    return calendar_record(value) if value is not None else None


def count_users(view: View, namespace: str, *, without: Iterable[int]) -> Counter[str]:
    """Counts the jobs that use each calendar of a namespace, ignoring the jobs in `without`.

    This predicts which calendars can be deleted once those jobs are gone. It reads every schedule.
    """
    ignored = job_table.get_many(view, [*map(keys.pack_id, set(without))])
    ended = (rows.JOB_CANCELLED, rows.JOB_COMPLETED)
    left = Counter(job_row[rows.JOB_SCHEDULE] for _, job_row in ignored if job_row[rows.JOB_STATE] not in ended)
    users: Counter[str] = Counter()
    for key, value in view.cursor(view.tables.schedules):
        if jobs := rows.SCHEDULE.unpack_from(value)[0] - left[key]:
            uses = command_pb2.Schedule.FromString(value[rows.SCHEDULE.size :]).calendars
            users.update({use.calendar: jobs for use in uses if use.namespace == namespace})
    return users


def list_calendars(view: View, namespace: str, *, after: str, limit: int) -> Page[CalendarRecord, str]:
    """Returns a page of a namespace's calendars whose names come after `after`, in order of name."""
    items: list[CalendarRecord] = []
    size_bytes = 0
    prefix = keys.calendars_of(namespace)
    cursor = view.cursor(view.tables.calendars)
    if cursor.set_range(keys.calendar(namespace, after) + (b"\x00" if after else b"")):
        for key, value in cursor.iternext():
            if not key.startswith(prefix):
                break
            if len(items) == limit or (items and size_bytes + len(value) > PAGE_MAX_BYTES):
                return Page(items, items[-1].message.name, len(items))
            items.append(calendar_record(value))
            size_bytes += len(value)
    return Page(items, None, len(items))
