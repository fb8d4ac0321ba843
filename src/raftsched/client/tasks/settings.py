"""The keyword arguments of `App.task` and `Task.using`. JobSpec explains each of them.

A *derived* setting is a function with the task's parameters, which returns the value for each call.
"""

import inspect
import reprlib
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, TypedDict

from raftsched.client.errors import InvalidField
from raftsched.client.types.policies import (
    CatchUpPolicy,
    DependencyRule,
    IfRunningChoice,
    IfWaitingChoice,
    JitterMode,
    OverlapPolicy,
    Retention,
    RetryPolicy,
)
from raftsched.client.types.schedules import CalendarUse, FoldPolicy, GapPolicy
from raftsched.client.types.values import JobHandle

_DERIVABLE = ("key", "tenant", "concurrency_key")


class SharedSettings(TypedDict, total=False):
    """Settings that a task applies to all its jobs, and that `Task.using` can override for one send."""

    queue: str
    priority: int
    tenant: str | Callable[..., str]
    labels: Mapping[str, str]
    retry: RetryPolicy | None
    run_timeout: timedelta | float | None
    fifo: bool
    at_most_once: bool
    at_most_once_grace: timedelta | float | None
    start_deadline: timedelta | float | None
    concurrency_key: str | Callable[..., str]
    concurrency_limit: int
    concurrency_rate_per_s: float
    retention: Retention | None


class KeySettings(TypedDict, total=False):
    """The job key of a task's sends, and its settings. `key` may be a function with the task's parameters."""

    key: str | Callable[..., str] | None
    if_waiting: IfWaitingChoice
    if_running: IfRunningChoice
    max_delay: timedelta | float | None


class ScheduleSettings(TypedDict, total=False):
    """A schedule's timing and policies."""

    cron: str | None
    every: timedelta | float | None
    time_zone: str
    more_crons: Sequence[str]
    exclude: Sequence[str]
    calendars: Sequence[CalendarUse | str]
    gap: GapPolicy
    fold: FoldPolicy
    start: datetime | timedelta | float | None
    end: datetime | timedelta | float | None
    max_runs: int
    jitter: timedelta | float | None
    jitter_mode: JitterMode
    overlap: OverlapPolicy
    overlap_limit: int
    catch_up: CatchUpPolicy
    catch_up_window: timedelta | float | None
    catch_up_limit: int
    catch_up_interval: timedelta | float | None
    pause_after_failures: int


class NamedScheduleSettings(ScheduleSettings, total=False):
    """The keyword arguments of `Task.recurring`, whose schedule may also be a single date."""

    run_at: datetime | None


class TaskSettings(SharedSettings, KeySettings, ScheduleSettings, total=False):
    """The keyword arguments of `App.task`: the shared settings, plus the task's schedule."""


class SendSettings(SharedSettings, KeySettings, total=False):
    """The keyword arguments of `Task.using`: the shared settings, plus when the job runs."""

    run_at: datetime | None
    delay: timedelta | float | None
    depends_on: Sequence[int | str | JobHandle]
    rule: DependencyRule


def derived_names(settings: Mapping[str, Any]) -> tuple[str, ...]:
    return tuple(name for name in _DERIVABLE if callable(settings.get(name)))


def without_derived(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the settings that are known before a call's arguments are."""
    derived = derived_names(settings)
    return {name: value for name, value in settings.items() if name not in derived}


def derive(settings: Mapping[str, Any], call: inspect.BoundArguments) -> dict[str, str]:
    """Returns the values of the derived settings for a call. Raises InvalidField."""
    call.apply_defaults()
    values = {}
    for name in derived_names(settings):
        try:
            values[name] = value = settings[name](*call.args, **call.kwargs)
        except Exception as error:
            problem = f"its function, which gets the task's arguments, raised {type(error).__name__}: {error}"
            raise InvalidField(problem, field=name) from error
        if not isinstance(value, str):
            raise InvalidField(f"its function returned {reprlib.repr(value)}, which is not a str", field=name)
    return values


def require_known(settings: Mapping[str, Any], known: frozenset[str]) -> None:
    """Raises InvalidField for any keyword that is not in `known`."""
    if unknown := settings.keys() - known:
        raise InvalidField(
            f"is not a valid setting here; the settings are {', '.join(sorted(known))}", field=min(unknown)
        )
