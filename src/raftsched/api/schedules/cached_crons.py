"""Caches the validation and the first ticks of simple cron schedules, for batches of new jobs.

Computing a schedule's first ticks costs as much as creating twenty jobs, and the batches of one `create_many` may each
repeat a thousand schedules. A *simple* schedule depends on nothing but its expressions and its time zone: it has no
start, end, exclusion, calendar or hashed field.

A cache entry has the ticks for one fixed period of the clock, so a result does not depend on earlier requests.
"""

from array import array
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache

from raftsched.api.schedules.recurrence import no_calendar
from raftsched.inputs.canonical import canonical_bytes
from raftsched.inputs.timing import is_hashed_cron, schedule_of_cron
from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import CLOCK_SKEW_MS, MINUTE_MS, SECOND_MS
from raftsched.model.schedule import INITIAL_TICKS, MIN_TICKS, TICK_HORIZON_MS, initial_ticks, more_ticks, ticks_after
from raftsched.state.rules.occurrences.calendars import cron_schedule, tick_rules
from raftsched.v1 import job_pb2

PERIOD_MS = 5 * MINUTE_MS
# A longer Cron message is not cached, which bounds the memory that requests can occupy.
_MOST_BYTES = 256


@dataclass(frozen=True, slots=True)
class SimpleCron:
    # The Schedule message as the request's fingerprint has it.
    canonical: bytes
    # The serialized NewSchedule message, without ticks.
    without_ticks: bytes
    # Enough ticks to start a tick table at any time in the entry's period.
    ticks_ms: Sequence[int]

    def fill(self, new: command_pb2.NewSchedule, now_ms: int) -> None:
        """Makes an empty message equal to the result of `recurrence.new_schedule`. `now_ms` must be in the period."""
        ticks_ms = self.ticks_ms
        recent, future = bisect_right(ticks_ms, now_ms - CLOCK_SKEW_MS), bisect_right(ticks_ms, now_ms)
        end = max(future + MIN_TICKS, min(future + INITIAL_TICKS, bisect_right(ticks_ms, now_ms + TICK_HORIZON_MS)))
        new.MergeFromString(self.without_ticks)
        new.ticks_ms.extend(ticks_ms[recent:end])


def simple_cron(serialized: bytes, now_ms: int) -> SimpleCron | None:
    """Returns the entry for a serialized raftsched.v1.Cron, or None if that is not simple. Raises InvalidField."""
    if len(serialized) > _MOST_BYTES:
        return None
    return _of_period(serialized, now_ms - now_ms % PERIOD_MS)


# An entry has about 1 kB.
@lru_cache(maxsize=16_384)
def _of_period(serialized: bytes, start_ms: int) -> SimpleCron | None:
    cron = job_pb2.Cron.FromString(serialized)
    simple = job_pb2.Cron(
        expression=cron.expression,
        more_expressions=cron.more_expressions,
        time_zone=cron.time_zone,
        gap=cron.gap,
        fold=cron.fold,
    )
    if simple.ByteSize() != len(serialized) or is_hashed_cron(cron):
        return None
    schedule = schedule_of_cron(job_pb2.Job(cron=cron), "", start_ms)
    if schedule.every_ms:
        return None
    value, version = cron_schedule(schedule, no_calendar)
    after_ms, end_ms = start_ms - CLOCK_SKEW_MS, start_ms + PERIOD_MS
    later, during_ms = more_ticks(value, after_ms, end_ms, limit=INITIAL_TICKS), []
    if later.ticks_ms and later.ticks_ms[0] <= end_ms:
        later = initial_ticks(value, end_ms)
        during_ms = ticks_after(value, after_ms, count=(end_ms - after_ms) // SECOND_MS, until_ms=end_ms)
    if later.is_final or len(later.ticks_ms) < MIN_TICKS:
        return None
    new = command_pb2.NewSchedule(
        schedule=schedule.SerializeToString(deterministic=True), rules=tick_rules(value, version)
    )
    return SimpleCron(canonical_bytes(schedule), new.SerializeToString(), array("q", during_ms + later.ticks_ms))
