"""Checks a step's retry policy, and decides whether and when a failed step is tried again (rule J14). It does no I/O.

The policy means what it means for a job. The cluster's side of that is in model/retry.py and inputs/settings.py.
"""

import math
import random
from dataclasses import replace
from datetime import timedelta
from typing import Self

from raftsched.client.errors import InvalidField
from raftsched.client.flows.sleeps import YEAR
from raftsched.client.messages.convert import set_retry
from raftsched.client.messages.failure_reports import Report, require_class_names
from raftsched.client.messages.fields import require, within
from raftsched.client.types.policies import LONG_RETRY, RetryPolicy
from raftsched.v1 import job_pb2

# The defaults and limits of RetryPolicy in job.proto.
_DEFAULT_ATTEMPTS, _MAX_ATTEMPTS = 3, 10_000
_DEFAULT_MULTIPLIER, _MAX_MULTIPLIER = 2.0, 100
_DEFAULT_MAX_BACKOFF_MS = 3_600_000
_LONGEST_PAUSE_MS = timedelta(days=30) // timedelta(milliseconds=1)
_LONGEST_ELAPSED_MS = YEAR // timedelta(milliseconds=1)


class StepPolicy:
    """A retry policy, with its defaults filled in."""

    def __init__(self, given: job_pb2.RetryPolicy) -> None:
        self.max_attempts = given.max_attempts or _DEFAULT_ATTEMPTS
        self._initial_ms = given.initial_backoff.ToMilliseconds() if given.HasField("initial_backoff") else 1_000
        self._max_ms = max(self._initial_ms, _DEFAULT_MAX_BACKOFF_MS)
        if given.HasField("max_backoff"):
            self._max_ms = given.max_backoff.ToMilliseconds()
        self._multiplier = given.multiplier or _DEFAULT_MULTIPLIER
        self._max_elapsed_ms = given.max_elapsed.ToMilliseconds() if given.HasField("max_elapsed") else None
        self._jitter, self._backoff = given.jitter, given.backoff
        self._non_retryable = frozenset(given.non_retryable_errors)

    @classmethod
    def of(cls, policy: RetryPolicy) -> Self:
        """Returns a step's own policy. Raises InvalidField."""
        require(policy, RetryPolicy, "retry")
        if policy.initial_backoff is None:
            policy = replace(
                LONG_RETRY, max_elapsed=policy.max_elapsed, non_retryable_errors=policy.non_retryable_errors
            )
        with within("retry"):
            set_retry(given := job_pb2.RetryPolicy(), policy)
            (own := cls(given))._check()
        return own

    def retries(self, report: Report) -> bool:
        """Whether the error is of a kind that may be retried."""
        return not report.permanent and self._non_retryable.isdisjoint(report.classes)

    def allows(self, number: int, elapsed_ms: float) -> bool:
        """Whether the try with this number may begin, this long after the first."""
        return number <= self.max_attempts and (self._max_elapsed_ms is None or elapsed_ms <= self._max_elapsed_ms)

    def pause_ms(self, report: Report, tries: int) -> int:
        """Returns the pause after this many failed tries, of which the last has this report."""
        return report.retry_after_ms or round(self._backoff_ms(tries) * (1 - self._jitter * random.random()))

    def longest_wait(self) -> timedelta:
        """Returns the sum of all backoffs, without jitter, in whole seconds."""
        total_ms = sum(map(self._backoff_ms, range(1, self.max_attempts)))
        return timedelta(seconds=round(min(total_ms, self._max_elapsed_ms or total_ms) / 1000))

    def _backoff_ms(self, tries: int) -> float:
        if self._backoff == job_pb2.BACKOFF_FIXED:
            return self._initial_ms
        if self._backoff == job_pb2.BACKOFF_LINEAR:
            return min(self._initial_ms * tries, self._max_ms)
        # The growth is capped, because a float overflows after a few hundred tries.
        growth = math.exp(min((tries - 1) * math.log(self._multiplier), math.log(_LONGEST_PAUSE_MS)))
        return min(self._initial_ms * growth, self._max_ms)

    def _check(self) -> None:
        elapsed_ms = 1 if self._max_elapsed_ms is None else self._max_elapsed_ms
        has_multiplier = self._backoff not in (job_pb2.BACKOFF_FIXED, job_pb2.BACKOFF_LINEAR)
        require_class_names(self._non_retryable, "non_retryable_errors")
        for field, is_valid, problem in (
            ("max_attempts", self.max_attempts <= _MAX_ATTEMPTS, f"must be from 1 to {_MAX_ATTEMPTS:,}"),
            ("initial_backoff", 0 <= self._initial_ms <= _LONGEST_PAUSE_MS, "must be from 0 to 30 days"),
            (
                "max_backoff",
                self._initial_ms <= self._max_ms <= _LONGEST_PAUSE_MS,
                "must be from initial_backoff to 30 days",
            ),
            ("multiplier", 1 <= self._multiplier <= _MAX_MULTIPLIER, f"must be from 1 to {_MAX_MULTIPLIER}"),
            ("multiplier", has_multiplier or self._multiplier == _DEFAULT_MULTIPLIER, "applies only to EXPONENTIAL"),
            ("jitter", 0 <= self._jitter <= 1, "must be from 0 to 1"),
            ("max_elapsed", 1 <= elapsed_ms <= _LONGEST_ELAPSED_MS, "must be from 1 ms to 1 year"),
        ):
            if not is_valid:
                raise InvalidField(problem, field=field)
