"""Times that a request counts from now: `delay`, `start_delay` and `end_delay`.

The job stores absolute times. The request's fingerprint holds the delays, so a repeat matches whenever it comes.
"""

from typing import NamedTuple

from raftsched.api.calls import validate
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.v1 import job_pb2

# Fingerprints count delays from here. No Timestamp is nearly that early.
ORIGIN_MS = -(1 << 62)


class Bounds(NamedTuple):
    """The delays of a series' start and end; None: that bound is absolute or missing."""

    start_ms: int | None = None
    end_ms: int | None = None

    def as_asked(self, schedule: command_pb2.Schedule) -> command_pb2.Schedule:
        """The schedule for the fingerprint, with these delays in place of their times."""
        asked = command_pb2.Schedule()
        asked.CopyFrom(schedule)
        if self.start_ms is not None and not schedule.every_ms:
            asked.start_ms = ORIGIN_MS + self.start_ms
        if self.end_ms is not None:
            asked.end_ms = ORIGIN_MS + self.end_ms
        return asked


NO_BOUNDS = Bounds()


def has_any(job: job_pb2.Job) -> bool:
    """Whether some time of the job counts from now."""
    return job.HasField("delay") or job.HasField("start_delay") or job.HasField("end_delay")


def delay_ms(job: job_pb2.Job, field: str) -> int:
    """Raises InvalidField."""
    return validate.duration_ms(getattr(job, field), field, low_ms=0, high_ms=limits.HORIZON_MS)


def bounds_of(job: job_pb2.Job) -> Bounds:
    """Raises InvalidField."""
    return Bounds(*(delay_ms(job, field) if job.HasField(field) else None for field in ("start_delay", "end_delay")))


def with_times(job: job_pb2.Job, now_ms: int) -> job_pb2.Job:
    """A copy of the job with each delay turned into its time. Raises InvalidField."""
    timed = job_pb2.Job()
    timed.CopyFrom(job)
    kind = job.WhichOneof("schedule")
    if kind == "delay":
        timed.run_at.FromMilliseconds(now_ms + delay_ms(job, "delay"))
    for bound, span_ms in zip(("start", "end"), bounds_of(job), strict=True):
        if span_ms is None:
            continue
        field = f"{bound}_delay"
        if kind not in ("cron", "interval"):
            raise InvalidField("needs a cron or interval schedule; `delay` puts off a single run", field=field)
        if getattr(job, kind).HasField(bound):
            raise InvalidField(f"excludes {kind}.{bound}; set only one of them", field=field)
        timed.ClearField(field)
        # An interval starts now by default, and ticks one interval later.
        if span_ms or (kind, bound) != ("interval", "start"):
            getattr(getattr(timed, kind), bound).FromMilliseconds(now_ms + span_ms)
    return timed


def counted_from_ms(job: job_pb2.Job, stored: job_pb2.Job) -> int:
    """The time from which the job's delays lead to the stored job's times; its creation where they do not tell."""
    for field, time in (
        ("delay", stored.run_at),
        ("end_delay", stored.cron.end),
        ("end_delay", stored.interval.end),
        ("start_delay", stored.cron.start),
        ("start_delay", stored.next_run_time),
    ):
        if job.HasField(field) and time.seconds:
            return time.ToMilliseconds() - delay_ms(job, field)
    return stored.create_time.ToMilliseconds()
