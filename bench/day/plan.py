"""Describes the jobs of a day, and when each of them is due.

*Ordinary* jobs have an interval, which gives the normal rate. The midnight's jobs have a cron schedule whose period is
the retention's age, so one midnight expires when the next one comes. A *plan time* counts the milliseconds from the end
of the stored history, which is when a run begins.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import numpy as np

from bench.apply_hot_path import START_MS
from bench.midnight.columns import Flags, Ints, batches
from bench.midnight.load import ZONES

# All jobs' numbers have nine digits, so their names ascend, which makes them cheaper to store.
FIRST_NUMBER = 100_000_000
MOST_JOBS = 9 * FIRST_NUMBER
# Ordinary ticks lie in the middle of a second, so a scheduled time tells them from the midnight's.
_ORDINARY_OFFSET_MS = 500
# The jobs are created in parts, and a part's ticks use only every fifth second. A commit then rewrites a fifth of the
# due index instead of all of it. Even so, hardly any two jobs of one second share a page.
_PARTS, _EVERY_NTH_SECOND = 200, 5
# The jobs that no run reaches are due in order of id, which is quicker to store. Neighbours take turns among a few
# seconds, so that each needs a record in the due index, as scattered jobs do.
_LATE_TURNS = 4


@dataclass(frozen=True, slots=True)
class Day:
    """The defaults are the design's load. `age_s` is the retention's age: a number of minutes that divides an hour."""

    jobs: int = 100_000_000
    rate: int = 10_000
    due: int = 2_000_000
    age_s: int = 1_200
    warm_up_s: int = 60
    normal_s: int = 120
    # No run measures beyond this plan time, which precedes the next midnight.
    longest_s: int = 1_080

    @property
    def period_s(self) -> int:
        """The interval of the ordinary jobs."""
        return _EVERY_NTH_SECOND * max(1, round((self.jobs - self.due) / self.rate / _EVERY_NTH_SECOND))

    @property
    def level(self) -> int:
        """The number of stored executions while retention keeps up."""
        return (self.jobs - self.due) * self.age_s // self.period_s + self.due

    @property
    def midnight_ms(self) -> int:
        """The plan time of the midnight."""
        return 1_000 * (self.warm_up_s + self.normal_s)

    @property
    def epoch_ms(self) -> int:
        """The cluster's time at plan time 0. START_MS is a whole hour, and so a tick of the midnight's schedules."""
        return START_MS + 3_600_000 - self.midnight_ms

    @property
    def created_ms(self) -> int:
        """The cluster's time when the jobs are created and the history begins."""
        return self.epoch_ms - 1_000 * self.age_s

    @property
    def schedules(self) -> list[dict[str, Any]]:
        """The ordinary jobs' schedule, and then the midnight's in each time zone, as arguments of a JobSpec."""
        midnights = [{"cron": f"*/{self.age_s // 60} * * * *", "time_zone": zone} for zone in ZONES]
        return [{"every": timedelta(seconds=self.period_s)}, *midnights]

    def timings(self) -> Iterator[tuple[Ints, Flags, Ints]]:
        """Yields batches of jobs: their numbers, which are the midnight's, and the first tick of the others."""
        rng, period_s, reached_s = np.random.default_rng(1), self.period_s, self.age_s + self.longest_s
        for places, is_midnight in batches(rng, self.jobs, self.due):
            first_s = rng.integers(period_s // _EVERY_NTH_SECOND, size=len(places)) * _EVERY_NTH_SECOND
            first_s += places * _PARTS // self.jobs % _EVERY_NTH_SECOND
            if (later_s := period_s - reached_s) > 0:
                in_order_s = reached_s + (places * later_s // self.jobs + places % _LATE_TURNS) % later_s
                first_s = np.where(first_s < reached_s, first_s, in_order_s)
            yield FIRST_NUMBER + places, is_midnight, self.created_ms + 1_000 * first_s + _ORDINARY_OFFSET_MS

    def ticks(self, until_ms: int) -> Ints:
        """Returns the `tick_keys` of all ticks from plan time 0 until before `until_ms`."""
        found, period_ms = [], 1_000 * self.period_s
        for numbers, is_midnight, first_ms in self.timings():
            due_ms = np.where(is_midnight, self.midnight_ms, (first_ms - self.epoch_ms) % period_ms)
            while (is_before := due_ms < until_ms).any():
                found.append(tick_keys(numbers[is_before], due_ms[is_before]))
                due_ms = np.where(is_midnight, until_ms, due_ms + period_ms)
        return np.concatenate([np.zeros(0, np.int64), *found])


def tick_keys(numbers: np.ndarray, scheduled_ms: np.ndarray) -> Ints:
    """Identifies each tick by one number, made of its plan time and its job's number."""
    return scheduled_ms.astype(np.int64) << 32 | numbers.astype(np.int64)
