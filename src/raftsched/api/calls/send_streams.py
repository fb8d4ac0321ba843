"""Serves the streams of JobService.SendJobs, on which each message is a call of its own.

The interceptor authorizes and counts each message like a unary call, so an open stream carries no rights.
"""

import asyncio
from contextlib import AbstractContextManager
from itertools import takewhile
from time import monotonic
from typing import Any, cast

import grpc

from raftsched.api.access.guard import Behaviour
from raftsched.api.calls.arrivals import Arrivals
from raftsched.api.calls.callers import presented_caller
from raftsched.api.calls.errors import outcome_error
from raftsched.api.calls.grpc_types import END_OF_STREAM, RpcContext
from raftsched.api.calls.large_requests import LargeRequests
from raftsched.api.calls.lasting_context import LastingContext
from raftsched.api.calls.outcomes import Outcome
from raftsched.api.metrics.calls import CallMeters, code_name
from raftsched.model.errors import Code, TooManyRequests
from raftsched.model.limits import BULK_MAX_REQUESTS
from raftsched.v1 import job_pb2

# A stream ends if its client takes this long to accept a response and to send the next message.
IDLE_S = 45.0
# While more streams are open, each ends after its next message. That leaves the rest of MAX_RPCS to workers and calls.
MAX_STREAMS = 10_000
# In the metrics, each send counts as a call of this method.
_COUNTED_AS = "CreateJob"


class _MessageContext(LastingContext):
    """The context of a stream's current message. It caches what gRPC would compute again at each access."""

    def __init__(self, stream: RpcContext) -> None:
        super().__init__(stream)
        self._metadata = [(key, value) for key, value in stream.invocation_metadata() or ()]
        self.caller = presented_caller(stream)
        self.demands_role = getattr(stream, "demands_role", False)
        # Each send has its own trace context.
        self.has_no_trace = True
        self.deadline_s: float | None = None

    def invocation_metadata(self) -> Any:
        return self._metadata

    def time_remaining(self) -> float | None:
        return None if self.deadline_s is None else self.deadline_s - monotonic()


class SendStreams:
    """The open streams of one server. Only the event loop uses it. Each message is handled inside `admission`."""

    def __init__(
        self, meters: CallMeters, admission: AbstractContextManager[None], arrivals: Arrivals, large: LargeRequests
    ) -> None:
        self._arrivals = arrivals
        self._large_requests = large
        self._meters = meters
        self._admission = admission
        self._streams = 0
        # The timeouts of the streams that wait for their client, with the time at which each ends, earliest first. They
        # share one timer, which runs at least while there are any.
        self._idle: dict[asyncio.Timeout, float] = {}
        self._timer: asyncio.TimerHandle | None = None
        # Those that wait for a message.
        self._reading: set[asyncio.Timeout] = set()
        self._is_draining = False

    def drain(self) -> None:
        """Ends each stream as soon as it has responded to its current message."""
        self._is_draining = True
        for timeout in self._reading:
            self._end(timeout)

    async def serve(self, call: Behaviour, stream: RpcContext) -> None:
        """Passes each message to `call`, and sends its response. Any error but its TooManyRequests ends the stream."""
        await stream.send_initial_metadata(())
        context, timeout = _MessageContext(stream), asyncio.timeout(None)
        self._streams += 1
        read = self._arrivals.read_new
        try:
            async with timeout:
                self._await_client(timeout)
                while not self._is_draining:
                    self._reading.add(timeout)
                    request = await read(stream)
                    self._reading.remove(timeout)
                    # An end without a response promises that the message had no effect, so no call is interrupted.
                    if self._idle.pop(timeout, None) is None or request is END_OF_STREAM:
                        return
                    if isinstance(request, Exception):
                        raise request
                    response = await self._respond(call, request, context)
                    request, read = None, self._arrivals.read_next
                    self._large_requests.release()
                    self._await_client(timeout)
                    await stream.write(response)
                    del response
                    if self._streams > MAX_STREAMS:
                        return
        except TimeoutError:
            if not timeout.expired():
                raise
        except grpc.aio.AbortError as error:
            # gRPC keeps the error in the call, and raises it again. Its frames would keep the request.
            error.__traceback__ = error.__context__ = None
        finally:
            self._streams -= 1
            self._idle.pop(timeout, None)
            self._reading.discard(timeout)

    def _await_client(self, timeout: asyncio.Timeout) -> None:
        self._idle[timeout] = monotonic() + IDLE_S
        self._timer = self._timer or asyncio.get_running_loop().call_later(IDLE_S, self._end_idle)

    def _end_idle(self) -> None:
        now_s = monotonic()
        for timeout in [*takewhile(lambda one: self._idle[one] <= now_s, self._idle)]:
            self._end(timeout)
        next_s = next(iter(self._idle.values()), None)
        self._timer = None if next_s is None else asyncio.get_running_loop().call_later(next_s - now_s, self._end_idle)

    def _end(self, timeout: asyncio.Timeout) -> None:
        if self._idle.pop(timeout, None) is not None:
            timeout.reschedule(0)

    async def _respond(
        self, call: Behaviour, request: job_pb2.SendJobsRequest, context: _MessageContext
    ) -> list[Outcome]:
        began_s, timeout_ms = monotonic(), request.timeout_ms
        context.deadline_s = began_s + timeout_ms / 1000 if timeout_ms else None
        try:
            with self._admission:
                response: list[Outcome] = await call(request, cast("RpcContext", context))
        except TooManyRequests as error:
            # A new stream would cost an overloaded node more than this response.
            refusal = job_pb2.CreateOutcome(error=outcome_error(error))
            response = [refusal] * min(len(request.sends), BULK_MAX_REQUESTS)
        except BaseException as error:
            self._meters.record(_COUNTED_AS, code_name(error), began_s)
            raise
        for outcome in response:
            code = (
                "OK" if isinstance(outcome, bytes) or not outcome.HasField("error") else Code(outcome.error.code).name
            )
            self._meters.record(_COUNTED_AS, code, began_s)
        return response
