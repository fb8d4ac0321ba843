"""Generates the job options of `job create` and `job update`, and their lines in `job get`.

The source is the table in `model/job_settings.py`, which describes each job setting once. `apply/` builds its file keys
from FIELDS too.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from enum import StrEnum
from operator import attrgetter
from types import UnionType
from typing import Any, get_args, get_origin

import click

from raftsched.cli.help_sections import TopicOption
from raftsched.cli.parsing.input_warnings import warn
from raftsched.cli.parsing.values import DURATION, NON_EMPTY, WholeNumber, enum_choice
from raftsched.client import Backoff, Job, JobSpec, Retention, RetryPolicy
from raftsched.model.job_settings import SETTINGS, Setting

# The JobSpec fields that group several settings, and their classes.
GROUPS: dict[str, Any] = {"retry": RetryPolicy, "retention": Retention}
# Decides whether `job get` shows these settings. Any other setting is shown unless it is zero or empty.
_IS_SHOWN: dict[str, Callable[[Job], object]] = {
    "priority": lambda _: True,
    "retry.initial_backoff": lambda _: True,
    "retry.max_backoff": lambda _: True,
    "retry.multiplier": lambda job: job.retry.backoff is Backoff.EXPONENTIAL,
    "jitter_mode": lambda job: job.jitter,
    "overlap": lambda job: job.cron or job.every or job.depends_on,
    "catch_up": lambda job: job.cron or job.every,
}


@dataclass(frozen=True, slots=True)
class Field:
    """A job setting together with its place in JobSpec.

    `key` is the attribute's name. `group` is a key of GROUPS, or "" for an attribute of JobSpec itself.
    """

    setting: Setting
    group: str
    key: str
    # The value's type: int, float, bool, str, timedelta, tuple or an enum.
    kind: Any
    flag: str

    @property
    def parameter(self) -> str:
        return self.flag.removeprefix("--").replace("-", "_")


def _field(setting: Setting) -> Field:
    group, _, key = setting.name.rpartition(".")
    hint = GROUPS.get(group, JobSpec).__dataclass_fields__[key].type
    kind = get_args(hint)[0] if isinstance(hint, UnionType) else get_origin(hint) or hint
    return Field(setting, group, key, kind, setting.option.partition(" ")[0] or f"--{key.replace('_', '-')}")


FIELDS = [_field(setting) for setting in SETTINGS if setting.topic]


def setting_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Adds an option for each job setting to the command. `given_settings` converts their values."""
    for field in reversed(FIELDS):
        setting, is_list = field.setting, field.kind is tuple
        command = click.option(
            field.flag,
            cls=TopicOption,
            topic=setting.topic,
            type=_click_type(field),
            multiple=is_list,
            # A flag that is not given must stay None, so that `job update` leaves the setting alone.
            **({"is_flag": True, "default": None} if field.kind is bool else {}),
            metavar=setting.option.partition(" ")[2] or None,
            help=setting.help + " Repeat for several." * is_list,
        )(command)
    return command


def _click_type(field: Field) -> Any:
    if issubclass(field.kind, StrEnum):
        return enum_choice(field.kind)
    least, most = field.setting.written
    kinds = {
        int: WholeNumber(least, most),
        timedelta: DURATION,
        str: NON_EMPTY if least else str,
        tuple: str,
    }
    return kinds.get(field.kind, field.kind)


def given_settings(options: dict[str, Any], group: str = "") -> dict[str, Any]:
    """Returns the settings that the user gave, as keyword arguments for JobSpec, or for the class of `group`."""
    given = [(field, options[field.parameter]) for field in FIELDS if field.group == group]
    return {field.key: _value(field, value) for field, value in given if value not in (None, ())}


def _value(field: Field, given: Any) -> Any:
    if field.kind is timedelta:
        return timedelta(milliseconds=given)
    if issubclass(field.kind, StrEnum):
        return field.kind(given.upper())
    if field.setting.zero and given == 0:
        warn(f"{field.flag}: 0 means {field.setting.zero}")
    return given


def setting_facts(job: Job) -> Iterator[tuple[str, Any]]:
    """Yields each setting's label and value for `job get`. The value is None if the line should be omitted."""
    for field in FIELDS:
        name = field.setting.name
        value = attrgetter(name)(job)
        is_shown = _IS_SHOWN[name](job) if name in _IS_SHOWN else value
        yield field.setting.label or field.parameter.replace("_", " "), value if is_shown else None
