"""Finds the ticks of a cron schedule: the instants at which it fires, given its time zone, exclusions and calendars.

A *gap* is local time that is skipped when clocks go forward, and a *fold* is local time that repeats when they go back.
Their treatment follows Debian's cron, except that Debian runs a job once for each tick in a gap:

* In a *fixed-time* expression, neither the minute nor the hour field begins with `*`. All its ticks in a gap fire once,
  at the first instant after the gap. In a fold, a tick fires only the first time. A schedule may choose other policies
  for both cases.
* Any other expression follows elapsed time. It fires in both passes of a fold, and not at all in a gap.

A tick that was moved out of a gap is dropped if an exclusion or a calendar covers its original time or its new time.

A *candidate* is a time that an expression matches, before exclusions and calendars apply. A time is *open* if no
exclusion or calendar covers it. An *excluding* calendar removes the ticks that it covers, and a *moving* calendar moves
them to the next day on which their time is open.
"""

import heapq
import math
from collections.abc import Iterator

from raftsched.model.cron import DAY_S, CronExpression, parse_cron
from raftsched.model.recurrence import CronSchedule, Exclusion, Fold, Gap
from raftsched.model.zones import FIRST_YEAR, LAST_YEAR, TZDATA, OffsetPeriod, ZoneData, year_bounds_s, year_of

# A calendar moves a tick by at most this many days. If none of these days is open, the tick is dropped.
MOVE_MAX_DAYS = 366
# A search pauses after this many candidates without a tick, so that no call takes long. The caller may resume it.
SEARCH_MAX = 50_000
# A schedule that has no tick for this many years counts as ended. The margin is ample, because every date falls on
# every day of the week within 40 years.
_MAX_YEARS_WITHOUT_TICK = 100
# A margin for comparing local times with instants. A zone differs from UTC by at most a day, and a clock change adds at
# most another.
_MARGIN_S = 2 * DAY_S

# The instant, the local time at that instant, and the local time that the expression matched, all in seconds. The last
# two differ for a tick that was moved out of a gap.
_Tick = tuple[int, int, int]


