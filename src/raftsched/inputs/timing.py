"""Validates the timing of a job, and converts a cron schedule to its stored form. It needs no cluster.

A cron field may be *hashed* (`H`): it is replaced by a value derived from the job's name, or from its handler if it has
no name, to spread jobs over time.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.inputs import delays, validate
from raftsched.inputs.settings import DEFAULT_TIME_ZONE
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.cron import parse_cron
from raftsched.model.cron_input import every_ms, is_hashed, resolve_expression
from raftsched.model.errors import InvalidField, RaftschedError
from raftsched.model.recurrence import ZONED_INTERVAL, CronSchedule
from raftsched.model.schedule import (
    INITIAL_TICKS,
    TickBatch,
    check_schedule,
    first_interval_tick,
    initial_ticks,
    more_ticks,
)
from raftsched.v1 import job_pb2

# The fields of raftsched.v1.Cron other than `expression` and `time_zone`.
_OTHERS = ("more_expressions", "exclude", "gap", "fold", "start", "end", "calendars")


def first_run_ms(job: job_pb2.Job, now_ms: int) -> int | None:
    """Validates the timing of a job that is saved now, apart from what its calendars do. Raises InvalidField.

    Returns its date or its first tick, or None if its end has passed.
    """
    job = delays.with_times(job, now_ms)
    if job.HasField("run_at"):
        return bounded_ms(job.run_at, "run_at", now_ms)
    checks_jitter = job.jitter_mode == job_pb2.JITTER_MODE_AROUND and not job.cron.calendars
    schedule = schedule_of_cron(job, job.namespace, now_ms) if job.HasField("cron") else None
    if schedule is None or schedule.every_ms:
        length_ms, interval = schedule.every_ms if schedule else interval_ms(job.interval), job.interval
        start_ms = bounded_ms(interval.start, "interval.start", now_ms) if interval.HasField("start") else None
        if start_ms is not None and interval.HasField("end") and interval.end.ToMilliseconds() <= start_ms:
            raise InvalidField("not later than the start", field="interval.end")
        first_ms, end_ms = first_interval_tick(length_ms, start_ms, now_ms), interval_end_ms(interval, 0, now_ms)
        ticks_ms = [] if 0 < end_ms <= first_ms else [first_ms, first_ms + length_ms]
    else:
        value = CronSchedule.of(schedule)
        batch = more_ticks(value, now_ms, now_ms, limit=INITIAL_TICKS if checks_jitter else 1)
        if not (ticks_ms := batch.ticks_ms) and (cause := never_fires(value, now_ms, batch)).field != "end":
            raise InvalidField(cause.message, field=f"cron.{cause.field}")
    if job.HasField("catch_up_interval"):
        check_catch_up_interval(job)
    if checks_jitter:
        check_jitter_around(job, ticks_ms)
    return ticks_ms[0] if ticks_ms else None


def interval_ms(interval: job_pb2.Interval) -> int:
    low_ms, high_ms = limits.INTERVAL_MIN_MS, limits.INTERVAL_MAX_MS
    return validate.duration_ms(interval.every, "interval.every", low_ms=low_ms, high_ms=high_ms)


def check_jitter_around(job: job_pb2.Job, ticks_ms: Sequence[int]) -> None:
    """Raises InvalidField if the jitter is more than half the shortest gap between these consecutive ticks."""
    jitter_ms = validate.milliseconds(job.jitter)
    gap_ms = min((after_ms - before_ms for before_ms, after_ms in pairwise(ticks_ms)), default=None)
    if gap_ms is not None and 2 * jitter_ms > gap_ms:
        raise InvalidField(
            f"{validate.duration_text(jitter_ms)} is more than half the time between two ticks, which is"
            f" {validate.duration_text(gap_ms)} at the least; shorten it, or use jitter_mode AFTER",
            field="jitter",
        )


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
        job.cron.expression = _resolved(job.cron.expression, seed_of(job), "expression")
        job.cron.more_expressions[:] = _all_resolved(job.cron.more_expressions, seed_of(job), "more_expressions")
        job.cron.exclude[:] = _all_resolved(job.cron.exclude, seed_of(job), "exclude")
    except InvalidField as error:
        error.field = f"cron.{error.field}"
        raise


def schedule_of_cron(job: job_pb2.Job, namespace: str, now_ms: int) -> command_pb2.Schedule:
    """Validates the job's cron schedule, and returns its stored form. `@every` without a zone gives an interval.

    Raises InvalidField, with a field path that starts with "cron.".
    """
    try:
        return _every(job.cron) or _cron(job.cron, seed_of(job), namespace, now_ms)
    except RaftschedError as error:
        error.field = f"cron.{error.field}"
        raise


def interval_end_ms(interval: job_pb2.Interval, first_ms: int, now_ms: int) -> int:
    """Returns the interval's end, or 0 if it has none. Raises InvalidField unless the end is after `first_ms`."""
    if not interval.HasField("end"):
        return 0
    end_ms = bounded_ms(interval.end, "interval.end", now_ms)
    if end_ms <= first_ms:
        raise InvalidField("the schedule has no tick before this end", field="interval.end")
    return end_ms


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


