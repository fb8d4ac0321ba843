"""The table of job settings. Creates, updates, answers and the comparison of repeated requests all read it.

A number or duration needs only its row here. Rules between settings are in jobs/settings.py and occurrence_settings.py.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any

from google.protobuf.duration_pb2 import Duration

from raftsched.api.calls import validate
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.v1 import job_pb2


class JobKind(Enum):
    """The way in which a job comes due."""

    ONE_OFF = auto()
    RECURRING = auto()
    DEPENDENT = auto()


@dataclass(frozen=True, slots=True)
class Setting:
    """One field of the profile, and the field of Job that it comes from."""

    # The path in raftsched.v1.Job.
    name: str
    # The field of internal.v1.Profile. A duration's field ends in _ms.
    stored: str
    # The least and the greatest value. A setting with bounds is checked, stored and answered by this file alone.
    bounds: tuple[int, int] | None = None
    # The kinds of jobs that must not have the setting, each with the words that the error uses for it.
    not_for: Mapping[JobKind, str] = field(default_factory=dict)


_ONE_OFFS = {JobKind.ONE_OFF: "a job with run_at, which has one occurrence"}
_DEPENDENTS = {JobKind.DEPENDENT: "a job that waits for others"}
_UNSCHEDULED = _ONE_OFFS | _DEPENDENTS

SETTINGS = (
    Setting("namespace", "namespace"),
    Setting("handler", "handler"),
    Setting("queue", "queue"),
    Setting("content_type", "content_type"),
    Setting("tenant", "tenant"),
    Setting("priority", "priority", (0, limits.PRIORITY_MAX)),
    Setting("retry.max_attempts", "max_attempts"),
    Setting("retry.initial_backoff", "initial_backoff_ms"),
    Setting("retry.max_backoff", "max_backoff_ms"),
    Setting("retry.multiplier", "multiplier"),
    Setting("retry.jitter", "backoff_jitter"),
    Setting("retry.backoff", "backoff"),
    Setting("retry.max_elapsed", "max_elapsed_ms"),
    Setting("retry.non_retryable_errors", "non_retryable_errors"),
    Setting("run_timeout", "run_timeout_ms", (1, limits.RUN_TIMEOUT_MAX_MS)),
    Setting("retention.max_age", "retention_age_ms"),
    Setting("retention.max_executions", "retention_executions"),
    Setting("jitter", "jitter_ms", (0, limits.JITTER_MAX_MS), not_for=_DEPENDENTS),
    Setting("jitter_mode", "jitter_around", not_for=_DEPENDENTS),
    Setting("overlap", "overlap", not_for=_ONE_OFFS),
    Setting("catch_up", "catch_up", not_for=_UNSCHEDULED),
    Setting("overlap_limit", "overlap_limit", (1, limits.OVERLAP_LIMIT_MAX), not_for=_ONE_OFFS),
    Setting(
        "catch_up_window",
        "catch_up_window_ms",
        (limits.MISSED_AFTER_MS, limits.CATCH_UP_WINDOW_MAX_MS),
        not_for=_UNSCHEDULED,
    ),
    Setting("catch_up_limit", "catch_up_limit", (1, limits.CATCH_UP_MAX), not_for=_UNSCHEDULED),
    Setting(
        "catch_up_interval",
        "catch_up_interval_ms",
        (limits.SECOND_MS, limits.CATCH_UP_INTERVAL_MAX_MS),
        not_for=_UNSCHEDULED,
    ),
    Setting("max_runs", "max_runs", (0, 2**32 - 1), not_for=_UNSCHEDULED),
    Setting(
        "start_deadline", "start_deadline_ms", (limits.SECOND_MS, limits.START_DEADLINE_MAX_MS), not_for=_DEPENDENTS
    ),
    Setting(
        "pause_after_failures",
        "pause_after_failures",
        (0, limits.PAUSE_AFTER_FAILURES_MAX),
        not_for={JobKind.ONE_OFF: "a job that runs once"},
    ),
    Setting("concurrency_key", "concurrency_key"),
    Setting("concurrency_limit", "concurrency_limit"),
    Setting("dependencies.rule", "dependency_rule"),
)
_CHECKED = [setting for setting in SETTINGS if setting.bounds or setting.not_for]
_BOUNDED = [(setting.name, setting.stored) for setting in SETTINGS if setting.bounds]


def set_from_table(profile: command_pb2.Profile, given: Mapping[str, Any], kind: JobKind) -> None:
    """Checks a job's given fields against the table, and stores the settings that have bounds. Raises InvalidField."""
    for setting in _CHECKED:
        if setting.name not in given:
            continue
        value = given[setting.name]
        # A duration of zero, where the bounds allow it, is the same as none.
        if setting.bounds and setting.bounds[0] == 0 and value == Duration():
            continue
        if kind in setting.not_for:
            raise InvalidField(f"does not apply to {setting.not_for[kind]}; leave it unset", field=setting.name)
        if setting.bounds:
            setattr(profile, setting.stored, _within(value, *setting.bounds, setting.name))


def answer_from_table(job: job_pb2.Job, profile: command_pb2.Profile) -> None:
    """Copies the stored settings that have bounds to the job that a caller reads."""
    for name, stored in _BOUNDED:
        if value := getattr(profile, stored):
            if stored.endswith("_ms"):
                getattr(job, name).FromMilliseconds(value)
            else:
                setattr(job, name, value)


def _within(value: int | Duration, low: int, high: int, name: str) -> int:
    if isinstance(value, Duration):
        return validate.duration_ms(value, name, low_ms=low, high_ms=high)
    if not low <= value <= high:
        raise InvalidField(f"{value} is not {low}–{high:,}", field=name)
    return value
