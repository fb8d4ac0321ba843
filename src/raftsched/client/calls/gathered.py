"""Joins concurrent creates, or claims and completions of keys, into bulk calls. A call costs more than its work."""

import asyncio
import contextvars
import copy
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import chain
from typing import Any, TypeVar

import grpc
from google.protobuf.message import Message

from raftsched.client.errors import ClientClosed, RaftschedError, from_refusal
from raftsched.client.transport.channels import ChannelPool, error_of, final, more_telling
from raftsched.client.transport.compatibility import is_unknown_field
from raftsched.client.transport.stubs import Answer, Method, Stubs
from raftsched.v1 import dedup_pb2, job_pb2

# The limits of job.proto and dedup.proto. The bytes leave room for the requests' tags and lengths.
BULK_REQUESTS = 1_000
BULK_KEYS = 250
BULK_BYTES = 1_000_000
# The most calls under way at once; other creates wait for one to end. More calls make smaller messages, and each costs
# as much as dozens of creates.
MOST_CALLS = 2
# Nobody waits longer for another's call to end: its node may hang while the others do not.
PATIENCE_S = 0.25
# Requests go singly for so long after a node did not know the bulk call. The node may be upgraded meanwhile.
SINGLY_S = 60.0

Sent = TypeVar("Sent", bound=Message)


class _Asked:
    """One request that somebody waits for."""

    __slots__ = ("answer", "deadline_s", "error", "request", "size")

    def __init__(self, request: Any, deadline_s: float, loop: asyncio.AbstractEventLoop) -> None:
        self.request = request
        self.size = request.ByteSize()
        self.deadline_s = deadline_s
        # The error of the joint call that left this create unanswered. The create may be carried out all the same.
        self.error: RaftschedError | None = None
        # An answer of None sends the request by itself.
        self.answer: asyncio.Future[Any] = loop.create_future()


_Outcomes = Iterable[tuple[_Asked, job_pb2.CreateOutcome | dedup_pb2.KeyOutcome]]


