"""Computes the first ticks of new cron schedules, and compares schedules. inputs/timing.py validates them.

The state machine does not evaluate cron expressions or time zones. So for a cron schedule, the command that creates a
job also carries the schedule's first ticks.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from raftsched.inputs.timing import is_hashed_cron, never_fires, schedule_of_cron, seed_of
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import RaftschedError
from raftsched.model.recurrence import start_offset_s
from raftsched.model.schedule import initial_ticks, recent_ticks
from raftsched.state.rules.occurrences.calendars import FindCalendar, calendar_finder, cron_schedule, tick_rules
from raftsched.store.environment import Store
from raftsched.v1 import job_pb2

# Maps the fields of internal.v1.Schedule to their paths in the public API.
_CRON_FIELDS = {
    "expression": "cron.expression",
    "time_zone": "cron.time_zone",
    "more_expressions": "cron.more_expressions",
    "exclude": "cron.exclude",
    "gap": "cron.gap",
    "fold": "cron.fold",
    "start_ms": "cron.start",
    "end_ms": "cron.end",
    "calendars": "cron.calendars",
}

CronKey = tuple[bytes, str, str]


def no_calendar(_namespace: str, _name: str) -> bytes | None:
    """A FindCalendar that finds nothing, for callers that do not need calendars."""
    return None


def cron_key(job: job_pb2.Job, namespace: str) -> CronKey:
    """Returns a cheap cache key that is equal only for jobs whose cron schedules have the same stored form."""
    cron = job.cron
    seed = seed_of(job) if is_hashed_cron(cron) else ""
    return cron.SerializeToString(deterministic=True), seed, namespace if cron.calendars else ""


def new_schedule(
    schedule: command_pb2.Schedule, now_ms: int, find: FindCalendar, *, may_have_ended: bool = False
) -> command_pb2.NewSchedule:
    """Returns the schedule with its first ticks, from which the state machine picks a job's first tick.

    The ticks begin slightly before `now_ms`, because the replicated clock may lag behind this node's clock. Raises
    InvalidField if a cron schedule has no tick after `now_ms`. With `may_have_ended`, a schedule that has none only
    because of its end time is accepted, and flagged as ended.
    """
    new = command_pb2.NewSchedule(schedule=schedule.SerializeToString(deterministic=True))
    if schedule.every_ms:
        return new
    try:
        value, version = cron_schedule(schedule, find)
        batch = initial_ticks(value, now_ms)
        if not batch.ticks_ms:
            cause = never_fires(value, now_ms, batch)
            if not (may_have_ended and cause.field == "end"):
                raise cause
            new.has_ended = True
    except RaftschedError as error:
        error.field = f"cron.{error.field}"
        raise
    new.ticks_ms.extend(recent_ticks(value, now_ms) + batch.ticks_ms)
    new.final = batch.is_final
    new.rules.CopyFrom(tick_rules(value, version))
    if (offset_s := start_offset_s(schedule)) is not None:
        new.rules.start_offset_s = offset_s
    return new


def cron_difference(stored: job_pb2.Job, requested: job_pb2.Job, namespace: str) -> list[str]:
    """Returns the names of the fields in which two cron schedules differ. Both must have passed validation before."""
    # Validation refuses a start or end that is too far from "now". Pass a fixed "now", so that the comparison does not
    # depend on when it is made.
    before, after = (schedule_of_cron(job, namespace, limits.HORIZON_MS) for job in (stored, requested))
    return [name for field, name in _CRON_FIELDS.items() if getattr(before, field) != getattr(after, field)]


def uses_calendars(jobs: Iterable[job_pb2.Job]) -> bool:
    """Whether any job uses a calendar.

    If so, the caller should make a linearizable read before `calendars_for`, to see a calendar that was just created.
    """
    return any(job.cron.calendars for job in jobs if job.HasField("cron"))


def has_exclusions(jobs: Iterable[job_pb2.Job]) -> bool:
    """Whether any job has exclusions or calendars. Computing its ticks may then take a second, so use a thread."""
    return any(job.cron.exclude or job.cron.calendars for job in jobs)


@contextmanager
def calendars_for(jobs: Iterable[job_pb2.Job], store: Store) -> Iterator[FindCalendar]:
    """Yields a calendar lookup for these jobs, backed by a single read transaction. May be used on any thread."""
    if not uses_calendars(jobs):
        yield no_calendar
        return
    with store.read() as view:
        yield calendar_finder(view)
