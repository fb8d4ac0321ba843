"""When a job would run: what it takes to register it, up to the point where it would be."""

from collections.abc import Sequence

from raftsched.api.convert import create_jobs_command
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.schedule import ticks_after
from raftsched.model.zones import TICKS_END_MS
from raftsched.state.rules.calendars import FindCalendar, cron_schedule
from raftsched.v1 import job_pb2

MAX_TICKS = 1_000
DEFAULT_TICKS = 10
# No request is ever made with it.
_UNUSED_KEY = "preview"


def coming_ticks(job: job_pb2.Job, after_ms: int, count: int, find_calendar: FindCalendar) -> Sequence[int]:
    """The first ticks of a job that is registered at `after_ms`. Raises what registering it would, and InvalidField."""
    create = create_jobs_command([job], _UNUSED_KEY, after_ms, batch=False, find_calendar=find_calendar).create_jobs
    if job.HasField("dependencies"):
        raise InvalidField("a job that depends on other jobs has no ticks to preview", field="job.dependencies")
    first_ms = create.jobs[0].due_ms
    if not create.schedules:
        return [first_ms]
    count = min(count, job.max_runs or count)
    schedule = command_pb2.Schedule.FromString(create.schedules[0].schedule)
    if schedule.every_ms:
        end_ms = min(schedule.end_ms or TICKS_END_MS, TICKS_END_MS, first_ms + count * schedule.every_ms)
        return range(first_ms, end_ms, schedule.every_ms)
    value, _ = cron_schedule(schedule, find_calendar)
    return ticks_after(value, after_ms, count=count)
