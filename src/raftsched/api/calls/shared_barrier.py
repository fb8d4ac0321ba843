"""One question to the quorum for all linearizable reads that wait at the same time."""

import asyncio
from collections.abc import Awaitable, Callable


class SharedBarrier:
    """Asks through `run_barrier`, which must end by itself. At most one question is under way and one waits for it to end.

    A read may not use the answer to a question that was asked before it came: it joins the one that waits.
    """

    def __init__(self, run_barrier: Callable[[], Awaitable[int]]) -> None:
        self._run_barrier = run_barrier
        self._in_flight: asyncio.Task[int] | None = None
        self._waiting: asyncio.Task[int] | None = None

    async def index(self) -> int:
        """An index at which everything that was confirmed before this call is applied. Raises what `run_barrier` raises."""
        if self._waiting is None:
            self._waiting = asyncio.create_task(self._run_after(self._in_flight))
            self._waiting.add_done_callback(_retrieve_exception)
        # A caller that gives up leaves the answer to the others.
        return await asyncio.shield(self._waiting)

    async def _run_after(self, before: asyncio.Task[int] | None) -> int:
        if before is not None:
            await asyncio.wait([before])
        self._in_flight, self._waiting = self._waiting, None
        return await self._run_barrier()


def _retrieve_exception(barrier: asyncio.Task[int]) -> None:
    """Callers get the error; when all of them have given up, nobody has to."""
    if not barrier.cancelled():
        barrier.exception()
