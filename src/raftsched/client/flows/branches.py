"""Tells the calls of a handler's independent branches from those that may compensate for all of them (rule J19).

A *branch* is an asyncio task or a thread, other than the handler's own, that was running when a step's error reached
the handler. One that starts later may be part of a compensation, as in a `gather` inside an `except` block.
"""

import asyncio
import inspect
import threading
from typing import Any
from weakref import WeakSet

# The packages that call a handler.
CALLERS = ("raftsched.client.worker.", "raftsched.testing.")
# The frames beyond these modules belong to the event loop's thread, and not to the current task.
LOOPS = ("asyncio.events", "asyncio.runners")

Caller = asyncio.Task[Any] | threading.Thread


class Branches:
    """The branches of one run. It may include those of other runs, which never call this one."""

    def __init__(self) -> None:
        self._running: WeakSet[object] = WeakSet()

    def note_error(self) -> None:
        """Call when a step's error reaches the handler."""
        self._running = WeakSet(threading.enumerate() if asyncio._get_running_loop() is None else asyncio.all_tasks())

    def has_caller(self) -> bool:
        """Whether the caller is in a branch."""
        return current_caller() in self._running and not is_called_by_worker()


def current_task() -> "asyncio.Task[Any] | None":
    """Unlike asyncio's function, it returns None outside of an event loop."""
    return None if asyncio._get_running_loop() is None else asyncio.current_task()


def current_caller() -> Caller:
    return current_task() or threading.current_thread()


def is_called_by_worker() -> bool:
    """Whether the caller is in the handler's own task or thread."""
    frame = inspect.currentframe()
    while frame is not None and (module := frame.f_globals.get("__name__", "")) not in LOOPS:
        if module.startswith(CALLERS):
            return True
        frame = frame.f_back
    return False
