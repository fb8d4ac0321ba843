"""Computes ticks: the instants at which a recurring schedule fires, in milliseconds since the epoch.

The state machine never evaluates a cron expression, because nodes may have different tz databases. The node that
proposes a command computes the ticks, and replicates them as the schedule's *tick table*. The leader extends each table
with ExtendTicks commands.
"""

from dataclasses import dataclass, field
from itertools import takewhile

from raftsched.model.cron import parse_cron
from raftsched.model.errors import InvalidField
from raftsched.model.limits import CLOCK_SKEW_MS, DAY_MS
from raftsched.model.recurrence import CronSchedule
from raftsched.model.tick_search import TickSearch
from raftsched.model.zones import TZDATA, ZoneData, zone

# The most ticks in a new tick table. For a job that fires every minute they cover an hour, which leaves ample time to
# extend the table.
INITIAL_TICKS = 64
# The maximum number of ticks in one ExtendTicks command, which keeps the log entry small and its computation short.
EXTEND_TICKS = 512
# Ticks further away than this are computed later, because the tz database may change until then.
TICK_HORIZON_MS = 400 * DAY_MS
# This many ticks are computed even beyond the horizon, for schedules with rare ticks such as 29 February.
MIN_TICKS = 4
# A batch ends after this many candidates (times that the expression matches), even if exclusions left few ticks.
# Computing a batch must be quick, because the leader sends no heartbeats meanwhile.
BATCH_MAX_CANDIDATES = 10_000


@dataclass(frozen=True, slots=True)
class TickBatch:
    """A batch of future ticks, strictly ascending.

    `is_final` means that the schedule has no ticks after these. A batch that is empty and not final has no tick up to
    `searched_ms`, from where the search can resume. `candidates` is the batch's cost: the number of matching times that
    were examined.
    """

    ticks_ms: list[int]
    is_final: bool
    searched_ms: int
    candidates: int = field(default=0, compare=False)


def check_cron(expression: str, time_zone: str) -> None:
    """Raises InvalidField, field "expression" or "time_zone"."""
    parse_cron(expression)
    zone(time_zone)


def check_schedule(schedule: CronSchedule) -> None:
    """Raises InvalidField, field "expression", "more_expressions[0]"…, "exclude[0]"… or "time_zone"."""
    fields = ["expression", *(f"more_expressions[{number}]" for number in range(len(schedule.expressions) - 1))]
    fields += [f"exclude[{number}]" for number in range(len(schedule.exclude))]
    for name, expression in zip(fields, (*schedule.expressions, *schedule.exclude), strict=True):
        try:
            parse_cron(expression)
        except InvalidField as error:
            error.field = name
            raise
    zone(schedule.time_zone)


def ticks_after(schedule: CronSchedule, after_ms: int, *, count: int, until_ms: int | None = None) -> list[int]:
    """Returns the first `count` ticks later than `after_ms` and not later than `until_ms`, strictly ascending.

    The list is shorter if the search reaches `until_ms`, the schedule's end or the year 9998. Without `until_ms`, it is
    also shorter if a long search finds no further tick. Raises like check_schedule.
    """
    check_schedule(schedule)
    ticks_ms: list[int] = []
    after_s = after_ms // 1000
    while True:
        search = TickSearch(schedule, after_s)
        for tick_s in search:
            if until_ms is not None and tick_s * 1000 > until_ms:
                return ticks_ms
            ticks_ms.append(tick_s * 1000)
            if len(ticks_ms) == count:
                return ticks_ms
        after_s = search.searched_s
        if search.is_over or until_ms is None or after_s * 1000 >= until_ms:
            return ticks_ms


def initial_ticks(schedule: CronSchedule, now_ms: int, zones: ZoneData = TZDATA) -> TickBatch:
    """Returns the ticks after `now_ms` for a new tick table: a batch as from `more_ticks`, of up to INITIAL_TICKS."""
    return more_ticks(schedule, now_ms, now_ms, limit=INITIAL_TICKS, zones=zones)


def recent_ticks(schedule: CronSchedule, now_ms: int) -> list[int]:
    """Returns the ticks in the last minute (CLOCK_SKEW_MS) up to `now_ms`, which is the time on a node's own clock.

    A new tick table needs them too, because the replicated clock may lag behind that clock and not have reached them
    yet.
    """
    search = TickSearch(schedule, (now_ms - CLOCK_SKEW_MS) // 1000)
    return list(takewhile(lambda tick_ms: tick_ms <= now_ms, (tick_s * 1000 for tick_s in search)))


def more_ticks(
    schedule: CronSchedule, last_tick_ms: int, now_ms: int, *, limit: int = EXTEND_TICKS, zones: ZoneData = TZDATA
) -> TickBatch:
    """Returns up to `limit` ticks that directly follow a tick table's last tick, however long ago that was.

    The batch has at least MIN_TICKS ticks, unless the schedule ends or the search examines too many candidates. Once it
    has that many, it takes no tick later than TICK_HORIZON_MS after `now_ms`.
    """
    search = TickSearch(schedule, last_tick_ms // 1000, zones)
    ticks_ms: list[int] = []
    for tick_s in search:
        if tick_s * 1000 > now_ms + TICK_HORIZON_MS and len(ticks_ms) >= MIN_TICKS:
            break
        ticks_ms.append(tick_s * 1000)
        if len(ticks_ms) == limit or (
            search.candidates_to_last_tick >= BATCH_MAX_CANDIDATES and not search.is_scan_done
        ):
            break
    return TickBatch(ticks_ms, search.is_over, search.searched_s * 1000, search.candidates)


def first_interval_tick(every_ms: int, start_ms: int | None, now_ms: int) -> int:
    """Returns the first tick of an interval schedule that is registered at `now_ms`.

    Without `start_ms`, that is one interval from now. A `start_ms` that is not in the past is itself the first tick.
    Otherwise it is the first time after `now_ms` that lies a whole number of intervals after `start_ms`.
    """
    if start_ms is None:
        return now_ms + every_ms
    if start_ms >= now_ms:
        return start_ms
    return next_interval_tick(every_ms, start_ms, now_ms)


def next_interval_tick(every_ms: int, anchor_ms: int, after_ms: int) -> int:
    """Returns the first time later than `after_ms` that is a whole number of intervals away from `anchor_ms`."""
    return after_ms + every_ms - (after_ms - anchor_ms) % every_ms


def latest_interval_tick(every_ms: int, anchor_ms: int, now_ms: int) -> int:
    """Returns the last time not later than `now_ms` that is a whole number of intervals away from `anchor_ms`."""
    return now_ms - (now_ms - anchor_ms) % every_ms
