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
TIMEOUT_SCALE = float(os.environ.get("RAFTSCHED_TEST_TIMEOUT_SCALE", "1"))

_UNNAMED = "the condition holds"
_DEFAULT_S = 60.0
# The deadline for waits that need no polling: an event, a future, a process or a call.
DEADLINE_S = _DEFAULT_S * TIMEOUT_SCALE
# The only short timeout in real time. Use it where nothing has to succeed within it: the operation can never finish, as
# with a call to a node that hangs, or it is repeated until it does. The test must pass with any smaller value too.
# Otherwise wait for an event, or use a fake clock. Tests wait until it expires, so TIMEOUT_SCALE does not apply.
EXPIRING_MS = 50
EXPIRING_S = EXPIRING_MS / 1000


class DeadlinePassed(AssertionError):
    """A condition did not come true in time."""


def until(
    condition: Callable[[], T | None], what: str = _UNNAMED, deadline_s: float = _DEFAULT_S, every_s: float = 0.05
) -> T:
    """Polls `condition` until it returns a true value, and returns that value.

    Raises DeadlinePassed, which quotes `what`, after `deadline_s` times TIMEOUT_SCALE.
    """
    began_s = time.monotonic()
    while not (result := condition()):
        waited_s = time.monotonic() - began_s
        if waited_s > deadline_s * TIMEOUT_SCALE:
            raise _deadline_error(what, deadline_s, result)
        # Polling puts load on the nodes, so the interval grows during a long wait.
        time.sleep(min(max(every_s, waited_s / 10), 4 * every_s))
    return result


async def eventually(
    condition: Callable[[], Awaitable[T | None] | T | None],
    what: str = _UNNAMED,
    deadline_s: float = _DEFAULT_S,
    every_s: float = 0.01,
) -> T:
    """Like `until`, on an event loop. The condition may be a coroutine function, and is cancelled at the deadline."""
    result = None
    try:
        async with asyncio.timeout(deadline_s * TIMEOUT_SCALE) as deadline:
            while True:
                returned = condition()
                if result := await returned if inspect.isawaitable(returned) else returned:
                    return result
                await asyncio.sleep(every_s)
    except TimeoutError:
        if deadline.expired():
            raise _deadline_error(what, deadline_s, result) from None
        raise


def sleep_while(_fault: str, seconds: float) -> None:
    """Sleeps so that a fault, which the first argument describes, lasts for `seconds`.

    The duration is part of the test case, so TIMEOUT_SCALE does not apply.
    """
    time.sleep(seconds)


def advance_loop_clock(seconds: float) -> None:
    """Moves the running event loop's clock ahead, so that a long timeout expires at a moment that the test chooses.

    The test's own deadlines on this loop come closer too, so `seconds` must be well below DEADLINE_S.
    """
    loop = asyncio.get_running_loop()
    now_s = loop.time
    vars(loop)["time"] = lambda: now_s() + seconds


def _deadline_error(what: str, deadline_s: float, result: object) -> DeadlinePassed:
    return DeadlinePassed(f"not within {deadline_s * TIMEOUT_SCALE:g} s: {what}; last result: {result!r}")
