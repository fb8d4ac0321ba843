"""Interns the schedules of new jobs, and writes their first tick tables."""

from bisect import bisect_right
from collections import Counter
from dataclasses import dataclass
from functools import lru_cache

from raftsched.internal.v1 import command_pb2
from raftsched.state.memory.catalog import Catalog, Schedule
from raftsched.state.memory.ticks import TickTables
from raftsched.store.meta import meta_rows

_shared_row = lru_cache(maxsize=16)(meta_rows.TickTableRow)


@dataclass(slots=True)
class InternedSchedule:
    """An interned schedule of the command, and the number of the command's jobs that use it."""

    schedule: Schedule
    # The first tick of a cron schedule after now. None for an interval, or if the tick table does not reach that far.
    first_tick_ms: int | None
    jobs: int
    # Whether the command's ticks have begun the tick table, because no other job used the schedule.
    has_new_table: bool = True


def tick_table(rules: command_pb2.TickRules, *, is_final: bool = False) -> meta_rows.TickTableRow:
    """Builds a tick table's header row, with the versions of the calendars and time zones that produced its ticks.

    `is_final` means that the schedule has no ticks beyond those in the table.
    """
    return _shared_row(is_final, rules.calendars_version, rules.time_zone_database)


class ScheduleInterner:
    def __init__(self, catalog: Catalog, ticks: TickTables) -> None:
        self._catalog, self._ticks = catalog, ticks

    def intern(
        self, command: command_pb2.CreateJobs, counts: Counter[int], now_ms: int, *, was_rewound: bool
    ) -> list[InternedSchedule | None]:
        """`counts` has the number of jobs that use each of the command's schedules, by its one-based position."""
        added = self._add_new(command, counts, now_ms) if command.schedules else {}
        # A schedule that no job uses may still have its tick table. That table is reused if possible, because replacing
        # thousands of them would take seconds. After a rewind of the clock it is always replaced, because ticks that it
        # omitted as past may lie in the future again.
        may_reuse = len(command.schedules) > 1 and not was_rewound
        pending: list[InternedSchedule | None] = []
        for number in range(1, len(command.schedules) + 1):
            count = counts[number]
            if not count or number in added:
                pending.append(added.get(number))
                continue
            new = command.schedules[number - 1]
            schedule, _ = self._catalog.intern_schedule(new.schedule)
            users_before = self._ticks.use(schedule, count)
            first_tick_ms = None
            if not schedule.every_ms:
                if not users_before:
                    ticks_ms, rules = list(new.ticks_ms), tick_table(new.rules, is_final=new.final)
                    if not (may_reuse and self._ticks.reuse(schedule, ticks_ms, rules, now_ms)):
                        self._ticks.replace(schedule, ticks_ms, rules)
                first_tick_ms = self._ticks.timetable(schedule).after(now_ms)
            pending.append(InternedSchedule(schedule, first_tick_ms, count, not users_before))
        return pending

    def _add_new(
        self, command: command_pb2.CreateJobs, counts: Counter[int], now_ms: int
    ) -> dict[int, InternedSchedule]:
        """Stores the schedules that are not interned yet as one batch. Returns them by their one-based positions."""
        asked, positions = command.schedules, dict[bytes, int]()
        for number in sorted(counts.keys() - {0}):
            positions.setdefault(asked[number - 1].schedule, number)
        schedules = self._catalog.add_schedules(
            {serialized: counts[number] for serialized, number in positions.items()}
        )
        added, tables = {}, []
        for serialized, schedule in schedules.items():
            new = asked[(number := positions[serialized]) - 1]
            tables.append((schedule, ticks_ms := new.ticks_ms[:], tick_table(new.rules, is_final=new.final)))
            at = bisect_right(ticks_ms, now_ms)
            added[number] = InternedSchedule(schedule, ticks_ms[at] if at < len(ticks_ms) else None, counts[number])
        if tables:
            self._ticks.begin(tables)
        for one in added.values():
            if one.first_tick_ms is None and not one.schedule.every_ms:
                # For its side effect: if the schedule has ended, it starts the scan that makes its jobs COMPLETED.
                self._ticks.has_ended(one.schedule)
        return added
