"""Converts job schedules and calendars to protobuf messages and back."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import date, datetime, timedelta
from typing import cast

from google.protobuf.message import Message

from raftsched.client.errors import InvalidField
from raftsched.client.messages.fields import (
    EPOCH,
    as_duration,
    assign,
    counted_from,
    extend,
    is_duration,
    member_name,
    require,
    set_duration,
    set_interval,
    set_time,
    time_value,
)
from raftsched.client.messages.zones import by_newest_rules
from raftsched.client.types import values
from raftsched.client.types.schedules import Calendar, CalendarRule, CalendarUse, FoldPolicy, GapPolicy
from raftsched.v1 import calendar_pb2, job_pb2

_KINDS = ("run_at", "delay", "cron", "every")
_CRON_ONLY = ("more_crons", "exclude", "gap", "fold", "calendars")
_BOUNDS = ("start", "end")
# The fields of a JobSpec that `set_schedule` reads.
SCHEDULE_FIELDS = (*_KINDS, "depends_on", "rule", "time_zone", *_CRON_ONLY, *_BOUNDS)


def set_schedule(job: job_pb2.Job, spec: values.JobSpec, *, is_needed: bool) -> None:
    """Sets the job's schedule. With `is_needed`, a spec without a schedule runs once, now. Raises InvalidField."""
    given = [name for name in _KINDS if getattr(spec, name) is not None]
    if len(given) + bool(spec.depends_on) > 1:
        hint = "; to delay a recurring job, pass a timedelta as start" if given[0] == "delay" and given[1:] else ""
        raise InvalidField(f"give at most one of run_at, delay, cron, every and depends_on{hint}", field="schedule")
    if spec.rule is not values.DependencyRule.UNSPECIFIED and not spec.depends_on:
        # A dependency rule without upstreams is accepted if the job has no schedule, and if the rule is met without any
        # upstream. The job then runs at once.
        if given or not is_needed:
            raise InvalidField("only a job with depends_on has a rule", field="rule")
        if member_name(values.DependencyRule, spec.rule, "rule") in ("ANY_SUCCESS", "ANY_FAILED"):
            raise InvalidField("can never be met, because depends_on is empty", field="rule")
    if spec.time_zone and spec.every is not None:
        spec = replace(spec, every=None, cron=zoned_interval(spec.every))
        if spec.start is None:
            raise InvalidField("an interval with a time zone needs its first day and time", field="start")
    if spec.time_zone and spec.cron is None:
        raise InvalidField("only a cron schedule or an interval of whole days has a time zone", field="time_zone")
    for field in _CRON_ONLY:
        if getattr(spec, field) not in ((), [], "UNSPECIFIED") and spec.cron is None:
            raise InvalidField("applies only to a cron schedule", field=field)
    bounds = [bound for bound in _BOUNDS if getattr(spec, bound) is not None]
    if bounds and spec.every is None and spec.cron is None:
        raise InvalidField("applies only to a cron or interval schedule", field=bounds[0])
    if spec.cron is not None:
        _set_cron(job.cron, spec)
    elif spec.depends_on:
        _set_upstreams(job.dependencies, spec.depends_on)
        set_rule(job.dependencies, spec.rule)
    elif spec.every is not None:
        set_interval(job.interval.every, spec.every, "every")
    elif is_needed or given:
        set_one_off(job, spec)
    for bound in bounds:
        _set_bound(job, bound, getattr(spec, bound))


def zoned_interval(every: timedelta | float) -> str:
    """Returns the cron expression for an interval with a time zone. Raises InvalidField."""
    days, rest = divmod(as_duration(every, "every"), timedelta(days=1))
    if rest or days < 1:
        raise InvalidField("only an interval of whole days may have a time zone", field="time_zone")
    return f"@every {days}d"


def lacks_time_zone(spec: values.JobSpec) -> bool:
    """Whether the spec has a `cron` without a time zone. `@every` and `rate()` need none, so they do not count."""
    return isinstance(spec.cron, str) and not is_interval(spec.cron) and not spec.time_zone


def is_interval(expression: str) -> bool:
    return expression.lstrip().lower().startswith(("@every", "rate"))


def set_one_off(job: job_pb2.Job, spec: values.JobSpec) -> None:
    """Sets or replaces the time of a one-off job. Raises InvalidField."""
    if spec.run_at is not None:
        set_time(job.run_at, spec.run_at, "run_at")
    elif spec.delay is not None and (delay := as_duration(spec.delay, "delay")):
        set_duration(job.delay, delay, "delay")
    else:
        # The spec has neither a time nor a delay, and the cluster runs a job with a past time now. The epoch is used
        # instead of the current time, so that a repeated request is identical.
        set_time(job.run_at, EPOCH, "run_at")


