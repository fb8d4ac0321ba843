"""`Draining`, the signal by which handlers learn that their worker has begun to stop."""

import asyncio
import contextlib
import threading
from collections.abc import Callable
from functools import partial


class Draining:
    """A flag that becomes true when the worker begins to stop, and stays true. Any thread may test it or wait for it.

    Handlers get it as `Context.draining`.
    """

    def __init__(self) -> None:
        self._event = threading.Event()
        # One callback for each coroutine in `await_`. A coroutine adds its callback before it tests `_event`, and
        # `set` reads the callbacks after it has set `_event`, so no lock is needed.
        self._wakers: set[Callable[[], object]] = set()

    def __bool__(self) -> bool:
        return self._event.is_set()

    def is_set(self) -> bool:
        """Whether the worker is draining. `if context.draining:` tests the same."""
        return self._event.is_set()

    def wait(self, timeout: float | None = None) -> bool:
        """Blocks until the worker is draining, for at most `timeout` seconds, and returns whether it is.

        Raises RuntimeError on an event loop, because a worker whose loop is blocked cannot begin to drain.
        """
        if asyncio._get_running_loop() is not None:
            raise RuntimeError("draining.wait() would block the event loop: use `await context.draining.await_()`")
        return self._event.wait(timeout)

    async def await_(self, timeout: float | None = None) -> bool:  # noqa: ASYNC109 - the same as `wait`
        """The awaitable form of `wait`, for any event loop."""
        woken, loop = asyncio.Event(), asyncio.get_running_loop()
        wake = partial(loop.call_soon_threadsafe, woken.set)
        # Steps pause here, and flows/timeouts.py would take an asyncio timeout for the handler's.
        timer = None if timeout is None else loop.call_later(timeout, woken.set)
        self._wakers.add(wake)
        try:
            if not self:
                await woken.wait()
        finally:
            if timer is not None:
                timer.cancel()
            self._wakers.discard(wake)
        return self.is_set()

    def set(self) -> None:
        """Internal to the worker: sets the flag, and wakes all waiters."""
        self._event.set()
        for wake in self._wakers.copy():
            # A handler's own event loop may have closed since the copy was made.
            with contextlib.suppress(RuntimeError):
                wake()
