"""Validates the jobs, schedules, ticks and profiles (interned job settings) of a command. Writes nothing.

The API has validated the request already. The state machine checks again, because a malformed command in the log must
be rejected identically on every replica instead of crashing them all.
"""

import math
from collections.abc import Container, Iterable, Sequence
from functools import lru_cache
from itertools import compress
from operator import lt

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField, NameTaken
from raftsched.state.context import ApplyContext
from raftsched.state.rules.creation.columns import JobColumns
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.occurrences import calendars
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table, profile_rows, retirement_flags
from raftsched.store.jobs import names as job_names
from raftsched.v1 import job_pb2

# The latest accepted time. The margin below MAX_MS keeps due times in range after jitter is added.
MAX_DUE_MS = keys.MAX_MS - limits.YEAR_MS
_POLICIES = {
    "overlap": tuple(job_pb2.OverlapPolicy.values())[1:],
    "catch_up": tuple(job_pb2.CatchUpPolicy.values())[1:],
}

Profiles = Sequence[command_pb2.Profile]
_Names = dict[job_names.Name, int]


def check_profiles(command: command_pb2.CreateJobs | command_pb2.InternProfiles) -> Profiles:
    """Parses and validates the command's profiles. Raises InvalidField.

    The returned messages come from a cache, so callers must not modify them. Their tenant and concurrency key are
    cleared, so that profiles that differ only in those fields can share one message.
    """
    valid: list[command_pb2.Profile] = []
    try:
        for data in command.profiles[:]:
            valid.append(_valid_profile(data))
    except InvalidField as error:
        error.field = f"profiles[{len(valid)}]{error.field}"
        raise
    return valid


def _valid_profile(data: bytes) -> command_pb2.Profile:
    """Validates one serialized profile. Raises InvalidField, whose field is a suffix such as ".tenant", or empty."""
    try:
        settings, tenant, key = profile_rows.split(data)
        profile, namespace_bytes, needs_key = _valid_settings(settings)
    except DecodeError:
        raise InvalidField("is not a serialized Profile message (a job's settings)", field="") from None
    if len(tenant) > keys.MAX_INTERNED_BYTES:
        raise InvalidField(f"must be at most {keys.MAX_INTERNED_BYTES} bytes in UTF-8", field=".tenant")
    # The concurrency key is stored as one string with the namespace and a separator byte, and the limit applies to that
    # string.
    if namespace_bytes + len(key) >= keys.MAX_INTERNED_BYTES:
        raise InvalidField(
            f"must be at most {keys.MAX_INTERNED_BYTES - 1} bytes in UTF-8, together with the namespace",
            field=".concurrency_key",
        )
    if bool(key) != needs_key:
        raise InvalidField("must be set together with concurrency_limit", field=".concurrency_key")
    return profile


