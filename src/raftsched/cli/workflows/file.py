"""Files that describe workflows: JSON, each job with the fields of the SDK's JobSpec."""

import dataclasses
import json
from collections.abc import Sequence
from datetime import timedelta
from enum import StrEnum
from typing import Any, TypeVar
from zoneinfo import ZoneInfo

from raftsched.cli.reading.text_files import decoded, has_undecoded, with_unix_line_ends
from raftsched.cli.reading.values import parse_zone, usual_word
from raftsched.cli.schedules.options import parse_time_or_delay, parse_use
from raftsched.client import (
    Backoff,
    CatchUpPolicy,
    DependencyRule,
    FoldPolicy,
    GapPolicy,
    JitterMode,
    JobSpec,
    Node,
    OverlapPolicy,
    Retention,
    RetryPolicy,
)
from raftsched.model.durations import parse_duration_ms
from raftsched.model.limits import WORKFLOW_MAX_NODES

# Fields of JobSpec and RetryPolicy that are written as text.
_ENUMS: dict[str, type[StrEnum]] = {
    "overlap": OverlapPolicy,
    "catch_up": CatchUpPolicy,
    "backoff": Backoff,
    "jitter_mode": JitterMode,
    "gap": GapPolicy,
    "fold": FoldPolicy,
}
_NODE_FIELDS = ("name", "job", "depends_on", "rule")
# Nodes depend on each other, not on jobs elsewhere.
_NOT_IN_A_NODE = ("depends_on", "rule")

S = TypeVar("S", JobSpec, RetryPolicy, Retention)


class TooManyNodes(ValueError):
    """The file holds more nodes than the cluster would accept."""

    def __init__(self) -> None:
        super().__init__(f"a workflow has at most {WORKFLOW_MAX_NODES:,} nodes; split this one")


def parse_workflow(text: str | bytes) -> list[Node]:
    """The nodes of a file: {"nodes": [{"name": …, "depends_on": […], "rule": …, "job": {"handler": …, …}}]}.

    Durations are written as "5m", times in ISO 8601, as "now" or "in 5m", calendars as "NAME" or "NAME:next-open-day".
    Raises ValueError, saying where.
    """
    document = _document(with_unix_line_ends(decoded(text)) if isinstance(text, bytes) else text)
    nodes = document.get("nodes") if isinstance(document, dict) else None
    if not isinstance(nodes, list) or len(document) != 1:
        raise ValueError('must be an object with "nodes", a list, and nothing else')
    if len(nodes) > WORKFLOW_MAX_NODES:
        raise TooManyNodes
    return [_node(node, f"nodes[{number}]") for number, node in enumerate(nodes)]


def _document(text: str) -> Any:
    """Parses the JSON, and stops at the first node beyond the limit, before a huge file fills the memory."""
    nodes = 0

    def checked_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        nonlocal nodes
        found: dict[str, Any] = {}
        for key, value in pairs:
            if found.setdefault(key, value) != value:
                raise ValueError(f"the key {key[:60]!r} has two values in one object; remove one")
        nodes += "name" in found and isinstance(found.get("job"), dict) and "handler" in found["job"]
        if nodes > WORKFLOW_MAX_NODES:
            raise TooManyNodes
        return found

    def refuse_constant(name: str) -> None:
        raise ValueError(f"not JSON: {name} is not a JSON number")

    if has_undecoded(text):
        raise ValueError("the file is not valid UTF-8; save it as UTF-8")
    try:
        return json.loads(text, object_pairs_hook=checked_object, parse_constant=refuse_constant)
    except json.JSONDecodeError as error:
        raise ValueError(
            f"not JSON: {error}; JSON has straight double quotes, no comments and no comma before a closing bracket"
        ) from None
    except RecursionError:
        raise ValueError("not JSON that can be a workflow: its brackets are nested too deeply") from None


