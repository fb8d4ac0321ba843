"""Keeps sends to a healthy cluster from timing out because their event loop is blocked or has too many sends."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from raftsched.client.errors import RaftschedError
from raftsched.client.transport import blocking
from raftsched.client.transport.failover import final_error, more_informative
from raftsched.client.transport.lazy import LoopLocal

T = TypeVar("T")

# The maximum number of concurrent sends on one event loop. That many sends fill one bulk call.
_SENDS_PER_LOOP = 1_000


def send_slots() -> LoopLocal[asyncio.Semaphore]:
    """Limits the concurrent sends of each event loop. A send's timeout begins only when it has a slot.

    The wait is bounded even during an outage: the sends that have slots time out, and the circuit breaker then rejects
    the waiting ones. SocketPool limits connections separately, because many sends share one bulk call.
    """
    return LoopLocal(lambda: asyncio.Semaphore(_SENDS_PER_LOOP))


async def again_if_blocked(write: Callable[[], Awaitable[T]], timeout_s: float) -> T:
    """Awaits `write`, which must carry request ids, and whose calls have this timeout.

    If it fails after the event loop was blocked for much of the timeout, the error says nothing about the cluster. The
    write then gets one more try.
    """
    if blocking.is_active():
        return await write()
    heartbeat = _Heartbeat(timeout_s / 4)
    try:
        return await write()
    except RaftschedError as error:
        if not (error.retryable and heartbeat.longest_gap_s() > timeout_s / 2):
            raise
        first = error
    finally:
        heartbeat.stop()
    return await second_try(write, first)


async def second_try(write: Callable[[], Awaitable[T]], first: RaftschedError) -> T:
    """Repeats a write that has failed with `first`. If it fails again, raises the more informative error."""
    try:
        return await write()
    except RaftschedError as error:
        # The first try may have been applied, and the caller must learn that.
        raise (more_informative if error.retryable else final_error)(error, first, mutates=True) from None


class _Heartbeat:
    """A repeating timer on the running event loop. A gap that exceeds its interval shows that the loop was blocked."""

    def __init__(self, interval_s: float) -> None:
        self._interval_s = interval_s
        self._longest_gap_s = 0.0
        self._last_s = blocking.now_s()
        self._timer = asyncio.get_running_loop().call_later(interval_s, self._beat)

    def longest_gap_s(self) -> float:
        return max(self._longest_gap_s, blocking.now_s() - self._last_s)

    def stop(self) -> None:
        self._timer.cancel()

    def _beat(self) -> None:
        self._longest_gap_s, self._last_s = self.longest_gap_s(), blocking.now_s()
        self._timer = asyncio.get_running_loop().call_later(self._interval_s, self._beat)
