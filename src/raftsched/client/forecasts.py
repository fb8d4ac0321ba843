"""The values of previews and forecasts."""

from datetime import datetime, timedelta
from enum import StrEnum

from raftsched.client.messages.frozen import frozen
from raftsched.client.queues import QueueRates


class ScheduleMarkKind(StrEnum):
    """The effect of a clock change, a calendar or an exclusion. CLOCK_CHANGE leaves all ticks at their local times."""

    UNSPECIFIED = "UNSPECIFIED"
    CLOCK_CHANGE = "CLOCK_CHANGE"
    GAP_SHIFTED = "GAP_SHIFTED"
    GAP_SKIPPED = "GAP_SKIPPED"
    FOLD_ONCE = "FOLD_ONCE"
    FOLD_TWICE = "FOLD_TWICE"
    CALENDAR_MOVED = "CALENDAR_MOVED"
    CALENDAR_EXCLUDED = "CALENDAR_EXCLUDED"
    EXCLUDED = "EXCLUDED"


@frozen(kw_only=True)
class ScheduleMark:
    """A place where a schedule does not do what its cron expression alone suggests."""

    kind: ScheduleMarkKind
    # The time of the clock change, or of the first of `count` ticks that were moved or left out.
    time: datetime
    count: int
    # The tick that results.
    tick: datetime | None
    note: str
    # The name of the calendar, or the exclude expression.
    cause: str


@frozen(kw_only=True)
class SchedulePreview:
    """A schedule in words, its coming ticks, and the marks up to the last of them."""

    description: str
    ticks: tuple[datetime, ...]
    marks: tuple[ScheduleMark, ...]
    # True if the search stopped early, or the node's release knows no marks.
    marks_incomplete: bool


@frozen(kw_only=True)
class ComparedTick:
    """A time at which the old schedule ticks, or the new one, or both."""

    time: datetime
    in_old: bool
    in_new: bool


@frozen(kw_only=True)
class ScheduleComparison:
    """The first times at which either schedule ticks, and a preview of each."""

    ticks: tuple[ComparedTick, ...]
    old: SchedulePreview
    new: SchedulePreview


@frozen(kw_only=True)
class LoadMinute:
    """The number of runs that come due in one minute."""

    start_time: datetime
    due: int


@frozen(kw_only=True)
class Load:
    """The present backlog and the coming minutes. If `estimated`, `minutes` and `overdue` come from a sample."""

    count_time: datetime
    minutes: tuple[LoadMinute, ...]
    # Jobs and retries that are due but not fired.
    overdue: int
    oldest_overdue_time: datetime | None
    estimated: bool
    ready: int
    running: int
    # Over the last few seconds.
    rates: QueueRates


@frozen(kw_only=True)
class AffectedSchedule:
    """A schedule with ticks in the time that a clock change skips or repeats, and its number of jobs."""

    expression: str
    description: str
    jobs: int
    mark: ScheduleMark


@frozen(kw_only=True)
class ClockChange:
    """A coming clock change in a zone that `jobs` jobs use. `shift` is positive if clocks go forward."""

    time_zone: str
    time: datetime
    shift: timedelta
    note: str
    jobs: int
    affected: tuple[AffectedSchedule, ...]
