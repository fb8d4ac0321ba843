"""Coalesces a client's concurrent requests into bulk calls: job creations, and claims and completions of dedup keys.

A *dedup key* lets a handler perform a side effect only once; see `Context.dedup`. A gRPC call costs more than the work
of one such request. Callers notice nothing: each gets its own response or error.
"""

import asyncio
import contextvars
import copy
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import chain
from typing import Any, TypeVar

from google.protobuf.message import Message
from google.rpc import code_pb2

from raftsched.client.errors import ClientClosed, RaftschedError, from_refusal
from raftsched.client.transport import blocking
from raftsched.client.transport.compatibility import is_unknown_field
from raftsched.client.transport.failover import NodePool, current_timeout_s, error_of, final_error, more_informative
from raftsched.client.transport.stubs import Method, Response, Stubs
from raftsched.v1 import dedup_pb2, job_pb2

# The limits of one bulk call, from job.proto and dedup.proto: create requests, dedup key requests, and bytes. The byte
# limit leaves a margin for the requests' tags and lengths.
BULK_REQUESTS = 1_000
BULK_KEYS = 250
BULK_BYTES = 1_000_000
# The maximum number of create calls in flight; further creates queue up. More calls would mean smaller messages, and
# each call costs as much as dozens of creates.
MAX_CALLS = 2
# A call in flight delays queued requests for at most this long, because its node may hang while the others work.
MAX_WAIT_S = 0.25
# After a node turns out to lack the bulk call, requests are sent singly for this long. It may be upgraded meanwhile.
SINGLY_S = 60.0

Sent = TypeVar("Sent", bound=Message)


class _Queued:
    """One caller's request, with the future that the caller awaits."""

    __slots__ = ("deadline_s", "error", "request", "response", "size")

    def __init__(self, request: Any, deadline_s: float, loop: asyncio.AbstractEventLoop) -> None:
        self.request = request
        self.size = request.ByteSize()
        self.deadline_s = deadline_s
        # The retryable error of a bulk call that carried this request. The request may have been applied anyway.
        self.error: RaftschedError | None = None
        # A result of None means that the caller must send the request by itself.
        self.response: asyncio.Future[Any] = loop.create_future()


_Outcomes = Iterable[tuple[_Queued, job_pb2.CreateOutcome | dedup_pb2.KeyOutcome]]