def _set_bound(job: job_pb2.Job, bound: str, value: datetime | timedelta | float) -> None:
    if is_duration(value):
        set_duration(getattr(job, f"{bound}_delay"), as_duration(value, bound), bound)
    else:
        moment = by_newest_rules(value) if isinstance(value, datetime) else value
        set_time(getattr(recurrence(job), bound), moment, bound)


def _set_cron(cron: job_pb2.Cron, spec: values.JobSpec) -> None:
    cron.SetInParent()
    assign(cron, "expression", spec.cron, "cron")
    assign(cron, "time_zone", spec.time_zone)
    for field, name in (("more_expressions", "more_crons"), ("exclude", "exclude")):
        extend(cron, field, getattr(spec, name), name)
    if spec.gap is not GapPolicy.UNSPECIFIED:
        assign(cron, "gap", f"GAP_POLICY_{member_name(GapPolicy, spec.gap, 'gap')}")
    if spec.fold is not FoldPolicy.UNSPECIFIED:
        assign(cron, "fold", f"FOLD_POLICY_{member_name(FoldPolicy, spec.fold, 'fold')}")
    if isinstance(spec.calendars, str) or not isinstance(spec.calendars, Iterable):
        raise InvalidField("must be a sequence of calendars", field="calendars")
    for number, given in enumerate(spec.calendars):
        use = CalendarUse(given) if isinstance(given, str) else given
        require(use, CalendarUse, f"calendars[{number}]")
        added = cron.calendars.add()
        assign(added, "calendar", use.calendar)
        assign(added, "rule", f"CALENDAR_RULE_{member_name(CalendarRule, use.rule, 'calendars')}")


def recurrence(job: job_pb2.Job) -> job_pb2.Cron | job_pb2.Interval:
    """Returns the job's Cron or Interval message, both of which have `start` and `end`."""
    return job.interval if job.WhichOneof("schedule") == "interval" else job.cron


def calendar_message(calendar: Calendar, namespace: str) -> calendar_pb2.Calendar:
    """Builds the message for a calendar. `namespace` is used if the calendar has none. Raises InvalidField."""
    message = calendar_pb2.Calendar()
    assign(message, "namespace", calendar.namespace or namespace)
    assign(message, "name", calendar.name)
    for number, day in enumerate(calendar.dates):
        if not isinstance(day, date) or isinstance(day, datetime):
            raise InvalidField("must be a datetime.date", field=f"dates[{number}]")
        message.dates.append(day.isoformat())
    for number, given in enumerate(calendar.windows):
        if not isinstance(given, Sequence) or len(given) != 2:
            raise InvalidField("must be a start and an end", field=f"windows[{number}]")
        start, end = given
        window = message.windows.add()
        set_time(window.start, start, f"windows[{number}]")
        set_time(window.end, end, f"windows[{number}]")
    return message


def calendar_value(calendar: calendar_pb2.Calendar) -> Calendar:
    return Calendar(
        calendar.name,
        tuple(map(date.fromisoformat, calendar.dates)),
        tuple((time_value(window.start), time_value(window.end)) for window in calendar.windows),
        namespace=calendar.namespace,
    )


def set_rule(message: Message, rule: values.DependencyRule) -> None:
    if rule is not values.DependencyRule.UNSPECIFIED:
        assign(message, "rule", f"DEPENDENCY_RULE_{member_name(values.DependencyRule, rule, 'rule')}")


def upstream_keys(upstreams: Iterable[int | str | values.JobHandle]) -> tuple[int | str, ...]:
    """Returns a copy of `depends_on` in which job ids replace handles. Raises InvalidField or NotSentYet."""
    if isinstance(upstreams, str | bytes) or not isinstance(upstreams, Iterable):
        raise InvalidField("must be a sequence of ids and names, or of handles", field="depends_on")
    return tuple(cast("int | str", getattr(one, "job_id", one)) for one in upstreams)


def _set_upstreams(dependencies: job_pb2.Dependencies, upstreams: Iterable[int | str | values.JobHandle]) -> None:
    for position, upstream in enumerate(upstream_keys(upstreams)):
        with counted_from(position):
            extend(dependencies, "job_names" if isinstance(upstream, str) else "job_ids", [upstream], "depends_on")