class _Gathered(ABC):
    """A client's requests for one bulk call, each of which may take `timeout_s`."""

    def __init__(self, pool: ChannelPool, timeout_s: float) -> None:
        self._pool = pool
        self._timeout_s = timeout_s
        self._waiting: deque[_Asked] = deque()
        # Calls that others wait for, each with the timer that ends the wait.
        self._under_way: dict[object, asyncio.TimerHandle] = {}
        self._messages: dict[asyncio.Task[None], list[_Asked]] = {}
        self._singly_until_s = 0.0
        self._loop: asyncio.AbstractEventLoop | None = None

    @abstractmethod
    def _room(self) -> int:
        """The most requests for a call that begins now; 0 if they should wait for a call under way."""

    @abstractmethod
    async def _bulk(self, stubs: Stubs, together: Sequence[_Asked], **options: Any) -> _Outcomes:
        """Makes the bulk call, and pairs each request with its outcome."""

    async def call(self, method: Method[Sent, Answer], request: Sent) -> Answer:
        """Gives the same answer and the same errors as ChannelPool.call of the request alone."""
        loop = asyncio.get_running_loop()
        if loop is not self._loop or not self._waiting:
            self._pool.enter_loop()
        if loop is not self._loop:
            # The previous loop's requests ended with that loop.
            self._loop = loop
            self._waiting, self._under_way, self._messages = deque(), {}, {}
        now_s = loop.time()
        deadline_s = now_s + self._timeout_s
        before: RaftschedError | None = None
        if self._singly_until_s <= now_s:
            asked = _Asked(request, deadline_s, loop)
            self._waiting.append(asked)
            if len(self._waiting) == 1:
                self._send_soon()
            answer: Answer | None = await asked.answer
            if answer is not None:
                return answer
            before = asked.error
        call = self._begin()
        try:
            return await self._pool.call(method, request, timeout_s=deadline_s - loop.time(), before=before)
        finally:
            self._end(call)

    def close(self) -> None:
        """Ends all but single calls with ClientClosed; those end with the pool."""
        for asked in (*self._waiting, *chain.from_iterable(self._messages.values())):
            if not asked.answer.done():
                asked.answer.set_exception(ClientClosed())
        self._waiting.clear()
        for task in self._messages:
            task.cancel()

    def _send_soon(self) -> None:
        """Lets the requests of this turn of the loop go along. A shared call has the context of none of its callers."""
        if self._loop is not None and not self._loop.is_closed():
            self._loop.call_soon(self._send, context=contextvars.Context())

    def _send(self) -> None:
        while self._waiting and (room := self._room()):
            together = self._take(room)
            if len(together) == 1:
                together[0].answer.set_result(None)
            elif together:
                task = asyncio.create_task(self._carry(together, self._begin()))
                self._messages[task] = together
                task.add_done_callback(self._messages.pop)

    def _take(self, room: int) -> list[_Asked]:
        """The oldest requests that are still awaited, as many as go into one message."""
        taken: list[_Asked] = []
        size = 0
        while self._waiting and len(taken) < room:
            asked = self._waiting[0]
            if not asked.answer.done():
                size += asked.size
                if taken and size > BULK_BYTES:
                    break
                taken.append(asked)
            self._waiting.popleft()
        return taken

    def _begin(self) -> object:
        call = object()
        self._under_way[call] = asyncio.get_running_loop().call_later(PATIENCE_S, self._end, call)
        return call

    def _end(self, call: object) -> None:
        """The call has ended, or the patience with it has."""
        timer = self._under_way.pop(call, None)
        if timer is not None:
            timer.cancel()
            if self._waiting:
                self._send_soon()

    async def _carry(self, together: list[_Asked], call: object) -> None:
        """Sends the requests as one message, to node after node. If that fails, each goes alone while time is left."""
        now_s = asyncio.get_running_loop().time
        error: RaftschedError | None = None
        try:
            # The first has the least time.
            await self._pool.call(
                lambda stubs: partial(self._ask, stubs),
                together,
                timeout_s=together[0].deadline_s - now_s(),
                mutates=True,
            )
        except RaftschedError as raised:
            error = raised
            if error.code is grpc.StatusCode.UNIMPLEMENTED:
                self._singly_until_s = now_s() + SINGLY_S
        finally:
            for asked in together:
                if asked.answer.done():
                    continue
                if error is not None and asked.deadline_s - now_s() < PATIENCE_S:
                    # Each caller's error has its own request_id and traceback.
                    asked.answer.set_exception(copy.copy(error))
                else:
                    if error is not None and error.retryable:
                        asked.error = copy.copy(error)
                    asked.answer.set_result(None)
            self._end(call)

    async def _ask(self, stubs: Stubs, together: list[_Asked], **options: Any) -> None:
        """Asks one node for the unanswered creates. Raises a retryable error if some remain unanswered."""
        left = [asked for asked in together if not asked.answer.done()]
        if not left:
            return
        try:
            outcomes = await self._bulk(stubs, left, **options)
        except grpc.aio.AioRpcError as failure:
            if (broken := error_of(failure, mutates=True)).retryable:
                for asked in left:
                    asked.error = more_telling(copy.copy(broken), asked.error, mutates=True)
            raise
        again: RaftschedError | None = None
        for asked, outcome in outcomes:
            if asked.answer.done():
                continue
            if (kind := outcome.WhichOneof("outcome")) not in ("error", None):
                asked.answer.set_result(getattr(outcome, kind))
                continue
            error = from_refusal(outcome.error)
            if error.retryable:
                again = more_telling(error, again, mutates=True)
                asked.error = more_telling(error, asked.error, mutates=True)
            elif is_unknown_field(error):
                # A call of its own adapts the request to an older node.
                asked.answer.set_result(None)
            else:
                asked.answer.set_exception(final(error, asked.error, mutates=True))
        if again is not None:
            raise again


class GatheredCreates(_Gathered):
    """Takes the requests of CreateJob."""

    def _room(self) -> int:
        return BULK_REQUESTS if len(self._under_way) < MOST_CALLS else 0

    async def _bulk(self, stubs: Stubs, together: Sequence[_Asked], **options: Any) -> _Outcomes:
        request = job_pb2.BulkCreateJobsRequest(requests=[asked.request for asked in together])
        return zip(together, (await stubs.jobs.BulkCreateJobs(request, **options)).outcomes, strict=True)


class GatheredKeys(_Gathered):
    """Takes the requests of Claim and Complete."""

    def _room(self) -> int:
        # A worker has one request for each handler slot at most, so a second call would halve the size of both.
        return BULK_KEYS if not self._under_way or len(self._waiting) >= BULK_KEYS else 0

    async def _bulk(self, stubs: Stubs, together: Sequence[_Asked], **options: Any) -> _Outcomes:
        completions = [asked for asked in together if type(asked.request) is dedup_pb2.CompleteRequest]
        claims = [asked for asked in together if type(asked.request) is dedup_pb2.ClaimRequest]
        request = dedup_pb2.BulkChangeKeysRequest(
            completions=[asked.request for asked in completions], claims=[asked.request for asked in claims]
        )
        return zip(completions + claims, (await stubs.dedup.BulkChangeKeys(request, **options)).outcomes, strict=True)
