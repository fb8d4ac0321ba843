"""The schedules that simulated clients request.

Their ticks are computed by brute force, independently of the product's cron code.
"""

import random
from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from raftsched.internal.v1 import command_pb2
from raftsched.v1 import job_pb2
from tests.sim.checks.calendars import DAY_MS, NAMES, Content, Contents

SECOND_MS = 1_000
# No calendar moves a tick by more days than this, because calendars contain only dates near the present.
MOST_DAYS = 12
MINUTE_MS = 60_000
_ALL = frozenset(range(60))


@dataclass(frozen=True, slots=True)
class Fields:
    """The wall-clock times that a cron expression matches.

    `is_fixed` means that it names times of day, so the DST gap and fold policies apply.
    """

    seconds: frozenset[int] = frozenset((0,))
    minutes: frozenset[int] = _ALL
    hours: frozenset[int] = _ALL
    is_fixed: bool = False
    # The day of the month, or None for every day.
    day: int | None = None

    def match(self, wall: datetime) -> bool:
        is_day = self.day is None or wall.day == self.day
        return is_day and wall.second in self.seconds and wall.minute in self.minutes and wall.hour in self.hours


_NIGHT = frozenset(range(1, 5))
_USUAL = {
    "* * * * *": Fields(),
    "*/2 * * * *": Fields(minutes=frozenset(range(0, 60, 2))),
    "*/20 * * * * *": Fields(seconds=frozenset((0, 20, 40))),
    "0-59 1-4 * * *": Fields(hours=_NIGHT, is_fixed=True),
    "0,30 0-59 1-4 * * *": Fields(seconds=frozenset((0, 30)), hours=_NIGHT, is_fixed=True),
    "30 2 * * *": Fields(minutes=frozenset((30,)), hours=frozenset((2,)), is_fixed=True),
}
EXPRESSIONS = dict(_USUAL)
# A five-field exclusion covers the whole minute.
EXCLUSIONS = {
    "1-59/3 * * * *": Fields(seconds=_ALL, minutes=frozenset(range(1, 60, 3))),
    "20 * * * * *": Fields(seconds=frozenset((20,))),
    "59 * * * *": Fields(seconds=_ALL, minutes=frozenset((59,))),
}
# These match one hour of one day per month, which is rare enough for a calendar to move the ticks to another day.
EXPRESSIONS |= {
    f"* {hour} {day} * *": Fields(hours=frozenset((hour,)), day=day) for hour in range(24) for day in range(1, 32)
}
INTERVALS_MS = (5_000, 7_000, 15_000, 40_000)
ZONES = ("", "Europe/Berlin", "America/New_York")
# Instants shortly before DST ends in Berlin, and before it starts in New York.
CHANGES_MS = tuple(
    int(at.timestamp() * 1000)
    for at in (datetime(2027, 10, 31, 0, 59, 20, tzinfo=UTC), datetime(2027, 3, 14, 6, 59, 20, tzinfo=UTC))
)


