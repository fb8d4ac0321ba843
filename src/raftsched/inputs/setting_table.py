"""Validates, stores and reads back the job settings that the table in `model/job_settings.py` describes.

That table gives each setting's bounds, and the kinds of job that it applies to. The settings are stored in a *profile*,
which similar jobs share. Rules that involve several settings are in `settings.py` and `occurrence_settings.py`.
"""

from collections.abc import Mapping
from typing import Any

from google.protobuf.duration_pb2 import Duration

from raftsched.inputs import validate
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.job_settings import SETTINGS, JobKind
from raftsched.v1 import job_pb2

_CHECKED = [setting for setting in SETTINGS if setting.bounds or setting.not_for]
_BOUNDED = [(setting.name, setting.stored) for setting in SETTINGS if setting.bounds]


def set_from_table(profile: command_pb2.Profile, given: Mapping[str, Any], kind: JobKind) -> None:
    """Validates the fields in `given` against the table. Raises InvalidField.

    The settings for which the table has bounds are also stored in `profile`. The caller stores the others.
    """
    for setting in _CHECKED:
        if setting.name not in given:
            continue
        value = given[setting.name]
        # Where the bounds allow zero, a zero duration is the same as an unset one.
        if setting.bounds and setting.bounds[0] == 0 and value == Duration():
            continue
        if kind in setting.not_for:
            raise InvalidField(f"does not apply to {setting.not_for[kind]}; leave it unset", field=setting.name)
        if setting.bounds:
            setattr(profile, setting.stored, _within(value, *setting.bounds, setting.name))


def read_from_table(job: job_pb2.Job, profile: command_pb2.Profile) -> None:
    """Copies the settings that have bounds from a stored profile into a Job message."""
    for name, stored in _BOUNDED:
        if value := getattr(profile, stored):
            if stored.endswith("_ms"):
                getattr(job, name).FromMilliseconds(value)
            else:
                setattr(job, name, value)


def _within(value: float | str | Duration, low: int, high: int, name: str) -> float | str:
    if isinstance(value, str):
        validate.check_text(value, high, name)
        return value
    if isinstance(value, Duration):
        return validate.duration_ms(value, name, low_ms=low, high_ms=high)
    if not low <= value <= high:
        raise InvalidField(f"{value} is not between {low} and {high:,}", field=name)
    return value
