"""Coalesces a client's concurrent requests into bulk calls: job creations, and claims and completions of dedup keys.

A *dedup key* lets a handler perform a side effect only once; see `Context.dedup`. A gRPC call costs more than the work
of one such request. Callers notice nothing: each gets its own response or error.

Every single create takes this path. Its bulk call is one message on a stream (transport/send_streams.py).
"""

import asyncio
import contextvars
import copy
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Awaitable, Iterable, Sequence
from functools import partial
from itertools import chain
from operator import attrgetter
from typing import Any, TypeVar, cast

from google.protobuf.message import Message
from google.rpc import code_pb2

from raftsched.client import tracing
from raftsched.client.errors import ClientClosed, PermissionDenied, RaftschedError, Unauthenticated, from_refusal
from raftsched.client.transport import blocking
from raftsched.client.transport.failover import (
    Limit,
    NodePool,
    current_limit,
    error_of,
    final_error,
    limited,
    more_informative,
)
from raftsched.client.transport.network import was_never_sent
from raftsched.client.transport.send_streams import retry_after_s
from raftsched.client.transport.stubs import Metadata, Method, Response, Stubs
from raftsched.client.transport.unknown_fields import is_unknown_field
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
# After a bulk call of dedup keys, the next call waits at most this long for the handlers that have just been answered.
GATHER_S = 0.002
# After a node turns out to lack the bulk call, requests are sent singly for this long. It may be upgraded meanwhile.
SINGLY_S = 60.0

Sent = TypeVar("Sent", bound=Message)


class Pending:
    """A request, and what is known about its outcome.

    `is_final` is set with `response`, or with an `error` that no retry can change. Until then, `error` is the most
    informative error so far, or None if no node has seen the request.
    """

    __slots__ = ("deadline_s", "error", "is_final", "request", "response", "size", "waiter")

    def __init__(self, request: Any) -> None:
        self.request = request
        self.size: int = request.ByteSize()
        self.response: Any = None
        self.error: RaftschedError | None = None
        self.is_final = False
        # A queued request has a deadline, and a future that its caller awaits. If that future resolves before the
        # outcome is final, the caller sends the request by itself.
        self.deadline_s = 0.0
        self.waiter: asyncio.Future[None] | None = None

    @property
    def is_awaited(self) -> bool:
        return not self.is_final and not (self.waiter is not None and self.waiter.done())

    def succeed(self, response: Message) -> None:
        self.response, self.is_final = response, True
        self.wake()

    def fail(self, error: RaftschedError) -> None:
        if error.retryable:
            self.error = more_informative(error, self.error, mutates=True)
        else:
            self.error, self.is_final = final_error(error, self.error, mutates=True), True
            self.wake()

    def wake(self) -> None:
        if self.waiter is not None and not self.waiter.done():
            self.waiter.set_result(None)


class Bulk(list[Pending]):
    """The requests of one bulk call."""

    @classmethod
    def take(cls, queue: deque[Pending], capacity: int) -> "Bulk":
        """Dequeues the oldest requests that are still awaited, as many as fit into one message."""
        taken, size = cls(), 0
        while queue and len(taken) < capacity:
            if queue[0].is_awaited:
                size += queue[0].size
                if taken and size > BULK_BYTES:
                    break
                taken.append(queue[0])
            queue.popleft()
        return taken

    def ByteSize(self) -> int:
        """Lets a connection pool give a large call more time, as it does for a message."""
        return sum([pending.size for pending in self])


