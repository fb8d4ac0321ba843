"""The layout of an application's file: its keys, their shapes, and the JSON Schema that follows from them."""

import re
from dataclasses import replace
from datetime import date, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

from raftsched.cli.apply.documents import Place
from raftsched.cli.apply.shapes import (
    ANY_JSON,
    BOOLEAN,
    DURATION,
    NUMBER,
    TEXT,
    WHOLE,
    Misfit,
    Shape,
    by_name,
    choice,
    list_of,
    table,
)
from raftsched.cli.jobs.settings import FIELDS, GROUPS
from raftsched.cli.reading.moments import is_relative
from raftsched.cli.reading.values import parse_zone
from raftsched.cli.schedules.options import parse_time_or_delay, parse_use
from raftsched.client import DependencyRule, FoldPolicy, GapPolicy, JobSpec, Node

_SCHEDULES = ("cron", "every", "run_at", "delay")
TIMES = ("run_at", "start", "end")
_ZONE = TEXT.then(parse_zone)
_SHAPES = {int: WHOLE, float: NUMBER, bool: BOOLEAN, str: TEXT, timedelta: DURATION, tuple: list_of(TEXT)}


def _settings(group: str) -> dict[str, Shape]:
    """The shapes of the settings of JobSpec, or of one of its groups."""
    return {
        field.key: (_SHAPES.get(field.kind) or choice(field.kind)).about(
            re.sub(r"--([a-z-]+)", lambda flag: flag[1].replace("-", "_"), field.setting.help)
        )
        for field in FIELDS
        if field.group == group
    }


def _group(name: str) -> Shape:
    return table(_settings(name)).then(lambda given: GROUPS[name](**given))


JOB_FIELDS = {
    "handler": TEXT.about("The name under which workers register the function."),
    "payload": ANY_JSON.about("The handler's input. Text goes as it is, other values as JSON."),
    "content_type": TEXT.about("The payload's media type."),
    "cron": TEXT.about("A cron expression, such as '0 2 * * *'."),
    "every": DURATION.about("An interval, such as '5m'."),
    "run_at": TEXT.about("The time of a single run: '2030-01-31T09:00:00Z', or 'now'."),
    "delay": DURATION.about("The time from the first apply to a single run."),
    "time_zone": _ZONE.about("The IANA zone of cron, and of times without an offset."),
    "start": TEXT.about("No tick comes before this time."),
    "end": TEXT.about("No tick comes at or after this time."),
    "more_crons": list_of(TEXT).about("Further cron expressions."),
    "exclude": list_of(TEXT).about("Cron expressions whose times are left out."),
    "calendars": list_of(TEXT.then(parse_use)).then(list).about("Calendars to avoid: 'NAME' or 'NAME:next-open-day'."),
    "gap": choice(GapPolicy).about("The policy for a time that the clocks skip."),
    "fold": choice(FoldPolicy).about("The policy for a time that comes twice."),
    "labels": by_name(TEXT).about("Pairs to filter lists by."),
    **_settings(""),
    **{name: _group(name) for name in GROUPS},
}
# Jobs and nodes share the definitions of their fields.
_SHARED = {key: replace(shape, schema={"$ref": f"#/definitions/{key}"}) for key, shape in JOB_FIELDS.items()}
_JOB = table(_SHARED, required=["handler"])
EDGES = {
    "depends_on": list_of(TEXT).then(list).about("The nodes that come before this node."),
    "rule": choice(DependencyRule).about("The ends of depends_on that let this node run."),
}
_NODE = table(_SHARED | EDGES, required=["handler"])
_WINDOW = table({"start": TEXT, "end": TEXT, "time_zone": _ZONE}, required=["start", "end"])


def job_spec(given: dict[str, Any], place: Place, *, is_read_once: bool = False) -> JobSpec:
    """The job with these fields. Only a file that `is_read_once` may have times such as "tomorrow 9am"."""
    zone = given.pop("time_zone", None)
    times = {key: _time(given[key], zone, (*place, key), is_read_once=is_read_once) for key in TIMES if key in given}
    given.update(times)
    if zone is not None and ("cron" in given or not times):
        given["time_zone"] = zone.key
    if isinstance(given.get("run_at"), timedelta) and "delay" not in given:
        given["delay"] = given.pop("run_at")
    return JobSpec(**given)


def _job(given: dict[str, Any], place: Place, *, depends: bool = False) -> JobSpec:
    # A job whose schedule was forgotten would otherwise run at once.
    if not depends and given.keys().isdisjoint(_SCHEDULES):
        raise ValueError('needs cron, every, run_at or delay, or depends_on in a workflow; run_at "now" runs it once')
    return job_spec(given, place)


def _node(value: Any, place: Place) -> Node:
    given = _NODE.convert(value, place)
    edges = {key: given.pop(key) for key in EDGES if key in given}
    return Node(str(place[-1]), _job(given, place, depends=bool(edges.get("depends_on"))), **edges)


def _time(text: str, zone: ZoneInfo | None, place: Place, *, is_read_once: bool) -> datetime | timedelta:
    try:
        time = parse_time_or_delay(text, zone, '"time_zone"', past_is_now=is_read_once and place[-1] == "run_at")
    except ValueError as error:
        raise Misfit(place, str(error)) from None
    if is_relative(text) and not is_read_once and not isinstance(time, timedelta):
        raise Misfit(place, f"{text!r} would mean another time at each apply; write the date")
    return time


def _window(value: Any, place: Place) -> tuple[Any, ...]:
    given = _WINDOW.convert(value, place)
    for key in ("start", "end"):
        if is_relative(given[key]):
            raise Misfit((*place, key), f"{given[key]!r} would mean another time at each apply; write the date")
    return tuple(
        _time(given[key], given.get("time_zone"), (*place, key), is_read_once=False) for key in ("start", "end")
    )


def _date(text: str) -> date:
    try:
        return date.fromisoformat(text)
    except ValueError:
        raise ValueError(f"{text[:40]!r} is not a day such as 2030-12-25") from None


_WORKFLOW = {
    "nodes": by_name(Shape(_NODE.schema, _node)),
    "adopt_id": WHOLE.about("The id of a workflow without a name that this workflow takes over."),
}
_CALENDAR = {"dates": list_of(TEXT.then(_date)), "windows": list_of(Shape(_WINDOW.schema, _window))}
_LIMIT = {"concurrency": WHOLE, "rate_per_s": NUMBER, "burst": WHOLE}
_SCOPES = {"queue": _LIMIT, "handler": _LIMIT, "tenant": {**_LIMIT, "weight": WHOLE}}
FILE = table(
    {
        "$schema": TEXT,
        "application": TEXT.about("The owner of these resources. --prune needs it."),
        "namespace": TEXT.about("The namespace of the application and its resources."),
        "jobs": by_name(
            Shape(_JOB.schema, lambda value, place: _job({**_JOB.convert(value, place), "name": place[-1]}, place))
        ),
        "workflows": by_name(table(_WORKFLOW, required=["nodes"])),
        "calendars": by_name(table(_CALENDAR)),
        "limits": table({scope: by_name(table(fields)) for scope, fields in _SCOPES.items()}),
    }
)


def json_schema() -> dict[str, Any]:
    """The schema for editors. Bounds, and rules between settings, are checked by the cluster."""
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "A file for raftsched apply",
        **FILE.schema,
        "definitions": {key: shape.schema for key, shape in JOB_FIELDS.items()},
    }