def ticks_per_day(schedule: command_pb2.Schedule) -> int:
    """Returns the number of ticks that a cron schedule has on a day that all of its expressions match."""
    crons = map(parse_cron, CronSchedule.of(schedule).expressions)
    return sum(len(cron.hours) * len(cron.seconds_of_hour) for cron in crons)


def never_fires(schedule: CronSchedule, now_ms: int, batch: TickBatch) -> InvalidField:
    """Returns the error for a schedule without ticks. The error names the field that is the cause."""
    if not batch.is_final:
        return InvalidField("the exclusions cover so many ticks that no tick was found", field="exclude")
    if schedule.end_ms is not None and initial_ticks(replace(schedule, end_ms=None), now_ms).ticks_ms:
        return InvalidField("the schedule has no tick before this end", field="end")
    if schedule.exclude and initial_ticks(replace(schedule, exclude=()), now_ms).ticks_ms:
        return InvalidField("never fires: every tick is excluded", field="exclude")
    field = "calendars" if schedule.calendars else "expression"
    return InvalidField("never fires: every tick is excluded", field=field)


def bounded_ms(moment: Timestamp, field: str, now_ms: int) -> int:
    time_ms = validate.timestamp_ms(moment, field)
    if time_ms > now_ms + limits.HORIZON_MS:
        raise InvalidField(f"more than {validate.duration_text(limits.HORIZON_MS)} from now", field=field)
    return time_ms


def seed_of(job: job_pb2.Job) -> str:
    return job.name or job.handler


def _every(cron: job_pb2.Cron) -> command_pb2.Schedule | None:
    length_ms = every_ms(cron.expression)
    if length_ms is None or (cron.time_zone and not length_ms % limits.DAY_MS):
        return None
    if cron.time_zone:
        raise InvalidField("only an interval of whole days may have a time zone", field="time_zone")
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
        expression="" if every_ms(cron.expression) else _resolved(cron.expression, seed, "expression"),
        time_zone=cron.time_zone or DEFAULT_TIME_ZONE,
        more_expressions=_all_resolved(cron.more_expressions, seed, "more_expressions"),
        exclude=_all_resolved(cron.exclude, seed, "exclude"),
        # Store defaults as 0, so that stating a default and omitting it give the same schedule.
        gap=0 if cron.gap == job_pb2.GAP_POLICY_SHIFT else cron.gap,
        fold=0 if cron.fold == job_pb2.FOLD_POLICY_FIRST else cron.fold,
    )
    if cron.HasField("start"):
        schedule.start_ms = bounded_ms(cron.start, "start", now_ms)
    if cron.HasField("end"):
        schedule.end_ms = bounded_ms(cron.end, "end", now_ms)
        if schedule.end_ms <= max(schedule.start_ms, 0):
            raise InvalidField("not later than the start", field="end")
    if length_ms := every_ms(cron.expression):
        if schedule.start_ms <= 0:
            raise InvalidField("an interval with a time zone needs its first day and time, after 1970", field="start")
        if cron.more_expressions:
            raise InvalidField("@every must be the only expression", field="more_expressions")
        schedule.expression = f"{ZONED_INTERVAL}{length_ms // limits.DAY_MS}d"
    check_schedule(CronSchedule.of(schedule))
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
