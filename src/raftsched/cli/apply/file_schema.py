"""Defines the keys of an `apply` file and the type of each, and converts jobs and workflow steps to SDK objects.

The JSON Schema that `raftsched apply --schema` prints is derived from the same definitions.
"""

import re
from collections.abc import Iterator
from dataclasses import replace
from datetime import date, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

from raftsched.cli.apply.defaults import SCHEDULES, applicable, has_expression
from raftsched.cli.apply.outline import Place
from raftsched.cli.apply.raw_values import Shared
from raftsched.cli.apply.value_types import (
    ANY_JSON,
    BOOLEAN,
    DURATION,
    SCALAR,
    TEXT,
    Misfit,
    Shape,
    by_name,
    choice,
    list_of,
    number,
    resources,
    table,
    warn_at,
    whole,
)
from raftsched.cli.jobs.settings import FIELDS, GROUPS, Field
from raftsched.cli.parsing.periods import order_of, read_days, read_window
from raftsched.cli.parsing.times import is_relative
from raftsched.cli.parsing.values import parse_zone
from raftsched.cli.schedules.options import parse_time_or_delay, parse_use
from raftsched.client import DependencyRule, FoldPolicy, GapPolicy, JobSpec, Node
from raftsched.model import limits

TIMES = ("run_at", "start", "end")
_ZONE = TEXT.then(parse_zone)
_TEXTS = list_of(TEXT)


def _setting(field: Field) -> Shape:
    least, most = field.setting.written
    shapes = {
        int: whole(least, most),
        float: number(least),
        bool: BOOLEAN,
        str: TEXT,
        timedelta: DURATION,
        tuple: _TEXTS,
    }
    shape = shapes.get(field.kind) or choice(field.kind)
    description = re.sub(r"--([a-z-]+)", lambda flag: flag[1].replace("-", "_"), field.setting.help)
    return Shape(shape.schema, lambda value, place: field.noted(shape.convert(value, place), warn_at(place))).about(
        description
    )


def _settings(group: str) -> dict[str, Shape]:
    """Returns the value types of the job settings in `group`, such as "retry". "" selects the top-level settings."""
    return {field.key: _setting(field) for field in FIELDS if field.group == group}


def _crons(value: Any, place: Place) -> tuple[str, ...]:
    if value == []:
        raise ValueError("needs at least one expression")
    return tuple(_TEXTS.convert(value, place)) if isinstance(value, list) else (TEXT.convert(value, place),)


def _group(name: str) -> Shape:
    return table(_settings(name)).then(lambda given: GROUPS[name](**given))


JOB_FIELDS = {
    "handler": TEXT.about("The name under which workers register the function."),
    "payload": ANY_JSON.about("The handler's input. Text is passed unchanged, other values as JSON."),
    "content_type": TEXT.about("The payload's media type."),
    "cron": Shape({"anyOf": [TEXT.schema, _TEXTS.schema]}, _crons).about(
        "A cron expression, such as '0 2 * * *', or several."
    ),
    "every": DURATION.about("An interval, such as '5m'."),
    "run_at": SCALAR.about("The time of a single run: '2030-01-31T09:00:00Z', or 'now'."),
    "delay": DURATION.about("The time from the first apply to a single run."),
    "time_zone": _ZONE.about("The IANA zone of cron, and of times without an offset."),
    "start": SCALAR.about("No tick comes before this time."),
    "end": SCALAR.about("No tick comes at or after this time."),
    "more_crons": list_of(TEXT).about("Further cron expressions."),
    "exclude": list_of(TEXT).about("Cron expressions whose times are excluded."),
    "calendars": list_of(TEXT.then(parse_use)).then(list).about("Calendars to avoid: 'NAME' or 'NAME:next-open-day'."),
    "gap": choice(GapPolicy).about("The policy for a local time that a daylight saving change skips."),
    "fold": choice(FoldPolicy).about("The policy for a local time that a daylight saving change repeats."),
    "labels": by_name(TEXT).about("Key-value pairs to filter lists by."),
    **_settings(""),
    **{name: _group(name) for name in GROUPS},
}
# In the JSON Schema, jobs and workflow steps refer to one shared definition of each field.
_SHARED = {key: replace(shape, schema={"$ref": f"#/definitions/{key}"}) for key, shape in JOB_FIELDS.items()}
EDGES = {
    "depends_on": list_of(TEXT).then(list).about("The upstream steps that this step waits for."),
    "rule": choice(DependencyRule).about("The outcomes of the upstream steps that let this step run."),
}
_JOB = table(JOB_FIELDS, required=["handler"])
_NODE = table(JOB_FIELDS | EDGES, required=["handler"])
_WINDOW = table({"start": TEXT, "end": TEXT, "time_zone": _ZONE}, required=["start", "end"])