@dataclass(frozen=True, slots=True)
class Spec:
    """An interval or cron schedule. An `end_ms` of 0 means no end. An interval's ticks are anchored at `start_ms`."""

    every_ms: int = 0
    start_ms: int = 0
    end_ms: int = 0
    expressions: tuple[str, ...] = ()
    exclude: tuple[str, ...] = ()
    time_zone: str = ""
    gap: int = job_pb2.GAP_POLICY_SHIFT
    fold: int = job_pb2.FOLD_POLICY_FIRST
    # Pairs of a calendar's name and its rule: True moves covered ticks to the next open day, and False excludes them.
    calendars: tuple[tuple[str, bool], ...] = ()

    @classmethod
    def drawn(cls, rng: random.Random, now_ms: int) -> "Spec":
        """Returns a random schedule."""
        now_ms = now_ms // SECOND_MS * SECOND_MS
        end_ms = now_ms + rng.randint(40, 90) * SECOND_MS if rng.random() < 0.15 else 0
        if rng.random() < 0.5:
            start_ms = now_ms + rng.randint(1, 20) * SECOND_MS
            return cls(every_ms=rng.choice(INTERVALS_MS), start_ms=start_ms, end_ms=end_ms)
        if rng.random() < 0.4:
            return cls(expressions=(rng.choice(("* * * * *", "*/2 * * * *")),))
        if rng.random() < 0.4:
            return cls._drawn_moving(rng, now_ms)
        return cls(
            start_ms=now_ms + rng.randint(1, 30) * SECOND_MS if rng.random() < 0.2 else 0,
            # The end is extended, because a schedule without any tick would be refused.
            end_ms=end_ms + 2 * MINUTE_MS if end_ms else 0,
            expressions=("*/20 * * * * *",) if end_ms else tuple(rng.sample(tuple(_USUAL), rng.choice((1, 1, 2)))),
            exclude=(rng.choice(tuple(EXCLUSIONS)),) if rng.random() < 0.4 else (),
            time_zone=rng.choice(ZONES),
            gap=rng.choice((job_pb2.GAP_POLICY_SHIFT, job_pb2.GAP_POLICY_SKIP)),
            calendars=() if end_ms or rng.random() < 0.5 else ((rng.choice(NAMES), False),),
            fold=rng.choice((job_pb2.FOLD_POLICY_FIRST, job_pb2.FOLD_POLICY_LAST, job_pb2.FOLD_POLICY_BOTH)),
        )

    def drawn_with_same_next_tick(self, rng: random.Random, now_ms: int) -> "Spec":
        """Returns a random interval schedule whose first tick is this schedule's next tick."""
        following = self.ticks(now_ms + 1, max(now_ms, self.start_ms) + self.every_ms + 1) or [now_ms + 1]
        return Spec(every_ms=rng.choice(INTERVALS_MS), start_ms=following[0])

    @classmethod
    def _drawn_moving(cls, rng: random.Random, now_ms: int) -> "Spec":
        """Returns a cron schedule for one recent day, usually yesterday, whose ticks a calendar may move to today."""
        near = datetime.fromtimestamp(now_ms // SECOND_MS + 60, UTC)
        day = (near - timedelta(days=rng.choice((0, 1, 1, 2)))).day
        names = rng.sample(NAMES, rng.choice((1, 1, 2)))
        return cls(
            expressions=(f"* {near.hour} {day} * *",),
            exclude=(rng.choice(tuple(EXCLUSIONS)),) if rng.random() < 0.3 else (),
            calendars=tuple((name, at == 0) for at, name in enumerate(names)),
        )

    @property
    def calendar_names(self) -> list[str]:
        return [name for name, _ in self.calendars]

    def has_times_of(self, other: "Spec") -> bool:
        """Whether both schedules have the same ticks. Intervals may be anchored at different ticks."""
        if not self.every_ms:
            return self == other
        same = replace(other, start_ms=self.start_ms)
        return self == same and (self.start_ms - other.start_ms) % self.every_ms == 0

    def put_into(self, job: job_pb2.Job) -> str:
        """Copies this schedule into `job`, and returns the name of the field that it set."""
        message = job.interval if self.every_ms else job.cron
        if self.start_ms:
            message.start.FromMilliseconds(self.start_ms)
        if self.end_ms:
            message.end.FromMilliseconds(self.end_ms)
        if self.every_ms:
            job.interval.every.FromMilliseconds(self.every_ms)
            return "interval"
        job.cron.expression, job.cron.time_zone = self.expressions[0], self.time_zone
        job.cron.more_expressions.extend(self.expressions[1:])
        job.cron.exclude.extend(self.exclude)
        for name, moves in self.calendars:
            rule = job_pb2.CALENDAR_RULE_NEXT_OPEN_DAY if moves else job_pb2.CALENDAR_RULE_EXCLUDE
            job.cron.calendars.add(calendar=name, rule=rule)
        job.cron.gap, job.cron.fold = self.gap, self.fold  # type: ignore[assignment]
        return "cron"

    def ticks(
        self, first_ms: int, end_ms: int, contents: Contents | None = None, *, both_ways: bool = False
    ) -> list[int]:
        """Returns the ticks in [first_ms, end_ms).

        `contents` gives the content of the schedule's calendars. With `both_ways`, an interval also extends backwards
        from its start.
        """
        end_ms = min(end_ms, self.end_ms or end_ms)
        if self.every_ms:
            begin_ms = self.start_ms + -(-(first_ms - self.start_ms) // self.every_ms) * self.every_ms
            return list(range(begin_ms if both_ways else max(begin_ms, self.start_ms), end_ms, self.every_ms))
        begin_ms = -(-max(first_ms, self.start_ms) // SECOND_MS) * SECOND_MS
        # All simulated expressions match only multiples of ten seconds.
        begin_ms = -(-begin_ms // (10 * SECOND_MS)) * 10 * SECOND_MS
        return [at_ms for at_ms in range(begin_ms, end_ms, 10 * SECOND_MS) if self._has(at_ms, contents or {})]

    def _has(self, at_ms: int, contents: Contents) -> bool:
        leaving_out = [contents[name] for name, moves in self.calendars if not moves]
        moving = [contents[name] for name, moves in self.calendars if moves]
        if self._falls_on(at_ms, leaving_out) and not self._is_within(at_ms, moving):
            return True
        if not moving or not self._is_open(at_ms, contents):
            return False
        # A tick may have moved here from a preceding closed day. These schedules use UTC, so all days are equally long.
        for days in range(1, MOST_DAYS + 1):
            from_ms = at_ms - days * DAY_MS
            if from_ms < self.start_ms or self._is_open(from_ms, contents):
                return False
            if self._falls_on(from_ms, leaving_out) and self._is_within(from_ms, moving):
                return True
        return False

    def _wall(self, at_ms: int) -> datetime:
        return datetime.fromtimestamp(at_ms // 1000, ZoneInfo(self.time_zone or "UTC"))

    def _is_within(self, at_ms: int, calendars: Iterable[Content]) -> bool:
        wall = self._wall(at_ms)
        return any(calendar.has(at_ms, wall) for calendar in calendars)

    def _is_open(self, at_ms: int, contents: Contents) -> bool:
        """Whether no exclusion and no calendar covers the instant, which need not be a tick."""
        wall = self._wall(at_ms)
        is_excluded = any(EXCLUSIONS[text].match(wall) for text in self.exclude)
        return not is_excluded and not self._is_within(at_ms, (contents[name] for name in self.calendar_names))

    def _falls_on(self, at_ms: int, leaving_out: list[Content]) -> bool:
        """Whether the instant is a tick before any calendar moves ticks."""
        wall = self._wall(at_ms)
        if any(EXCLUSIONS[text].match(wall) for text in self.exclude) or self._is_within(at_ms, leaving_out):
            return False
        return any(self._matches(EXPRESSIONS[text], wall) for text in self.expressions)

    def _matches(self, fields: Fields, wall: datetime) -> bool:
        if not fields.is_fixed:
            return fields.match(wall)
        if fields.match(wall):
            is_twice = wall.replace(fold=0).utcoffset() != wall.replace(fold=1).utcoffset()
            wanted = {job_pb2.FOLD_POLICY_FIRST: (0,), job_pb2.FOLD_POLICY_LAST: (1,)}.get(self.fold, (0, 1))
            if not is_twice or wall.fold in wanted:
                return True
        if self.gap == job_pb2.GAP_POLICY_SKIP:
            return False
        # All matches inside a DST gap collapse into the first instant after the gap.
        before = (wall.astimezone(UTC) - timedelta(seconds=10)).astimezone(wall.tzinfo)
        skipped = before.replace(tzinfo=None) + timedelta(seconds=10)
        until = wall.replace(tzinfo=None)
        while skipped < until:
            if fields.match(skipped):
                return True
            skipped += timedelta(seconds=10)
        return False


def decoded(schedule: bytes, due_ms: int) -> Spec:
    """Converts the serialized schedule of a command to a Spec."""
    message = command_pb2.Schedule.FromString(schedule)
    if message.every_ms:
        return Spec(every_ms=message.every_ms, start_ms=due_ms, end_ms=message.end_ms)
    return Spec(
        start_ms=message.start_ms,
        end_ms=message.end_ms,
        expressions=(message.expression, *message.more_expressions),
        exclude=tuple(message.exclude),
        time_zone="" if message.time_zone == "UTC" else message.time_zone,
        gap=message.gap or job_pb2.GAP_POLICY_SHIFT,
        fold=message.fold or job_pb2.FOLD_POLICY_FIRST,
        calendars=tuple((use.calendar, use.rule == job_pb2.CALENDAR_RULE_NEXT_OPEN_DAY) for use in message.calendars),
    )
