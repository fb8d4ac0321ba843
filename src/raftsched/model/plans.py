"""Gives previews and explanations one interface to cron, interval and one-off schedules."""

from collections.abc import Sequence
from dataclasses import dataclass

from raftsched.model.phrases import moment
from raftsched.model.recurrence import CronSchedule
from raftsched.model.schedule import next_interval_tick, ticks_after
from raftsched.model.schedule_annotations import MAX_EXAMINED_TICKS, Annotation, annotations_between
from raftsched.model.schedule_words import cron_words, interval_words
from raftsched.model.zones import TICKS_END_MS


@dataclass(frozen=True, slots=True)
class Plan:
    """A cron schedule, an interval whose first tick is `first_ms`, or a single run at `first_ms`."""

    cron: CronSchedule | None = None
    first_ms: int = 0
    every_ms: int = 0
    # The exclusive end of an interval schedule; 0 if it has none.
    end_ms: int = 0

    @property
    def words(self) -> str:
        if self.cron is not None:
            return cron_words(self.cron)
        return (
            interval_words(self.every_ms, self.end_ms) if self.every_ms else f"once, at {moment(self.first_ms, 'UTC')}"
        )

    def ticks(self, after_ms: int, count: int, until_ms: int | None = None) -> Sequence[int]:
        """Returns up to `count` ticks that are later than `after_ms` and not later than `until_ms`."""
        if count <= 0:
            return ()
        if self.cron is not None:
            return ticks_after(self.cron, after_ms, count=count, until_ms=until_ms)
        end_ms = min(self.end_ms or TICKS_END_MS, TICKS_END_MS if until_ms is None else until_ms + 1, TICKS_END_MS)
        if not self.every_ms:
            return [self.first_ms] if after_ms < self.first_ms < end_ms else []
        first_ms = max(self.first_ms, next_interval_tick(self.every_ms, self.first_ms, after_ms))
        return range(first_ms, end_ms, self.every_ms)[:count]

    def marks(self, after_ms: int, until_ms: int, max_ticks: int = MAX_EXAMINED_TICKS) -> tuple[list[Annotation], bool]:
        """Returns the schedule's annotations in (after_ms, until_ms], and whether the list is complete.

        An annotation says where a clock change, a calendar or an exclusion affects the ticks; see
        schedule_annotations.py.
        """
        return annotations_between(self.cron, after_ms, until_ms, max_ticks) if self.cron is not None else ([], True)


def compare_ticks(old_ms: Sequence[int], new_ms: Sequence[int], count: int) -> list[tuple[int, bool, bool]]:
    """Merges two lists of ticks. Returns the first `count` times, each as (time, in the old list, in the new list)."""
    old, new = set(old_ms), set(new_ms)
    return [(time_ms, time_ms in old, time_ms in new) for time_ms in sorted(old | new)[:count]]
