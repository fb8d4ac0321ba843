"""Defines the keys of an `apply` file and the type of each, and converts jobs and workflow steps to SDK objects.

The JSON Schema that `raftsched apply --schema` prints is derived from the same definitions.
"""

import contextlib
import re
from collections.abc import Collection, Iterator
from dataclasses import replace
from datetime import date, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

from raftsched.cli.apply.hosts import HOSTS, JobOnHosts, check_settings
from raftsched.cli.apply.outline import KeyPath, path_of
from raftsched.cli.apply.payload_checks import warn_about_content_type
from raftsched.cli.apply.raw_values import SharedMapping
from raftsched.cli.apply.value_types import (
    ANY_JSON,
    BOOLEAN,
    DURATION,
    SCALAR,
    TEXT,
    InvalidValue,
    ValueType,
    by_name,
    choice,
    explaining_zero,
    list_of,
    number,
    resources,
    table,
    warn_at,
    whole_number,
)
from raftsched.cli.jobs.settings import FIELDS, GROUPS, Field
from raftsched.cli.parsing.input_warnings import warn
from raftsched.cli.parsing.periods import order_of, read_days, read_window
from raftsched.cli.parsing.times import is_relative
from raftsched.cli.parsing.values import parse_zone
from raftsched.cli.schedules.options import keeps_local_time, parse_calendar_use, parse_time_or_delay
from raftsched.client import DependencyRule, FoldPolicy, GapPolicy, JobSpec, Node
from raftsched.model import errors, limits
from raftsched.model.cron_input import every_ms
from raftsched.model.job_settings import SETTINGS, JobKind

TIMES = ("run_at", "start", "end")
_ZONE = TEXT.then(parse_zone)
_TEXTS = list_of(TEXT)

_SCHEDULES = ("cron", "every", "run_at", "delay", "depends_on")
# The settings that only some kinds of schedule can have.
_CRON_ONLY = ("more_crons", "exclude", "calendars", "gap", "fold")
_RECURRING_ONLY = ("start", "end")
_NOT_FOR = {kind: [setting.name for setting in SETTINGS if kind in setting.not_for] for kind in JobKind}
# These settings restrict when a job runs. Dropping one deserves a warning, since the job may then run unexpectedly.
_RESTRICTING = ("exclude", "calendars", "start", "end")


def _setting(field: Field) -> ValueType:
    least, most = field.setting.written
    value_types = {
        int: whole_number(least, most),
        float: number(least),
        bool: BOOLEAN,
        str: TEXT,
        timedelta: DURATION,
        tuple: _TEXTS,
    }
    value_type = value_types.get(field.kind) or choice(field.kind)
    description = re.sub(r"--([a-z-]+)", lambda flag: flag[1].replace("-", "_"), field.setting.help)
    if field.setting.zero:
        value_type = explaining_zero(value_type, field.setting.zero)
    return value_type.with_description(description)


def _settings(group: str) -> dict[str, ValueType]:
    """Returns the value types of the job settings in `group`, such as "retry". "" selects the top-level settings."""
    return {field.key: _setting(field) for field in FIELDS if field.group == group}


def _crons(value: Any, key_path: KeyPath) -> tuple[str, ...]:
    if value == []:
        raise ValueError("needs at least one expression")
    return tuple(_TEXTS.convert(value, key_path)) if isinstance(value, list) else (TEXT.convert(value, key_path),)


def _group(name: str) -> ValueType:
    return table(_settings(name)).then(lambda given: GROUPS[name](**given))


JOB_FIELDS = {
    "handler": TEXT.with_description("The name under which workers register the function."),
    "payload": ANY_JSON.with_description("The handler's input. Text is passed unchanged, other values as JSON."),
    "content_type": TEXT.with_description("The payload's media type."),
    "cron": ValueType({"anyOf": [TEXT.schema, _TEXTS.schema]}, _crons).with_description(
        "A cron expression, such as '0 2 * * *', or several."
    ),
    "every": DURATION.with_description("An interval, such as '5m'."),
    "run_at": SCALAR.with_description("The time of a single run: '2030-01-31T09:00:00Z', or 'now'."),
    "delay": DURATION.with_description("The time from the first apply to a single run."),
    "time_zone": _ZONE.with_description("The IANA zone of cron, of intervals of days, and of times without an offset."),
    "start": SCALAR.with_description("No tick comes before this time."),
    "end": SCALAR.with_description("No tick comes at or after this time."),
    "more_crons": list_of(TEXT).with_description("Further cron expressions."),
    "exclude": list_of(TEXT).with_description("Cron expressions whose times are excluded."),
    "calendars": list_of(TEXT.then(parse_calendar_use))
    .then(list)
    .with_description("Calendars to avoid: 'NAME' or 'NAME:next-open-day'."),
    "gap": choice(GapPolicy).with_description("The policy for a local time that a daylight saving change skips."),
    "fold": choice(FoldPolicy).with_description("The policy for a local time that a daylight saving change repeats."),
    "labels": by_name(TEXT).with_description("Key-value pairs to filter lists by."),
    **_settings(""),
    **{name: _group(name) for name in GROUPS},
}
# In the JSON Schema, jobs and workflow steps refer to one shared definition of each field.
_SHARED = {key: replace(value_type, schema={"$ref": f"#/definitions/{key}"}) for key, value_type in JOB_FIELDS.items()}
EDGES = {
    "depends_on": list_of(TEXT).then(list).with_description("The upstream steps that this step waits for."),
    "rule": choice(DependencyRule).with_description("The outcomes of the upstream steps that let this step run."),
}
_JOB = table(JOB_FIELDS | {"hosts": HOSTS}, required=["handler"])
_NODE = table(JOB_FIELDS | EDGES, required=["handler"])
_WINDOW = table({"start": TEXT, "end": TEXT, "time_zone": _ZONE}, required=["start", "end"])


