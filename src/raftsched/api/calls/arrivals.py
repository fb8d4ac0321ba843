"""Bounds the memory of the requests that gRPC is still receiving.

gRPC reveals a message, and its size, only when all of it has arrived. Until a read is pending, flow control stops the
client at WINDOW_BYTES. From then on the window keeps growing (`DesiredAnnounceSize` in gRPC's flow_control.cc), and
gRPC's own threads buffer the message, however busy the event loop is. Python cannot set gRPC's resource quota, and the
only way to stop a message is to end its call. Two rules bound the memory:

* A call needs one of a few *turns* to read its first message. A small message has arrived by then, and frees the turn
  at once. A call on a slow link keeps its turn, so the node adds one. Only in a *flood*, when the calls at hand would
  exceed ALLOWANCE_BYTES, or when it can add no more, does it refuse those that keep others waiting.
* A stream that waits for a further message may be idle, and cannot have a turn. So the node watches its heap. Whenever
  that has grown by ALLOWANCE_BYTES, the node *sheds*: it ends those streams. In a flood, or at the second shed, it also
  refuses the calls with turns. Growth for another reason causes a needless shed, which callers survive by retrying.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from time import monotonic
from typing import Any, NamedTuple

import grpc
from grpc_status import rpc_status

from raftsched.api.access.required_roles import UNCHECKED_PREFIX
from raftsched.api.calls.errors import status_of
from raftsched.api.calls.grpc_types import END_OF_STREAM, Handler, Interceptor, RpcContext
from raftsched.api.calls.large_requests import MEDIUM_BYTES, LargeRequests, too_many
from raftsched.common import system
from raftsched.common.heap_trimming import HeapTrimmer
from raftsched.model.errors import ProtocolViolation, RaftschedError
from raftsched.model.limits import PAYLOAD_MAX_BYTES

WINDOW_BYTES = 64 << 10
ALLOWANCE_BYTES = 48 << 20
# A busy event loop or a slow network needs more turns for small calls. Each that has had to wait adds one.
FEWEST_TURNS, MOST_TURNS = 8, 128
# The oldest turns are not taken away while the node has room for their requests, so that some large ones arrive.
SPARED_TURNS = 3
# Each waiting call may hold a window's worth of memory. Further calls are refused.
MAX_WAITING = 1_000
# A call that has had its turn for this long is slow.
SLOW_S = 0.05
# How long a call may keep a turn for which another waits. A flood lasts for _FLOOD_S after its latest large request.
# Turns then only find out which calls are small, and no call waits for longer than PATIENCE_S.
PATIENCE_S, _FLOOD_PATIENCE_S, _FLOOD_S = 1.0, 0.004, 5.0
_CHECK_EVERY_S = 0.025
_REMEMBERED_PEERS = 10_000


def _status(error: RaftschedError) -> grpc.Status:
    return rpc_status.to_status(status_of(error))


_REFUSED = _status(too_many())
# The client of an idle stream finds the refusal at its next message, and should not pause for long.
_STREAM_REFUSED = _status(too_many(retry_after_ms=10))
_NO_REQUEST = _status(ProtocolViolation("The call has no request."))


class _Waiter(NamedTuple):
    """A call that waits for a turn. The result of `has_turn` is False if it has waited for too long."""

    context: RpcContext
    began_s: float
    has_turn: asyncio.Future[bool]


class Arrivals:
    """The pending reads of one server. Only the event loop uses it. Before `start`, it lets all reads pass.

    Invariant: calls wait only while other calls have turns.
    """

    def __init__(self, large_requests: LargeRequests) -> None:
        self.large_requests = large_requests
        # The calls with a turn, oldest first, and the monotonic time at which each got it.
        self._turns: dict[RpcContext, float] = {}
        self._max_turns = FEWEST_TURNS
        # Whether a shed has left calls with turns, and some call has had a turn ever since.
        self._has_spared_turns = False
        # The streams that wait for their first message, and those that wait for a message without a turn.
        self._new_streams: set[RpcContext] = set()
        self._streams: set[RpcContext] = set()
        # When the latest flood ends, and the size of its latest request.
        self._flood_until_s, self._flood_bytes = 0.0, 0
        # The calls that wait for a turn. Those in the first queue go first: their peers are in `_small_peers`.
        self._waiting: tuple[deque[_Waiter], deque[_Waiter]] = deque(), deque()
        # The connections whose latest call was within its window, unless a later one has been refused.
        self._small_peers: set[str] = set()
        # Set at least while there are reads.
        self._has_reads = asyncio.Event()
        self._watcher: asyncio.Task[None] | None = None
        self._refusals: set[asyncio.Task[None]] = set()
        self._trimmer = HeapTrimmer()

    def start(self) -> None:
        self._watcher = asyncio.create_task(self._watch())

    def stop(self) -> None:
        if self._watcher is not None:
            self._watcher.cancel()

    async def read_first(self, context: RpcContext) -> Any:
        """Like `context.read`. Raises AbortError if it has refused the call."""
        self._has_reads.set()
        peer, must_wait = context.peer(), not self._has_free_turn() and self._watcher is not None
        try:
            if must_wait:
                await self._wait(context, self._waiting[peer not in self._small_peers])
            else:
                self._turns[context] = monotonic()
            if (request := await context.read()) is not END_OF_STREAM:
                self._note(peer, _size_bytes(request), has_waited=must_wait)
            return request
        except grpc.aio.AbortError:
            self._small_peers.discard(peer)
            raise
        finally:
            self._turns.pop(context, None)
            self._pass_turns()

    async def read_new(self, stream: RpcContext) -> Any:
        """Like `read_first`, for a stream whose client may have opened it long before its first message."""
        self._new_streams.add(stream)
        try:
            return await self.read_first(stream)
        finally:
            self._new_streams.remove(stream)
            self._streams.discard(stream)

    async def read_next(self, stream: RpcContext) -> Any:
        """Like `read_first`, for the further messages of a stream."""
        self._has_reads.set()
        self._streams.add(stream)
        try:
            return await stream.read()
        finally:
            self._streams.discard(stream)

    async def _wait(self, context: RpcContext, queue: deque[_Waiter]) -> None:
        if len(queue) < MAX_WAITING:
            queue.append(waiter := _Waiter(context, monotonic(), asyncio.get_running_loop().create_future()))
            if await waiter.has_turn:
                return
        await context.abort(_REFUSED.code, _REFUSED.details, _REFUSED.trailing_metadata)

    def _note(self, peer: str, size_bytes: int, *, has_waited: bool) -> None:
        if size_bytes > WINDOW_BYTES:
            self._small_peers.discard(peer)
        else:
            if len(self._small_peers) >= _REMEMBERED_PEERS:
                self._small_peers.clear()
            self._small_peers.add(peer)
        if size_bytes > MEDIUM_BYTES:
            self._max_turns = FEWEST_TURNS
            at_hand = len(self._turns) + sum(map(len, self._waiting))
            if at_hand * size_bytes >= ALLOWANCE_BYTES or (has_waited and self._is_flooded):
                self._flood_until_s, self._flood_bytes = monotonic() + _FLOOD_S, size_bytes
        elif has_waited and not self._is_flooded:
            self._max_turns = min(self._max_turns + 1, MOST_TURNS)

    @property
    def _is_flooded(self) -> bool:
        return monotonic() < self._flood_until_s

    def _has_free_turn(self) -> bool:
        if (taken := len(self._turns)) > 1 and self._is_flooded and taken * self._flood_bytes >= ALLOWANCE_BYTES:
            return False
        return taken < self._max_turns

    def _pass_turns(self) -> None:
        while (queue := self._waiting[0] or self._waiting[1]) and self._has_free_turn():
            if not (waiter := queue.popleft()).has_turn.cancelled():
                self._turns[waiter.context] = monotonic()
                waiter.has_turn.set_result(True)

    async def _watch(self) -> None:
        while await self._has_reads.wait():
            lowest_bytes = system.heap_bytes()
            while self._turns or self._streams:
                await asyncio.sleep(_FLOOD_PATIENCE_S if self._is_flooded else _CHECK_EVERY_S)
                if (heap_bytes := system.heap_bytes()) > lowest_bytes + ALLOWANCE_BYTES:
                    await self._shed()
                    lowest_bytes = system.heap_bytes()
                else:
                    lowest_bytes = min(lowest_bytes, heap_bytes)
                self._has_spared_turns &= bool(self._turns)
                if any(self._waiting):
                    await self._relieve_waiting()
                elif len(self._turns) < self._max_turns // 2:
                    self._max_turns = max(self._max_turns // 2, FEWEST_TURNS)
            self._has_reads.clear()
            self._max_turns = FEWEST_TURNS

    async def _shed(self) -> None:
        self._max_turns = FEWEST_TURNS
        await self._refuse([*self._streams], _STREAM_REFUSED)
        if self._is_flooded or self._has_spared_turns:
            await self._refuse(self._overdue(_CHECK_EVERY_S), _REFUSED)
        self._has_spared_turns = bool(self._turns)
        # Otherwise new messages would fill the freed memory unnoticed, and each shed would allow more.
        system.trim_heap()

    async def _relieve_waiting(self) -> None:
        if not self._is_flooded and self._max_turns < MOST_TURNS:
            slow = sum(monotonic() - began_s >= SLOW_S for began_s in self._turns.values())
            self._max_turns = min(max(self._max_turns, slow + FEWEST_TURNS), MOST_TURNS)
            self._pass_turns()
            return
        queue, before_s = self._waiting[1], monotonic() - PATIENCE_S
        while self._is_flooded and queue and queue[0].began_s < before_s:
            if not (waiter := queue.popleft()).has_turn.cancelled():
                waiter.has_turn.set_result(False)
        overdue = self._overdue(_FLOOD_PATIENCE_S if self._is_flooded else PATIENCE_S)
        for stream in () if self._is_flooded else self._new_streams.intersection(overdue):
            # It is probably idle, and many more may be.
            overdue.remove(stream)
            del self._turns[stream]
            self._streams.add(stream)
        self._pass_turns()
        await self._refuse(overdue[::-1][: sum(map(len, self._waiting))], _REFUSED)

    def _overdue(self, patience_s: float) -> list[RpcContext]:
        """Returns the calls that have had their turns for this long. Those of small peers always get PATIENCE_S."""
        now_s, usual_bytes = monotonic(), self._flood_bytes if self._is_flooded else 0
        spared = sum(self.large_requests.has_room(count * usual_bytes) for count in range(1, SPARED_TURNS + 1))
        return [
            context
            for context, began_s in [*self._turns.items()][spared:]
            if now_s - began_s > (PATIENCE_S if context.peer() in self._small_peers else patience_s)
        ]

    async def _refuse(self, contexts: Sequence[RpcContext], status: grpc.Status) -> None:
        """Ends the calls that are still reading. To cancel a read instead would leak a message that is complete."""

        async def refuse(context: RpcContext) -> None:
            if context in self._turns or context in self._streams:
                await _end(context, status)

        if tasks := [asyncio.create_task(refuse(context)) for context in contexts]:
            self._trimmer.postpone()
            for task in tasks:
                self._refusals.add(task)
                task.add_done_callback(self._refusals.discard)
            # A client that has stopped reading can delay its status for long.
            await asyncio.wait(tasks, timeout=_CHECK_EVERY_S)


class ArrivalInterceptor(Interceptor):
    """Makes the request of each unary call arrive through `arrivals`. `inner` has wrapped the handlers before.

    gRPC reads such a request before it gives the handler a context with which to end the call. So gRPC gets a handler
    for a stream of requests instead, which is the same on the wire.
    """

    def __init__(self, inner: Interceptor, arrivals: Arrivals) -> None:
        self._inner = inner
        self._arrivals = arrivals
        # The inner handler and its replacement, by method.
        self._replaced: dict[str, tuple[Handler, Handler]] = {}

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Handler]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Handler:
        handler = await self._inner.intercept_service(continuation, handler_call_details)
        # A health check must not wait behind uploads.
        if handler is None or handler.request_streaming or handler_call_details.method.startswith(UNCHECKED_PREFIX):
            return handler
        cached = self._replaced.get(handler_call_details.method)
        if cached is None or cached[0] is not handler:
            cached = self._replaced[handler_call_details.method] = (handler, self._replace(handler))
        return cached[1]

    def _replace(self, handler: Handler) -> Handler:
        behaviour: Any = handler.unary_unary or handler.unary_stream
        parse = handler.request_deserializer or bytes

        async def receive_and_call(_requests: Any, context: RpcContext) -> Any:
            try:
                if (request := await self._arrivals.read_first(context)) is END_OF_STREAM:
                    return await _end(context, _NO_REQUEST)
                request = parse(request)
                return await behaviour(request, context)
            except grpc.aio.AbortError as error:
                # gRPC keeps the error in the call. Its frames would keep the request until a garbage collection.
                error.__traceback__ = error.__context__ = None
                return None
            finally:
                # The task outlasts the response, and the caller's next request may arrive before it ends.
                self._arrivals.large_requests.release()

        make = grpc.stream_unary_rpc_method_handler if handler.unary_unary else grpc.stream_stream_rpc_method_handler
        return make(receive_and_call, None, handler.response_serializer)


def _size_bytes(request: Any) -> int:
    if isinstance(request, bytes):
        return len(request)
    # An error stands for a message of SendJobs that was not parsed, usually because of its size.
    return PAYLOAD_MAX_BYTES if isinstance(request, Exception) else request.ByteSize()


async def _end(context: RpcContext, status: grpc.Status) -> None:
    """Ends a call, unless it has ended already. gRPC then ignores what its handler returns."""
    with suppress(grpc.aio.BaseError):
        await context.abort(status.code, status.details, status.trailing_metadata)
