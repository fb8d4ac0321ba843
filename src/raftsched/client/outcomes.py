"""The exceptions with which a handler says how its execution goes on."""

from datetime import timedelta
from typing import Any

# The cluster's limit; see Failure.retry_after_ms in worker.proto.
_LONGEST_DELAY = timedelta(days=30)


class PermanentError(Exception):
    """Raised by a handler: trying again is useless, the execution goes straight to the dead letters."""


class RetryAfter(Exception):
    """A handler raises this to fail its attempt and make the next attempt due after `delay`.

    The delay replaces the retry policy's backoff. The policy's limits on attempts and time still hold.
    """

    def __init__(self, delay: timedelta | float, reason: str = "") -> None:
        """`delay` is a timedelta, or seconds: 0 (at once) to 30 days. Raises ValueError."""
        self.delay = checked_delay(delay)
        super().__init__(reason or f"to be tried again in {self.delay}")

    def __reduce__(self) -> tuple[Any, ...]:
        return _reduced(self)


class Snooze(Exception):
    """A handler raises this to run again after `delay`. Snoozing is not a failure and uses no attempt."""

    def __init__(self, delay: timedelta | float, reason: str = "") -> None:
        """`delay` is a timedelta, or seconds: 0 (at once) to 30 days. Raises ValueError."""
        self.delay = checked_delay(delay)
        super().__init__(reason or f"put off for {self.delay}")

    def __reduce__(self) -> tuple[Any, ...]:
        return _reduced(self)


def _reduced(error: Exception) -> tuple[Any, ...]:
    """For pickle, which would call __init__ with the text: a process pool breaks when an error cannot be read."""
    return type(error).__new__, (type(error), *error.args), error.__dict__


def checked_delay(delay: timedelta | float) -> timedelta:
    """The delay, given as a timedelta or in seconds. Raises ValueError for one that the cluster does not take."""
    given = delay if isinstance(delay, timedelta) else timedelta(seconds=delay)
    if not timedelta(0) <= given <= _LONGEST_DELAY:
        raise ValueError(f"{given} is not from 0 to {_LONGEST_DELAY}")
    return given