def job_spec(given: dict[str, Any], key_path: KeyPath, *, is_read_once: bool = False) -> JobSpec:
    """Builds a JobSpec from the parsed fields in `given`, which it modifies.

    `is_read_once` is true for the file of `workflow create`. Only that file may contain times such as "tomorrow 9am".
    An `apply` file is applied again and again, and would then mean a different time on each day.
    """
    zone = given.pop("time_zone", None)
    times = {key: _time(given[key], zone, (*key_path, key), is_read_once=is_read_once) for key in TIMES if key in given}
    given.update(times)
    if zone is not None and (_has_expression(given) or _is_local_interval(given, zone)):
        given["time_zone"] = zone.key
    elif zone is not None and not times:
        warn_at((*key_path, "time_zone"))("has no effect without a cron expression, or a time to read in it")
    if "cron" in given:
        given["cron"], *more = given["cron"]
        given["more_crons"] = (*more, *given.get("more_crons", ()))
    if isinstance(given.get("run_at"), timedelta) and "delay" not in given:
        given["delay"] = given.pop("run_at")
    job = JobSpec(**given)
    warn_about_content_type(job, key_path)
    return job


def _scheduled(value_type: ValueType, value: Any, key_path: KeyPath) -> dict[str, Any]:
    """Parses the fields of a job or step, and requires a schedule.

    Fields that the YAML merge key `<<` brought in are dropped if the job's kind of schedule cannot have them.
    """
    given: dict[str, Any] = value_type.convert(value, key_path)
    if isinstance(value, SharedMapping):
        given = _applicable_settings(given, value.inherited, key_path)
        if "time_zone" in value.inherited and not _has_expression(given) and given.keys().isdisjoint(TIMES):
            del given["time_zone"]
    # A job whose schedule was forgotten would otherwise run at once.
    if all(given.get(key, []) == [] for key in _SCHEDULES):
        raise ValueError('needs cron, every, run_at or delay, or depends_on in a workflow; run_at "now" runs it once')
    return given


def _has_expression(job: dict[str, Any]) -> bool:
    """Whether the job has a cron expression, other than one for an interval such as "@every 5m"."""
    return "cron" in job and not job["cron"][0].lstrip().lower().startswith(("@every", "rate"))


def _is_local_interval(job: dict[str, Any], zone: ZoneInfo) -> bool:
    """Whether the job has an interval, as `every` or as `cron`, that keeps the local time of its start."""
    every = job.get("every")
    if "cron" in job:
        # The cluster reports an invalid expression.
        with contextlib.suppress(errors.InvalidField):
            every = timedelta(milliseconds=every_ms(job["cron"][0]) or 0)
    return isinstance(job.get("start"), datetime) and keeps_local_time(every, zone.key)


def _applicable_settings(given: dict[str, Any], inherited: Collection[str], key_path: KeyPath) -> dict[str, Any]:
    """Returns the settings in `given`, minus the `inherited` ones that the job's kind of schedule cannot have.

    This lets one YAML block of defaults serve every kind of job. A setting is inherited if the YAML merge key `<<`
    brought it in. For example, a one-off job ignores an inherited `calendars`. A setting that is written in the job
    itself is kept, so that the cluster rejects it if it does not apply.

    A schedule that is written in the job itself replaces an inherited schedule. `key_path` is the job's place in the
    file, for warnings.
    """
    if any(given.get(key, []) != [] and key not in inherited for key in _SCHEDULES):
        given = {key: value for key, value in given.items() if key not in _SCHEDULES or key not in inherited}
    if given.get("depends_on"):
        inapplicable = [*_CRON_ONLY, *_RECURRING_ONLY, *_NOT_FOR[JobKind.DEPENDENT]]
    elif _has_expression(given):
        inapplicable = ["rule"]
    elif "every" in given:
        inapplicable = ["rule", *_CRON_ONLY]
    else:
        inapplicable = ["rule", *_CRON_ONLY, *_RECURRING_ONLY, *(() if "cron" in given else _NOT_FOR[JobKind.ONE_OFF])]
    dropped = [key for key in inapplicable if key in inherited]
    # Warn if a dropped setting restricts when the job runs, such as `exclude`. A dependent step needs no warning: it
    # runs only after the workflow's root steps, which keep such inherited settings.
    if not given.get("depends_on") and (missed := [key for key in dropped if key in _RESTRICTING and given[key]]):
        warn(f"{path_of(key_path)}: ignores the inherited {' and '.join(missed)}, which its schedule cannot have")
    return {key: value for key, value in given.items() if key not in dropped}