class _Coalescer(ABC):
    """Queues the requests for one bulk RPC, and sends them together. Each request may take `timeout_s` in total.

    A request waits in `_waiting` until `_capacity` allows another call. It then travels in a bulk call, or its caller
    sends it singly: if it is alone, if the bulk call failed, or if the node is too old. Only the current event loop
    changes the state, and a new loop starts with empty state.

    Invariant: whenever `_waiting` is not empty, `_send` is scheduled or `_in_flight` is not empty. Every entry leaves
    `_in_flight` within `MAX_WAIT_S` and then schedules `_send`, so no request is stranded.
    """

    def __init__(self, pool: NodePool, timeout_s: float) -> None:
        self._pool = pool
        self._timeout_s = timeout_s
        self._waiting: deque[_Queued] = deque()
        # The calls that queued requests are waiting behind, single or bulk, each with the timer that ends that wait.
        self._in_flight: dict[object, asyncio.TimerHandle] = {}
        # The task of each unfinished bulk call, with its requests, so that `close` can fail them.
        self._messages: dict[asyncio.Task[None], list[_Queued]] = {}
        self._singly_until_s = 0.0
        self._loop: asyncio.AbstractEventLoop | None = None

    @abstractmethod
    def _capacity(self) -> int:
        """Returns how many requests a new call may take now; 0 if they should wait for a call in flight."""

    @abstractmethod
    async def _bulk(self, stubs: Stubs, together: Sequence[_Queued], **options: Any) -> _Outcomes:
        """Makes the bulk call, and pairs each request with its outcome."""

    async def call(self, method: Method[Sent, Response], request: Sent) -> Response:
        """Sends the request, with the same response and errors as `NodePool.call` would give for it alone."""
        timeout_s = current_timeout_s(self._timeout_s)
        if blocking.is_active():
            # A blocking call has no concurrent calls on an event loop to join.
            return await self._pool.call(method, request, timeout_s=timeout_s)
        loop = asyncio.get_running_loop()
        if loop is not self._loop or not self._waiting:
            self._pool.enter_loop()
        if loop is not self._loop:
            # The client is now used from another event loop. The queued requests and the calls in flight ended with the
            # previous loop, so they are forgotten.
            self._loop = loop
            self._waiting, self._in_flight, self._messages = deque(), {}, {}
        now_s = loop.time()
        deadline_s = now_s + timeout_s
        before: RaftschedError | None = None
        if self._singly_until_s <= now_s:
            queued = _Queued(request, deadline_s, loop)
            self._waiting.append(queued)
            if len(self._waiting) == 1:
                self._send_soon()
            response: Response | None = await queued.response
            if response is not None:
                return response
            before = queued.error
        call = self._begin()
        try:
            return await self._pool.call(method, request, timeout_s=deadline_s - loop.time(), before=before)
        finally:
            self._end(call)

    def close(self) -> None:
        """Fails queued and bulk requests with ClientClosed. Single calls fail when the pool closes."""
        for queued in (*self._waiting, *chain.from_iterable(self._messages.values())):
            if not queued.response.done():
                queued.response.set_exception(ClientClosed())
        self._waiting.clear()
        for task in self._messages:
            task.cancel()

    def _send_soon(self) -> None:
        """Schedules `_send` for the next event loop iteration, so that more requests can join.

        It runs in an empty `contextvars` context, because a shared call belongs to none of its callers.
        """
        if self._loop is not None and not self._loop.is_closed():
            self._loop.call_soon(self._send, context=contextvars.Context())

    def _send(self) -> None:
        while self._waiting and (capacity := self._capacity()):
            together = self._take(capacity)
            if len(together) == 1:
                together[0].response.set_result(None)
            elif together:
                task = asyncio.create_task(self._send_bulk(together, self._begin()))
                self._messages[task] = together
                task.add_done_callback(self._messages.pop)

    def _take(self, capacity: int) -> list[_Queued]:
        """Dequeues the oldest requests that are still awaited, as many as fit into one message."""
        taken: list[_Queued] = []
        size = 0
        while self._waiting and len(taken) < capacity:
            queued = self._waiting[0]
            if not queued.response.done():
                size += queued.size
                if taken and size > BULK_BYTES:
                    break
                taken.append(queued)
            self._waiting.popleft()
        return taken

    def _begin(self) -> object:
        call = object()
        self._in_flight[call] = asyncio.get_running_loop().call_later(MAX_WAIT_S, self._end, call)
        return call

    def _end(self, call: object) -> None:
        """Stops a call from delaying the queue, because it has finished or `MAX_WAIT_S` has passed."""
        timer = self._in_flight.pop(call, None)
        if timer is not None:
            timer.cancel()
            if self._waiting:
                self._send_soon()

    async def _send_bulk(self, together: list[_Queued], call: object) -> None:
        """Sends the requests as one bulk call, with failover.

        If that fails, each request that has at least `MAX_WAIT_S` of its timeout left is sent singly by its caller. The
        others fail with the bulk call's error.
        """
        now_s = asyncio.get_running_loop().time
        error: RaftschedError | None = None
        try:
            await self._pool.call(
                lambda stubs: partial(self._attempt, stubs),
                together,
                timeout_s=min(queued.deadline_s for queued in together) - now_s(),
                mutates=True,
            )
        except RaftschedError as raised:
            error = raised
            if error.status_code == code_pb2.UNIMPLEMENTED:
                self._singly_until_s = now_s() + SINGLY_S
        finally:
            for queued in together:
                if queued.response.done():
                    continue
                if error is not None and queued.deadline_s - now_s() < MAX_WAIT_S:
                    # Each caller gets a copy, because each error has its own request_id and traceback.
                    queued.response.set_exception(copy.copy(error))
                else:
                    if error is not None and error.retryable:
                        queued.error = copy.copy(error)
                    queued.response.set_result(None)
            self._end(call)

    async def _attempt(self, stubs: Stubs, together: list[_Queued], **options: Any) -> None:
        """Makes one attempt on one node with the unresolved requests. Raises a retryable error if some need a retry."""
        left = [queued for queued in together if not queued.response.done()]
        if not left:
            return
        try:
            outcomes = await self._bulk(stubs, left, **options)
        except RaftschedError as failure:
            if (broken := error_of(failure, mutates=True)).retryable:
                for queued in left:
                    queued.error = more_informative(copy.copy(broken), queued.error, mutates=True)
            raise
        again: RaftschedError | None = None
        for queued, outcome in outcomes:
            if queued.response.done():
                continue
            if (kind := outcome.WhichOneof("outcome")) not in ("error", None):
                queued.response.set_result(getattr(outcome, kind))
                continue
            error = from_refusal(outcome.error)
            if error.retryable:
                again = more_informative(error, again, mutates=True)
                queued.error = more_informative(error, queued.error, mutates=True)
            elif is_unknown_field(error):
                # The node is too old to know one of the request's fields. Send the request singly, because only a
                # single call retries without such a field.
                queued.response.set_result(None)
            else:
                queued.response.set_exception(final_error(error, queued.error, mutates=True))
        if again is not None:
            raise again


class CreateCoalescer(_Coalescer):
    """Coalesces CreateJob requests into BulkCreateJobs."""

    def _capacity(self) -> int:
        return BULK_REQUESTS if len(self._in_flight) < MAX_CALLS else 0

    async def _bulk(self, stubs: Stubs, together: Sequence[_Queued], **options: Any) -> _Outcomes:
        request = job_pb2.BulkCreateJobsRequest(requests=[queued.request for queued in together])
        return zip(together, (await stubs.jobs.BulkCreateJobs(request, **options)).outcomes, strict=True)


class KeyCoalescer(_Coalescer):
    """Coalesces the Claim and Complete requests of dedup keys into BulkChangeKeys."""

    def _capacity(self) -> int:
        # The result is the number of queued requests that may be sent now. It is 0 while a call is in flight, unless
        # enough are queued to fill a bulk call. Each running handler waits for at most one request, so a second call
        # would only split the same few requests into two smaller messages.
        return BULK_KEYS if not self._in_flight or len(self._waiting) >= BULK_KEYS else 0

    async def _bulk(self, stubs: Stubs, together: Sequence[_Queued], **options: Any) -> _Outcomes:
        completions = [queued for queued in together if type(queued.request) is dedup_pb2.CompleteRequest]
        claims = [queued for queued in together if type(queued.request) is dedup_pb2.ClaimRequest]
        request = dedup_pb2.BulkChangeKeysRequest(
            completions=[queued.request for queued in completions], claims=[queued.request for queued in claims]
        )
        return zip(completions + claims, (await stubs.dedup.BulkChangeKeys(request, **options)).outcomes, strict=True)
