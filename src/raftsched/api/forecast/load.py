"""Forecasts how many runs will become due in each of the coming minutes, for GetLoad.

Each job's next run is counted from the due index, the table of waiting jobs ordered by shard and due time. If the index
is large, only some shards are read and the counts are scaled up, since jobs are spread evenly over the shards. The
later ticks of recurring jobs are computed from their schedules, using a random sample if there are many such jobs.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from raftsched.api.schedules.preview import plan_of, runs_left
from raftsched.internal.v1 import command_pb2
from raftsched.model.jitter import mix64
from raftsched.model.limits import HOUR_MS
from raftsched.state.queries.backlogs import SHARD_ORDER
from raftsched.state.queries.cluster import oldest_due_ms
from raftsched.state.queries.jobs import get_profile, jitter_of
from raftsched.state.rules.occurrences.calendars import calendar_finder
from raftsched.store import arrays, keys, rows
from raftsched.store.due import reading
from raftsched.store.environment import View
from raftsched.store.jobs import job_table

MINUTE_MS = 60_000
# No further shard is read after this many ranges. A range has up to 64 jobs with consecutive ids and the same due time,
# so even two million jobs that are due together stay below this limit.
MAX_RANGES = 40_000
MAX_SAMPLED_JOBS = 5_000
# The budget for computing later ticks, and (below) the cost of one job and one schedule. The unit is roughly a
# microsecond.
MAX_TICK_WORK = 300_000
_JOB_WORK, _SCHEDULE_WORK = 6, 50


@dataclass(frozen=True, slots=True)
class Load:
    """A load forecast. `by_minute[0]` is the number of runs due in the rest of the minute that contains `now_ms`.

    `work` is what the forecast cost to compute, roughly in microseconds.
    """

    now_ms: int
    by_minute: list[int]
    overdue: int
    oldest_overdue_ms: int | None
    is_estimate: bool
    work: int


class _Series(NamedTuple):
    """The values that determine a recurring job's future due times. Jobs with equal values are computed together."""

    schedule: bytes
    next_ms: int
    jitter_ms: int
    runs_left: int


def count_load(view: View, now_ms: int, minutes: int) -> Load:
    """Returns the forecast for the next `minutes` minutes.

    Reads whole shards of the due index until MAX_RANGES is reached, and extrapolates from those to all shards.
    """
    count = _Count(view, now_ms, minutes)
    shards = 0
    while shards < keys.SHARDS and count.work < MAX_RANGES:
        count.read_shard(SHARD_ORDER[shards])
        shards += 1
    is_exact = count.add_later_ticks() and shards == keys.SHARDS
    scale, oldest_ms = keys.SHARDS / shards, oldest_due_ms(view)
    is_behind = oldest_ms is not None and oldest_ms <= now_ms
    return Load(
        now_ms=now_ms,
        by_minute=[round(due * scale) for due in count.by_minute],
        overdue=max(round(count.overdue * scale), int(is_behind)),
        oldest_overdue_ms=oldest_ms if is_behind else None,
        is_estimate=not is_exact,
        work=count.work,
    )


