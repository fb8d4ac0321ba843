"""Helpers with which tests wait for a condition, with a deadline that can be scaled up for a slow machine.

Workers of earlier releases load this module too, so it imports only the standard library.
"""

import asyncio
import inspect
import os
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

T = TypeVar("T")

# This factor multiplies every deadline.
PATIENCE = float(os.environ.get("RAFTSCHED_TEST_PATIENCE", "1"))

_UNNAMED = "the condition holds"
_USUAL_S = 60.0
# The deadline for waits that need no polling: an event, a future, a process or a call.
DEADLINE_S = _USUAL_S * PATIENCE


class DeadlinePassed(AssertionError):
    """A condition did not come true in time."""


def until(
    condition: Callable[[], T | None], what: str = _UNNAMED, deadline_s: float = _USUAL_S, every_s: float = 0.05
) -> T:
    """Polls `condition` until it returns a true value, and returns that value.

    Raises DeadlinePassed, which quotes `what`, after `deadline_s` times TIMEOUT_SCALE.
    """
    began_s = time.monotonic()
    while not (answer := condition()):
        waited_s = time.monotonic() - began_s
        if waited_s > deadline_s * PATIENCE:
            raise _too_late(what, deadline_s, answer)
        # Polling puts load on the nodes, so the interval grows during a long wait.
        time.sleep(min(max(every_s, waited_s / 10), 4 * every_s))
    return answer


async def eventually(
    condition: Callable[[], Awaitable[T | None] | T | None],
    what: str = _UNNAMED,
    deadline_s: float = _USUAL_S,
    every_s: float = 0.01,
) -> T:
    """Like `until`, on an event loop. The condition may be a coroutine function, and is cancelled at the deadline."""
    answer = None
    try:
        async with asyncio.timeout(deadline_s * PATIENCE) as deadline:
            while True:
                asked = condition()
                if answer := await asked if inspect.isawaitable(asked) else asked:
                    return answer
                await asyncio.sleep(every_s)
    except TimeoutError:
        if deadline.expired():
            raise _too_late(what, deadline_s, answer) from None
        raise


def let_last(_fault: str, seconds: float) -> None:
    """Sleeps so that a fault, which the first argument describes, lasts for `seconds`.

    The duration is part of the test case, so TIMEOUT_SCALE does not apply.
    """
    time.sleep(seconds)


def _too_late(what: str, deadline_s: float, answer: object) -> DeadlinePassed:
    return DeadlinePassed(f"not within {deadline_s * PATIENCE:g} s: {what}; last answer: {answer!r}")
