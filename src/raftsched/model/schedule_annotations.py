"""Annotates a schedule with the places where clock changes, calendars and exclusions move or remove its ticks.

Schedule previews, forecasts and `raftsched why` show the annotations; the API calls them ScheduleMark. A *gap* is local
time that is skipped when clocks go forward, and a *fold* is local time that repeats when they go back.
"""

from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from enum import IntEnum
from functools import cached_property
from itertools import groupby, islice, takewhile

from raftsched.model.cron import DAY_S, parse_cron
from raftsched.model.durations import format_duration
from raftsched.model.phrases import moment, sentence, time_of_day
from raftsched.model.recurrence import CronSchedule, Exclusion, Fold, Gap
from raftsched.model.tick_search import TickSearch
from raftsched.model.zones import FIRST_YEAR, TICKS_END_MS, OffsetPeriod, offset_periods, year_bounds_s, year_of, zone

MAX_ANNOTATIONS = 1_000
# The maximum number of ticks that one search examines. A search must start early enough to see the ticks that a
# calendar moves into its range. They move by at most a year, and only in schedules with at most 96 ticks a day, so this
# limit covers them.
MAX_EXAMINED_TICKS = 40_000
_EPOCH = datetime.fromtimestamp(0, UTC)


class AnnotationKind(IntEnum):
    """What happens to the annotated ticks; numbered as raftsched.v1.ScheduleMarkKind.

    * CLOCK_CHANGE: the clocks change, and every tick keeps its local time.
    * GAP_SHIFTED, GAP_SKIPPED: a tick in a gap fires right after the gap, or not at all.
    * FOLD_ONCE, FOLD_TWICE: a tick in a fold fires once, or both times.
    * CALENDAR_MOVED, CALENDAR_EXCLUDED: a calendar moves ticks to a later day, or removes them.
    * EXCLUDED: one of the schedule's `exclude` expressions removes ticks.
    """

    CLOCK_CHANGE = 1
    GAP_SHIFTED = 2
    GAP_SKIPPED = 3
    FOLD_ONCE = 4
    FOLD_TWICE = 5
    CALENDAR_MOVED = 6
    CALENDAR_EXCLUDED = 7
    EXCLUDED = 8


@dataclass(frozen=True, slots=True)
class Annotation:
    """One annotation, about `count` ticks. `note` describes it in a sentence.

    `time_ms` is the time of the clock change, or of the first tick that was moved or excluded. `tick_ms` is when the
    affected tick fires; None if it does not. `cause` is the calendar's name or the exclude expression.
    """

    kind: AnnotationKind
    time_ms: int
    note: str
    tick_ms: int | None = None
    cause: str = ""
    count: int = 0


