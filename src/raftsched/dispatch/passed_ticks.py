"""Counts the cron ticks that passed during a long outage, so that the leader need not replicate them all.

A job catches up with at most CATCH_UP_MAX ticks, so older ones need only be counted, to be recorded as skipped.
Counting years of ticks takes seconds, so tick_loop.py does it in slices.
"""

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice

from raftsched.model.limits import CATCH_UP_MAX, SECOND_MS
from raftsched.model.recurrence import CronSchedule
from raftsched.model.schedule import BATCH_MAX_CANDIDATES
from raftsched.model.tick_search import TickSearch
from raftsched.model.zones import ZoneData

# The most ticks to evaluate in one slice, which takes about 10 ms of the core thread.
SLICE = 4_000
# The most schedules that are being counted at a time.
AT_ONCE = 4
# The most finished counts to remember. The bound is needed because their schedules may have been removed since.
REMEMBERED = 100_000


@dataclass(frozen=True, slots=True)
class Jump:
    """Where a tick table continues after an outage: with the first tick after `after_ms`.

    The `omitted` ticks between the table's end and that tick are counted, but not stored.
    """

    after_ms: int
    omitted: int


@dataclass(slots=True)
class _Count:
    """The progress of counting one schedule's ticks after `after_ms`, up to `until_ms`."""

    after_ms: int
    until_ms: int
    schedule: CronSchedule
    search: TickSearch
    ticks: Iterator[int]
    counted: int = 0
    # The newest ticks counted: as many as a job may catch up with, and the one before them.
    newest_ms: deque[int] = field(default_factory=lambda: deque(maxlen=CATCH_UP_MAX + 1))


class PassedTicks:
    """The counts in progress. The tick loop owns it on the core thread. It is only a cache, and may be discarded."""

    def __init__(self) -> None:
        # By schedule id. Invariant: it has at most AT_ONCE entries.
        self._counts: dict[int, _Count] = {}
        # The schedules for which `jump` has needed a count since `begin_step` last cleared this set.
        self._asked: set[int] = set()
        # The cost of this step so far: the number of times that were examined as possible ticks. The tick loop ends a
        # step that has cost too much.
        self.candidates = 0
        # By schedule id: the time up to which its ticks have been counted. At most CATCH_UP_MAX ticks up to then are
        # still missing from its table, so they are all replicated without another count.
        self._few_until_ms: dict[int, int] = {}

    def begin_step(self, *, has_asked_for_all: bool = True) -> None:
        """Begins a step of the tick loop, and drops the counts that `jump` has not needed since the last such drop.

        Pass `has_asked_for_all=False` if the last step ended before it reached all schedules. Nothing is dropped then.
        """
        if has_asked_for_all:
            self._counts = {number: count for number, count in self._counts.items() if number in self._asked}
            self._asked = set()
        self.candidates = 0

    def jump(
        self, schedule_id: int, schedule: CronSchedule, after_ms: int, now_ms: int, zones: ZoneData
    ) -> Jump | None:
        """Returns where a table that ends at `after_ms` continues.

        None means that counting is unfinished: call again.
        """
        none = Jump(after_ms, 0)
        if now_ms - after_ms <= CATCH_UP_MAX * SECOND_MS or after_ms <= 0:
            self._counts.pop(schedule_id, None)
            self._few_until_ms.pop(schedule_id, None)
            return none
        if after_ms <= self._few_until_ms.get(schedule_id, -1):
            return none
        self._asked.add(schedule_id)
        count = self._counts.get(schedule_id)
        if count is None and len(self._counts) >= AT_ONCE:
            return None
        if count is None or count.after_ms != after_ms or count.schedule != schedule:
            search = TickSearch(schedule, after_ms // SECOND_MS, zones)
            count = self._counts[schedule_id] = _Count(after_ms, now_ms, schedule, search, iter(search))
        looks_before = count.search.candidates
        is_done = _count_some(count)
        self.candidates += count.search.candidates - looks_before
        if not is_done:
            return None
        del self._counts[schedule_id]
        if len(self._few_until_ms) >= REMEMBERED:
            self._few_until_ms.clear()
        self._few_until_ms[schedule_id] = count.until_ms
        if count.counted <= CATCH_UP_MAX:
            return none
        return Jump(count.newest_ms[0], count.counted - CATCH_UP_MAX)


def _count_some(count: _Count) -> bool:
    """Counts one slice of ticks, and returns whether the count is complete."""
    evaluated, looks_end = 0, count.search.candidates_to_last_tick + BATCH_MAX_CANDIDATES
    for evaluated, tick_s in enumerate(islice(count.ticks, SLICE), 1):  # noqa: B007 (used after the loop)
        if tick_s * SECOND_MS > count.until_ms:
            return True
        count.counted += 1
        count.newest_ms.append(tick_s * SECOND_MS)
        if count.search.candidates_to_last_tick >= looks_end:
            # A schedule may exclude most of the times that its cron expression matches. Finding a few ticks can then
            # cost as much as a whole slice, so the slice ends early.
            return False
    return evaluated < SLICE
