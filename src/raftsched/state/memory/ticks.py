"""Tick tables: the replicated lists of each cron schedule's coming ticks.

The state machine never evaluates a cron expression, because nodes may have different tz databases. The leader computes
the ticks ahead of time and replicates them (dispatch/tick_loop.py), and firing looks them up here. Each stored tick has
an ascending *number*, so the difference of two numbers counts the ticks between them, even if those are not stored.

The ticks are in the store. Memory holds the time at which each table will need extending, and a cache of intervals.
"""

from __future__ import annotations

import dataclasses
import heapq
from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import NamedTuple

import lmdb

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.model.limits import CATCH_UP_MAX, JITTER_MAX_MS, SECOND_MS
from raftsched.model.schedule import latest_interval_tick
from raftsched.state.memory.catalog import Catalog, Schedule
from raftsched.state.memory.next_ticks import NextTicks
from raftsched.state.memory.tick_versions import TickTableVersions
from raftsched.store import id_columns, keys, rows
from raftsched.store.cursors import first_keys, seek_before
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta import meta_keys, meta_rows
from raftsched.store.writer import Writer

# A table needs extending when its last tick is less than this far away, or when only one tick is left.
EXTEND_BEFORE_MS = 10 * 60 * 1000
# Reading this many ticks costs as much as writing one row.
TICKS_PER_ROW = 32


class Lookback(NamedTuple):
    """The past ticks that may still run: those of the last `jitter_ms`, and the latest `ticks` before them."""

    ticks: int
    jitter_ms: int


SHORTEST_LOOKBACK = Lookback(1, 0)
LONGEST_LOOKBACK = Lookback(CATCH_UP_MAX, JITTER_MAX_MS)


@dataclass(frozen=True, slots=True)
class ScheduleNeed:
    """A cron schedule whose table is running out or is outdated. `last_tick_ms` is the table's last tick, or 0.

    `rules` has the versions of the tz database and of the calendars with which the table was computed.
    """

    schedule_id: int
    schedule: command_pb2.Schedule
    last_tick_ms: int
    rules: meta_rows.TickTableRow
    # How long before their ticks the schedule's jobs can be due, because of jitter.
    early_ms: int
    # These say which ticks of an outage must be stored; see rules/occurrences/outages.py. `pin_ms` is the earliest pin
    # after the table's last tick, or keys.MAX_MS. It equals `last_tick_ms` if no tick may be omitted.
    lookback: Lookback
    pin_ms: int


