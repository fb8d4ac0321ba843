"""Carries a cancel to its end even if the caller goes away.

A worker that has dropped an execution on request must see that execution cancelled.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")

# How long a worker may take to say whether it has begun an execution.
DROP_TIMEOUT_S = 2.0


class ShieldedTasks:
    """One per service."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()

    async def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Returns the work's result, or raises its error. Cancelling the caller does not cancel the work."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._ended)
        return await asyncio.shield(task)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            # The error is fetched, so that it is not reported as lost when the caller has gone away.
            task.exception()
