"""The options and the lines in `job get` that follow from the table of job settings."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from enum import StrEnum
from operator import attrgetter
from types import UnionType
from typing import Any, get_args, get_origin

import click

from raftsched.cli.help_sections import TopicOption
from raftsched.cli.reading.input_warnings import Warn, warn
from raftsched.cli.reading.values import DURATION, GIVEN, WholeNumber, any_of
from raftsched.client import Backoff, Job, JobSpec, Retention, RetryPolicy
from raftsched.model.job_settings import SETTINGS, Setting

# The fields of JobSpec that hold several settings.
GROUPS: dict[str, Any] = {"retry": RetryPolicy, "retention": Retention}
# `job get` shows other settings unless they are zero or empty.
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
    """A setting as a field of JobSpec, or of one of its `GROUPS`."""

    setting: Setting
    group: str
    key: str
    # int, float, bool, str, timedelta, tuple or an enum.
    kind: Any
    flag: str

    @property
    def parameter(self) -> str:
        return self.flag.removeprefix("--").replace("-", "_")

    def noted(self, value: Any, warn: Warn) -> Any:
        """Returns the value, and warns of a zero that does not mean none at all."""
        if self.setting.zero and value == 0:
            warn(f"0 means {self.setting.zero}")
        return value


def _field(setting: Setting) -> Field:
    group, _, key = setting.name.rpartition(".")
    hint = GROUPS.get(group, JobSpec).__dataclass_fields__[key].type
    kind = get_args(hint)[0] if isinstance(hint, UnionType) else get_origin(hint) or hint
    return Field(setting, group, key, kind, setting.option.partition(" ")[0] or f"--{key.replace('_', '-')}")


FIELDS = [_field(setting) for setting in SETTINGS if setting.topic]


def setting_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Adds the options that `chosen` reads."""
    for field in reversed(FIELDS):
        setting, is_list = field.setting, field.kind is tuple
        command = click.option(
            field.flag,
            cls=TopicOption,
            topic=setting.topic,
            type=_click_type(field),
            multiple=is_list,
            metavar=setting.option.partition(" ")[2] or None,
            help=setting.help + " Repeat for several." * is_list,
        )(command)
    return command


def _click_type(field: Field) -> Any:
    if issubclass(field.kind, StrEnum):
        return any_of(field.kind)
    least, most = field.setting.written
    kinds = {
        int: WholeNumber(least, most),
        timedelta: DURATION,
        str: GIVEN if least else str,
        tuple: str,
    }
    return kinds.get(field.kind, field.kind)


def chosen(options: dict[str, Any], group: str = "") -> dict[str, Any]:
    """The fields of JobSpec, or of one of its groups, that the options give."""
    given = [(field, options[field.parameter]) for field in FIELDS if field.group == group]
    return {field.key: _value(field, value) for field, value in given if value not in (None, ())}


def _value(field: Field, given: Any) -> Any:
    if field.kind is timedelta:
        return timedelta(milliseconds=given)
    if issubclass(field.kind, StrEnum):
        return field.kind(given.upper())
    return field.noted(given, lambda message: warn(f"{field.flag}: {message}"))


def setting_facts(job: Job) -> Iterator[tuple[str, Any]]:
    """Each setting's words and value. The value is None where it says nothing."""
    for field in FIELDS:
        name = field.setting.name
        value = attrgetter(name)(job)
        is_shown = _IS_SHOWN[name](job) if name in _IS_SHOWN else value
        yield field.setting.label or field.parameter.replace("_", " "), value if is_shown else None