class TickTables:
    """The tick tables of all schedules, and the number of jobs that use each schedule.

    Commands change it on the core thread, and the leader's tick loop reads `needs` there.

    Invariant: each pair in `_need_ms` is also in the heap `_needs`.
    """

    def __init__(self, writer: Writer, catalog: Catalog) -> None:
        self._writer = writer
        self._tables = writer.tables
        self._catalog = catalog
        # By cron schedule in use: the time from which its table needs extending. A *final* table, which ends with the
        # schedule's very last tick, has no entry.
        self._need_ms: dict[int, int] = {}
        # A min-heap of (time, schedule). An item that disagrees with `_need_ms` is stale.
        self._needs: list[tuple[int, int]] = []
        # The versions of the tz database and of the calendars with which each table was computed.
        self.rules = TickTableVersions(writer, catalog)
        self.next_ticks = NextTicks(writer)
        cursor = writer.cursor(self._tables.schedules)
        for key, value in cursor:
            if rows.SCHEDULE.unpack_from(value)[0]:
                schedule = catalog.schedule(key)
                self.rules.used(schedule)
                self.next_ticks.remember(schedule)
                self._plan_extension(schedule)

    def needs(self, now_ms: int, limit: int | None = None) -> list[ScheduleNeed]:
        """Returns up to `limit` schedules that need more ticks by `now_ms`, the most urgent first."""
        urgent: list[tuple[int, int]] = []
        while self._needs and self._needs[0][0] <= now_ms and len(urgent) != limit:
            need_ms, number = heapq.heappop(self._needs)
            if self._need_ms.get(number) == need_ms and (need_ms, number) not in urgent[-1:]:
                urgent.append((need_ms, number))
        for entry in urgent:
            heapq.heappush(self._needs, entry)
        return [self.need(number) for _, number in urgent]

    def need(self, number: int) -> ScheduleNeed:
        """Returns what the leader must know in order to extend or replace the table of schedule `number`."""
        schedule = self._catalog.schedule(keys.pack_small_id(number))
        last_ms = self.last(number)
        is_known = self._writer.get(self._tables.meta, meta_keys.META_UNKNOWN_LOOKBACKS) is None
        pin_ms = next((pin_ms for pin_ms in self._pins_ms(number) if pin_ms > last_ms), keys.MAX_MS)
        if not is_known and any(with_prefix(self._writer, self._tables.awaiting_ticks, keys.pack_small_id(number))):
            # Earlier releases wrote jobs without a pin (see `pin`), which may have started at any time after the
            # table's end. Until they have theirs, the leader must omit no tick.
            pin_ms = last_ms
        return ScheduleNeed(
            number,
            schedule.message,
            last_ms,
            self.rules.of(number),
            self.early_ms(number),
            self._lookback(number) if is_known else LONGEST_LOOKBACK,
            pin_ms,
        )

    def use(self, schedule: Schedule, jobs: int) -> int:
        """Adds `jobs`, which may be negative, to the number of jobs that use a schedule.

        Returns the previous number.
        """
        key = keys.pack_small_id(schedule.id)
        value = self._writer.get(self._tables.schedules, key)
        if value is None:
            raise ImpossibleState(f"schedule {schedule.id} is missing")
        (before,) = rows.SCHEDULE.unpack_from(value)
        self._writer.put(self._tables.schedules, key, rows.SCHEDULE.pack(before + jobs) + value[rows.SCHEDULE.size :])
        if before + jobs == 0:
            self._need_ms.pop(schedule.id, None)
            self._writer.delete(self._tables.meta, meta_keys.meta_early(schedule.id))
            if self._lookback(schedule.id) != SHORTEST_LOOKBACK:
                self._writer.delete(self._tables.meta, meta_keys.meta_lookback(schedule.id))
            self._unpin(schedule.id, keys.MAX_MS)
            self.rules.unused(schedule)
        elif before == 0:
            self.rules.used(schedule)
            self.next_ticks.remember(schedule)
        return int(before)

    def begin(self, tables: list[tuple[Schedule, list[int], meta_rows.TickTableRow]]) -> None:
        """Writes the first tick tables of the new schedules from `Catalog.add_schedules`.

        It takes the place of `use` and `replace`, and is faster because a new schedule has no old rows to read.
        """
        owners: list[int] = []
        all_ticks_ms: list[int] = []
        numbers: list[bytes] = []
        from_one = id_columns.pack_id_range(1, max(len(ticks_ms) for _, ticks_ms, _ in tables))
        versions = {}
        for schedule, ticks_ms, rules in tables:
            self.next_ticks.remember(schedule)
            self.rules.used(schedule, None if schedule.every_ms else rules)
            if schedule.every_ms:
                continue
            versions[meta_keys.meta_tick_table(schedule.id)] = rules.pack()
            owners += [schedule.id] * len(ticks_ms)
            all_ticks_ms += ticks_ms
            numbers += from_one[: len(ticks_ms)]
            if not rules.is_final:
                *_, last_but_one_ms, last_ms = 0, 0, *ticks_ms
                self._plan_at(schedule.id, _runs_low_ms(last_but_one_ms, last_ms))
        self._writer.put_each(self._tables.meta, [*versions], [*versions.values()])
        self._writer.put_many(self._tables.ticks, keys.tick_each(owners, all_ticks_ms), numbers, append=True)

    def early_ms(self, schedule: int) -> int:
        """Returns the most by which jitter makes any current or former job of the schedule due before its tick.

        The value falls only when no job uses the schedule any more, and is then reset to 0.
        """
        value = self._writer.get(self._tables.meta, meta_keys.meta_early(schedule))
        return keys.unpack_id(value) if value is not None else 0

    def note_early(self, schedule: Schedule, early_ms: int) -> None:
        """Records that a job of the schedule can be due `early_ms` before its ticks. Does nothing for an interval."""
        if not schedule.every_ms and early_ms > self.early_ms(schedule.id):
            self._writer.put(self._tables.meta, meta_keys.meta_early(schedule.id), keys.pack_id(early_ms))
            self._plan_extension(schedule)

    def widen_lookback(self, schedule: int, lookback: Lookback) -> None:
        """Makes the schedule's lookback at least this long. It shrinks only when no job uses the schedule any more."""
        before = self._lookback(schedule)
        if (after := tuple(map(max, before, lookback))) != before:
            self._writer.put(self._tables.meta, meta_keys.meta_lookback(schedule), b"".join(map(keys.pack_id, after)))

    def _lookback(self, schedule: int) -> Lookback:
        value = self._writer.get(self._tables.meta, meta_keys.meta_lookback(schedule))
        return Lookback(*keys.unpack_pair(value)) if value is not None else SHORTEST_LOOKBACK

    def may_lack(self, schedule: int, until_ms: int) -> bool:
        """Whether the cron schedule may have ticks between its table's end and `until_ms`."""
        return until_ms - self.last(schedule) >= SECOND_MS and not self.rules.of(schedule).is_final

    def pin(self, schedule: int, time_ms: int) -> bool:
        """Adds a *pin*: a request that the leader store the ticks around this time, even if it omits others.

        The pin lasts until the table reaches that time. Returns False, and adds none, if the table already has every
        tick up to then.
        """
        if not self.may_lack(schedule, time_ms):
            return False
        key = meta_keys.meta_tick_pins(schedule) + keys.pack_id(time_ms - time_ms % SECOND_MS)
        self._writer.put(self._tables.meta, key, b"")
        return True

    def _pins_ms(self, schedule: int) -> Iterator[int]:
        prefix = meta_keys.meta_tick_pins(schedule)
        return (keys.unpack_id(key[len(prefix) :]) for key, _ in with_prefix(self._writer, self._tables.meta, prefix))

    def _unpin(self, schedule: int, until_ms: int) -> None:
        for pin_ms in list(takewhile(lambda pin_ms: pin_ms <= until_ms, self._pins_ms(schedule))):
            self._writer.delete(self._tables.meta, meta_keys.meta_tick_pins(schedule) + keys.pack_id(pin_ms))

    def replace(self, schedule: Schedule, ticks_ms: list[int], rules: meta_rows.TickTableRow | None = None) -> None:
        """Replaces a schedule's whole table, and numbers the ticks from 1. No job may still need the old ticks."""
        old = first_keys(self._writer.cursor(self._tables.ticks), keys.pack_small_id(schedule.id))
        if old:
            self._writer.delete_adjacent(self._tables.ticks, old)
        self.rules.write(schedule, rules or meta_rows.TickTableRow())
        self._put(schedule, ticks_ms, 1)

    def reuse(self, schedule: Schedule, ticks_ms: list[int], rules: meta_rows.TickTableRow, now_ms: int) -> bool:
        """Takes a table that was unused back into use, if it agrees with these new ticks. Returns whether it did."""
        stored = self.rules.of(schedule.id)
        # For a while after a calendar's change, a table has the new version but some ticks of the old one.
        if schedule.has_calendars or stored.time_zone_database != rules.time_zone_database:
            return False
        coming = [keys.tick(schedule.id, tick_ms) for tick_ms in ticks_ms if tick_ms > now_ms]
        cursor = self._writer.cursor(self._tables.ticks)
        if not coming or not cursor.set_range(keys.tick(schedule.id, now_ms + 1)):
            return False
        if list(islice(cursor.iternext(values=False), len(coming))) != coming:
            return False
        self._plan_extension(schedule)
        return True

    def append(self, schedule: Schedule, ticks_ms: list[int], *, omitted: int = 0, is_final: bool = False) -> None:
        """Appends ascending ticks to a table. With `is_final`, the schedule has no ticks after these.

        `omitted` ticks lie between the table's last tick and these. They get numbers, but are not stored.
        """
        if is_final:
            self.rules.write(schedule, dataclasses.replace(self.rules.of(schedule.id), is_final=True))
        self._put(schedule, ticks_ms, self.last_number(schedule.id) + omitted + 1)
        self._unpin(schedule.id, max(ticks_ms, default=0))

    def replace_after(
        self, schedule: Schedule, after_ms: int, ticks_ms: list[int], rules: meta_rows.TickTableRow
    ) -> None:
        """Replaces the ticks later than `after_ms` with `ticks_ms`, which must ascend."""
        cursor = self._writer.cursor(self._tables.ticks)
        old: list[bytes] = []
        number = self.last_number(schedule.id) + 1
        if cursor.set_range(keys.tick(schedule.id, after_ms + 1)):
            for key, value in cursor:
                if keys.unpack_tick(key)[0] != schedule.id:
                    break
                if not old:
                    number = keys.unpack_id(value)
                old.append(key)
        if old:
            self._writer.delete_adjacent(self._tables.ticks, old)
        self.rules.write(schedule, rules)
        self._put(schedule, ticks_ms, number)

    def _put(self, schedule: Schedule, ticks_ms: list[int], first_number: int) -> None:
        if ticks_ms:
            self._writer.put_many(
                self._tables.ticks,
                [keys.tick(schedule.id, tick_ms) for tick_ms in ticks_ms],
                id_columns.pack_id_range(first_number, len(ticks_ms)),
            )
        self._plan_extension(schedule)

    def trim(self, schedule: Schedule, before_ms: int, keep_from: int) -> None:
        """Deletes the ticks before `before_ms` that are numbered below `keep_from`, except the table's last."""
        cursor = self._writer.cursor(self._tables.ticks)
        old = []
        if cursor.set_range(keys.tick(schedule.id, 0)):
            end = keys.tick(schedule.id, max(0, min(before_ms, self.last(schedule.id))))
            for key, value in cursor.iternext():
                if key >= end or keys.unpack_id(value) >= keep_from:
                    break
                old.append(key)
        if old:
            self._writer.delete_adjacent(self._tables.ticks, old)

    def remove_some(self, schedule: int, limit: int) -> int:
        """Deletes up to `limit` ticks of an unused schedule, and returns their number.

        A result below `limit` means that the table is now gone, together with its rows in `meta`.
        """
        old = first_keys(self._writer.cursor(self._tables.ticks), keys.pack_small_id(schedule), limit)
        if old:
            self._writer.delete_adjacent(self._tables.ticks, old)
        if len(old) < limit:
            for key_of in (
                meta_keys.meta_tick_table,
                meta_keys.meta_stamping,
                meta_keys.meta_restamp_after,
                meta_keys.meta_early,
            ):
                self._writer.delete(self._tables.meta, key_of(schedule))
            self._need_ms.pop(schedule, None)
            self.next_ticks.forget(schedule)
        return len(old)

    def last(self, schedule: int) -> int:
        """Returns the time of the table's last tick, or 0 if it is empty."""
        cursor = self._writer.cursor(self._tables.ticks)
        return keys.unpack_tick(cursor.key())[1] if _seek_last(cursor, schedule) else 0

    def last_number(self, schedule: int) -> int:
        """Returns the number of the table's last tick, or 0 if it is empty."""
        cursor = self._writer.cursor(self._tables.ticks)
        return keys.unpack_id(cursor.value()) if _seek_last(cursor, schedule) else 0

    def charge_reads(self, ticks: int) -> None:
        """Adds the cost of reading this many ticks to `Writer.written_rows`, by which commands limit their work."""
        self._writer.written_rows += ticks // TICKS_PER_ROW

    def timetable(self, schedule: Schedule) -> Timetable:
        return Timetable(self, self._writer.cursor(self._tables.ticks), schedule)

    def has_ended(self, schedule: Schedule) -> bool:
        """Whether the schedule has an end: an interval with an end time, or cron with its very last tick in the table.

        If so, it also restarts the scan of the schedule's jobs that are awaiting ticks. No further tick will come for
        them, so that scan makes them COMPLETED.
        """
        if not (schedule.end_ms if schedule.every_ms else self.rules.of(schedule.id).is_final):
            return False
        place, first = meta_keys.meta_stamping(schedule.id), keys.pack_id(0)
        if self._writer.get(self._tables.meta, place) != first:
            self._writer.put(self._tables.meta, place, first)
        return True

    def _plan_extension(self, schedule: Schedule) -> None:
        """Recomputes the time from which a cron schedule's table needs extending."""
        if schedule.every_ms:
            return
        if self.rules.of(schedule.id).is_final:
            self._need_ms.pop(schedule.id, None)
            return
        cursor = self._writer.cursor(self._tables.ticks)
        need_ms = 0
        if _seek_last(cursor, schedule.id):
            last_ms = keys.unpack_tick(cursor.key())[1]
            only_one_left_ms = 0
            if cursor.prev():
                number, tick_ms = keys.unpack_tick(cursor.key())
                only_one_left_ms = tick_ms if number == schedule.id else 0
            need_ms = max(0, _runs_low_ms(only_one_left_ms, last_ms) - self.early_ms(schedule.id))
        self._plan_at(schedule.id, need_ms)

    def _plan_at(self, schedule: int, need_ms: int) -> None:
        if self._need_ms.get(schedule) != need_ms:
            self._need_ms[schedule] = need_ms
            heapq.heappush(self._needs, (need_ms, schedule))
            if len(self._needs) > 2 * len(self._need_ms):
                # The heap is rebuilt once more than half of its items are stale. Otherwise only `needs` removes stale
                # items, and only the leader calls it, so the heap would keep growing on a follower.
                self._needs = [(time_ms, number) for number, time_ms in self._need_ms.items()]
                heapq.heapify(self._needs)


