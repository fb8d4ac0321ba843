"""The retry policy that an `App` gives to a task without one.

The policy travels in each job like any other, so nodes know nothing of it.
"""

from collections.abc import Mapping
from datetime import timedelta
from typing import Any, NamedTuple, Self

from raftsched.client.messages import convert
from raftsched.client.messages.fields import as_duration
from raftsched.client.messages.task_payloads import RetrySource
from raftsched.client.messages.tick_gaps import HOUR_S, ticks_within_an_hour
from raftsched.client.types.policies import LONG_RETRY, RetryPolicy
from raftsched.client.types.values import JobSpec


class DefaultRetry(NamedTuple):
    """An application's policies for tasks without one. None leaves the choice to the cluster: three quick attempts."""

    usual: RetryPolicy | None = None
    # For a task that starts at most once, has a start deadline below an hour, or ticks less than an hour apart.
    quick: RetryPolicy | None = None

    @classmethod
    def of(cls, retry: RetryPolicy | None) -> Self:
        """Returns the policies of `App(retry=retry)`. Raises InvalidField."""
        usual = LONG_RETRY if retry is None else retry
        convert.job_message(JobSpec("task", retry=usual), "")
        plain = RetryPolicy()
        # Whatever the application's policy forbids stays forbidden.
        quick = RetryPolicy(
            max_attempts=min(usual.max_attempts, plain.max_attempts),
            max_elapsed=usual.max_elapsed,
            non_retryable_errors=usual.non_retryable_errors,
        )
        return cls(usual, None if quick == plain else quick)

    def policy(self, source: RetrySource) -> RetryPolicy | None:
        return self.quick if source == "quick" else self.usual


def default_source(settings: Mapping[str, Any], *, ticks_often: bool) -> RetrySource:
    """Chooses the default policy of a task with these valid settings."""
    deadline = settings.get("start_deadline")
    is_urgent = deadline is not None and _is_below_an_hour(deadline)
    return "quick" if ticks_often or is_urgent or settings.get("at_most_once") else "usual"


def ticks_often(schedule: JobSpec | None) -> bool:
    """Whether a task's schedule has ticks less than an hour apart, which a waiting retry would hold up."""
    if schedule is None:
        return False
    if schedule.every is not None:
        return _is_below_an_hour(schedule.every)
    return ticks_within_an_hour([schedule.cron or "", *schedule.more_crons])


def _is_below_an_hour(duration: timedelta | float) -> bool:
    return 0 < as_duration(duration, "duration").total_seconds() < HOUR_S
