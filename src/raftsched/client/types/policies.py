"""A job's policies: retries, overlap, job keys, catch-up, jitter, dependency rules and retention."""

from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Literal

from raftsched.client.enums.policies import Backoff as Backoff
from raftsched.client.enums.policies import CatchUpPolicy as CatchUpPolicy
from raftsched.client.enums.policies import DependencyRule as DependencyRule
from raftsched.client.enums.policies import IfRunning as IfRunning
from raftsched.client.enums.policies import IfWaiting as IfWaiting
from raftsched.client.enums.policies import JitterMode as JitterMode
from raftsched.client.enums.policies import OverlapPolicy as OverlapPolicy
from raftsched.client.errors import InvalidField
from raftsched.client.messages.fields import as_duration
from raftsched.client.messages.frozen import frozen

IfWaitingChoice = IfWaiting | Literal["replace", "keep"]
IfRunningChoice = IfRunning | Literal["queue", "skip", "replace"]

_PLAIN_BACKOFF = {
    "initial_backoff": timedelta(seconds=1),
    "multiplier": 2.0,
    "jitter": 0.0,
    "backoff": Backoff.EXPONENTIAL,
}


@frozen()
class Retention:
    """How long a job's finished executions and skipped occurrences are kept. History beyond either limit is removed.

    Args:
        max_age: The maximum time since an execution ended, 1 s to 10 years. Default: the cluster's setting, normally 30
            days.
        max_executions: The number of newest executions to keep, up to 100,000. Up to a quarter more may remain, because
            the cluster recounts them only after their number has grown by that much. Default: the cluster's setting,
            normally unlimited.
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

    A policy that names neither attempts nor any part of the backoff gets those of the job's default, usually
    LONG_RETRY, and has None in these fields. The defaults below complete a policy that names either.

    Args:
        max_attempts: The total number of attempts, 1 to 10,000. Default: 3, or 1 for a shell command and for a job that
            starts at most once.
        initial_backoff: The delay before the second attempt. Default: 1 s.
        max_backoff: The longest delay, up to 30 days. Default: 1 hour, or `initial_backoff` if that is longer.
        multiplier: The growth factor of EXPONENTIAL backoff, 1 to 100. Default: 2.
        jitter: The fraction of the delay that is randomized, 0 to 1. With 1, the delay is anywhere between zero and the
            full backoff. Default: 0.
        backoff: How the delay grows: EXPONENTIAL (the default), LINEAR or FIXED.
        max_elapsed: No attempt starts later than this after the first attempt, up to 1 year. Default: no limit.
        non_retryable_errors: Up to 32 exception classes that are not retried, including their subclasses. Write
            "module.Class", or "ValueError" for a built-in class. Default: none.
    """

    max_attempts: int | None = None
    initial_backoff: timedelta | None = None
    max_backoff: timedelta | None = None
    multiplier: float | None = None
    jitter: float | None = None
    backoff: Backoff | None = None
    max_elapsed: timedelta | None = None
    non_retryable_errors: tuple[str, ...] = ()

    if TYPE_CHECKING:

        def __init__(
            self,
            max_attempts: int | None = ...,
            initial_backoff: timedelta | float | None = ...,
            max_backoff: timedelta | float | None = ...,
            multiplier: float | None = ...,
            jitter: float | None = ...,
            backoff: Backoff | None = ...,
            max_elapsed: timedelta | float | None = ...,
            non_retryable_errors: tuple[str, ...] = ...,
        ) -> None: ...

    def __post_init__(self) -> None:
        _read_seconds(self, "initial_backoff", "max_backoff", "max_elapsed")
        if any(getattr(self, field) is not None for field in ("max_attempts", "max_backoff", *_PLAIN_BACKOFF)):
            for field, value in _PLAIN_BACKOFF.items():
                if getattr(self, field) is None:
                    object.__setattr__(self, field, value)


def _read_seconds(policy: object, *fields: str) -> None:
    """Converts fields given in seconds to timedeltas.

    An invalid value stays as it is, so that the call that uses the policy can reject it with the field's full path.
    """
    for field in fields:
        if isinstance(value := getattr(policy, field), int | float):
            with suppress(InvalidField):
                object.__setattr__(policy, field, as_duration(value, field))


# The default policy: ten attempts over about 45 minutes. The pauses are 2 s, 8 s, 32 s, about 2 and 9 minutes, and then
# 10 minutes, each shortened at random by up to a quarter. Derive other policies from it with `dataclasses.replace`.
LONG_RETRY = RetryPolicy(max_attempts=10, initial_backoff=2, multiplier=4, max_backoff=600, jitter=0.25)
