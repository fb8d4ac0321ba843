"""Tracks the versions with which each tick table was computed, and finds the tables that are out of date.

A tick table is the replicated list of a cron schedule's coming ticks. A new release of the tz database makes it
outdated, and so does a change to one of its calendars. The tables in use are indexed in memory, so the leader finds the
outdated ones without a scan.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from raftsched.state.memory.catalog import Catalog, Schedule
from raftsched.store import keys, rows
from raftsched.store.meta import meta_keys, meta_rows
from raftsched.store.writer import Writer


class TickTableVersions:
    """The tz database release and calendar version of each tick table that a job uses.

    Commands change it on the core thread. The order within its dicts may differ between replicas, as after a restart.
    The leader may use that order to choose what to propose, but applying a command must not depend on it.

    Invariant: a schedule is in `_database` exactly while a job uses it, and is then in `_by_database` under that
    release.
    """

    def __init__(self, writer: Writer, catalog: Catalog) -> None:
        self._writer = writer
        self._tables = writer.tables
        self._catalog = catalog
        # The schedules in use, by the tz database release of their table ("" if no time zone matters). The inner dicts
        # serve as ordered sets.
        self._by_database: dict[str, dict[int, None]] = {}
        # The tz database release of each schedule in use.
        self._database: dict[int, str] = {}
        # By calendar key: the schedules in use that refer to the calendar. No set is empty.
        self._users: dict[bytes, set[int]] = {}
        # The schedules in use whose calendars have changed since their table was computed, as an ordered set.
        self._behind_calendars: dict[int, None] = {}

    def of(self, schedule: int) -> meta_rows.TickTableRow:
        value = self._writer.get(self._tables.meta, meta_keys.meta_tick_table(schedule))
        return meta_rows.TickTableRow.unpack(value) if value is not None else meta_rows.TickTableRow()

    def write(self, schedule: Schedule, row: meta_rows.TickTableRow) -> None:
        """Stores the versions with which the table of a schedule in use was computed."""
        self._writer.put(self._tables.meta, meta_keys.meta_tick_table(schedule.id), row.pack())
        self._note(schedule, row)

    def used(self, schedule: Schedule, row: meta_rows.TickTableRow | None = None) -> None:
        """Starts tracking a schedule that a job now uses, with the versions of its table, if known in `row`."""
        for key in calendar_keys(schedule):
            self._users.setdefault(key, set()).add(schedule.id)
        self._note(schedule, row or self.of(schedule.id))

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
        """Flags the tables of all schedules that use this calendar as out of date."""
        self._behind_calendars |= dict.fromkeys(sorted(self._users.get(key, ())))

    def outdated(self, database: str, limit: int) -> list[int]:
        """Returns up to `limit` schedules whose table has older calendars, or an older tz release than `database`.

        Releases sort by their names, such as "2026a". A table from a newer release stays until it runs out of ticks.
        """
        found = list(islice(self._behind_calendars, limit))
        for other, schedules in self._by_database.items():
            if "" < other < database:
                others = (schedule for schedule in schedules if schedule not in self._behind_calendars)
                found += islice(others, limit - len(found))
        return found

    def outdated_count(self, database: str) -> int:
        """Returns an upper bound on the number of outdated tables."""
        others = (len(found) for other, found in self._by_database.items() if "" < other < database)
        return len(self._behind_calendars) + sum(others)

    def calendars_version(self, schedule: Schedule) -> int:
        """Returns the highest version among the schedule's calendars.

        A calendar's version is the log index of its last change.
        """
        return newest(self._writer.get(self._tables.calendars, key) for key in calendar_keys(schedule))

    def _note(self, schedule: Schedule, row: meta_rows.TickTableRow) -> None:
        self._forget_database(schedule.id)
        self._database[schedule.id] = row.time_zone_database
        self._by_database.setdefault(row.time_zone_database, {})[schedule.id] = None
        if schedule.has_calendars and self.calendars_version(schedule) != row.calendars_version:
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
    """Returns the keys of the calendars that a schedule refers to."""
    if not schedule.has_calendars:  # Avoids decoding the message.
        return []
    return [keys.calendar(use.namespace, use.calendar) for use in schedule.message.calendars[:]]


def newest(calendars: Iterable[bytes | None]) -> int:
    """Returns the highest version among these calendar rows, or 0 if there is none."""
    return max((rows.CALENDAR.unpack_from(value)[0] for value in calendars if value is not None), default=0)
