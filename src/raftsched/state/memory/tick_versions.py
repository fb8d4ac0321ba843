"""The versions that each tick table was evaluated with, and the tables that are out of date.

Another release of the tz database outdates a table, and so does a changed calendar. The tables in use are known in
memory, so that a leader need not search for the outdated ones.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from raftsched.state.memory.catalog import Catalog, Schedule
from raftsched.store import keys, rows
from raftsched.store.meta import meta_keys, meta_rows
from raftsched.store.writer import Writer


class TickTableVersions:
    """The rules of all tables; the order in which they became known has no influence on any command."""

    def __init__(self, writer: Writer, catalog: Catalog) -> None:
        self._writer = writer
        self._tables = writer.tables
        self._catalog = catalog
        # The schedules in use, by the tz database of their table and by the calendars that they name. A dict stands for
        # a set where only a few members are asked for at a time: the first are found without sorting all.
        self._by_database: dict[str, dict[int, None]] = {}
        self._database: dict[int, str] = {}
        self._users: dict[bytes, set[int]] = {}
        # The schedules whose calendars are newer than their table.
        self._behind_calendars: dict[int, None] = {}

    def of(self, schedule: int) -> meta_rows.TickTableRow:
        value = self._writer.get(self._tables.meta, meta_keys.meta_tick_table(schedule))
        return meta_rows.TickTableRow.unpack(value) if value is not None else meta_rows.TickTableRow()

    def write(self, schedule: Schedule, row: meta_rows.TickTableRow) -> None:
        """Stores the versions of a schedule in use."""
        self._writer.put(self._tables.meta, meta_keys.meta_tick_table(schedule.id), row.pack())
        self._note(schedule, row)

    def used(self, schedule: Schedule) -> None:
        """The schedule is in use from now on, with the table that it has."""
        for key in calendar_keys(schedule):
            self._users.setdefault(key, set()).add(schedule.id)
        self._note(schedule, self.of(schedule.id))

    def unused(self, schedule: Schedule) -> None:
        for key in calendar_keys(schedule):
            users = self._users.get(key, set())
            users.discard(schedule.id)
            if not users:
                self._users.pop(key, None)
        self._forget_database(schedule.id)
        self._behind_calendars.pop(schedule.id, None)

    def is_used(self, schedule: int) -> bool:
        """Whether a job uses the schedule."""
        return schedule in self._database

    def is_calendar_used(self, key: bytes) -> bool:
        return key in self._users

    def calendar_changed(self, key: bytes) -> None:
        """The tables of all schedules that use it are out of date."""
        self._behind_calendars |= dict.fromkeys(sorted(self._users.get(key, ())))

    def outdated(self, database: str, limit: int) -> list[int]:
        """Up to `limit` schedules whose table was not evaluated with this release, or with older calendars."""
        found = list(islice(self._behind_calendars, limit))
        for other, schedules in self._by_database.items():
            if other not in (database, ""):
                others = (schedule for schedule in schedules if schedule not in self._behind_calendars)
                found += islice(others, limit - len(found))
        return found

    def outdated_count(self, database: str) -> int:
        """An upper bound on the number of outdated tables."""
        others = (len(found) for other, found in self._by_database.items() if other not in (database, ""))
        return len(self._behind_calendars) + sum(others)

    def calendars_version(self, schedule: Schedule) -> int:
        """The version of the schedule's newest calendar."""
        return newest(self._writer.get(self._tables.calendars, key) for key in calendar_keys(schedule))

    def _note(self, schedule: Schedule, row: meta_rows.TickTableRow) -> None:
        self._forget_database(schedule.id)
        self._database[schedule.id] = row.time_zone_database
        self._by_database.setdefault(row.time_zone_database, {})[schedule.id] = None
        if schedule.message.calendars and self.calendars_version(schedule) != row.calendars_version:
            self._behind_calendars[schedule.id] = None
        else:
            self._behind_calendars.pop(schedule.id, None)

    def _forget_database(self, schedule: int) -> None:
        before = self._database.pop(schedule, None)
        if before is not None:
            self._by_database[before].pop(schedule, None)
            if not self._by_database[before]:
                del self._by_database[before]


def calendar_keys(schedule: Schedule) -> list[bytes]:
    """The keys of the calendars that a schedule names."""
    return [keys.calendar(use.namespace, use.calendar) for use in schedule.message.calendars]


def newest(calendars: Iterable[bytes | None]) -> int:
    """The highest version of these rows; 0 when there is none."""
    return max((rows.CALENDAR.unpack_from(value)[0] for value in calendars if value is not None), default=0)
