"""Compares ticks at every clock change of every zone from 1970 to 2037 with two oracles: cronsim and a minute-by-minute
scan.

A fixed sample runs with the other tests. The full set is a soak test.
"""

import random
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache, cached_property, lru_cache
from itertools import pairwise

import pytest
from cronsim import CronSim

from raftsched.model.recurrence import CronSchedule, Fold, Gap
from raftsched.model.schedule import ticks_after
from raftsched.model.zones import offset_periods, zone_names
from raftsched.model.zones import zone as load_zone

NOONS = [datetime(1970, 1, 2, 12, tzinfo=UTC) + timedelta(days=day) for day in range(68 * 365)]
MINUTE = timedelta(minutes=1)
# LEAD is how long before a clock change the scan begins, and WINDOW is the period in which ticks are compared.
LEAD, WINDOW = timedelta(days=3), timedelta(hours=36)
# The scanned minutes, counted from noon before the change.
SCANNED = range(-LEAD // MINUTE, WINDOW // MINUTE + 1)
# The (minute, hour) fields. All days match, so that the scan needs no date logic.
TIMES = [
    ("30", "2"),
    ("0,30", "1-3"),
    ("0", "0"),
    ("59", "23"),
    ("5", "0-23"),
    ("0", "*"),
    ("*/30", "*"),
    ("15", "*/2"),
    ("*/20", "1,2,3"),
]
POLICIES = [(gap, fold) for gap in Gap for fold in Fold]

# The UTC offsets of a scan, as (first minute, offset). Thousands of changes have the same offsets.
Offsets = tuple[tuple[int, timedelta], ...]


@dataclass(frozen=True)
class Change:
    """Noon, by UTC, of the day before the offset of a zone changes."""

    zone: str
    before: datetime

    def offset_at(self, minute: int) -> timedelta:
        offset = (self.before + MINUTE * minute).astimezone(load_zone(self.zone)).utcoffset()
        assert offset is not None
        return offset

    @cached_property
    def offsets(self) -> Offsets:
        found = [(SCANNED[0], self.offset_at(SCANNED[0]))]
        for start, end in pairwise(SCANNED[::60]):
            if (offset := self.offset_at(end)) != found[-1][1]:
                found.append((next(at for at in range(start, end + 1) if self.offset_at(at) == offset), offset))
        return tuple(found)


@cache
def changes(zone: str) -> list[Change]:
    tz = load_zone(zone)
    offsets = [noon.astimezone(tz).utcoffset() for noon in NOONS]
    return [Change(zone, noon) for noon, (one, other) in zip(NOONS, pairwise(offsets), strict=False) if one != other]


def distinct_changes() -> list[Change]:
    """Returns the changes of all zones, but only one of those that both the oracles and the tick search see alike.

    The search knows a zone only by its offset periods. For example, those of Paris and Berlin are equal in 2020.
    """
    found: dict[object, Change] = {}
    for zone in sorted(zone_names()):
        for change in changes(zone):
            periods = [offset_periods(zone, moment.year) for moment in (change.before, change.before + 2 * WINDOW)]
            found.setdefault((change.before, change.offsets, *periods), change)
    return list(found.values())


def sample(zones: int, each: int) -> Iterator[Change]:
    rng = random.Random(1883)
    for zone in sorted(rng.sample(sorted(zone_names()), zones)):
        found = changes(zone)
        yield from sorted(rng.sample(found, min(each, len(found))), key=lambda change: change.before)


def numbers(text: str, high: int) -> set[int]:
    """Returns the numbers that a field matches: a star with or without a step, or a list of numbers and ranges."""
    if text.startswith("*"):
        return set(range(0, high, int(text.partition("/")[2] or 1)))
    found: set[int] = set()
    for part in text.split(","):
        first, _, last = part.partition("-")
        found.update(range(int(first), int(last or first) + 1))
    return found


@lru_cache(maxsize=1)
def local_minutes(offsets: Offsets) -> list[int]:
    """Returns the local time of each scanned minute, in minutes since a midnight."""
    starts = {minute: offset // MINUTE for minute, offset in offsets}
    walls, offset = [], 0
    for minute in SCANNED:
        offset = starts.get(minute, offset)
        walls.append(12 * 60 + minute + offset)
    return walls


@cache
def scanned_ticks(offsets: Offsets, times: tuple[str, str], gap: Gap, fold: Fold) -> list[int]:
    """Returns the minutes of the window in which the schedule fires."""
    wanted = {60 * hour + minute for hour in numbers(times[1], 24) for minute in numbers(times[0], 60)}
    is_fixed = not (times[0].startswith("*") or times[1].startswith("*"))
    walls = local_minutes(offsets)
    lead = SCANNED.index(1)
    window = list(zip(walls[lead:], SCANNED[lead:], strict=True))
    reached, last_seen, ticks = max(walls[:lead]), dict(window), []
    for wall, minute in window:
        fires = wall % 1440 in wanted
        if is_fixed:
            if fires and fold is Fold.FIRST:
                fires = wall > reached
            elif fires and fold is Fold.LAST:
                fires = last_seen[wall] == minute
            if wall > reached + 1 and gap is Gap.SHIFT:
                fires = fires or any(skipped % 1440 in wanted for skipped in range(reached + 1, wall))
            reached = max(reached, wall)
        if fires:
            ticks.append(minute)
    return ticks


def ms(moment: datetime) -> int:
    return int(moment.timestamp() * 1000)


def compare_with_scan(change: Change, times: tuple[str, str], gap: Gap, fold: Fold) -> None:
    if any(offset % MINUTE for _, offset in change.offsets):
        # The scan needs whole minutes, and Liberia was 44.5 minutes behind UTC until 1972.
        return
    after_ms, until_ms = ms(change.before), ms(change.before + WINDOW)
    expected = [after_ms + 60_000 * minute for minute in scanned_ticks(change.offsets, times, gap, fold)]
    schedule = CronSchedule((f"{times[0]} {times[1]} * * *",), change.zone, gap=gap, fold=fold)
    assert ticks_after(schedule, after_ms, count=10_000, until_ms=until_ms) == expected, (change, times, gap, fold)


def is_cronsim_reliable(change: Change) -> bool:
    """Whether cronsim is reliable here. It steps by hours, so it errs if clocks change by less, or around midnight."""
    before, after = change.offset_at(0), change.offset_at(1440)
    if abs(after - before) != timedelta(hours=1) or after % timedelta(hours=1):
        return False
    minute = change.before + MINUTE * next(start for start, _ in change.offsets if start > 0)
    last, first = ((minute + offset).replace(tzinfo=None) for offset in (before, after))
    return last.date() == first.date() and min(last.hour, first.hour) > 0 and last.minute == 0


def compare_with_cronsim(change: Change, times: tuple[str, str]) -> None:
    if not is_cronsim_reliable(change):
        return
    expression = f"{times[0]} {times[1]} * * *"
    expected: list[int] = []
    for moment in CronSim(expression, change.before.astimezone(load_zone(change.zone))):
        if moment > change.before + WINDOW:
            break
        # cronsim yields one tick for each of several fixed times in one gap.
        if not expected or ms(moment) > expected[-1]:
            expected.append(ms(moment))
    until_ms = ms(change.before + WINDOW)
    schedule = CronSchedule((expression,), change.zone)
    assert ticks_after(schedule, ms(change.before), count=10_000, until_ms=until_ms) == expected, (change, times)


@pytest.mark.suite("long")
def test_sampled_clock_changes_match_a_minute_scan() -> None:
    compared = 0
    for number, change in enumerate(sample(zones=40, each=3)):
        for offset in range(3):
            gap, fold = POLICIES[(number + offset) % len(POLICIES)]
            compare_with_scan(change, TIMES[(number + 4 * offset) % len(TIMES)], gap, fold)
            compared += 1
    assert compared > 200


def test_sampled_clock_changes_match_cronsim() -> None:
    known = 0
    for number, change in enumerate(sample(zones=40, each=3)):
        known += is_cronsim_reliable(change)
        for offset in range(3):
            compare_with_cronsim(change, TIMES[(number + 4 * offset) % len(TIMES)])
    assert known > 20


@pytest.mark.soak
def test_all_clock_changes_of_all_zones_match_both_oracles() -> None:
    """Each change meets all times and all policies. Successive changes pair them differently."""
    distinct = distinct_changes()
    assert len(distinct) > 5_000
    assert len(TIMES) >= len(POLICIES)
    for number, change in enumerate(distinct):
        for offset, times in enumerate(TIMES):
            compare_with_cronsim(change, times)
            compare_with_scan(change, times, *POLICIES[(number + offset) % len(POLICIES)])
