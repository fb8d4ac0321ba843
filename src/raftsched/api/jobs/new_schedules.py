"""Validates the schedules of requested jobs, and collects the distinct ones for a CreateJobs command."""

import copy

from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.api.jobs.dependencies import WaitsFor
from raftsched.api.schedules.cached_crons import simple_cron
from raftsched.api.schedules.recurrence import CronKey, cron_key, new_schedule
from raftsched.inputs import delays
from raftsched.inputs.canonical import canonical_bytes
from raftsched.inputs.settings import (
    DEFAULT_NAMESPACE,
)
from raftsched.inputs.timing import bounded_ms, interval_end_ms, interval_ms, schedule_of_cron
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.schedule import first_interval_tick
from raftsched.state.rules.occurrences.calendars import FindCalendar
from raftsched.v1 import job_pb2

# The requested time of an interval without a start. No valid Timestamp is this early.
_UNSET_MS = -(1 << 63)

# The most ticks in one command, since each is a row to write. More than 625 schedules get shorter tick tables than
# usual, which the leader extends sooner.
COMMAND_MAX_TICKS = 40_000

# A job's schedule index (0 for none), requested time and due time. The *requested time* is a one-off's run time or an
# interval's start, as the request gave it. Unlike the due time, it does not depend on when the request arrives.
Times = tuple[int, int, int]


class NewSchedules:
    """The schedules of one command. For the arguments, see CommandBuilder."""

    def __init__(
        self,
        now_ms: int,
        find_calendar: FindCalendar,
        known: dict[bytes, command_pb2.NewSchedule],
        *,
        takes_over: bool,
        may_have_ended: bool,
    ) -> None:
        self._now_ms = now_ms
        self._find_calendar = find_calendar
        self._known = known
        self._takes_over = takes_over
        self._may_have_ended = may_have_ended
        self.schedules: list[command_pb2.NewSchedule] = []
        # The 1-based index of each schedule, by the Schedule message as the fingerprint has it.
        self.indexes: dict[bytes, int] = {}
        # Maps each requested schedule to its index and its interval in milliseconds (0 for cron). An interval is keyed
        # by its length and end.
        self._by_request: dict[tuple[CronKey | tuple[int, int], delays.Bounds], tuple[int, int]] = {}

    def copy_to(self, create: command_pb2.CreateJobs) -> None:
        create.schedules.extend(self.schedules)
        crons = [new for new in create.schedules if new.ticks_ms]
        for new in crons:
            if len(new.ticks_ms) > (share := COMMAND_MAX_TICKS // len(crons)):
                del new.ticks_ms[share:]
                new.final = False

    def add_cached(self, cron: bytes) -> Times | None:
        """Like `add`, for a serialized Cron. Returns None unless that is simple enough for cached_crons.py."""
        if (simple := simple_cron(cron, self._now_ms)) is None:
            return None
        if simple.canonical not in self.indexes:
            simple.fill(new := command_pb2.NewSchedule(), self._now_ms)
            self.schedules.append(new)
            self.indexes[simple.canonical] = len(self.schedules)
        return self.indexes[simple.canonical], 0, 0

    def add(self, job: job_pb2.Job, bounds: delays.Bounds, waits_for: WaitsFor | None = None) -> Times:
        """Validates the job's schedule, adds it, and returns the job's Times."""
        kind = job.WhichOneof("schedule")
        if kind in ("run_at", "delay"):
            return 0, *self._one_off(job, kind)
        if kind == "cron":
            return self._cron(job, bounds)
        if kind == "interval":
            return self._interval(job.interval, bounds)
        if kind == "dependencies" or waits_for is not None:
            return 0, 0, 0
        raise InvalidField(
            "unset; set run_at or delay for one occurrence, cron or interval for a series, or dependencies",
            field="schedule",
        )

    def _one_off(self, job: job_pb2.Job, kind: str) -> tuple[int, int]:
        """Returns the requested time, for the fingerprint, and the due time, which is never in the past."""
        if kind == "delay":
            delay_ms = delays.delay_ms(job, "delay")
            return delays.ORIGIN_MS + delay_ms, self._now_ms + delay_ms
        asked_ms = bounded_ms(job.run_at, "run_at", self._now_ms)
        return asked_ms, max(asked_ms, self._now_ms)

    def _cron(self, job: job_pb2.Job, bounds: delays.Bounds) -> tuple[int, int, int]:
        """Validates and adds a cron schedule. Returns its index, 0 and 0, since the state machine picks the first tick.

        An `@every` expression is stored as an interval without a start, and gets the result that `_interval` would
        give.
        """
        namespace = job.namespace or DEFAULT_NAMESPACE
        asked = cron_key(job, namespace), bounds
        known = self._by_request.get(asked)
        if known is None:
            schedule = schedule_of_cron(job, namespace, self._now_ms)
            known = self._by_request[asked] = self._add_schedule(schedule, bounds), schedule.every_ms
        index, every_ms = known
        if every_ms:
            return index, _UNSET_MS, first_interval_tick(every_ms, None, self._now_ms)
        return index, 0, 0

    def _interval(self, interval: job_pb2.Interval, bounds: delays.Bounds) -> tuple[int, int, int]:
        """Validates and adds an interval schedule. Returns its index, the requested start, and the first tick."""
        every_ms = interval_ms(interval)
        start_ms, asked_ms = None, _UNSET_MS
        if interval.HasField("start"):
            start_ms = asked_ms = bounded_ms(interval.start, "interval.start", self._now_ms)
        if bounds.start_ms:
            asked_ms = delays.ORIGIN_MS + bounds.start_ms
        first_ms = first_interval_tick(every_ms, start_ms, self._now_ms)
        may_have_ended = self._may_have_ended and not bounds.end_ms
        end_ms = interval_end_ms(interval, 0 if may_have_ended else first_ms, self._now_ms)
        has_ended = 0 < end_ms <= first_ms
        if self._takes_over and start_ms is not None:
            # A due time must not be negative, so move a start before the epoch to its first tick after the epoch.
            first_ms = max(start_ms, start_ms % every_ms)
        asked = (every_ms, end_ms), bounds
        known = self._by_request.get(asked)
        if known is None:
            schedule = command_pb2.Schedule(every_ms=every_ms, end_ms=end_ms)
            known = self._by_request[asked] = self._add_schedule(schedule, bounds), every_ms
        if has_ended:
            self.schedules[known[0] - 1].has_ended = True
            # The schedule has ended. Store its last tick before the end, so that an update which extends the schedule
            # can continue with the same spacing and offset.
            first_ms = max(0, end_ms - 1 - (end_ms - 1 - first_ms) % every_ms)
        return known[0], asked_ms, first_ms

    def _add_schedule(self, schedule: command_pb2.Schedule, bounds: delays.Bounds) -> int:
        serialized = canonical_bytes(bounds.as_asked(schedule))
        index = self.indexes.get(serialized)
        if index is None:
            if serialized not in self._known:
                self._known[serialized] = new_schedule(
                    schedule,
                    self._now_ms,
                    self._find_calendar,
                    may_have_ended=self._may_have_ended and not bounds.end_ms,
                )
            self.schedules.append(copy.copy(self._known[serialized]))
            index = self.indexes[serialized] = len(self.schedules)
        return index


def future_or_now_ms(time: Timestamp, field: str, now_ms: int) -> int:
    """Converts a requested time to milliseconds, replacing a past time by `now_ms`. Raises InvalidField."""
    return max(bounded_ms(time, field, now_ms), now_ms)
