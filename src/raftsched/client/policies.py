"""The policies that a job chooses from: retries, overlap, catching up, jitter, dependencies and retention."""

from contextlib import suppress
from datetime import timedelta
from enum import StrEnum
from typing import TYPE_CHECKING

from raftsched.client.errors import InvalidField
from raftsched.client.messages.fields import as_span
from raftsched.client.messages.frozen import frozen


class Backoff(StrEnum):
    """The growth of the delay from attempt to attempt."""

    UNSPECIFIED = "UNSPECIFIED"
    EXPONENTIAL = "EXPONENTIAL"
    FIXED = "FIXED"
    LINEAR = "LINEAR"


class JitterMode(StrEnum):
    """The side of its scheduled time to which the jitter moves an occurrence."""

    UNSPECIFIED = "UNSPECIFIED"
    AFTER = "AFTER"
    AROUND = "AROUND"  # before or after it, by the same share each time


class OverlapPolicy(StrEnum):
    """The policy for an occurrence that comes due while the job has an unfinished execution."""

    UNSPECIFIED = "UNSPECIFIED"
    SKIP = "SKIP"
    ALLOW = "ALLOW"
    QUEUE = "QUEUE"
    REPLACE = "REPLACE"


class CatchUpPolicy(StrEnum):
    """The policy that decides which missed occurrences run."""

    UNSPECIFIED = "UNSPECIFIED"
    LATEST = "LATEST"
    ALL = "ALL"
    NONE = "NONE"


class DependencyRule(StrEnum):
    """The rule that lets a dependent job run. A cancelled upstream is skipped: neither success nor failure.

    * ALL_SUCCESS: every upstream has succeeded.
    * ALL_DONE: every upstream has ended, in any way.
    * ANY_SUCCESS: one upstream has succeeded.
    * NONE_FAILED: every upstream has succeeded or was skipped.
    """

    UNSPECIFIED = "UNSPECIFIED"
    ALL_SUCCESS = "ALL_SUCCESS"
    ALL_DONE = "ALL_DONE"
    ANY_SUCCESS = "ANY_SUCCESS"
    NONE_FAILED = "NONE_FAILED"


@frozen()
class Retention:
    """Bounds on a job's finished executions and skipped ranges. History past either bound is removed.

    Args:
        max_age: The time since an execution ended, 1 s to 10 years. Default: the cluster's, normally 30 days.
        max_executions: The number of newest executions to keep, up to 100,000; up to a quarter more may stay. Default:
            the cluster's, normally any number.
    """

    max_age: timedelta | None = None
    max_executions: int = 0

    if TYPE_CHECKING:

        def __init__(self, max_age: timedelta | float | None = ..., max_executions: int = ...) -> None: ...

    def __post_init__(self) -> None:
        _read_seconds(self, "max_age")


@frozen()
class RetryPolicy:
    """The rules for retrying a failed attempt. An execution that may not be retried becomes a dead letter.

    Args:
        max_attempts: The number of attempts in all, 1 to 10,000. Default: 3.
        initial_backoff: The delay before the second attempt. Default: 1 s.
        max_backoff: The longest delay, up to 30 days. Default: 1 hour, or `initial_backoff` if that is longer.
        multiplier: The factor of EXPONENTIAL growth, 1 to 100. Default: 2.
        jitter: The share of the delay that varies, 0 to 1. With 1, any delay up to the full one is taken. Default: 0.
        backoff: The growth of the delay: EXPONENTIAL (the default), LINEAR or FIXED.
        max_elapsed: No attempt begins later than this after the first, up to 1 year. Default: no bound.
        non_retryable_errors: Up to 32 exception classes that are not retried, nor are their subclasses. Write
            "module.Class", or "ValueError" for a built-in class. Default: none.
    """

    max_attempts: int = 3
    initial_backoff: timedelta = timedelta(seconds=1)
    max_backoff: timedelta | None = None
    multiplier: float = 2.0
    jitter: float = 0.0
    backoff: Backoff = Backoff.EXPONENTIAL
    max_elapsed: timedelta | None = None
    non_retryable_errors: tuple[str, ...] = ()

    if TYPE_CHECKING:

        def __init__(
            self,
            max_attempts: int = ...,
            initial_backoff: timedelta | float = ...,
            max_backoff: timedelta | float | None = ...,
            multiplier: float = ...,
            jitter: float = ...,
            backoff: Backoff = ...,
            max_elapsed: timedelta | float | None = ...,
            non_retryable_errors: tuple[str, ...] = ...,
        ) -> None: ...

    def __post_init__(self) -> None:
        _read_seconds(self, "initial_backoff", "max_backoff", "max_elapsed")


def _read_seconds(policy: object, *fields: str) -> None:
    """Turns seconds into timedeltas. The call that uses the policy refuses a wrong value, and names its whole path."""
    for field in fields:
        if isinstance(value := getattr(policy, field), int | float):
            with suppress(InvalidField):
                object.__setattr__(policy, field, as_span(value, field))