def job_spec(given: dict[str, Any], place: Place, *, is_read_once: bool = False) -> JobSpec:
    """Builds a JobSpec from the parsed fields in `given`, which it modifies.

    `is_read_once` is true for workflow files. Only they may contain times such as "tomorrow 9am", which would mean a
    different time at each `apply`.
    """
    zone = given.pop("time_zone", None)
    times = {key: _time(given[key], zone, (*place, key), is_read_once=is_read_once) for key in TIMES if key in given}
    given.update(times)
    if zone is not None and has_expression(given):
        given["time_zone"] = zone.key
    elif zone is not None and not times:
        warn_at((*place, "time_zone"))("has no effect without a cron expression, or a time to read in it")
    if "cron" in given:
        given["cron"], *more = given["cron"]
        given["more_crons"] = (*more, *given.get("more_crons", ()))
    if isinstance(given.get("run_at"), timedelta) and "delay" not in given:
        given["delay"] = given.pop("run_at")
    return JobSpec(**given)


def _scheduled(shape: Shape, value: Any, place: Place) -> dict[str, Any]:
    """Parses the fields of a job or step, drops inherited ones that do not apply, and requires a schedule."""
    given: dict[str, Any] = shape.convert(value, place)
    if isinstance(value, Shared):
        given = applicable(given, value.inherited, place)
        if "time_zone" in value.inherited and not has_expression(given) and given.keys().isdisjoint(TIMES):
            del given["time_zone"]
    # A job whose schedule was forgotten would otherwise run at once.
    if all(given.get(key, []) == [] for key in SCHEDULES):
        raise ValueError('needs cron, every, run_at or delay, or depends_on in a workflow; run_at "now" runs it once')
    return given


def _job(value: Any, place: Place) -> JobSpec:
    return job_spec({**_scheduled(_JOB, value, place), "name": place[-1]}, place)


def _node(value: Any, place: Place) -> Node:
    given = _scheduled(_NODE, value, place)
    edges = {key: given.pop(key) for key in EDGES if key in given}
    return Node(str(place[-1]), job_spec(given, place), **edges)


def _time(text: str, zone: ZoneInfo | None, place: Place, *, is_read_once: bool) -> datetime | timedelta:
    try:
        time = parse_time_or_delay(text, zone, '"time_zone"', past_is_now=is_read_once and place[-1] == "run_at")
    except ValueError as error:
        raise Misfit(place, str(error)) from None
    if is_relative(text) and not is_read_once and not isinstance(time, timedelta):
        raise Misfit(place, f"{text!r} would mean another time at each apply; write the date")
    return time


def _window(value: Any, place: Place) -> tuple[datetime, datetime]:
    given = _WINDOW.convert(value, place)
    return read_window(given["start"], given["end"], given.get("time_zone"), '"time_zone"', warn_at(place))


def _days(value: Any, place: Place) -> Iterator[date]:
    """Yields the days lazily, so that the caller can limit their total number before all ranges are expanded."""
    texts = list_of(SCALAR).read(value, place)
    order = order_of(texts)
    days = SCALAR.then(lambda text: read_days(text, order))
    for position, text in enumerate(texts):
        yield from days.read(text, (*place, position))


_WORKFLOW = {
    "nodes": resources(Shape(table(_SHARED | EDGES, required=["handler"]).schema, _node)),
    "adopt_id": whole().about("The id of a workflow without a name that this workflow takes over."),
}
_CALENDAR = {
    "dates": Shape(_TEXTS.schema, _days).about("Closed days, or ranges such as '2030-12-24/2030-12-26'."),
    "windows": list_of(Shape(_WINDOW.schema, _window)),
}
_LIMIT = {"concurrency": whole(1), "rate_per_s": number(limits.RATE_PER_S_MIN), "burst": whole(1)}
_SCOPES = {"queue": _LIMIT, "handler": _LIMIT, "tenant": {**_LIMIT, "weight": whole(1, limits.WEIGHT_MAX)}}
FILE = table(
    {
        "$schema": TEXT,
        "application": TEXT.about("The owner of these resources. --prune needs it."),
        "namespace": TEXT.about("The namespace of the application and its resources."),
        "jobs": resources(Shape(table(_SHARED, required=["handler"]).schema, _job)),
        "workflows": resources(table(_WORKFLOW, required=["nodes"])),
        "calendars": resources(table(_CALENDAR), can_run=False),
        "limits": table({scope: resources(table(fields), can_run=False) for scope, fields in _SCOPES.items()}),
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
        "definitions": {key: shape.schema for key, shape in JOB_FIELDS.items()},
    }
