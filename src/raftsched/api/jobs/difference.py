"""Names the fields in which a repeated request differs from the job that its request id has created."""

from raftsched.api.schedules.recurrence import cron_difference
from raftsched.inputs import delays, validate
from raftsched.inputs.default_retry import ticks_often
from raftsched.inputs.settings import (
    job_settings,
    profile_bytes,
)
from raftsched.internal.v1 import command_pb2
from raftsched.model import cron_input, levels, limits
from raftsched.model.job_settings import SETTINGS
from raftsched.v1 import job_pb2

# The settings that apply only to jobs that run more than once.
_RECURRING_SETTINGS = ("overlap", "overlap_limit", "catch_up")


def job_difference(stored: job_pb2.Job, requested: job_pb2.Job) -> list[str]:
    """Returns the names of the fields in which a requested job differs from a stored job. `requested` must be valid.

    A default equals its explicit value: no queue is the same as the queue "default". The result can be empty although
    the original request differed, because two values are not stored. An interval's start is not kept, and a `run_at` in
    the past is stored as the creation time.
    """
    if stored.key or requested.key:
        # The other fields of a job with a key may come from another create.
        return [name for name in ("handler", "key") if getattr(stored, name) != getattr(requested, name)]
    schedule = _schedule_difference(stored, _as_first_asked(requested, stored))
    # The first request may have had the default retry policy of any level.
    newest_first = range(levels.HIGHEST, levels.LOWEST - 1, -1)
    names = min((_setting_difference(stored, requested, level) for level in newest_first), key=len)
    if schedule == ["schedule"]:
        # The kinds of schedule differ, such as one-off and cron. The overlap and catch-up policies have different
        # defaults for each kind, so do not list them as further differences.
        names = [name for name in names if name not in _RECURRING_SETTINGS]
    names += [name for name in ("name", "payload") if getattr(stored, name) != getattr(requested, name)]
    if dict(stored.labels) != dict(requested.labels):
        names.append("labels")
    return names + schedule


def _setting_difference(stored: job_pb2.Job, requested: job_pb2.Job, level: int) -> list[str]:
    before, after = _profile(stored, level), _profile(requested, level)
    return [one.name for one in SETTINGS if getattr(before, one.stored) != getattr(after, one.stored)]


def _profile(job: job_pb2.Job, level: int) -> command_pb2.Profile:
    settings = job_settings(job, recurring=job.WhichOneof("schedule") in ("cron", "interval"))
    return command_pb2.Profile.FromString(profile_bytes(settings, level, ticks_often(job)))


def _as_first_asked(requested: job_pb2.Job, stored: job_pb2.Job) -> job_pb2.Job:
    """Returns the requested job with its delays resolved as they were when the stored job was created."""
    asked_ms, created_ms = delays.counted_from_ms(requested, stored), stored.create_time.ToMilliseconds()
    return delays.with_times(requested, asked_ms if abs(asked_ms - created_ms) < limits.SECOND_MS else created_ms)


def _schedule_difference(stored: job_pb2.Job, requested: job_pb2.Job) -> list[str]:
    requested = _every_as_interval(requested)
    kind = requested.WhichOneof("schedule")
    if stored.WhichOneof("schedule") != kind:
        return ["schedule"]
    if kind == "run_at":
        return [] if _same_run_at(stored, requested) else ["run_at"]
    if kind == "dependencies":
        return [] if list(stored.dependencies.job_ids) == list(requested.dependencies.job_ids) else ["dependencies"]
    if kind == "cron":
        return cron_difference(stored, requested, stored.namespace)
    return _interval_difference(stored, requested)


def _same_run_at(stored: job_pb2.Job, requested: job_pb2.Job) -> bool:
    before_ms = validate.timestamp_ms(stored.run_at, "run_at")
    after_ms = validate.timestamp_ms(requested.run_at, "run_at")
    created_ms = validate.timestamp_ms(stored.create_time, "create_time")
    # A `run_at` in the past is stored as the current time of the node that receives the request. So if the stored
    # `run_at` is about the job's creation time, any earlier requested time matches it too.
    was_past = abs(before_ms - created_ms) <= limits.CLOCK_SKEW_MS and after_ms <= before_ms
    return before_ms == after_ms or was_past


def _every_as_interval(job: job_pb2.Job) -> job_pb2.Job:
    every = cron_input.every_ms(job.cron.expression) if job.HasField("cron") and not job.cron.time_zone else None
    if every is None:
        return job
    interval = job_pb2.Job(interval=job_pb2.Interval())
    interval.interval.every.FromMilliseconds(every)
    return interval


def _interval_difference(stored: job_pb2.Job, requested: job_pb2.Job) -> list[str]:
    every = requested.interval.every
    if stored.interval.every != every:
        return ["interval.every"]
    if stored.interval.end != requested.interval.end:
        return ["interval.end"]
    if requested.interval.HasField("start") and stored.HasField("next_run_time"):
        every_ms = every.seconds * 1000 + every.nanos // 1_000_000
        start_ms = validate.timestamp_ms(requested.interval.start, "interval.start")
        next_ms = validate.timestamp_ms(stored.next_run_time, "next_run_time")
        if (next_ms - start_ms) % every_ms:
            return ["interval.start"]
    return []
