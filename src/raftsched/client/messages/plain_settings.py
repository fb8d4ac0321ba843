"""Converts the job settings that are a single number, string, duration or enum.

Such a setting has the same name in JobSpec, Job and job.proto. The tables are derived from JobSpec's types, so a new
setting of these kinds needs no conversion code.
"""

import dataclasses
from datetime import timedelta
from enum import StrEnum
from operator import attrgetter
from typing import Any

from google.protobuf.message import Message

from raftsched.client.messages.fields import assign, duration_value, member_name, set_duration
from raftsched.client.types.values import JobSpec
from raftsched.v1 import job_pb2

_WIRE_FIELDS = job_pb2.Job.DESCRIPTOR.fields_by_name
# These are converted elsewhere: they are required, or their default depends on the client or the payload, or they
# belong to the schedule or the job key.
_BY_HAND = ("handler", "namespace", "content_type", "delay", "if_waiting", "if_running", "max_delay")
_FIELDS = [field for field in dataclasses.fields(JobSpec) if field.name in _WIRE_FIELDS and field.name not in _BY_HAND]

SCALARS = tuple(field.name for field in _FIELDS if field.type in (int, float, bool, str))
DURATIONS = tuple(field.name for field in _FIELDS if field.type == timedelta | float | None)
ENUMS = {field.name: type(field.default) for field in _FIELDS if isinstance(field.default, StrEnum)}


def _wire_numbers(name: str) -> dict[str, int]:
    """Returns the wire number of each member of an enum setting, by its name without the enum's common prefix."""
    enum = _WIRE_FIELDS[name].enum_type
    assert enum is not None
    prefix = enum.values[0].name.removesuffix("UNSPECIFIED")
    return {value.name.removeprefix(prefix): value.number for value in enum.values}


_NUMBERS = {name: _wire_numbers(name) for name in ENUMS}
_MEMBERS = {name: {_NUMBERS[name][member]: member for member in enum} for name, enum in ENUMS.items()}
_NAMES = (*SCALARS, *DURATIONS, *ENUMS)
_values_of = attrgetter(*_NAMES)
_DEFAULTS = _values_of(JobSpec(""))


def set_plain_settings(job: job_pb2.Job, spec: JobSpec) -> None:
    """Copies the spec's plain settings that differ from their defaults. Raises InvalidField."""
    given = _values_of(spec)
    if given == _DEFAULTS:
        return
    for name, value, default in zip(_NAMES, given, _DEFAULTS, strict=True):
        if value is default:
            continue
        if name in ENUMS:
            assign(job, name, _NUMBERS[name][member_name(ENUMS[name], value, name)])
        elif name in DURATIONS:
            set_duration(getattr(job, name), value, name)
        elif value:
            assign(job, name, value)


def plain_settings(job: Message) -> dict[str, Any]:
    """Returns a Job message's plain settings as arguments for `Job`. An unknown enum value becomes UNSPECIFIED."""
    settings = {name: getattr(job, name) for name in SCALARS}
    for name in DURATIONS:
        settings[name] = duration_value(getattr(job, name)) if job.HasField(name) else None
    for name, members in _MEMBERS.items():
        settings[name] = members.get(getattr(job, name), members[0])
    # An unset `Job.jitter` is a zero timedelta, whereas other unset durations are None.
    settings["jitter"] = settings["jitter"] or timedelta()
    return settings
