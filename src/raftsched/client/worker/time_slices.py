"""Keeps coroutine handlers that compute from adding up to a blocked event loop.

asyncio runs all ready tasks before it polls sockets and timers again. If 100 handlers wake together and compute for
150 ms each, no heartbeat leaves for 15 s. So the *runners*, the asyncio tasks that call handlers (runners.py), share a
time slice, and once it is used up, those that are ready wait for the loop's next iteration.
"""

import asyncio
from collections.abc import Callable, Coroutine, Generator
from typing import Any

SLICE_S = 0.1


class TimeSlices:
    """The time slice that some asyncio tasks share. Only the event loop uses it."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self.now_s = now_s
        # The rest of the current slice. While it is not positive, `_renew` is scheduled and no task is admitted.
        self._left_s = SLICE_S
        # The tasks that were refused, oldest first. Each asks again in every iteration, and only the oldest is
        # admitted, so a handler that always computes cannot starve the others.
        self._refused: dict[object, None] = {}

    def admit(self, task: object) -> bool:
        """Whether the task may continue now. If not, it must ask again in the next iteration, or call `withdraw`."""
        if self._left_s > 0 and next(iter(self._refused), task) is task:
            self._refused.pop(task, None)
            return True
        self._refused[task] = None
        return False

    def withdraw(self, task: object) -> None:
        self._refused.pop(task, None)

    def charge(self, began_s: float) -> None:
        """Deducts the time that an admitted task has run."""
        self._left_s -= self.now_s() - began_s
        if self._left_s <= 0:
            asyncio.get_running_loop().call_soon(self._renew)

    def _renew(self) -> None:
        self._left_s = SLICE_S


class Sliced(Coroutine[Any, None, None]):
    """Wraps the coroutine of an asyncio task, and resumes it only within the time slices.

    The coroutine's first step is never delayed. The runner pool (runners.py) already limits how fast handlers start,
    and hands executions back to the cluster if they wait too long for their start.
    """

    def __init__(self, coroutine: Coroutine[Any, None, None], slices: TimeSlices) -> None:
        self._coroutine = coroutine
        self._slices = slices
        self._has_started = False

    def send(self, value: None) -> Any:
        if not self._has_started:
            self._has_started = True
            return self._coroutine.send(value)
        slices = self._slices
        if not slices.admit(self):
            # A task that yields None is resumed in the next iteration, as after `asyncio.sleep(0)`.
            return None
        began_s = slices.now_s()
        try:
            return self._coroutine.send(value)
        finally:
            slices.charge(began_s)

    def throw(self, *error: Any) -> Any:
        """Passes an exception on at once, because a cancellation must not wait."""
        self._slices.withdraw(self)
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._slices.withdraw(self)
        self._coroutine.close()

    def __await__(self) -> Generator[Any, None, None]:
        """Task factories such as Sentry's await the coroutine inside one of their own."""
        return self

    def __next__(self) -> Any:
        return self.send(None)

    def __getattr__(self, name: str) -> Any:
        """Exposes `cr_frame` and `cr_await`, from which stack traces are built."""
        return getattr(self._coroutine, name)
