"""Looks up the next ticks of many jobs at once, whether they share a few schedules or each has its own."""

import numpy as np

from raftsched.internal.v1 import command_pb2
from raftsched.state.memory.catalog import Schedule
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Records
from raftsched.store.id_cache import IdCache
from raftsched.store.writer import Writer

# A schedule's interval, which is 0 for cron, and the latest time at which an interval may tick.
_INTERVAL = np.dtype([("every_ms", np.int64), ("until_ms", np.int64)])
# The bounds of the cache, which follows the number of stored schedules. The largest takes 24 MiB.
_FEWEST_SLOTS, _MOST_SLOTS = 1 << 8, 1 << 20
_CACHED_AT_ONCE = 1_024


class NextTicks:
    """Caches the interval of each schedule by id. An interval never changes, but a removed schedule's id is reused."""

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._cache = IdCache(_INTERVAL, _FEWEST_SLOTS)
        # Intervals that have not entered the cache yet, by schedule. Adding them one by one would be slow.
        self._new: dict[int, tuple[int, int]] = {}

    def remember(self, schedule: Schedule) -> None:
        """Caches a schedule that is decoded anyway, so that firing need not decode it."""
        self._new[schedule.id] = _interval(schedule)
        if len(self._new) >= _CACHED_AT_ONCE:
            self.update_cache()

    def forget(self, schedule: int) -> None:
        self.update_cache()
        self._cache.forget_one(schedule)

    def update_cache(self) -> None:
        """Fits the cache to the number of schedules, and adds the remembered ones."""
        stored = self._writer.entries(self._writer.tables.schedules)
        size = min(max(_FEWEST_SLOTS, 1 << stored.bit_length()), _MOST_SLOTS)
        # Shrinking empties the cache, so it waits for a large difference.
        if not size <= self._cache.size <= 4 * size:
            self._cache.resize(size)
        if self._new:
            self._cache.put(arrays.ints(list(self._new)), np.array(list(self._new.values()), _INTERVAL))
            self._new = {}

    def after(self, schedules: Ints, ticks_ms: Ints) -> Ints:
        """Returns the tick that follows each given tick, or 0 if there is none.

        For a cron schedule, the result is also 0 unless its tick table has both ticks.
        """
        intervals = self._intervals(schedules)
        next_ms: Ints = ticks_ms + intervals["every_ms"]
        next_ms[next_ms > intervals["until_ms"]] = 0
        if len(cron := (intervals["every_ms"] == 0).nonzero()[0]):
            # Jobs fire in order of time, so this also puts the equal ticks of a schedule side by side.
            cron = cron[arrays.stable_order(schedules[cron])]
            next_ms[cron] = self._from_tables(schedules[cron], ticks_ms[cron])
        return next_ms

    def _intervals(self, schedules: Ints) -> Records:
        if self._new:
            self.update_cache()
        found, is_cached = self._cache.get(schedules)
        if np.count_nonzero(is_cached) < len(is_cached):
            missing = arrays.distinct(schedules[~is_cached])
            values = self._writer.get_all(self._writer.tables.schedules, [*map(keys.pack_small_id, missing.tolist())])
            messages = (command_pb2.Schedule.FromString(value[rows.SCHEDULE.size :]) for value in values)
            loaded = np.array(list(map(_interval, messages)), _INTERVAL)
            self._cache.put(missing, loaded)
            found[~is_cached] = loaded[missing.searchsorted(schedules[~is_cached])]
        return found

    def _from_tables(self, schedules: Ints, ticks_ms: Ints) -> Ints:
        """Like `after`, for cron schedules. It seeks once for each run of equal pairs."""
        is_first = np.ones(len(schedules), np.bool_)
        is_first[1:] = (schedules[1:] != schedules[:-1]) | (ticks_ms[1:] != ticks_ms[:-1])
        cursor, found = self._writer.cursor(self._writer.tables.ticks), []
        for schedule, tick_ms in zip(schedules[is_first].tolist(), ticks_ms[is_first].tolist(), strict=True):
            number = cursor.get(keys.tick(schedule, tick_ms))
            has_row = number and cursor.next() and keys.unpack_id(cursor.value()) == keys.unpack_id(number) + 1
            owner, next_ms = keys.unpack_tick(cursor.key()) if has_row else (0, 0)
            found.append(next_ms if owner == schedule else 0)
        return arrays.ints(found).take(is_first.cumsum() - 1)


def _interval(schedule: Schedule | command_pb2.Schedule) -> tuple[int, int]:
    return schedule.every_ms, schedule.end_ms - 1 if schedule.end_ms else keys.MAX_MS