def _job(value: Any, key_path: KeyPath) -> JobSpec | JobOnHosts:
    given = {**_scheduled(_JOB, value, key_path), "name": key_path[-1]}
    if not (hosts := given.pop("hosts", ())):
        return job_spec(given, key_path)
    check_settings(given, key_path)
    return JobOnHosts(job_spec(given, key_path), hosts)


def _node(value: Any, key_path: KeyPath) -> Node:
    if isinstance(value, dict) and "hosts" in value:
        raise InvalidValue((*key_path, "hosts"), "a step runs on one queue; declare a step for each host, with `queue`")
    given = _scheduled(_NODE, value, key_path)
    edges = {key: given.pop(key) for key in EDGES if key in given}
    return Node(str(key_path[-1]), job_spec(given, key_path), **edges)


def _time(text: str, zone: ZoneInfo | None, key_path: KeyPath, *, is_read_once: bool) -> datetime | timedelta:
    try:
        time = parse_time_or_delay(text, zone, '"time_zone"', past_is_now=is_read_once and key_path[-1] == "run_at")
    except ValueError as error:
        raise InvalidValue(key_path, str(error)) from None
    if is_relative(text) and not is_read_once and not isinstance(time, timedelta):
        raise InvalidValue(key_path, f"{text!r} would mean another time at each apply; write the date")
    return time


def _window(value: Any, key_path: KeyPath) -> tuple[datetime, datetime]:
    given = _WINDOW.convert(value, key_path)
    return read_window(given["start"], given["end"], given.get("time_zone"), '"time_zone"', warn_at(key_path))


def _days(value: Any, key_path: KeyPath) -> Iterator[date]:
    """Yields the days lazily, so that the caller can limit their total number before all ranges are expanded."""
    texts = list_of(SCALAR).read(value, key_path)
    order = order_of(texts)
    days = SCALAR.then(lambda text: read_days(text, order))
    for position, text in enumerate(texts):
        yield from days.read(text, (*key_path, position))


_WORKFLOW = {
    "nodes": resources(ValueType(table(_SHARED | EDGES, required=["handler"]).schema, _node)),
    "adopt_id": whole_number().with_description("The id of an existing workflow without a name, which gets this name."),
}
_CALENDAR = {
    "dates": ValueType(_TEXTS.schema, _days).with_description(
        "Closed days, or ranges such as '2030-12-24/2030-12-26'."
    ),
    "windows": list_of(ValueType(_WINDOW.schema, _window)),
}
_LIMIT = {
    "concurrency": whole_number(1),
    "rate_per_s": number(limits.RATE_PER_S_MIN),
    "burst": whole_number(1),
    "circuit_breaker": BOOLEAN,
}
_WEIGHT = whole_number(1, limits.WEIGHT_MAX)
_SCOPES = {"queue": _LIMIT, "handler": {**_LIMIT, "ignore_streaks": BOOLEAN}, "tenant": {**_LIMIT, "weight": _WEIGHT}}
FILE = table(
    {
        "$schema": TEXT,
        "application": TEXT.with_description("The owner of these resources. --prune needs it."),
        "namespace": TEXT.with_description("The namespace of the application and its resources."),
        "jobs": resources(ValueType(table(_SHARED | {"hosts": HOSTS}, required=["handler"]).schema, _job)),
        "workflows": resources(table(_WORKFLOW, required=["nodes"])),
        "calendars": resources(table(_CALENDAR)),
        "limits": table({scope: resources(table(fields)) for scope, fields in _SCOPES.items()}),
    }
)


def json_schema() -> dict[str, Any]:
    """Returns the JSON Schema for editors.

    The schema omits most bounds and all rules that involve several settings. The cluster checks those.
    """
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "A file for raftsched apply",
        **FILE.schema,
        "definitions": {key: value_type.schema for key, value_type in JOB_FIELDS.items()},
    }