# Very many profiles differ only in tenant and concurrency key. The cache holds the settings of the largest batch, from
# its InternProfiles commands until its CreateJobs.
@lru_cache(maxsize=16_384)
def _valid_settings(data: bytes) -> tuple[command_pb2.Profile, int, bool]:
    """Returns the message, the size of its namespace, and whether it needs a concurrency key. Raises InvalidField."""
    profile = command_pb2.Profile.FromString(data)
    for name in ("namespace", "queue", "handler"):
        if len(getattr(profile, name).encode()) > keys.MAX_INTERNED_BYTES:
            raise InvalidField(f"must be at most {keys.MAX_INTERNED_BYTES} bytes in UTF-8", field=f".{name}")
    if profile.jitter_around and not profile.jitter_ms:
        raise InvalidField("requires jitter_ms", field=".jitter_around")
    for name, low, high in (
        ("priority", 0, limits.PRIORITY_MAX),
        ("max_attempts", 1, limits.MAX_ATTEMPTS_MAX),
        ("initial_backoff_ms", 0, limits.BACKOFF_MAX_MS),
        ("max_backoff_ms", 0, limits.BACKOFF_MAX_MS),
        ("run_timeout_ms", 0, limits.RUN_TIMEOUT_MAX_MS),
        ("jitter_ms", 0, limits.JITTER_MAX_MS),
        ("overlap_limit", 0, limits.OVERLAP_LIMIT_MAX),
        ("catch_up_window_ms", 0, limits.CATCH_UP_WINDOW_MAX_MS),
        ("catch_up_limit", 0, limits.CATCH_UP_MAX),
        ("catch_up_interval_ms", 0, limits.CATCH_UP_INTERVAL_MAX_MS),
        ("concurrency_limit", 0, limits.CONCURRENCY_MAX),
        ("concurrency_rate", 0, limits.RATE_PER_S_MAX * 1000 if profile.concurrency_limit else 0),
        ("start_deadline_ms", 0, limits.START_DEADLINE_MAX_MS),
        ("max_elapsed_ms", 0, limits.MAX_ELAPSED_MAX_MS),
        ("retention_age_ms", 0, limits.RETENTION_AGE_MAX_MS),
        ("retention_executions", 0, limits.RETENTION_EXECUTIONS_MAX),
        ("backoff", 0, job_pb2.BACKOFF_LINEAR),
    ):
        if not low <= getattr(profile, name) <= high:
            raise InvalidField(f"must be from {low} to {high}", field=f".{name}")
    for name in ("multiplier", "backoff_jitter"):
        if not math.isfinite(getattr(profile, name)):
            raise InvalidField("must be a finite number", field=f".{name}")
    for name, allowed in _POLICIES.items():
        if getattr(profile, name) not in allowed:
            raise InvalidField("is not a valid policy", field=f".{name}")
    return profile, len(profile.namespace.encode()), profile.concurrency_limit > 0


def check_schedule(context: ApplyContext, number: int, new: command_pb2.NewSchedule) -> None:
    """Validates the command's schedule at position `number`. Raises InvalidField."""
    field = f"schedules[{number}]"
    try:
        schedule = command_pb2.Schedule.FromString(new.schedule)
    except DecodeError:
        raise InvalidField("is not a serialized Schedule message", field=field) from None
    is_cron = bool(schedule.expression)
    if is_cron == bool(schedule.every_ms):
        raise InvalidField("must have either an expression or an interval", field=field)
    if not 0 <= schedule.end_ms < MAX_DUE_MS:
        raise InvalidField(f"must be 0–{MAX_DUE_MS - 1:,} ms since 1970", field=f"{field}.end_ms")
    if is_cron:
        ticks_ms = new.ticks_ms[:]
        if not ticks_ms and not (new.has_ended and new.final):
            raise InvalidField("never fires", field=f"{field}.expression")
        check_ticks(ticks_ms, f"{field}.ticks_ms", after_ms=-1)
        calendars.check_calendars(context, schedule, field)
    elif not limits.INTERVAL_MIN_MS <= schedule.every_ms <= limits.INTERVAL_MAX_MS:
        raise InvalidField(
            f"must be {limits.INTERVAL_MIN_MS:,}–{limits.INTERVAL_MAX_MS:,} ms", field=f"{field}.every_ms"
        )


def check_ticks(ticks_ms: Sequence[int], field: str, *, after_ms: int) -> None:
    """Raises InvalidField unless the ticks ascend strictly, are later than `after_ms`, and are in range."""
    bounded_ms = [after_ms, *ticks_ms[:], MAX_DUE_MS]
    if ticks_ms and not all(map(lt, bounded_ms, bounded_ms[1:])):
        raise InvalidField(
            f"each tick must be later than the previous one, and below {MAX_DUE_MS:,} ms since 1970", field=field
        )