class TickSearch:
    """Iterates over the ticks later than `after_s`, in seconds, strictly ascending. No tick lies before FIRST_YEAR.

    When the iteration ends, `is_over` says whether the schedule has no more ticks. If it is False, the search has
    paused after SEARCH_MAX candidates, and a new search can resume from `searched_s`.
    """

    def __init__(self, schedule: CronSchedule, after_s: int, zones: ZoneData = TZDATA) -> None:
        after_s = max(after_s, year_bounds_s(FIRST_YEAR)[0])
        self.is_over = False
        self.searched_s = after_s
        # The number of candidates later than `after_s` that were examined up to the last tick found, including the
        # ticks.
        self.candidates_to_last_tick = 0
        # True once the scan has ended, and only ticks that a calendar has moved remain to be yielded.
        self.is_scan_done = False
        self._schedule = schedule
        self._zones = zones
        self._after_s = after_s
        self._crons = [parse_cron(expression) for expression in schedule.expressions]
        exclusions = [Exclusion(expression) for expression in schedule.exclude]
        self._whole_days = [exclusion for exclusion in exclusions if exclusion.takes_whole_days]
        self._exclusions = [exclusion for exclusion in exclusions if not exclusion.takes_whole_days]
        self._calendars = [use.calendar for use in schedule.calendars]
        self._excluding = [use.calendar for use in schedule.calendars if not use.moves]
        self._moving = [use.calendar for use in schedule.calendars if use.moves]
        self._closes_days = schedule.every_days > 1 or any([*self._whole_days, *(one.days for one in self._excluding)])
        self._year = 0
        self._budget = SEARCH_MAX
        self._candidates = 0
        self._is_paused = False
        # Caches the last search for an open day, by time of day: the day after which it began, the day that it reached,
        # and the instant on that day (None if that day is not open either). Ticks of adjacent days move to the same
        # day, so they share one search.
        self._open_day_cache: dict[int, tuple[int, int, int | None]] = {}

    @property
    def candidates(self) -> int:
        """The cost so far: the number of candidates examined, including those before `after_s`."""
        return self._candidates + SEARCH_MAX - self._budget

    def __iter__(self) -> Iterator[int]:
        start_ms, end_ms = self._schedule.start_ms, self._schedule.end_ms
        last_s = self._after_s if start_ms is None else max(self._after_s, (start_ms - 1) // 1000)
        first_s = None if start_ms is None else (start_ms - 1) // 1000
        self._year = year_of(last_s)
        for tick_s in self._with_moved_ticks(last_s, first_s):
            if end_ms is not None and tick_s * 1000 >= end_ms:
                break
            if tick_s > last_s:
                last_s = tick_s
                self.candidates_to_last_tick += SEARCH_MAX - self._budget
                self._candidates += SEARCH_MAX - self._budget
                self._year, self._budget = year_of(tick_s), SEARCH_MAX
                # A calendar may have moved this tick beyond the candidates examined so far. A resumed search must begin
                # after it, or would yield it again.
                self.searched_s = max(self.searched_s, tick_s)
                yield tick_s
        self.is_over = not self._is_paused

    def _with_moved_ticks(self, after_s: int, first_s: int | None) -> Iterator[int]:
        """Yields the ticks in order, after moving those that a moving calendar covers.

        An earlier tick may move past `after_s`, so the scan starts earlier, and may also yield ticks up to `after_s`.
        """
        if not self._moving:
            for instant_s, _, _ in self._unexcluded(after_s):
                yield instant_s
            return
        moved: list[int] = []
        from_s = self.look_back_s(after_s)
        for instant_s, wall_s, wanted_s in self._unexcluded(from_s if first_s is None else max(from_s, first_s)):
            if instant_s <= after_s:
                # Candidates up to `after_s` are not counted in `candidates_to_last_tick`. The caller uses that count to
                # decide when to stop, and stopping early would not save them: every search scans them.
                self.candidates_to_last_tick = self._budget - SEARCH_MAX
            while moved and moved[0] <= instant_s:
                yield heapq.heappop(moved)
            if not any(calendar.has(instant_s, wall_s) for calendar in self._moving):
                yield instant_s
            elif (target_s := self.next_open(wall_s, wanted_s)) is not None:
                heapq.heappush(moved, target_s)
        # If the search has paused, it has not examined the candidates of later days. It therefore yields only the moved
        # ticks within a day of the first one. A later tick could overtake one that the search has not found yet.
        until_s = moved[0] + DAY_S if moved and self._is_paused else math.inf
        self.is_scan_done = True
        while moved and moved[0] < until_s:
            yield heapq.heappop(moved)

    def next_open(self, wall_s: int, wanted_s: int) -> int | None:
        """Returns the instant to which a tick moves: the same time of day on the next day when that time is open.

        `wall_s` is the tick's local time, and `wanted_s` the local time that its expression matched. Returns None if no
        day within MOVE_MAX_DAYS is open.
        """
        day, time_s = wall_s // DAY_S, wanted_s % DAY_S
        first, last = day + 1, day + MOVE_MAX_DAYS
        since, reached, instant_s = self._open_day_cache.get(time_s, (0, 0, None))
        if since <= day < reached:
            if instant_s is not None:
                return instant_s
            first = reached + 1
        for target in range(first, last + 1):
            if any(calendar.has_day(target) for calendar in self._calendars):
                continue
            found = self._instant(target * DAY_S + time_s)
            if found is not None and self._is_open(*found):
                self._open_day_cache[time_s] = day, target, found[0]
                return found[0]
        self._open_day_cache[time_s] = day, last, None
        return None

    def _is_open(self, instant_s: int, wall_s: int) -> bool:
        return not (
            any(calendar.has(instant_s, wall_s) for calendar in self._calendars)
            or any(exclusion.has(wall_s) for exclusion in (*self._whole_days, *self._exclusions))
        )

    def look_back_s(self, after_s: int) -> int:
        """Returns a time early enough that no tick before it can have moved past `after_s`.

        It steps back day by day until it finds a day that is certain to be open, but by at most MOVE_MAX_DAYS. If the
        schedule has exclusions, no day counts as certain.
        """
        day = after_s // DAY_S
        for _ in range(MOVE_MAX_DAYS):
            from_ms, to_ms = ((day - 1) * DAY_S - _MARGIN_S) * 1000, (day * DAY_S + _MARGIN_S) * 1000
            if not (
                self._whole_days
                or self._exclusions
                or any(
                    {day - 2, day - 1, day} & calendar.days or calendar.touches(from_ms, to_ms)
                    for calendar in self._calendars
                )
            ):
                break
            day -= 1
        return day * DAY_S - _MARGIN_S

    def _unexcluded(self, after_s: int) -> Iterator[_Tick]:
        """Yields the ticks that no exclusion and no excluding calendar covers."""
        resume_s: int | None = after_s
        while resume_s is not None:
            after_s, resume_s = resume_s, None
            for tick in self._merged(after_s):
                self.searched_s = max(self.searched_s, tick[0])
                self._budget -= 1
                if self._budget <= 0:
                    self._is_paused = True
                    return
                window_end_ms = self._window_end_ms(tick[0])
                if window_end_ms is not None:
                    # Every candidate inside the window is excluded, so the scan jumps to the window's end.
                    resume_s = max(tick[0], (window_end_ms - 1) // 1000)
                    break
                if not any(exclusion.has(tick[1]) for exclusion in self._exclusions):
                    yield tick

    def _window_end_ms(self, instant_s: int) -> int | None:
        for calendar in self._excluding:
            end_ms = calendar.window_end_ms(instant_s * 1000)
            if end_ms is not None:
                return end_ms
        return None

    def _merged(self, after_s: int) -> Iterator[_Tick]:
        """Yields the candidates of all expressions in order, without duplicates."""
        streams = [self._ticks_of(cron, after_s) for cron in self._crons]
        if len(streams) == 1:
            yield from streams[0]
            return
        last_s = after_s
        for tick in heapq.merge(*streams):
            if tick[0] > last_s:
                last_s = tick[0]
                yield tick

    def _ticks_of(self, cron: CronExpression, after_s: int) -> Iterator[_Tick]:
        for year in range(year_of(after_s), LAST_YEAR + 1):
            if year - self._year > _MAX_YEARS_WITHOUT_TICK:
                return
            start_s, end_s = year_bounds_s(year)
            # A year in which the expression matches no day is skipped without loading the zone's rules. The year is
            # widened by a day at each end for this test, which covers every possible UTC offset.
            if next(self._wall_times(cron, start_s - DAY_S, end_s + DAY_S), None) is None:
                continue
            yield from (
                self._fixed_time_ticks(cron, year, after_s)
                if cron.fixed_time
                else self._elapsed_time_ticks(cron, year, after_s)
            )

    def _elapsed_time_ticks(self, cron: CronExpression, year: int, after_s: int) -> Iterator[_Tick]:
        for period in self._periods(year):
            if period.end_s > after_s:
                from_s = max(period.start_s, after_s + 1)
                for wall_s in self._wall_times(cron, from_s + period.offset_s, period.end_s + period.offset_s):
                    yield wall_s - period.offset_s, wall_s, wall_s

    def _fixed_time_ticks(self, cron: CronExpression, year: int, after_s: int) -> Iterator[_Tick]:
        fold = self._schedule.fold
        periods = self._periods(year)
        # `reached_s` is the local time up to which all times have been handled. At the start of a period of
        # constant UTC offset, it is ahead of the local clock in a fold, and behind it after a gap.
        reached_s = periods[0].start_s + periods[0].offset_before_s
        for number, period in enumerate(periods):
            wall_start_s, wall_end_s = period.start_s + period.offset_s, period.end_s + period.offset_s
            if period.end_s > after_s:
                from_s, until_s = max(wall_start_s, after_s + 1 + period.offset_s), wall_end_s
                if fold is Fold.FIRST:
                    from_s = max(from_s, reached_s)
                elif fold is Fold.LAST:
                    until_s = min(wall_end_s, self._next_wall_start_s(year, periods, number))
                if self._schedule.gap is Gap.SHIFT and reached_s < wall_start_s and period.start_s > after_s:
                    wanted_s = self._first_wanted(cron, reached_s, wall_start_s)
                    if wanted_s is not None:
                        yield period.start_s, wall_start_s, wanted_s
                        from_s = max(from_s, wall_start_s + 1)
                for wall_s in self._wall_times(cron, from_s, until_s):
                    yield wall_s - period.offset_s, wall_s, wall_s
            reached_s = max(reached_s, wall_end_s)

    def _next_wall_start_s(self, year: int, periods: tuple[OffsetPeriod, ...], number: int) -> int:
        """Returns the local time at which the next period begins."""
        if number + 1 < len(periods):
            return periods[number + 1].start_s + periods[number + 1].offset_s
        if year == LAST_YEAR:
            return periods[number].end_s + periods[number].offset_s
        following = self._periods(year + 1)[0]
        return following.start_s + following.offset_s

    def _first_wanted(self, cron: CronExpression, from_s: int, until_s: int) -> int | None:
        """Returns the first matching local time in a gap that is not excluded, or None."""
        for wall_s in self._wall_times(cron, from_s, until_s):
            if not any(exclusion.has(wall_s) for exclusion in self._exclusions):
                return wall_s
        return None

    def _instant(self, wall_s: int) -> tuple[int, int] | None:
        """Returns the instant at which a fixed local time fires, and the local time at that instant.

        Returns None if the time lies in a gap that the schedule skips.
        """
        found = []
        after_gap = None
        for year in range(year_of(wall_s - DAY_S), year_of(wall_s + DAY_S) + 1):
            for period in self._periods(year):
                instant_s = wall_s - period.offset_s
                if period.start_s <= instant_s < period.end_s:
                    found.append(instant_s)
                elif instant_s < period.start_s and after_gap is None:
                    after_gap = period
        if found:
            return (found[-1] if self._schedule.fold is Fold.LAST else found[0]), wall_s
        if self._schedule.gap is Gap.SKIP or after_gap is None:
            return None
        return after_gap.start_s, after_gap.start_s + after_gap.offset_s

    def _periods(self, year: int) -> tuple[OffsetPeriod, ...]:
        return self._zones.offset_periods(self._schedule.time_zone, year)

    def _wall_times(self, cron: CronExpression, from_s: int, until_s: int) -> Iterator[int]:
        return cron.local_times(from_s, until_s, self._is_closed_day if self._closes_days else None)

    def _is_closed_day(self, day: int) -> bool:
        """Whether the day lies between those of an interval, or a calendar or an exclusion excludes all of it."""
        if (day - self._schedule.first_day) % self._schedule.every_days:
            return True
        return any(calendar.has_day(day) for calendar in self._excluding) or any(
            exclusion.has_day(day) for exclusion in self._whole_days
        )