_Outcomes = Iterable[tuple[Pending, job_pb2.CreateOutcome | dedup_pb2.KeyOutcome]]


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
        self._waiting: deque[Pending] = deque()
        # The calls that queued requests are waiting behind, single or bulk, each with the timer that ends that wait.
        self._in_flight: dict[object, asyncio.TimerHandle] = {}
        # The task of each unfinished bulk call, with its requests, so that `close` can fail them.
        self._messages: dict[asyncio.Task[None], Bulk] = {}
        self._singly_until_s = 0.0
        # The limit of the latest request, if that was a probe of the circuit breaker. Bulk calls are then probes too.
        self._probe: Limit | None = None
        self._loop: asyncio.AbstractEventLoop | None = None

    @abstractmethod
    def _capacity(self) -> int:
        """Returns how many requests a new call may take now; 0 if they should wait for a call in flight."""

    @abstractmethod
    async def _bulk(self, stubs: Stubs, together: Sequence[Pending], **options: Any) -> _Outcomes:
        """Makes the bulk call, and pairs each request with its outcome."""

    async def call(self, method: Method[Sent, Response], request: Sent, in_bulk: Message | None = None) -> Response:
        """Sends the request, with the same response and errors as `NodePool.call` would give for it alone.

        `method` sends it singly. A bulk call carries `in_bulk` in its place, if that is given.
        """
        limit = current_limit()
        timeout_s = self._timeout_s if limit is None else limit.timeout_s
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
            queued = Pending(in_bulk or request)
            queued.deadline_s, queued.waiter = deadline_s, loop.create_future()
            self._waiting.append(queued)
            self._probe = limit if limit is not None and limit.is_one_round else None
            self._on_queued()
            await queued.waiter
            if queued.response is not None:
                return cast("Response", queued.response)
            if (before := queued.error) is not None and queued.is_final:
                raise before
        call = self._begin()
        try:
            return await self._pool.call(method, request, timeout_s=deadline_s - loop.time(), before=before)
        finally:
            self._end(call)

    async def call_bulk(self, together: Bulk, timeout_s: float) -> None:
        """Sends the requests as one bulk call, with failover, and sets their outcomes. Raises the whole call's error.

        A request whose outcome is not final afterwards may still succeed if it is sent singly.
        """
        await self._pool.call(
            lambda stubs: partial(self._attempt, stubs), Bulk(together), timeout_s=timeout_s, mutates=True
        )

    def close(self) -> None:
        """Fails queued and bulk requests with ClientClosed. Single calls fail when the pool closes."""
        for queued in (*self._waiting, *chain.from_iterable(self._messages.values())):
            if queued.is_awaited:
                queued.fail(ClientClosed())
        self._waiting.clear()
        for task in self._messages:
            task.cancel()

    def _on_queued(self) -> None:
        if len(self._waiting) == 1:
            self._send_soon()

    def _send_soon(self) -> None:
        """Schedules `_send` for the next event loop iteration, so that more requests can join.

        It runs in an empty `contextvars` context, because a shared call belongs to none of its callers.
        """
        if self._loop is not None and not self._loop.is_closed():
            self._loop.call_soon(self._send, context=contextvars.Context())

    def _send(self) -> None:
        while self._waiting and (capacity := self._capacity()):
            together = Bulk.take(self._waiting, capacity)
            if len(together) == 1:
                together[0].wake()
            elif together:
                task = asyncio.create_task(self._send_bulk(together, self._begin()))
                self._messages[task] = together
                task.add_done_callback(self._messages.pop)

    def _begin(self, longest_s: float | None = None) -> object:
        call = object()
        self._in_flight[call] = asyncio.get_running_loop().call_later(longest_s or MAX_WAIT_S, self._end, call)
        return call

    def _end(self, call: object) -> None:
        """Stops a call from delaying the queue, because it has finished or `MAX_WAIT_S` has passed."""
        timer = self._in_flight.pop(call, None)
        if timer is not None:
            timer.cancel()
            if self._waiting:
                self._send_soon()

    async def _send_bulk(self, together: Bulk, call: object) -> None:
        """Sends the requests as one bulk call, with failover.

        If that fails, each request that has at least `MAX_WAIT_S` of its timeout left is sent singly by its caller. The
        others fail with the bulk call's error, and so do all if it was a probe, or if the node has asked for a pause.
        """
        now_s, probe = asyncio.get_running_loop().time, self._probe
        try:
            with limited(probe):
                await self.call_bulk(together, min(queued.deadline_s for queued in together) - now_s())
        except RaftschedError as error:
            if error.status_code == code_pb2.UNIMPLEMENTED:
                self._singly_until_s = now_s() + SINGLY_S
            for queued in together:
                if queued.is_awaited and error.retryable:
                    # Each caller gets a copy, because each error has its own request_id and traceback.
                    queued.error = copy.copy(error)
                    is_late = queued.deadline_s - now_s() < MAX_WAIT_S
                    queued.is_final = is_late or probe is not None or retry_after_s(error) > 0
        finally:
            for queued in together:
                queued.wake()
            self._end(call)

    async def _attempt(self, stubs: Stubs, left: Bulk, **options: Any) -> None:
        """Makes one attempt on one node. If some requests need a retry, keeps those in `left` and raises an error."""
        if not (together := [pending for pending in left if pending.is_awaited]):
            return
        try:
            outcomes = await self._bulk(stubs, together, **options)
        except RaftschedError as failure:
            if failure.retryable and not was_never_sent(failure):
                for pending in together:
                    pending.fail(copy.copy(error_of(failure, mutates=True)))
            raise
        left.clear()
        again: RaftschedError | None = None
        for pending, outcome in outcomes:
            if (kind := outcome.WhichOneof("outcome")) not in ("error", None):
                pending.succeed(getattr(outcome, kind))
                continue
            error = from_refusal(outcome.error)
            if is_unknown_field(error) or isinstance(error, PermissionDenied | Unauthenticated):
                # Only a single call names a field that the node is too old for, or retries with a replaced token.
                pending.wake()
                continue
            pending.fail(error)
            if error.retryable:
                left.append(pending)
                again = more_informative(error, again, mutates=True)
        if again is not None:
            raise again


