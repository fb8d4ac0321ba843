"""Spells out the durations and dates in `apply` files, so that `apply --dry-run` can show how it interpreted them.

For example, `every = "6M"` is shown as "6 minutes", in case the author meant months. A resource is a job, workflow,
calendar or limit that a file declares. A key path names a value within it, such as `retry.max_backoff`.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import fields
from datetime import UTC, date, datetime, timedelta
from itertools import groupby
from typing import Any

from raftsched.cli.apply.manifest import Resource
from raftsched.cli.apply.outline import KeyPath, path_of
from raftsched.cli.jobs.settings import GROUPS
from raftsched.cli.printing.output import duration_ms
from raftsched.client import Calendar, JobSpec, ResourceKind, WorkflowSpec
from raftsched.model.durations import format_duration

# Maps a resource's kind and name to the spelled-out value at each key path.
InterpretedTimes = dict[tuple[ResourceKind, str], dict[str, str]]

_UNITS = {"d": "day", "h": "hour", "m": "minute", "s": "second", "ms": "millisecond"}
_MAX_RANGES = 50


def interpret_times(resources: Iterable[Resource]) -> InterpretedTimes:
    """Returns the spelled-out durations and dates of each resource that has any."""
    found = {}
    for one in resources:
        if isinstance(one, JobSpec):
            found[ResourceKind.JOB, one.name or ""] = dict(_times(one, ()))
        elif isinstance(one, WorkflowSpec):
            steps = (pair for node in one.nodes for pair in _times(node.job, ("nodes", node.name)))
            found[ResourceKind.WORKFLOW, one.name] = dict(steps)
        elif isinstance(one, Calendar):
            found[ResourceKind.CALENDAR, one.name] = dict(_calendar_entries(one))
    return {key: values for key, values in found.items() if values}


def _times(settings: Any, key_path: KeyPath) -> Iterator[tuple[str, str]]:
    for field in fields(settings):
        value = getattr(settings, field.name)
        if field.name in GROUPS and value is not None:
            yield from _times(value, (*key_path, field.name))
        elif isinstance(value, datetime):
            yield path_of((*key_path, field.name)), _describe_time(value)
        elif isinstance(value, timedelta) and value is not field.default:
            is_time = field.name in ("start", "end")
            yield path_of((*key_path, field.name)), _describe_duration(value) + " after the first apply" * is_time


def _calendar_entries(calendar: Calendar) -> Iterator[tuple[str, str]]:
    if days := sorted(set(calendar.dates)):
        yield "dates", f"{_counted(len(days), 'day')}: {_ranges(days)}"
    for position, (start, end) in enumerate(calendar.windows):
        yield (
            f"windows[{position}]",
            f"{_describe_time(start)} to {_describe_time(end)}, {_describe_duration(end - start)}",
        )


def _ranges(days: Sequence[date]) -> str:
    groups = [[day for _, day in group] for _, group in groupby(enumerate(days), lambda at: at[1].toordinal() - at[0])]
    ranges = [f"{group[0]} to {group[-1]}" if group[1:] else str(group[0]) for group in groups]
    if len(ranges) > _MAX_RANGES:
        ranges[_MAX_RANGES - 1 : -1] = ["..."]
    return ", ".join(ranges)


def _describe_time(value: datetime) -> str:
    return value.astimezone(UTC).isoformat(" ").replace("+00:00", " UTC")


def _describe_duration(value: timedelta) -> str:
    parts = re.findall(r"(\d+)([a-z]+)", format_duration(duration_ms(value)))
    return " ".join(_counted(int(count), _UNITS[unit]) for count, unit in parts)


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"
