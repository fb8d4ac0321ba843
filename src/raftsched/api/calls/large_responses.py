"""Lets the reads of large payloads and results take turns. A response stays in memory until its caller has it."""

import asyncio
from typing import Any

from raftsched.api.access.guard import Behaviour
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.large_requests import LARGE_BYTES

# The calls that may return a large payload or result. They change nothing, and so can be repeated.
READS_OF_VALUES = (
    "/raftsched.v1.BroadcastService/ReceiveBroadcasts",
    "/raftsched.v1.ChildService/ListChildren",
    "/raftsched.v1.DedupService/GetKeys",
    "/raftsched.v1.DedupService/ListSetMembers",
    "/raftsched.v1.ExecutionService/GetExecution",
    "/raftsched.v1.ExecutionService/GetResult",
    "/raftsched.v1.ExecutionService/WaitForResults",
    "/raftsched.v1.JobService/GetJob",
)
AT_ONCE = 16
# A turn ends after this time at the latest, so that a few slow callers cannot stop all others.
LONGEST_TURN_S = 2.0
# The most responses that are being sent, including those whose turn has ended.
MAX_UNSENT = 48


class LargeResponses:
    """The turns of one server. Only the event loop uses it."""

    def __init__(self) -> None:
        self._turns = asyncio.Semaphore(AT_ONCE)
        self._unsent = asyncio.Semaphore(MAX_UNSENT)
        # The tasks that count against `_unsent`. One HTTP request may make several reads, one after the other. It must
        # not wait for a second turn, or enough such requests would all wait for each other.
        self._admitted: set[asyncio.Task[Any]] = set()

    async def read(self, behaviour: Behaviour, request: Any, context: RpcContext) -> Any:
        """Runs a read. If its response is large and has to wait, it is dropped, and read again in its turn."""
        response = await behaviour(request, context)
        if response.ByteSize() <= LARGE_BYTES or asyncio.current_task() in self._admitted:
            return response
        if self._unsent.locked() or self._turns.locked():
            response = None
        await self._begin_turn()
        return await behaviour(request, context) if response is None else response

    async def _begin_turn(self) -> None:
        """The turn ends with the current task: gRPC and aiohttp have one for each call, which sends the response."""
        task = asyncio.current_task()
        assert task is not None
        await self._unsent.acquire()
        self._admitted.add(task)
        task.add_done_callback(self._leave)
        await self._turns.acquire()
        timer: asyncio.TimerHandle | None

        def end(_task: object = None) -> None:
            nonlocal timer
            if timer is not None:
                timer.cancel()
                timer = None
                self._turns.release()

        timer = asyncio.get_running_loop().call_later(LONGEST_TURN_S, end)
        task.add_done_callback(end)

    def _leave(self, task: asyncio.Task[Any]) -> None:
        self._admitted.remove(task)
        self._unsent.release()
