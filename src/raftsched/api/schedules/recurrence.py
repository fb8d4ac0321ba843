"""Validates cron and interval schedules, and converts them to their stored form.

The state machine does not evaluate cron expressions or time zones. So for a cron schedule, the command that creates a
job also carries the schedule's first ticks, which are computed here. A cron field may be *hashed* (`H`): it is replaced
by a value derived from the job's name, or from its handler if it has no name, to spread jobs over time.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.inputs import validate
from raftsched.inputs.settings import DEFAULT_TIME_ZONE
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.cron import parse_cron
from raftsched.model.cron_input import every_ms, is_hashed, resolve_expression
from raftsched.model.errors import InvalidField, RaftschedError
from raftsched.model.recurrence import CronSchedule
from raftsched.model.schedule import TickBatch, check_schedule, initial_ticks, recent_ticks
from raftsched.state.rules.occurrences.calendars import FindCalendar, calendar_finder, cron_schedule, tick_rules
from raftsched.store.environment import Store
from raftsched.v1 import job_pb2

# The fields of raftsched.v1.Cron other than `expression`.
_OTHERS = ("time_zone", "more_expressions", "exclude", "gap", "fold", "start", "end", "calendars")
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
    seed = _seed(job) if is_hashed_cron(cron) else ""
    return cron.SerializeToString(deterministic=True), seed, namespace if cron.calendars else ""


def is_hashed_cron(cron: job_pb2.Cron) -> bool:
    """Whether any expression of the schedule has a hashed field (`H`), whose value depends on the job."""
    return any(map(is_hashed, (cron.expression, *cron.more_expressions, *cron.exclude)))


def resolve_hashed(job: job_pb2.Job) -> None:
    """Replaces each hashed field (`H`) of the job's cron schedule by its value, in place. Raises InvalidField.

    The value depends on the job's name, so the job must still have it. An update, for example, removes an unchanged
    name from its command.
    """
    if job.WhichOneof("schedule") != "cron":
        return
    try:
        job.cron.expression = _resolved(job.cron.expression, _seed(job), "expression")
        job.cron.more_expressions[:] = _all_resolved(job.cron.more_expressions, _seed(job), "more_expressions")
        job.cron.exclude[:] = _all_resolved(job.cron.exclude, _seed(job), "exclude")
    except InvalidField as error:
        error.field = f"cron.{error.field}"
        raise


def schedule_of_cron(job: job_pb2.Job, namespace: str, now_ms: int) -> command_pb2.Schedule:
    """Validates the job's cron schedule, and returns its stored form. `@every` gives an interval schedule.

    Raises InvalidField, with a field path that starts with "cron.".
    """
    try:
        return _every(job.cron) or _cron(job.cron, _seed(job), namespace, now_ms)
    except RaftschedError as error:
        error.field = f"cron.{error.field}"
        raise


def interval_end_ms(interval: job_pb2.Interval, first_ms: int, now_ms: int) -> int:
    """Returns the interval's end, or 0 if it has none. Raises InvalidField unless the end is after `first_ms`."""
    if not interval.HasField("end"):
        return 0
    end_ms = _bounded_ms(interval.end, "interval.end", now_ms)
    if end_ms <= first_ms:
        raise InvalidField("the schedule has no tick before this end", field="interval.end")
    return end_ms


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
            cause = _never_fires(value, now_ms, batch)
            if not (may_have_ended and cause.field == "end"):
                raise cause
            new.has_ended = True
    except RaftschedError as error:
        error.field = f"cron.{error.field}"
        raise
    new.ticks_ms.extend(recent_ticks(value, now_ms) + batch.ticks_ms)
    new.final = batch.is_final
    new.rules.CopyFrom(tick_rules(value, version))
    return new


def cron_difference(stored: job_pb2.Job, requested: job_pb2.Job, namespace: str) -> list[str]:
    """Returns the names of the fields in which two cron schedules differ. Both must have passed validation before."""
    # Validation refuses a start or end that is too far from "now". Pass a fixed "now", so that the comparison does not
    # depend on when it is made.
    before, after = (schedule_of_cron(job, namespace, limits.HORIZON_MS) for job in (stored, requested))
    return [name for field, name in _CRON_FIELDS.items() if getattr(before, field) != getattr(after, field)]


def check_catch_up_interval(job: job_pb2.Job) -> None:
    """Raises InvalidField unless `catch_up_interval` is shorter than the job's interval.

    `catch_up_interval` is the time between the runs of missed ticks. If it were not shorter, new ticks would arrive as
    fast as missed ones run. Both values must already be valid on their own. Cron schedules other than `@every` are not
    checked.
    """
    between = validate.milliseconds(job.interval.every) if job.HasField("interval") else every_ms(job.cron.expression)
    pace_ms = validate.milliseconds(job.catch_up_interval)
    if between is not None and pace_ms >= between:
        raise InvalidField(
            f"{validate.duration_text(pace_ms)} is not shorter than the interval of {validate.duration_text(between)}, "
            "so the job would never catch up",
            field="catch_up_interval",
        )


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


def ticks_per_day(schedule: command_pb2.Schedule) -> int:
    """Returns the number of ticks that a cron schedule has on a day that all of its expressions match."""
    crons = map(parse_cron, (schedule.expression, *schedule.more_expressions))
    return sum(len(cron.hours) * len(cron.seconds_of_hour) for cron in crons)


def _seed(job: job_pb2.Job) -> str:
    return job.name or job.handler


