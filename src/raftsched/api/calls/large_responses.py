"""Bounds the memory of the responses to reads. A response stays in memory until it has been sent.

All clients share one budget, by a dynamic threshold, as the ports of a network switch share its buffer: a client may
hold only a fraction of what is still free. So clients that stop reading never use the budget up, and large responses
always leave room for smaller ones.
"""

import asyncio
from collections import Counter, deque
from dataclasses import dataclass, field
from typing import Any

from raftsched.api.access.guard import Behaviour
from raftsched.api.calls.grpc_types import RpcContext

# A response up to this size is sent at once, and is not counted.
SMALL_BYTES = 32 << 10
# The process needs about three times as much, because serializing and sending copy a response.
BUDGET_BYTES = 64 << 20
# A client may hold the free part of the budget, divided by this.
DIVISOR = 4


@dataclass(slots=True)
class _Turn:
    """One call's claim on the budget. It lasts as long as the call's task, which also sends the response."""

    # Identifies the call's connection.
    client: object
    size_bytes: int
    # Done once the budget counts `size_bytes`, or cancelled if the call has ended before.
    granted: asyncio.Future[None] = field(default_factory=asyncio.Future)


class LargeResponses:
    """The budget of one server. Only the event loop uses it."""

    def __init__(self) -> None:
        # By the call's task. gRPC and aiohttp have one for each call.
        self._turns: dict[asyncio.Task[Any], _Turn] = {}
        # The bytes of the granted turns, in all and by client.
        self._held_bytes = 0
        self._held_by: Counter[object] = Counter()
        # Each client's other turns, oldest first. No queue is empty.
        self._waiting: dict[object, deque[_Turn]] = {}
        self._will_grant = False

    async def read(self, behaviour: Behaviour, request: Any, context: RpcContext) -> Any:
        """Runs a read. If the budget has no room for its response, that is dropped, and read again in its turn."""
        response = await behaviour(request, context)
        size_bytes, task = response.ByteSize(), asyncio.current_task()
        # One HTTP request may make several reads. If it waited for a second turn, it could wait for its own first.
        if size_bytes <= SMALL_BYTES or task in self._turns:
            return response
        assert task is not None
        # Over HTTP, the peer is only an address, which all users of a proxy share.
        client = getattr(context, "connection", None) or context.peer()
        # Even a response above any share must fit while the server is idle.
        turn = self._turns[task] = _Turn(client, min(size_bytes, BUDGET_BYTES // (2 * DIVISOR)))
        task.add_done_callback(self._end)
        if self._try_grant(turn):
            return response
        del response
        self._waiting.setdefault(turn.client, deque()).append(turn)
        await turn.granted
        return await behaviour(request, context)

    def _try_grant(self, turn: _Turn) -> bool:
        if (self._held_by[turn.client] + turn.size_bytes) * DIVISOR > BUDGET_BYTES - self._held_bytes:
            return False
        self._held_bytes += turn.size_bytes
        self._held_by[turn.client] += turn.size_bytes
        turn.granted.set_result(None)
        return True

    def _end(self, task: asyncio.Task[Any]) -> None:
        turn = self._turns.pop(task)
        if not turn.granted.cancelled():
            self._held_bytes -= turn.size_bytes
            self._held_by[turn.client] -= turn.size_bytes
            if not self._held_by[turn.client]:
                del self._held_by[turn.client]
        if self._waiting and not self._will_grant:
            # One pass over the waiting clients serves all calls that end in this iteration of the loop.
            self._will_grant = True
            task.get_loop().call_soon(self._grant_waiting)

    def _grant_waiting(self) -> None:
        self._will_grant = False
        for client, turns in list(self._waiting.items()):
            count = len(turns)
            while turns and (turns[0].granted.cancelled() or self._try_grant(turns[0])):
                turns.popleft()
            if len(turns) < count:
                # A client that has been served goes last.
                del self._waiting[client]
                if turns:
                    self._waiting[client] = turns
