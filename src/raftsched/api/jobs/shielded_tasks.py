"""Runs a job or execution cancel to completion, even if the client disconnects.

Cancelling a leased execution takes two steps: the worker is asked to drop it, and then the cancel is committed. If the
second step were abandoned, the execution would stay leased to a worker that will never run it.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")

# How long a worker may take to report whether it has started an execution.
DROP_TIMEOUT_S = 2.0


class ShieldedTasks:
    """Runs coroutines as tasks that survive the cancellation of their caller, and keeps a reference to each task."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()

    async def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Returns the coroutine's result, or raises its error. Cancelling the caller does not cancel the coroutine."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._ended)
        return await asyncio.shield(task)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            # Retrieve the exception, so that asyncio does not log it as unhandled if the caller is gone.
            task.exception()