def _every(cron: job_pb2.Cron) -> command_pb2.Schedule | None:
    length_ms = every_ms(cron.expression)
    if length_ms is None:
        return None
    for field in _OTHERS:
        if getattr(cron, field) != getattr(job_pb2.Cron(), field):
            raise InvalidField(
                "@every takes no other schedule settings; use an `interval` (--every) for a start or an end",
                field=field,
            )
    return command_pb2.Schedule(every_ms=length_ms)


def _cron(cron: job_pb2.Cron, seed: str, namespace: str, now_ms: int) -> command_pb2.Schedule:
    _check_count(cron.more_expressions, limits.EXPRESSIONS_MAX - 1, "more_expressions")
    _check_count(cron.exclude, limits.EXCLUSIONS_MAX, "exclude")
    _check_count(cron.calendars, limits.CALENDARS_MAX, "calendars")
    if cron.gap not in job_pb2.GapPolicy.values():
        raise InvalidField(f"{cron.gap} is not a policy; SHIFT and SKIP are allowed", field="gap")
    if cron.fold not in job_pb2.FoldPolicy.values():
        raise InvalidField(f"{cron.fold} is not a policy; FIRST, LAST and BOTH are allowed", field="fold")
    schedule = command_pb2.Schedule(
        expression=_resolved(cron.expression, seed, "expression"),
        time_zone=cron.time_zone or DEFAULT_TIME_ZONE,
        more_expressions=_all_resolved(cron.more_expressions, seed, "more_expressions"),
        exclude=_all_resolved(cron.exclude, seed, "exclude"),
        # Store defaults as 0, so that stating a default and omitting it give the same schedule.
        gap=0 if cron.gap == job_pb2.GAP_POLICY_SHIFT else cron.gap,
        fold=0 if cron.fold == job_pb2.FOLD_POLICY_FIRST else cron.fold,
    )
    if cron.HasField("start"):
        schedule.start_ms = _bounded_ms(cron.start, "start", now_ms)
    if cron.HasField("end"):
        schedule.end_ms = _bounded_ms(cron.end, "end", now_ms)
        if schedule.end_ms <= max(schedule.start_ms, 0):
            raise InvalidField("not later than the start", field="end")
    check_schedule(
        CronSchedule(
            (schedule.expression, *schedule.more_expressions), schedule.time_zone, exclude=tuple(schedule.exclude)
        )
    )
    _add_calendars(schedule, cron.calendars, namespace)
    return schedule


def _add_calendars(schedule: command_pb2.Schedule, calendars: Sequence[job_pb2.CalendarUse], namespace: str) -> None:
    for number, use in enumerate(calendars):
        field = f"calendars[{number}]"
        validate.check_namespace(use.calendar, f"{field}.calendar")
        if any(use.calendar == other.calendar for other in schedule.calendars):
            raise InvalidField(f"`{use.calendar}` is named twice", field=f"{field}.calendar")
        if use.rule not in job_pb2.CalendarRule.values():
            raise InvalidField(
                f"{use.rule} is not a rule; EXCLUDE and NEXT_OPEN_DAY are allowed", field=f"{field}.rule"
            )
        rule = use.rule or job_pb2.CALENDAR_RULE_EXCLUDE
        if rule == job_pb2.CALENDAR_RULE_NEXT_OPEN_DAY and ticks_per_day(schedule) > limits.MOVED_TICKS_PER_DAY_MAX:
            raise InvalidField(
                f"NEXT_OPEN_DAY is for schedules of at most {limits.MOVED_TICKS_PER_DAY_MAX} ticks a day; this "
                f"one has {ticks_per_day(schedule):,}. Use EXCLUDE to skip the ticks within the calendar",
                field=f"{field}.rule",
            )
        schedule.calendars.add(namespace=namespace, calendar=use.calendar, rule=rule)


def _resolved(expression: str, seed: str, field: str) -> str:
    try:
        return resolve_expression(expression, seed)
    except InvalidField as error:
        error.field = field
        raise


def _all_resolved(expressions: Sequence[str], seed: str, field: str) -> list[str]:
    return [_resolved(expression, seed, f"{field}[{number}]") for number, expression in enumerate(expressions)]


def _check_count(items: Sequence[object], limit: int, field: str) -> None:
    if len(items) > limit:
        raise InvalidField(f"{len(items)} are too many; at most {limit} are allowed", field=field, limit=str(limit))


def _bounded_ms(moment: Timestamp, field: str, now_ms: int) -> int:
    time_ms = validate.timestamp_ms(moment, field)
    if time_ms > now_ms + limits.HORIZON_MS:
        raise InvalidField(f"more than {validate.duration_text(limits.HORIZON_MS)} from now", field=field)
    return time_ms


def _never_fires(schedule: CronSchedule, now_ms: int, batch: TickBatch) -> InvalidField:
    """Returns the error for a schedule without ticks. The error names the field that is the cause."""
    if not batch.is_final:
        return InvalidField("the exclusions cover so many ticks that no tick was found", field="exclude")
    if schedule.end_ms is not None and initial_ticks(replace(schedule, end_ms=None), now_ms).ticks_ms:
        return InvalidField("the schedule has no tick before this end", field="end")
    if schedule.exclude and initial_ticks(replace(schedule, exclude=()), now_ms).ticks_ms:
        return InvalidField("never fires: every tick is excluded", field="exclude")
    field = "calendars" if schedule.calendars else "expression"
    return InvalidField("never fires: every tick is excluded", field=field)
