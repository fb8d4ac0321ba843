"""Creates that are asked for while others are under way: they go together, since a call costs more than a job."""

import asyncio
import copy
from collections import deque
from functools import partial
from itertools import chain

import grpc

from raftsched.client.channels import ChannelPool, Stubs, error_of, final, more_telling
from raftsched.client.compatibility import is_unknown_field
from raftsched.client.errors import ClientClosed, RaftschedError, from_refusal
from raftsched.v1 import job_pb2

# What one BulkCreateJobs takes, less what the requests' tags and lengths add to their bytes; see job.proto.
BULK_REQUESTS = 1_000
BULK_BYTES = 1_000_000
# Calls under way at once; what is asked for meanwhile goes when one of them ends. Further calls make smaller messages,
# and each costs as much as dozens of creates.
MOST_CALLS = 2
# Nobody waits longer for another's call to end: its node may hang while the others do not.
PATIENCE_S = 0.25
# So long all go singly after a node did not know BulkCreateJobs: it may be replaced by a newer one.
SINGLY_S = 60.0


class _Asked:
    """One create that somebody waits for."""

    __slots__ = ("answer", "deadline_s", "error", "request", "size")

    def __init__(self, request: job_pb2.CreateJobRequest, deadline_s: float, loop: asyncio.AbstractEventLoop) -> None:
        self.request = request
        self.size = request.ByteSize()
        self.deadline_s = deadline_s
        # Why it has no answer though it was sent with others: it may be carried out all the same.
        self.error: RaftschedError | None = None
        # None: it is to go by itself.
        self.answer: asyncio.Future[job_pb2.CreateJobResponse | None] = loop.create_future()


class GatheredCreates:
    """The creates of one client, each of which may take `timeout_s`."""

    def __init__(self, pool: ChannelPool, timeout_s: float) -> None:
        self._pool = pool
        self._timeout_s = timeout_s
        self._waiting: deque[_Asked] = deque()
        # Calls that others wait for, each with what ends that at the latest.
        self._under_way: dict[object, asyncio.TimerHandle] = {}
        self._messages: dict[asyncio.Task[None], list[_Asked]] = {}
        self._singly_until_s = 0.0
        self._loop: asyncio.AbstractEventLoop | None = None

    async def create(self, request: job_pb2.CreateJobRequest) -> job_pb2.CreateJobResponse:
        """As ChannelPool.call of CreateJob: the same answer, the same errors."""
        loop = asyncio.get_running_loop()
        self._pool.enter_loop()
        if loop is not self._loop:
            # What the one before has left undone ended with it.
            self._loop = loop
            self._waiting, self._under_way, self._messages = deque(), {}, {}
        deadline_s = loop.time() + self._timeout_s
        before: RaftschedError | None = None
        if self._singly_until_s <= loop.time():
            asked = _Asked(request, deadline_s, loop)
            self._waiting.append(asked)
            if len(self._waiting) == 1:
                # Not at once: who asks in the same turn of the loop goes along.
                loop.call_soon(self._send)
            answer = await asked.answer
            if answer is not None:
                return answer
            before = asked.error
        call = self._begin()
        try:
            single: job_pb2.CreateJobResponse = await self._pool.call(
                lambda stubs: stubs.jobs.CreateJob, request, timeout_s=deadline_s - loop.time(), before=before
            )
            return single
        finally:
            self._end(call)

    def close(self) -> None:
        """Ends all but single calls with ClientClosed; those end with the pool."""
        for asked in (*self._waiting, *chain.from_iterable(self._messages.values())):
            if not asked.answer.done():
                asked.answer.set_exception(ClientClosed())
        for task in self._messages:
            task.cancel()

    def _send(self) -> None:
        while self._waiting and len(self._under_way) < MOST_CALLS:
            together = self._take()
            if len(together) == 1:
                together[0].answer.set_result(None)
            elif together:
                task = asyncio.create_task(self._carry(together, self._begin()))
                self._messages[task] = together
                task.add_done_callback(self._messages.pop)

    def _take(self) -> list[_Asked]:
        """The first of those who still wait, as many as go into one message."""
        taken: list[_Asked] = []
        size = 0
        while self._waiting and len(taken) < BULK_REQUESTS:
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
            self._send()

    async def _carry(self, together: list[_Asked], call: object) -> None:
        """Has them answered by one message, sent to as many nodes as it takes. Where that fails each goes by itself, if
        there is time left."""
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
                    # Each caller's has its own request_id and traceback.
                    asked.answer.set_exception(copy.copy(error))
                else:
                    if error is not None and error.retryable:
                        asked.error = copy.copy(error)
                    asked.answer.set_result(None)
            self._end(call)

    async def _ask(self, stubs: Stubs, together: list[_Asked], **options: object) -> None:
        """Asks one node for what has no answer yet. Raises a retryable error if some of it has none afterwards."""
        left = [asked for asked in together if not asked.answer.done()]
        if not left:
            return
        request = job_pb2.BulkCreateJobsRequest(requests=[asked.request for asked in left])
        try:
            answer: job_pb2.BulkCreateJobsResponse = await stubs.jobs.BulkCreateJobs(request, **options)
        except grpc.aio.AioRpcError as failure:
            if (broken := error_of(failure, mutates=True)).retryable:
                for asked in left:
                    asked.error = more_telling(copy.copy(broken), asked.error, mutates=True)
            raise
        again: RaftschedError | None = None
        for asked, outcome in zip(left, answer.outcomes, strict=True):
            if asked.answer.done():
                continue
            if outcome.HasField("created"):
                asked.answer.set_result(outcome.created)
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
