"""Schedules that simulated clients ask for, and when they are due: found the slow way, not as the cluster finds it."""

import random
from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from raftsched.internal.v1 import command_pb2
from raftsched.v1 import job_pb2
from tests.sim.checks.calendars import DAY_MS, NAMES, Content, Contents

SECOND_MS = 1_000
# A tick has not moved farther: what calendars hold is near.
MOST_DAYS = 12
MINUTE_MS = 60_000
_ALL = frozenset(range(60))


@dataclass(frozen=True, slots=True)
class Fields:
    """When an expression matches, by the wall clock. `is_fixed`: it means times of day, not time that goes by."""

    seconds: frozenset[int] = frozenset((0,))
    minutes: frozenset[int] = _ALL
    hours: frozenset[int] = _ALL
    is_fixed: bool = False
    # Of the month; None: all.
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
# A five-field exclusion takes all of a minute.
EXCLUSIONS = {
    "1-59/3 * * * *": Fields(seconds=_ALL, minutes=frozenset(range(1, 60, 3))),
    "20 * * * * *": Fields(seconds=frozenset((20,))),
    "59 * * * *": Fields(seconds=_ALL, minutes=frozenset((59,))),
}
# One hour of one day of each month: few enough to be moved to other days.
EXPRESSIONS |= {
    f"* {hour} {day} * *": Fields(hours=frozenset((hour,)), day=day) for hour in range(24) for day in range(1, 32)
}
INTERVALS_MS = (5_000, 7_000, 15_000, 40_000)
ZONES = ("", "Europe/Berlin", "America/New_York")
# Shortly before clocks are set back in Berlin, and forward in New York.
CHANGES_MS = tuple(
    int(at.timestamp() * 1000)
    for at in (datetime(2027, 10, 31, 0, 59, 20, tzinfo=UTC), datetime(2027, 3, 14, 6, 59, 20, tzinfo=UTC))
)


@dataclass(frozen=True, slots=True)
class Spec:
    """An interval, or cron. `end_ms` is of both, 0: none; to an interval's `start_ms` all its ticks are anchored."""

    every_ms: int = 0
    start_ms: int = 0
    end_ms: int = 0
    expressions: tuple[str, ...] = ()
    exclude: tuple[str, ...] = ()
    time_zone: str = ""
    gap: int = job_pb2.GAP_POLICY_SHIFT
    fold: int = job_pb2.FOLD_POLICY_FIRST
    # Names of calendars, and whether what is within moves to the next open day, or else is left out.
    calendars: tuple[tuple[str, bool], ...] = ()

    @classmethod
    def drawn(cls, rng: random.Random, now_ms: int) -> "Spec":
        """Any one."""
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
            # Without any tick it would be refused.
            end_ms=end_ms + 2 * MINUTE_MS if end_ms else 0,
            expressions=("*/20 * * * * *",) if end_ms else tuple(rng.sample(tuple(_USUAL), rng.choice((1, 1, 2)))),
            exclude=(rng.choice(tuple(EXCLUSIONS)),) if rng.random() < 0.4 else (),
            time_zone=rng.choice(ZONES),
            gap=rng.choice((job_pb2.GAP_POLICY_SHIFT, job_pb2.GAP_POLICY_SKIP)),
            calendars=() if end_ms or rng.random() < 0.5 else ((rng.choice(NAMES), False),),
            fold=rng.choice((job_pb2.FOLD_POLICY_FIRST, job_pb2.FOLD_POLICY_LAST, job_pb2.FOLD_POLICY_BOTH)),
        )

    def drawn_with_same_next_tick(self, rng: random.Random, now_ms: int) -> "Spec":
        """Another interval, whose next tick is that of this one."""
        following = self.ticks(now_ms + 1, max(now_ms, self.start_ms) + self.every_ms + 1) or [now_ms + 1]
        return Spec(every_ms=rng.choice(INTERVALS_MS), start_ms=following[0])

    @classmethod
    def _drawn_moving(cls, rng: random.Random, now_ms: int) -> "Spec":
        """Of one day, most often yesterday, whose ticks may move to today."""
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
        """Of an interval's anchors any one is as good."""
        if not self.every_ms:
            return self == other
        same = replace(other, start_ms=self.start_ms)
        return self == same and (self.start_ms - other.start_ms) % self.every_ms == 0

    def put_into(self, job: job_pb2.Job) -> str:
        """Gives the message this schedule; the name of the field."""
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
        """From `first_ms` on and before `end_ms`. `both_ways`: also those before an interval's first one. `contents`:
        of its calendars."""
        end_ms = min(end_ms, self.end_ms or end_ms)
        if self.every_ms:
            begin_ms = self.start_ms + -(-(first_ms - self.start_ms) // self.every_ms) * self.every_ms
            return list(range(begin_ms if both_ways else max(begin_ms, self.start_ms), end_ms, self.every_ms))
        begin_ms = -(-max(first_ms, self.start_ms) // SECOND_MS) * SECOND_MS
        # No expression has other seconds.
        begin_ms = -(-begin_ms // (10 * SECOND_MS)) * 10 * SECOND_MS
        return [at_ms for at_ms in range(begin_ms, end_ms, 10 * SECOND_MS) if self._has(at_ms, contents or {})]

    def _has(self, at_ms: int, contents: Contents) -> bool:
        leaving_out = [contents[name] for name, moves in self.calendars if not moves]
        moving = [contents[name] for name, moves in self.calendars if moves]
        if self._falls_on(at_ms, leaving_out) and not self._is_within(at_ms, moving):
            return True
        if not moving or not self._is_open(at_ms, contents):
            return False
        # Of the days before, those that are not open: their zone is UTC, whose days are equally long.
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
        """No exclusion and no calendar has it, whether or not it is a tick."""
        wall = self._wall(at_ms)
        is_excluded = any(EXCLUSIONS[text].match(wall) for text in self.exclude)
        return not is_excluded and not self._is_within(at_ms, (contents[name] for name in self.calendar_names))

    def _falls_on(self, at_ms: int, leaving_out: list[Content]) -> bool:
        """Whether it is a tick as long as nothing moves."""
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
        # The first instant after a gap stands for all that fell into it.
        before = (wall.astimezone(UTC) - timedelta(seconds=10)).astimezone(wall.tzinfo)
        skipped = before.replace(tzinfo=None) + timedelta(seconds=10)
        until = wall.replace(tzinfo=None)
        while skipped < until:
            if fields.match(skipped):
                return True
            skipped += timedelta(seconds=10)
        return False


def decoded(schedule: bytes, due_ms: int) -> Spec:
    """What a command says."""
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
