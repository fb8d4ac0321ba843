"""Chooses the retry policy that an `App` sends for a task without one.

The cluster decides the default (inputs/default_retry.py). An application can replace the long one, with
`App(retry=...)`. It spells out LONG_RETRY too, and the single attempt of a job that starts at most once, because a
cluster in the middle of an upgrade may still default to three attempts. Nodes take both forms for the same.
"""

from collections.abc import Mapping
from datetime import timedelta
from typing import Any, NamedTuple, Self

from raftsched.client.messages import convert
from raftsched.client.messages.fields import as_duration
from raftsched.client.messages.task_payloads import RetrySource
from raftsched.client.types.policies import LONG_RETRY, RetryPolicy
from raftsched.client.types.values import JobSpec
from raftsched.common.tick_gaps import HOUR_S, ticks_within_an_hour

_SHORT_ATTEMPTS = 3


class DefaultRetry(NamedTuple):
    """An application's policy for tasks without one. None leaves the choice to the cluster."""

    usual: RetryPolicy | None = None

    @classmethod
    def of(cls, retry: RetryPolicy | None) -> Self:
        """Returns the default of `App(retry=retry)`. Raises InvalidField."""
        convert.job_message(JobSpec("task", retry=retry), "")
        return cls(retry or LONG_RETRY)

    def policy(self, source: RetrySource, *, at_most_once: bool) -> RetryPolicy | None:
        if (usual := self.usual) is None or (source != "quick" and not at_most_once):
            return usual
        # The cluster chooses the attempts, but whatever the application's policy forbids stays forbidden.
        attempts = usual.max_attempts if (usual.max_attempts or _SHORT_ATTEMPTS) < _SHORT_ATTEMPTS else None
        if at_most_once:
            attempts = 1
        if attempts is None and usual.max_elapsed is None and not usual.non_retryable_errors:
            return None
        return RetryPolicy(attempts, max_elapsed=usual.max_elapsed, non_retryable_errors=usual.non_retryable_errors)


def default_source(settings: Mapping[str, Any], schedule: JobSpec | None = None) -> RetrySource:
    """Tells whether the long default applies to a job with these valid settings, and this schedule of its task."""
    is_frequent = schedule is not None and (
        _is_below_an_hour(schedule.every)
        if schedule.every is not None
        else ticks_within_an_hour([schedule.cron or "", *schedule.more_crons])
    )
    is_urgent = _is_below_an_hour(settings.get("start_deadline"))
    return "quick" if is_frequent or is_urgent or settings.get("at_most_once") else "usual"


def _is_below_an_hour(duration: timedelta | float | None) -> bool:
    return duration is not None and 0 < as_duration(duration, "duration").total_seconds() < HOUR_S