def check_jobs(
    context: ApplyContext,
    jobs: JobColumns,
    command: command_pb2.CreateJobs,
    profiles: Profiles,
    replaced: Container[int] = (),
) -> _Names:
    """Validates the jobs, and returns the position in the command of each named job, by its (namespace, name).

    `replaced` has the ids of the jobs that the command replaces; the new jobs may reuse their names. Raises
    InvalidField or NameTaken.
    """
    schedules = [new.schedule for new in command.schedules[:]]
    context.catalog.check_capacity(command.profiles, schedules)
    _check_each(jobs.profiles, len(profiles), "is not one of the profiles", "profile")
    _check_each(jobs.schedules, len(schedules) + 1, "is not one of the schedules", "schedule")
    _check_each(jobs.due_ms, MAX_DUE_MS, "is out of range", "due_ms")
    if schedules and any(jobs.due_ms):
        ends_ms = [keys.MAX_MS, *map(_interval_end_ms, schedules)]
        for number, (due_ms, schedule) in enumerate(zip(jobs.due_ms, jobs.schedules, strict=True)):
            if due_ms >= ends_ms[schedule]:
                raise InvalidField("is not before the schedule's end", field=f"jobs[{number}].due_ms")
    sizes, max_bytes = list(map(len, jobs.payloads)), limits.PAYLOAD_MAX_BYTES
    _check_each(sizes, max_bytes + 1, f"is larger than {max_bytes} bytes", "payload")
    if not any(jobs.names):
        return {}
    _check_each(list(map(len, jobs.names)), limits.NAME_MAX_LENGTH + 1, "is too long", "name")
    namespaces = [profile.namespace for profile in profiles]
    numbers = [*compress(range(len(jobs.names)), jobs.names)]
    wanted = [*compress(zip(map(namespaces.__getitem__, jobs.profiles), jobs.names, strict=True), jobs.names)]
    names = dict(zip(wanted, numbers, strict=True))
    if len(names) < len(wanted) or job_names.has_any(context.writer, wanted):
        _refuse_taken(context, zip(wanted, numbers, strict=True), replaced)
    return names


def _refuse_taken(
    context: ApplyContext, wanted: Iterable[tuple[job_names.Name, int]], replaced: Container[int]
) -> None:
    seen = set()
    for (namespace, name), number in wanted:
        if (namespace, name) in seen:
            raise NameTaken(f"Another job of this request has the name {name!r}.", field=f"jobs[{number}].name")
        if (current := current_job_of_name(context, namespace, name)) and current not in replaced:
            raise NameTaken(
                f"Job {current} of this namespace has the name {name!r}.",
                field=f"jobs[{number}].name",
                job_id=str(current),
            )
        seen.add((namespace, name))


def _check_each(column: Sequence[int], end: int, problem: str, field: str) -> None:
    """Raises InvalidField for the first value that is negative, or not below `end`."""
    if min(column) < 0 or max(column) >= end:
        number = next(number for number, value in enumerate(column) if not 0 <= value < end)
        raise InvalidField(problem, field=f"jobs[{number}].{field}")


def _interval_end_ms(serialized: bytes) -> int:
    """Returns the end time of an interval schedule, before which a job's first tick must lie, or MAX_MS if it has none.

    Returns MAX_MS for a cron schedule too: its jobs take their ticks from the tick table, which stops at the schedule's
    end.
    """
    schedule = command_pb2.Schedule.FromString(serialized)
    return schedule.end_ms if schedule.every_ms and schedule.end_ms else keys.MAX_MS


def current_job_of_name(context: ApplyContext, namespace: str, name: str) -> int | None:
    """Returns the id of the job with this name; None if it is missing, cancelled, finished, replaced or pruned."""
    current = job_names.current_job(context.writer, namespace, name)
    if current is None or retirement_flags.is_retired(context.writer, current):
        return None
    job = rows.JobRow.unpack(job_table.get_all(context.writer, [current])[0])
    if job.state in (rows.JOB_CANCELLED, rows.JOB_COMPLETED):
        return None
    if job.state == rows.JOB_FIRED:
        last = context.executions.get_all([keys.pack_id(job.last_execution)])[0]
        if last[rows.EXECUTION_STATUS] in IS_TERMINAL:
            return None
    return keys.unpack_id(current)