def _node(node: Any, where: str) -> Node:
    _check_fields(node, _NODE_FIELDS, where)
    name, depends_on = node.get("name"), node.get("depends_on", [])
    if not isinstance(name, str):
        raise ValueError(f"{where}.name: must be a string")
    if not isinstance(depends_on, list) or not all(isinstance(upstream, str) for upstream in depends_on):
        raise ValueError(f"{where}.depends_on: must be a list of names")
    rule = _member(DependencyRule, node["rule"], f"{where}.rule") if "rule" in node else DependencyRule.UNSPECIFIED
    job = _fields(JobSpec, node.get("job"), f"{where}.job", without=_NOT_IN_A_NODE)
    return Node(name, job, depends_on=depends_on, rule=rule)


def _fields(kind: type[S], given: Any, where: str, *, without: tuple[str, ...] = ()) -> S:
    types = {field.name: str(field.type) for field in dataclasses.fields(kind) if field.name not in ("_", *without)}
    _check_fields(given, types, where)
    if kind is JobSpec and not isinstance(given.get("handler"), str):
        raise ValueError(f"{where}.handler: must be a string")
    zone = _zone(given, where)
    values = {name: _value(name, types[name], value, f"{where}.{name}", zone) for name, value in given.items()}
    if zone is not None:
        # Only a cron schedule keeps its zone. Elsewhere the zone has served to read the times.
        values["time_zone"] = zone.key if "cron" in given else ""
    if isinstance(values.get("run_at"), timedelta) and "delay" not in values:
        values["delay"] = values.pop("run_at")
    return kind(**values)


def _zone(job: dict[str, Any], where: str) -> ZoneInfo | None:
    """Returns the zone in which the job's times are read, or None if the job lacks a zone or times."""
    name = job.get("time_zone")
    if not name or not isinstance(name, str) or not job.keys() & {"run_at", "start", "end"}:
        return None
    try:
        return parse_zone(name)
    except ValueError as error:
        raise ValueError(f"{where}.time_zone: {error}") from None


def _value(name: str, type_name: str, value: Any, where: str, zone: ZoneInfo | None) -> Any:
    try:
        if name in _ENUMS:
            return _member(_ENUMS[name], value, where)
        if name == "retry":
            return _fields(RetryPolicy, value, where)
        if name == "retention":
            return _fields(Retention, value, where)
        if name == "calendars":
            return [parse_use(text) for text in _texts(value)]
        if "[str" in type_name and "Mapping" not in type_name:
            return _texts(value)
        if name in ("run_at", "start", "end"):
            return parse_time_or_delay(str(value), zone, '"time_zone"', past_is_now=name == "run_at")
        if "timedelta" in type_name:
            return timedelta(milliseconds=parse_duration_ms(str(value)))
    except ValueError as error:
        text = str(error)
        raise ValueError(text if text.startswith(where) else f"{where}: {text}") from None
    if "str" in type_name and "Mapping" not in type_name:
        if not isinstance(value, str):
            raise ValueError(f"{where}: must be a string")
    elif type_name.endswith("'int'>") and (not isinstance(value, int) or isinstance(value, bool)):
        raise ValueError(f"{where}: must be a whole number")
    return value


def _texts(value: Any) -> Sequence[str]:
    if not isinstance(value, list) or not all(isinstance(text, str) for text in value):
        raise ValueError("must be a list of strings")
    return tuple(value)


def _member(kind: type[StrEnum], value: Any, where: str) -> Any:
    known = [member.lower() for member in kind if member != "UNSPECIFIED"]
    if not isinstance(value, str) or usual_word(value) not in known:
        raise ValueError(f"{where}: must be one of {', '.join(known)}")
    return kind(usual_word(value).upper())


def _check_fields(given: Any, known: Any, where: str) -> None:
    if not isinstance(given, dict):
        raise ValueError(f"{where}: must be an object")
    for name in given:
        if name not in known:
            raise ValueError(f"{where}.{name}: is not known; there are: {', '.join(sorted(known))}")
