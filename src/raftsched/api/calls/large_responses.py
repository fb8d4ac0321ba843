"""Bounds the memory of the responses to reads. A response stays in memory until it has been sent.

All clients share one budget, by a dynamic threshold, as the ports of a network switch share its buffer: a client may
hold only a fraction of what is still free. So no single client uses the budget up, and large responses always leave
room for smaller ones.

Many clients that stop reading would still hold up other large responses, so they are disconnected while calls wait.
That concerns HTTP. A gRPC library reads every response, and the server's keepalive disconnects a frozen client.
"""

import asyncio
from collections import Counter, deque
from dataclasses import dataclass, field
from typing import Any, Protocol

from raftsched.api.access.guard import Behaviour
from raftsched.api.calls.grpc_types import RpcContext

# A response up to this size is sent at once, and is not counted.
SMALL_BYTES = 32 << 10
# The process needs about three times as much, because serializing and sending copy a response.
BUDGET_BYTES = 64 << 20
# A client may hold the free part of the budget, divided by this.
DIVISOR = 4
# A client has stalled if this many checks in a row find that it has received nothing more. Checks are counted instead
# of seconds, so that a blocked event loop is not blamed on the clients.
STALLED_CHECKS = 5
CHECK_EVERY_S = 1.0


class Download(Protocol):
    """The HTTP connection on which a response is sent."""

    def has_progressed(self) -> bool:
        """False if sending waits for the client, which has received nothing since the previous call."""

    def abort(self) -> None:
        """Closes the connection, which ends the call's task."""


@dataclass(slots=True)
class _Turn:
    """One call's claim on the budget. It lasts as long as the call's task, which also sends the response."""

    # Identifies the call's connection.
    client: object
    size_bytes: int
    # Set once an HTTP read has returned the response that is sent.
    download: Download | None = None
    # The number of checks in a row that have found no progress.
    idle_checks: int = 0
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
        self._will_check = False
        # Whether the next pass over the waiting clients hands out the room of stalled ones.
        self._has_aborted = False

    async def read(self, behaviour: Behaviour, request: Any, context: RpcContext) -> Any:
        """Runs a read. If the budget has no room for its response, that is dropped, and read again in its turn."""
        response = await behaviour(request, context)
        size_bytes, task = response.ByteSize(), asyncio.current_task()
        # One HTTP request may make several reads. If it waited for a second turn, it could wait for its own first.
        if size_bytes <= SMALL_BYTES or task in self._turns:
            return response
        assert task is not None
        # Over HTTP, the peer is only an address, which all users of a proxy share.
        connection = getattr(context, "connection", None)
        client = connection or context.peer()
        # Even a response above any share must fit while the server is idle.
        turn = self._turns[task] = _Turn(client, min(size_bytes, BUDGET_BYTES // (2 * DIVISOR)))
        task.add_done_callback(self._end)
        self._check_later()
        if not self._try_grant(turn):
            del response
            self._waiting.setdefault(turn.client, deque()).append(turn)
            await turn.granted
            response = await behaviour(request, context)
        turn.download = connection
        return response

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
        # Clients tend to stall together, as when their network fails. If the oldest went first, a new client would wait
        # until each of those before it had stalled in its turn.
        waiting = [*reversed(self._waiting.items())] if self._has_aborted else [*self._waiting.items()]
        self._will_grant = self._has_aborted = False
        for client, turns in waiting:
            count = len(turns)
            while turns and (turns[0].granted.cancelled() or self._try_grant(turns[0])):
                turns.popleft()
            if len(turns) < count:
                # A client that has been served goes last.
                del self._waiting[client]
                if turns:
                    self._waiting[client] = turns

    def _check_later(self) -> None:
        if self._turns and not self._will_check:
            self._will_check = True
            asyncio.get_running_loop().call_later(CHECK_EVERY_S, self._check_again)

    def _check_again(self) -> None:
        self._will_check = False
        self._check_later()
        self.check()

    def check(self) -> None:
        """Notes each download's progress, and aborts the stalled ones if calls wait."""
        for turn in self._turns.values():
            if turn.download is None:
                continue
            turn.idle_checks = 0 if turn.download.has_progressed() else turn.idle_checks + 1
            if turn.idle_checks >= STALLED_CHECKS and self._waiting:
                self._has_aborted = True
                turn.download.abort()
