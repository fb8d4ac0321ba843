"""The exceptions that a handler raises to control whether and when its execution runs again."""

from datetime import timedelta
from typing import Any

# The cluster's limit; see Failure.retry_after_ms in worker.proto.
_LONGEST_DELAY = timedelta(days=30)


class PermanentError(Exception):
    """A handler raises this to fail without a retry. The execution becomes a dead letter immediately."""


class RetryAfter(Exception):
    """A handler raises this to fail its attempt and make the next attempt due after `delay`.

    The delay replaces the retry policy's backoff. The policy's limits on attempts and elapsed time still apply.
    """

    def __init__(self, delay: timedelta | float, reason: str = "") -> None:
        """`delay` is a timedelta or a number of seconds, from 0 to 30 days. Raises ValueError outside that range."""
        self.delay = checked_delay(delay)
        super().__init__(reason or f"the handler asked for a retry after {self.delay}")

    def __reduce__(self) -> tuple[Any, ...]:
        return _reduced(self)


class Snooze(Exception):
    """A handler raises this to run again after `delay`. Snoozing is not a failure and uses no attempt."""

    def __init__(self, delay: timedelta | float, reason: str = "") -> None:
        """`delay` is a timedelta or a number of seconds, from 0 to 30 days. Raises ValueError outside that range."""
        self.delay = checked_delay(delay)
        super().__init__(reason or f"snoozed for {self.delay}")

    def __reduce__(self) -> tuple[Any, ...]:
        return _reduced(self)


class Paused(Snooze):
    """Internal to the SDK: ends a run whose steps are all between two tries. Its text is the next step's name."""


class UnknownPatch(Snooze):
    """Internal to the SDK: leaves a flow to a worker whose code has a patch that the flow has passed."""


class Suspended(BaseException):
    """`Context.wait` raises this to leave the handler until the wait is over.

    It is not an Exception, so `except Exception` lets it pass. If a handler catches it anyway, the execution still
    waits, and whatever the handler then returns or raises is ignored.

    A step raises it too, if the handler must continue in another run, for example because its worker is stopping.
    """


class StepFailed(Exception):
    """A step's error from an earlier run, which cannot be rebuilt exactly. `error_class` names the original class.

    The error is also an instance of the original class or, if that is not loaded, of its nearest loaded base.
    """

    def __init__(self, message: str = "", error_class: str = "") -> None:
        self.error_class = error_class
        super().__init__(message)


def _reduced(error: Exception) -> tuple[Any, ...]:
    """Pickles the exception without calling `__init__`, which would get the message as `delay`.

    An exception that cannot be unpickled breaks a process pool.
    """
    return type(error).__new__, (type(error), *error.args), error.__dict__


def checked_delay(delay: timedelta | float) -> timedelta:
    """Returns the delay as a timedelta. Raises ValueError if it is negative or over 30 days."""
    given = delay if isinstance(delay, timedelta) else timedelta(seconds=delay)
    if not timedelta(0) <= given <= _LONGEST_DELAY:
        raise ValueError(f"{given} is not between 0 and {_LONGEST_DELAY}")
    return given