class Timetable:
    """Looks up the ticks of one schedule, cron or interval, during one command.

    Lookups are cached, so an instance must not outlive the command or a change to the table.
    """

    def __init__(self, tables: TickTables, cursor: lmdb.Cursor[bytes], schedule: Schedule) -> None:
        self._tables = tables
        self._whole = schedule
        self._cursor = cursor
        self._schedule = schedule.id
        self._every_ms = schedule.every_ms
        # The latest time at which an interval may tick.
        self._until_ms = schedule.end_ms - 1 if schedule.end_ms else keys.MAX_MS
        self._has_ended: bool | None = None
        # Caches `after`.
        self._after: dict[int, int | None] = {}
        # By time: (the latest tick up to that time, the tick before it, the latest tick's number), or None if there is
        # none.
        self._latest: dict[int, tuple[int, int, int] | None] = {}
        # Caches `back`.
        self._back: dict[tuple[int, int], int] = {}

    @property
    def is_interval(self) -> bool:
        return self._every_ms > 0

    def may_tick_at(self, time_ms: int) -> bool:
        """Whether the schedule could have a tick at this time: any time for an interval, and a whole second for cron.

        A manual trigger gets a scheduled time that is not a whole second, so it is not mistaken for a cron tick.
        """
        return self.is_interval or time_ms % SECOND_MS == 0

    def after(self, time_ms: int) -> int | None:
        """Returns the first tick after `time_ms`, or None if there is none or it is not known yet.

        For an interval, `time_ms` must itself be a tick.
        """
        if self._every_ms:
            next_ms = time_ms + self._every_ms
            if next_ms <= self._until_ms:
                return next_ms
            self.has_ended()
            return None
        if time_ms not in self._after:
            found = None
            if self._cursor.set_range(keys.tick(self._schedule, time_ms + 1)):
                schedule, tick_ms = keys.unpack_tick(self._cursor.key())
                found = tick_ms if schedule == self._schedule else None
            if found is None:
                self.has_ended()
            self._after[time_ms] = found
        return self._after[time_ms]

    def has_ended(self) -> bool:
        """Whether a None from `after` means that the schedule has ended, rather than "not known yet"."""
        if self._has_ended is None:
            self._has_ended = self._tables.has_ended(self._whole)
        return self._has_ended

    def latest(self, tick_ms: int, until_ms: int, *, number: int | None = None) -> tuple[int, int, int]:
        """Skips from `tick_ms` to the latest tick up to `until_ms`.

        Returns (that tick, the tick before it, the number of ticks skipped), or (tick_ms, tick_ms, 0) if no later tick
        qualifies. Pass the `number` of `tick_ms` if `TickTables.trim` may have deleted that tick; without it, the
        deleted ticks after `tick_ms` are not counted.
        """
        if self._every_ms:
            latest_ms = max(tick_ms, latest_interval_tick(self._every_ms, tick_ms, min(until_ms, self._until_ms)))
            missed = (latest_ms - tick_ms) // self._every_ms
            return latest_ms, latest_ms - self._every_ms if missed else tick_ms, missed
        following_ms = self.after(tick_ms)
        if following_ms is None or following_ms > until_ms:
            return tick_ms, tick_ms, 0
        found = self._find(until_ms)
        if found is None:
            raise ImpossibleState("the tick table has a later tick, but the search for the latest tick found none")
        latest_ms, before_ms, latest_number = found
        before_ms = max(before_ms, tick_ms)
        if number is None:
            number = self.number(tick_ms)
        if number is None:
            # The tick has been trimmed, so it counts as if it directly preceded the next stored tick.
            number = (self.number(following_ms) or latest_number) - 1
        return latest_ms, before_ms, latest_number - number

    def back(self, tick_ms: int, count: int) -> int:
        """Returns the tick that is `count` ticks before `tick_ms`, which must be stored if it is a cron tick.

        If the table lacks some of the ticks in between, it returns the earliest tick after the missing ones.
        """
        if self._every_ms:
            return tick_ms - count * self._every_ms
        if (tick_ms, count) not in self._back:
            cursor = self._cursor
            cursor.set_key(keys.tick(self._schedule, tick_ms))
            number = keys.unpack_id(cursor.value())
            found = list(islice(cursor.iterprev(values=False), count + 1))

            def is_beyond(at: int) -> bool:
                """Whether this row belongs to another schedule, or lies before a gap.

                If so, all earlier rows do too.
                """
                cursor.set_key(found[at])
                return keys.unpack_tick(found[at])[0] != self._schedule or keys.unpack_id(cursor.value()) != number - at

            first = bisect_left(range(len(found)), True, key=is_beyond) - 1
            self._back[tick_ms, count] = keys.unpack_tick(found[first])[1]
            self._tables.charge_reads(len(found))
        return self._back[tick_ms, count]

    def before(self, tick_ms: int) -> int | None:
        """Returns the last stored cron tick before `tick_ms`, or None."""
        found = self._find(tick_ms - 1)
        return found[0] if found is not None else None

    def first_from(self, tick_ms: int, from_ms: int) -> int | None:
        """Returns the first tick at or after both `tick_ms`, which is a tick, and `from_ms`. None is as for `after`."""
        if from_ms <= tick_ms:
            return tick_ms
        if self._every_ms:
            return self.after(latest_interval_tick(self._every_ms, tick_ms, from_ms - 1))
        return self.after(from_ms - 1)

    def is_cut_off(self, tick_ms: int, until_ms: int) -> bool:
        """Whether the table ends at this tick, although the schedule may have further ticks up to `until_ms`."""
        return until_ms - tick_ms >= SECOND_MS and self.after(tick_ms) is None and not self.has_ended()

    def holds(self, tick_ms: int) -> bool:
        """Whether `tick_ms` is a tick in the table of a cron schedule. It is always True for an interval."""
        return self._every_ms > 0 or self.number(tick_ms) is not None

    def number(self, tick_ms: int) -> int | None:
        """Returns the number of a stored tick, or None if the table does not have it."""
        key = keys.tick(self._schedule, tick_ms)
        return keys.unpack_id(self._cursor.value()) if self._cursor.set_key(key) else None

    def omitted(self, tick_ms: int, following_ms: int) -> int:
        """Returns how many unstored ticks lie between two adjacent stored ticks; 0 if either is not stored."""
        number, following = self.number(tick_ms), self.number(following_ms)
        return following - number - 1 if number is not None and following is not None else 0

    def is_among_omitted(self, time_ms: int) -> bool:
        """Whether the time lies between two adjacent stored cron ticks that have omitted ticks between them."""
        found, following_ms = self._find(time_ms), self.after(time_ms)
        return found is not None and following_ms is not None and self.omitted(found[0], following_ms) > 0

    def forgotten_after(self, tick_ms: int, number: int) -> int:
        """Returns how many ticks are missing between a trimmed tick of this number and the next stored tick."""
        following_ms = self.after(tick_ms)
        following = self.number(following_ms) if following_ms is not None else None
        return following - number - 1 if following is not None else 0

    def newest_number(self, until_ms: int) -> int:
        """Returns the number of the latest stored tick up to `until_ms`, or 0 if there is none."""
        found = self._find(until_ms)
        return found[2] if found is not None else 0

    def _find(self, until_ms: int) -> tuple[int, int, int] | None:
        if until_ms not in self._latest:
            self._latest[until_ms] = self._read_latest(until_ms)
        return self._latest[until_ms]

    def _read_latest(self, until_ms: int) -> tuple[int, int, int] | None:
        cursor = self._cursor
        if not seek_before(cursor, keys.tick(self._schedule, until_ms + 1)):
            return None
        schedule, latest_ms = keys.unpack_tick(cursor.key())
        if schedule != self._schedule:
            return None
        number = keys.unpack_id(cursor.value())
        before_ms = 0
        if cursor.prev():
            schedule, tick_ms = keys.unpack_tick(cursor.key())
            before_ms = tick_ms if schedule == self._schedule else 0
        return latest_ms, before_ms, number


def _runs_low_ms(last_but_one_ms: int, last_ms: int) -> int:
    """Returns the time from which a table that ends with these ticks needs extending."""
    return max(0, min(last_ms - EXTEND_BEFORE_MS, last_but_one_ms))


def _seek_last(cursor: lmdb.Cursor[bytes], schedule: int) -> bool:
    """Moves the cursor to the schedule's last tick. Returns False if the schedule has none."""
    return seek_before(cursor, keys.tick(schedule + 1, 0)) and keys.unpack_tick(cursor.key())[0] == schedule
