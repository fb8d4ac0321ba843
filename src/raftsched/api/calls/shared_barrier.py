"""Batches concurrent linearizable reads, so that they share one read barrier (one round trip to a quorum).

`CoreGate` uses this for every linearizable read, and for the wait until a restarted node has caught up.
"""

import asyncio
from collections.abc import Awaitable, Callable


class SharedBarrier:
    """Shares calls of `run_barrier` among concurrent readers. `run_barrier` must enforce its own timeout.

    Invariant: at most one barrier is in flight, and at most one more waits for it to finish. A reader always joins the
    waiting barrier. The barrier in flight started before the reader arrived, and so could miss a write that the reader
    must see.
    """

    def __init__(self, run_barrier: Callable[[], Awaitable[int]]) -> None:
        self._run_barrier = run_barrier
        self._in_flight: asyncio.Task[int] | None = None
        self._waiting: asyncio.Task[int] | None = None

    async def index(self) -> int:
        """Returns a log index that covers every write confirmed before this call.

        Raises the errors of `run_barrier`.
        """
        if self._waiting is None:
            self._waiting = asyncio.create_task(self._run_after(self._in_flight))
            self._waiting.add_done_callback(_retrieve_exception)
        # The shield keeps one cancelled reader from cancelling the barrier for the other readers.
        return await asyncio.shield(self._waiting)

    async def _run_after(self, before: asyncio.Task[int] | None) -> int:
        if before is not None:
            await asyncio.wait([before])
        self._in_flight, self._waiting = self._waiting, None
        return await self._run_barrier()


def _retrieve_exception(barrier: asyncio.Task[int]) -> None:
    """Retrieves the task's exception, so that asyncio does not log it as unhandled when all readers have given up."""
    if not barrier.cancelled():
        barrier.exception()
