"""Resolves a job's relative times (`delay`, `start_delay` and `end_delay`) to absolute times.

The stored job has only the absolute times. The request's fingerprint, the hash by which retries are recognized, is
computed from the delays instead. A retry therefore matches the original request however much later it arrives.
"""

from typing import NamedTuple

from raftsched.inputs import validate
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.v1 import job_pb2

# A fingerprint represents a delay as ORIGIN_MS plus the delay. That cannot collide with any valid Timestamp.
ORIGIN_MS = -(1 << 62)


class Bounds(NamedTuple):
    """A recurring job's `start_delay` and `end_delay`. None means that the start or end is absolute or not set."""

    start_ms: int | None = None
    end_ms: int | None = None

    def as_asked(self, schedule: command_pb2.Schedule) -> command_pb2.Schedule:
        """Returns a copy of the schedule for the fingerprint, with these delays in place of the resolved times."""
        asked = command_pb2.Schedule()
        asked.CopyFrom(schedule)
        if self.start_ms is not None and not schedule.every_ms:
            asked.start_ms = ORIGIN_MS + self.start_ms
        if self.end_ms is not None:
            asked.end_ms = ORIGIN_MS + self.end_ms
        return asked


NO_BOUNDS = Bounds()


def has_any(job: job_pb2.Job) -> bool:
    """Whether the job has any relative time."""
    return job.HasField("delay") or job.HasField("start_delay") or job.HasField("end_delay")


def delay_ms(job: job_pb2.Job, field: str) -> int:
    """Returns one of the job's delay fields in milliseconds. Raises InvalidField if it is out of range."""
    return validate.duration_ms(getattr(job, field), field, low_ms=0, high_ms=limits.HORIZON_MS)


def bounds_of(job: job_pb2.Job) -> Bounds:
    """Returns the job's start and end delays. Raises InvalidField if one is out of range."""
    return Bounds(*(delay_ms(job, field) if job.HasField(field) else None for field in ("start_delay", "end_delay")))


def with_times(job: job_pb2.Job, now_ms: int) -> job_pb2.Job:
    """Returns a copy of the job with each delay resolved to an absolute time. Raises InvalidField."""
    timed = job_pb2.Job()
    timed.CopyFrom(job)
    kind = job.WhichOneof("schedule")
    if kind == "delay":
        timed.run_at.FromMilliseconds(now_ms + delay_ms(job, "delay"))
    for bound, length_ms in zip(("start", "end"), bounds_of(job), strict=True):
        if length_ms is None:
            continue
        field = f"{bound}_delay"
        if kind not in ("cron", "interval"):
            raise InvalidField("needs a cron or interval schedule; use `delay` for a one-off job", field=field)
        if getattr(job, kind).HasField(bound):
            raise InvalidField(f"excludes {kind}.{bound}; set only one of them", field=field)
        timed.ClearField(field)
        # An interval's `start_delay` of 0 means the default, so leave the start unset: the first tick then comes one
        # interval from now.
        if length_ms or (kind, bound) != ("interval", "start"):
            getattr(getattr(timed, kind), bound).FromMilliseconds(now_ms + length_ms)
    return timed


def counted_from_ms(job: job_pb2.Job, stored: job_pb2.Job) -> int:
    """Returns the "now" from which the requested job's delays would lead to the stored job's times.

    For example, a `delay` of 10 minutes and a stored run time of 09:10 give 09:00. Falls back to the stored job's
    creation time if no delay has a stored counterpart.
    """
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