def new_send(request: job_pb2.CreateJobRequest, *, id_only: bool) -> job_pb2.Send:
    """Returns a copy of the request with the current trace context."""
    trace: dict[str, Any] = tracing.trace_headers()
    return job_pb2.Send(request=request, id_only=id_only, **trace)


class CreateCoalescer(_Coalescer):
    """Coalesces single creates and changes of schedules into the messages of SendJobs. Its requests are Sends."""

    async def create(self, request: job_pb2.CreateJobRequest, *, id_only: bool) -> job_pb2.CreateJobResponse:
        in_bulk = None if blocking.is_active() else new_send(request, id_only=id_only)
        return await self.call(lambda stubs: partial(self._alone, stubs, id_only), request, in_bulk)

    async def change_schedule(self, request: job_pb2.ChangeSchedulesRequest) -> job_pb2.ChangeSchedulesResponse:
        in_bulk = None if blocking.is_active() else job_pb2.Send(change_schedules=request)
        return await self.call(lambda stubs: partial(self._change_alone, stubs), request, in_bulk)

    def _capacity(self) -> int:
        return BULK_REQUESTS if len(self._in_flight) < MAX_CALLS else 0

    async def _bulk(self, stubs: Stubs, together: Sequence[Pending], **options: Any) -> _Outcomes:
        return zip(together, await self._outcomes(stubs, [one.request for one in together], **options), strict=True)

    async def _alone(
        self, stubs: Stubs, id_only: bool, request: job_pb2.CreateJobRequest, **options: Any
    ) -> job_pb2.CreateJobResponse:
        (outcome,) = await self._outcomes(stubs, [new_send(request, id_only=id_only)], **options)
        if not outcome.HasField("created"):
            raise from_refusal(outcome.error)
        return outcome.created

    async def _change_alone(
        self, stubs: Stubs, request: job_pb2.ChangeSchedulesRequest, **options: Any
    ) -> job_pb2.ChangeSchedulesResponse:
        (outcome,) = await self._outcomes(stubs, [job_pb2.Send(change_schedules=request)], **options)
        if not outcome.HasField("changed_schedules"):
            raise from_refusal(outcome.error)
        return outcome.changed_schedules

    def _outcomes(
        self, stubs: Stubs, sends: list[job_pb2.Send], *, timeout: float, metadata: Metadata
    ) -> Awaitable[Sequence[job_pb2.CreateOutcome]]:
        support = self._pool.stream_support[stubs.channel.address]
        return support.send(stubs, job_pb2.SendJobsRequest(sends=sends), timeout, metadata)


class KeyCoalescer(_Coalescer):
    """Coalesces the Claim and Complete requests of dedup keys into BulkChangeKeys.

    A handler with short steps makes its next request right after a response. If the queue left at that moment, the
    handlers would split into two groups that take turns, and each step would take two calls' time. So the coalescer
    *gathers* after a bulk call: it acts as if that were still in flight, until as many requests have queued again.
    """

    # The entry in `_in_flight` that stands for the gathering, and the length of the queue at which it ends.
    _gathering: tuple[object, int] = None, 0

    async def _send_bulk(self, together: Bulk, call: object) -> None:
        await super()._send_bulk(together, call)
        self._gathering = self._begin(GATHER_S), len(self._waiting) + len(together)

    def _on_queued(self) -> None:
        super()._on_queued()
        if len(self._waiting) == self._gathering[1]:
            self._end(self._gathering[0])

    def _capacity(self) -> int:
        # The result is the number of queued requests that may be sent now. It is 0 while a call is in flight, unless
        # enough are queued to fill a bulk call. Each running handler waits for at most one request, so a second call
        # would only split the same few requests into two smaller messages.
        return BULK_KEYS if not self._in_flight or len(self._waiting) >= BULK_KEYS else 0

    async def _bulk(self, stubs: Stubs, together: Sequence[Pending], **options: Any) -> _Outcomes:
        completions = [queued for queued in together if type(queued.request) is dedup_pb2.CompleteRequest]
        claims = [queued for queued in together if type(queued.request) is dedup_pb2.ClaimRequest]
        # Reads go last, because the node encodes consecutive equal outcomes only once.
        claims.sort(key=attrgetter("request.read_only"))
        request = dedup_pb2.BulkChangeKeysRequest(
            completions=[queued.request for queued in completions], claims=[queued.request for queued in claims]
        )
        return zip(completions + claims, (await stubs.dedup.BulkChangeKeys(request, **options)).outcomes, strict=True)