class _Count:
    """Accumulates the forecast: first the rows of each shard that is read, then the later ticks of recurring jobs."""

    def __init__(self, view: View, now_ms: int, minutes: int) -> None:
        self._view = view
        self._now_ms = now_ms
        self._start_ms = now_ms - now_ms % MINUTE_MS
        self._end_ms = self._start_ms + minutes * MINUTE_MS
        self.by_minute = [0.0] * minutes
        self.overdue = 0
        self.work = 0
        # The first job of each range of recurring jobs. `_places[i]` is the number of jobs before range i, and its last
        # element is the total.
        self._recurring: list[int] = []
        self._places = [0]
        self._cron_ticks: dict[tuple[bytes, int], Sequence[int]] = {}

    def read_shard(self, shard: int) -> None:
        found = reading.ranges_until(self._view, shard, self._end_ms - 1)
        sizes, is_ahead = arrays.ints(found["size"]), found["due_ms"] > self._now_ms
        self.overdue += int(sizes[~is_ahead].sum())
        minutes = (found["due_ms"][is_ahead] - self._start_ms) // MINUTE_MS
        for minute, jobs in enumerate(np.bincount(minutes, sizes[is_ahead]).tolist()):
            self.by_minute[minute] += jobs
        is_tick = found["entry_type"] == ord(rows.DUE_TICK)
        self._recurring += found["job"][is_tick].tolist()
        self._places += (self._places[-1] + sizes[is_tick].cumsum()).tolist()
        self.work += len(found)

    def add_later_ticks(self) -> bool:
        """Adds the ticks after each recurring job's next tick.

        Returns True if it read every job, and False for a sample.
        """
        total, work_limit = self._places[-1], self.work + MAX_TICK_WORK
        size = min(total, MAX_SAMPLED_JOBS)
        jobs: Counter[_Series] = Counter()
        spreads: dict[_Series, dict[int, int]] = {}
        # Stratified sample: the recurring jobs are divided into `size` equal parts, and one job is taken from each. The
        # parts are visited in shuffled order, so that the sample is unbiased even if the loop stops early at
        # MAX_TICK_WORK.
        for part in sorted(range(size), key=mix64):
            if self.work >= work_limit:
                break
            series = self._series((part * total + mix64(part) % total) // size)
            jobs[series] += 1
            if series not in spreads:
                spreads[series] = self._ticks_by_minute(series)
        sampled = jobs.total()
        for series, spread in spreads.items():
            weight = jobs[series] * total / sampled
            for minute, ticks in spread.items():
                self.by_minute[minute] += ticks * weight
        return sampled == total

    def _series(self, place: int) -> _Series:
        """Returns the _Series of the recurring job at position `place` among all recurring jobs that were read."""
        view, at = self._view, bisect_right(self._places, place) - 1
        job = self._recurring[at] + place - self._places[at]
        job_row = job_table.get(view, keys.pack_id(job))
        assert job_row is not None, "the due index names a missing job"
        profile = get_profile(view, job_row[rows.JOB_PROFILE])
        self.work += _JOB_WORK
        return _Series(
            job_row[rows.JOB_SCHEDULE],
            rows.number_at(job_row, rows.JOB_SCHEDULED_FOR),
            jitter_of(job, profile),
            runs_left(view, job, profile.max_runs),
        )

    def _ticks_by_minute(self, series: _Series) -> dict[int, int]:
        """Returns the number of the series' later ticks in each minute, omitting minutes without any."""
        ticks_ms, start_ms = self._ticks(series), self._start_ms - series.jitter_ms
        at = bisect_right(ticks_ms, max(series.next_ms, self._now_ms - series.jitter_ms))
        end = min(bisect_left(ticks_ms, self._end_ms - series.jitter_ms), at + series.runs_left - 1)
        spread = {}
        while at < end:
            minute = (ticks_ms[at] - start_ms) // MINUTE_MS
            spread[minute] = bisect_left(ticks_ms, start_ms + (minute + 1) * MINUTE_MS, at, end) - at
            at += spread[minute]
        self.work += len(spread)
        return spread

    def _ticks(self, series: _Series) -> Sequence[int]:
        # Jitter can move a tick from outside the forecast's time range into it. So widen the range by the largest
        # jitter that a job may have, one hour.
        margin_ms = HOUR_MS if series.jitter_ms else 0
        if (known := self._cron_ticks.get((series.schedule, margin_ms))) is not None:
            return known
        value = self._view.get(self._view.tables.schedules, series.schedule)
        assert value is not None, "a job names a missing schedule"
        plan = plan_of(
            command_pb2.Schedule.FromString(value[rows.SCHEDULE.size :]), series.next_ms, calendar_finder(self._view)
        )
        ticks_ms = plan.ticks(self._now_ms - margin_ms, keys.MAX_MS, self._end_ms + margin_ms)
        if plan.cron is not None:
            self._cron_ticks[series.schedule, margin_ms] = ticks_ms
            self.work += _SCHEDULE_WORK * (1 + len(plan.cron.exclude) + len(plan.cron.calendars)) + 2 * len(ticks_ms)
        return ticks_ms
