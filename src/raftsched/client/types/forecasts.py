"""The values of schedule previews, load forecasts and upcoming daylight saving time changes."""

from datetime import datetime, timedelta

from raftsched.client.enums.forecasts import ScheduleMarkKind as ScheduleMarkKind
from raftsched.client.messages.frozen import frozen
from raftsched.client.types.queues import QueueRates


@frozen(kw_only=True)
class ScheduleMark:
    """An annotation in a schedule preview, where the ticks differ from what the cron expression alone suggests."""

    kind: ScheduleMarkKind
    # The time of the clock change, or of the first of the `count` ticks that were moved or excluded.
    time: datetime
    count: int
    # The time at which the affected tick fires instead, if it does.
    tick: datetime | None
    note: str
    # The name of the calendar, or the exclude expression.
    cause: str


@frozen(kw_only=True)
class SchedulePreview:
    """A description of a schedule in English, its next ticks, and the annotations (`marks`) up to the last tick."""

    description: str
    ticks: tuple[datetime, ...]
    marks: tuple[ScheduleMark, ...]
    # True if `marks` may be incomplete, because the search stopped early or the node's release does not compute them.
    marks_incomplete: bool


@frozen(kw_only=True)
class ComparedTick:
    """A time at which the old schedule ticks, or the new one, or both."""

    time: datetime
    in_old: bool
    in_new: bool


@frozen(kw_only=True)
class ScheduleComparison:
    """The next ticks of an old and a new schedule, merged in time order, and a preview of each schedule."""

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
    """The cluster's current backlog, and a per-minute forecast of due runs.

    If `estimated` is set, `minutes` and `overdue` are extrapolated from a sample.
    """

    count_time: datetime
    minutes: tuple[LoadMinute, ...]
    # The number of jobs and retries that are due but have not fired yet.
    overdue: int
    oldest_overdue_time: datetime | None
    estimated: bool
    ready: int
    running: int
    # The throughput over the last few seconds.
    rates: QueueRates


@frozen(kw_only=True)
class AffectedSchedule:
    """A cron schedule with ticks in the time that a clock change skips or repeats.

    `jobs` counts the jobs that use it.
    """

    expression: str
    description: str
    jobs: int
    mark: ScheduleMark


@frozen(kw_only=True)
class ClockChange:
    """An upcoming clock change in a time zone.

    `jobs` counts the zone's jobs; `shift` is positive if clocks go forward.
    """

    time_zone: str
    time: datetime
    shift: timedelta
    note: str
    jobs: int
    affected: tuple[AffectedSchedule, ...]
