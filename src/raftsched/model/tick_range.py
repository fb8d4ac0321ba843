"""Counts a cron schedule's ticks in a period, and finds one by its position, without enumerating them.

The cost follows the number of days, not the number of ticks. This is a fast path: tick_search.py defines the ticks.
"""

from bisect import bisect_right
from collections.abc import Iterator
from functools import lru_cache
from itertools import accumulate

from raftsched.model.cron import DAY_S, HOUR_S, CronExpression, parse_cron
from raftsched.model.recurrence import CronSchedule, Fold, Gap
from raftsched.model.tick_search import TickSearch
from raftsched.model.zones import LAST_YEAR, TZDATA, OffsetPeriod, ZoneData, year_of

# Ticks within a day: a time in seconds, a bitmap whose bit N stands for N seconds later, and the number of set bits.
_Piece = tuple[int, int, int]
_Crons = tuple[CronExpression, ...]
# The steps of a binary search in a piece's bitmap: a number of bits, and the mask of that many lowest bits.
_HALVES = [(2**power, (1 << 2**power) - 1) for power in reversed(range(DAY_S.bit_length()))]


class TickRange:
    """The ticks later than `after_ms` and not later than `until_ms`, as an ascending sequence of milliseconds."""

    def __init__(self, schedule: CronSchedule, after_ms: int, until_ms: int, zones: ZoneData = TZDATA) -> None:
        # The work of the constructor, in the unit of `TickSearch.candidates`.
        self.cost = 0
        self._schedule = schedule
        self._zones = zones
        self._crons = tuple(map(parse_cron, schedule.expressions))
        self._exclusions = tuple(map(parse_cron, schedule.exclude))
        from_s = _ceil_s(max(after_ms + 1, schedule.start_ms or 0))
        end_s = _ceil_s(min(until_ms + 1, schedule.end_ms or until_ms + 1))
        # A schedule whose ticks move has at most MOVED_TICKS_PER_DAY_MAX a day, so enumerating them is cheap enough.
        find = self._enumerated if any(use.moves for use in schedule.calendars) else self._by_days
        # In order of time, without overlaps.
        self._pieces = list(find(from_s, end_s)) if from_s < end_s else []
        # The number of ticks before each piece, and then the total.
        self._before = [0, *accumulate(count for _, _, count in self._pieces)]

    def __len__(self) -> int:
        return self._before[-1]

    def __getitem__(self, position: int) -> int:
        if not 0 <= position < len(self):
            raise IndexError(position)
        at = bisect_right(self._before, position) - 1
        time_s, bits, _ = self._pieces[at]
        position -= self._before[at]
        for half, mask in _HALVES:
            low = bits & mask
            if position < (count := low.bit_count()):
                bits = low
            else:
                time_s, bits, position = time_s + half, bits >> half, position - count
        return time_s * 1000

    def count_until(self, time_ms: int) -> int:
        """Returns the number of ticks that are not later than `time_ms`."""
        at = bisect_right(self._pieces, time_ms // 1000, key=lambda piece: piece[0]) - 1
        if at < 0:
            return 0
        start_s, bits, _ = self._pieces[at]
        return self._before[at + 1] - (bits >> time_ms // 1000 + 1 - start_s).bit_count()

    def _enumerated(self, from_s: int, end_s: int) -> Iterator[_Piece]:
        while from_s < end_s:
            search = TickSearch(self._schedule, from_s - 1, self._zones)
            for tick_s in search:
                if tick_s >= end_s:
                    break
                yield tick_s, 1, 1
            self.cost += search.candidates
            from_s = end_s if search.is_over else max(from_s, search.searched_s) + 1

    def _by_days(self, from_s: int, end_s: int) -> Iterator[_Piece]:
        zone, fold = self._schedule.time_zone, self._schedule.fold
        years = range(year_of(from_s), min(year_of(end_s + DAY_S), LAST_YEAR) + 1)
        periods = [period for year in years for period in self._zones.offset_periods(zone, year)]
        elapsed = tuple(cron for cron in self._crons if not cron.fixed_time)
        for period, following in zip(periods, periods[1:] + periods[-1:], strict=True):
            first_s, last_s = max(from_s, period.start_s), min(end_s, period.end_s)
            if first_s >= last_s:
                continue
            if first_s == period.start_s and self._may_shift_to(period):
                yield from self._enumerated(first_s, first_s + 1)
                first_s += 1
            # When clocks go back, some local times occur twice. Expressions with a fixed time of day fire only in the
            # pass or passes that the schedule's `fold` policy selects, so their period is narrowed.
            fixed_from_s, fixed_end_s = first_s, last_s
            if fold is Fold.FIRST:
                fixed_from_s = min(last_s, max(first_s, period.start_s + period.offset_before_s - period.offset_s))
            elif fold is Fold.LAST:
                fixed_end_s = max(first_s, min(last_s, period.end_s + following.offset_s - period.offset_s))
            yield from self._at_offset(elapsed, first_s, fixed_from_s, period.offset_s)
            yield from self._at_offset(self._crons, fixed_from_s, fixed_end_s, period.offset_s)
            yield from self._at_offset(elapsed, fixed_end_s, last_s, period.offset_s)

    def _may_shift_to(self, period: OffsetPeriod) -> bool:
        """Whether a tick whose local time the clocks skip may fire at the period's first second instead."""
        is_after_gap = period.offset_s > period.offset_before_s
        return is_after_gap and self._schedule.gap is Gap.SHIFT and any(cron.fixed_time for cron in self._crons)

    def _at_offset(self, crons: _Crons, from_s: int, end_s: int, offset_s: int) -> Iterator[_Piece]:
        """Yields a piece for each local day of a period in which the UTC offset is constant."""
        are_days_alike = from_s < end_s and all(cron.has_every_day() for cron in crons + self._exclusions)
        each_day = _day_bitmap(crons, self._exclusions) if are_days_alike else None
        while from_s < end_s:
            day, second = divmod(from_s + offset_s, DAY_S)
            length_s = min(DAY_S - second, end_s - from_s)
            self.cost += len(crons) + len(self._exclusions) + len(self._schedule.calendars)
            whole, count = each_day or _day_bitmap(_of_day(crons, day), _of_day(self._exclusions, day))
            bits = whole if length_s == DAY_S else _lowest(whole >> second, length_s)
            for use in self._schedule.calendars:
                if use.calendar.has_day(day):
                    bits = 0
                for window_ms in use.calendar.windows_in(from_s * 1000, (from_s + length_s) * 1000):
                    first, end = (min(max(_ceil_s(time_ms) - from_s, 0), length_s) for time_ms in window_ms)
                    bits = bits >> end << end | _lowest(bits, first)
                    self.cost += 1
            yield from_s, bits, count if bits is whole else bits.bit_count()
            from_s += length_s


def _of_day(crons: _Crons, day: int) -> _Crons:
    return crons and tuple([cron for cron in crons if cron.has_day(day)])


@lru_cache(maxsize=128)
def _day_bitmap(crons: _Crons, exclusions: _Crons) -> tuple[int, int]:
    """Returns the ticks of a day that all these expressions match, and their number."""
    bits = 0
    for cron in crons:
        bits |= _bitmap(cron, 1)
    for cron in exclusions:
        bits ^= bits & _bitmap(cron, 1 if cron.has_seconds else 60)
    return bits, bits.bit_count()


@lru_cache(maxsize=128)
def _bitmap(cron: CronExpression, width_s: int) -> int:
    """Returns the expression's times of day, each of which covers `width_s` seconds."""
    hour = sum(((1 << width_s) - 1) << second for second in cron.seconds_of_hour).to_bytes(HOUR_S // 8, "little")
    empty = bytes(len(hour))
    return int.from_bytes(b"".join([hour if number in cron.hours else empty for number in range(24)]), "little")


def _lowest(bits: int, count: int) -> int:
    return bits & (1 << count) - 1


def _ceil_s(time_ms: int) -> int:
    return -(-time_ms // 1000)