def annotations_between(
    schedule: CronSchedule, after_ms: int, until_ms: int, max_ticks: int = MAX_EXAMINED_TICKS
) -> tuple[list[Annotation], bool]:
    """Returns the annotations in (after_ms, until_ms] in order of time, and whether the list is complete."""
    after_ms = max(after_ms, (schedule.start_ms or after_ms) - 1, year_bounds_s(FIRST_YEAR)[0] * 1000)
    until_ms = min(until_ms, (schedule.end_ms or TICKS_END_MS) - 1, TICKS_END_MS - 1)
    if until_ms <= after_ms:
        return [], True
    annotations, is_complete = _exclusion_annotations(schedule, after_ms // 1000, until_ms // 1000, max_ticks)
    for change in islice(clock_changes(schedule.time_zone, after_ms, until_ms), MAX_ANNOTATIONS + 1):
        plain = Annotation(AnnotationKind.CLOCK_CHANGE, change.start_s * 1000, sentence(change_words(change)))
        annotations += clock_change_annotations(schedule, change) or [plain]
    annotations.sort(key=lambda annotation: annotation.time_ms)
    return annotations[:MAX_ANNOTATIONS], is_complete and len(annotations) <= MAX_ANNOTATIONS


def clock_changes(time_zone: str, after_ms: int, until_ms: int) -> Iterator[OffsetPeriod]:
    """Yields the periods of constant UTC offset that begin with a clock change in (after_ms, until_ms].

    A change that causes a fold is also included if the repeated local times overlap the range, the first or the second
    time that they occur.
    """
    for year in range(year_of(after_ms // 1000), year_of(until_ms // 1000) + 1):
        for period in offset_periods(time_zone, year):
            fold_s = max(0, period.offset_before_s - period.offset_s)
            is_near = after_ms < (period.start_s + fold_s) * 1000 and (period.start_s - fold_s) * 1000 <= until_ms
            if is_near and period.offset_s != period.offset_before_s:
                yield period


def change_words(change: OffsetPeriod) -> str:
    """Returns "clocks go forward by 1h on Sun 2027-03-28 at 02:00"."""
    shift_s = change.offset_s - change.offset_before_s
    day, time, _ = moment((change.start_s + change.offset_before_s) * 1000, "UTC").rsplit(" ", 2)
    return (
        f"clocks go {'forward' if shift_s > 0 else 'back'} by {format_duration(abs(shift_s) * 1000)} on {day} at {time}"
    )


def clock_change_annotations(schedule: CronSchedule, change: OffsetPeriod) -> list[Annotation]:
    """Returns annotations for the ticks that a clock change skips or repeats; empty if there are none."""
    coverage = _Coverage(schedule)
    low_s, high_s = sorted((change.start_s + change.offset_before_s, change.start_s + change.offset_s))
    is_gap = change.offset_s > change.offset_before_s
    walls_s: dict[AnnotationKind, set[int]] = {}
    for cron in map(parse_cron, schedule.expressions):
        if is_gap:
            kind = (
                AnnotationKind.GAP_SHIFTED
                if cron.fixed_time and schedule.gap is Gap.SHIFT
                else AnnotationKind.GAP_SKIPPED
            )
        else:
            kind = (
                AnnotationKind.FOLD_ONCE
                if cron.fixed_time and schedule.fold is not Fold.BOTH
                else AnnotationKind.FOLD_TWICE
            )
        if kind is AnnotationKind.GAP_SHIFTED and coverage.of(change.start_s, high_s):
            kind = AnnotationKind.GAP_SKIPPED
        for wall_s in cron.local_times(low_s, high_s):
            if not coverage.of(min(change.start_s, wall_s - change.offset_before_s), wall_s):
                walls_s.setdefault(kind, set()).add(wall_s)
    return [_clock_change_annotation(schedule, change, kind, sorted(found)) for kind, found in walls_s.items()]


def _clock_change_annotation(
    schedule: CronSchedule, change: OffsetPeriod, kind: AnnotationKind, walls_s: list[int]
) -> Annotation:
    first_s, second_s = walls_s[0] - change.offset_before_s, walls_s[0] - change.offset_s
    tick_s, effect = {
        AnnotationKind.GAP_SHIFTED: (change.start_s, f"moved to {time_of_day(change.start_s + change.offset_s)}"),
        AnnotationKind.GAP_SKIPPED: (None, "left out"),
        AnnotationKind.FOLD_TWICE: (second_s, "due twice"),
        AnnotationKind.FOLD_ONCE: (second_s, "due only the second time")
        if schedule.fold is Fold.LAST
        else (first_s, "due only the first time"),
    }[kind]
    ticks = _ticks_words(time_of_day(walls_s[0]), time_of_day(walls_s[-1]), len(walls_s))
    note = sentence(f"{change_words(change)}, so {ticks} {'is' if len(walls_s) == 1 else 'are'} {effect}")
    return Annotation(kind, change.start_s * 1000, note, tick_s and tick_s * 1000, count=len(walls_s))


def _exclusion_annotations(
    schedule: CronSchedule, after_s: int, until_s: int, max_ticks: int
) -> tuple[list[Annotation], bool]:
    """Returns the annotations of calendars and exclusions, and whether the list is complete.

    The list also covers ticks from before the range that a calendar moves into it.
    """
    if not (schedule.calendars or schedule.exclude):
        return [], True
    coverage, search, time_zone = _Coverage(schedule), TickSearch(schedule, after_s), zone(schedule.time_zone)

    def classify(tick_s: int) -> tuple[AnnotationKind, str, int | None] | None:
        wall_s = int(datetime.fromtimestamp(tick_s, time_zone).replace(tzinfo=UTC).timestamp())
        closed = coverage.of(tick_s, wall_s)
        if closed is None:
            return None
        kind, cause = closed
        target_s = (
            search.next_open(wall_s, _wanted_s(schedule, wall_s)) if kind is AnnotationKind.CALENDAR_MOVED else None
        )
        if kind is AnnotationKind.CALENDAR_MOVED and (
            not target_s or target_s * 1000 >= (schedule.end_ms or TICKS_END_MS)
        ):
            kind, target_s = AnnotationKind.CALENDAR_EXCLUDED, None
        return (kind, cause, target_s) if (target_s or tick_s) > after_s else None

    from_s = search.look_back_s(after_s) if any(use.moves for use in schedule.calendars) else after_s
    bare = _ticks_to_examine(replace(schedule, calendars=(), exclude=()), from_s, coverage)
    ticks_s = list(islice(takewhile(lambda tick_s: tick_s <= until_s, bare), max_ticks))
    annotations = (
        _exclusion_annotation(schedule, list(group), *found) for found, group in groupby(ticks_s, classify) if found
    )
    return list(islice(annotations, MAX_ANNOTATIONS + 1)), len(ticks_s) < max_ticks


def _ticks_to_examine(bare: CronSchedule, after_s: int, coverage: "_Coverage") -> Iterator[int]:
    """Yields the ticks, but only the first of each run that no calendar or exclusion can cover."""
    search = iter(TickSearch(bare, after_s))
    while (tick_s := next(search, None)) is not None:
        yield tick_s
        if (covered_s := coverage.earliest_s(tick_s)) is None:
            return
        if covered_s > tick_s:
            search = iter(TickSearch(bare, covered_s - 1))


def _wanted_s(schedule: CronSchedule, wall_s: int) -> int:
    """Returns the local time that a tick's expression matched.

    It is earlier than `wall_s` if a gap shifted the tick.
    """
    crons = map(parse_cron, schedule.expressions)
    return max((time_s for cron in crons for time_s in cron.local_times(wall_s - DAY_S, wall_s + 1)), default=wall_s)


def _exclusion_annotation(
    schedule: CronSchedule, ticks_s: list[int], kind: AnnotationKind, cause: str, target_s: int | None
) -> Annotation:
    first, last = (moment(tick_s * 1000, schedule.time_zone) for tick_s in (ticks_s[0], ticks_s[-1]))
    ticks = _ticks_words(first, last, len(ticks_s))
    subject = f"The exclusion `{cause}`" if kind is AnnotationKind.EXCLUDED else f"The calendar {cause}"
    effect = f"moves {ticks} to {moment(target_s * 1000, schedule.time_zone)}" if target_s else f"leaves out {ticks}"
    return Annotation(
        kind, ticks_s[0] * 1000, f"{subject} {effect}.", target_s and target_s * 1000, cause, len(ticks_s)
    )


def _ticks_words(first: str, last: str, count: int) -> str:
    return f"the tick of {first}" if count == 1 else f"{count:,} ticks ({first} to {last})"


class _Coverage:
    """Finds the calendar or exclusion that covers a time. Excluding takes precedence over moving, as in TickSearch."""

    def __init__(self, schedule: CronSchedule) -> None:
        self._exclusions = {text: Exclusion(text) for text in schedule.exclude}
        self._uses = sorted(schedule.calendars, key=lambda use: use.moves)
        self._zone = zone(schedule.time_zone)

    @cached_property
    def _days(self) -> list[int]:
        return sorted({day for use in self._uses for day in use.calendar.days})

    def earliest_s(self, from_s: int) -> int | None:
        """Returns a time before which nothing from `from_s` on is covered, or None if nothing is any more."""
        if self._exclusions:
            return from_s
        windows = (use.calendar.windows_in(from_s * 1000, TICKS_END_MS) for use in self._uses)
        starts_s = [ahead[0][0] // 1000 for ahead in windows if ahead]
        today = (datetime.fromtimestamp(from_s, self._zone).date() - _EPOCH.date()).days
        if (at := bisect_left(self._days, today)) < len(self._days):
            midnight = _EPOCH.replace(tzinfo=self._zone) + timedelta(days=self._days[at])
            # A clock change may skip or repeat midnight.
            starts_s += [int(midnight.replace(fold=fold).timestamp()) for fold in (0, 1)]
        return min(starts_s, default=None)

    def of(self, instant_s: int, wall_s: int) -> tuple[AnnotationKind, str] | None:
        for text, exclusion in self._exclusions.items():
            if exclusion.has(wall_s):
                return AnnotationKind.EXCLUDED, text
        for use in self._uses:
            if use.calendar.has(instant_s, wall_s):
                return AnnotationKind.CALENDAR_MOVED if use.moves else AnnotationKind.CALENDAR_EXCLUDED, use.name
        return None
