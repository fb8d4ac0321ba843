"""The gRPC interceptor that wraps every call of every service.

It limits the size of requests, the number of concurrent calls and the memory of responses. It has `Guard`
(api/access/guard.py) authorize the caller, rejects unknown fields, and guards against late copies of a call
(answers.py). It also converts exceptions to gRPC statuses, measures latency, and writes the access log.
"""

import asyncio
import inspect
import logging
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from functools import partial
from time import monotonic
from typing import Any, cast

import grpc
from google.protobuf.message import DecodeError
from grpc_status import rpc_status

from raftsched.api.access.guard import Behaviour, Guard
from raftsched.api.access.required_roles import LONG_POLLS, PUBLISH_BROADCASTS, SEND_JOBS, UNCHECKED_PREFIX, rule_of
from raftsched.api.calls.answers import answer_once, may_undo
from raftsched.api.calls.arrivals import Arrivals
from raftsched.api.calls.errors import status_of
from raftsched.api.calls.grpc_types import Handler, Interceptor, RpcContext
from raftsched.api.calls.large_requests import LargeRequests
from raftsched.api.calls.large_responses import LargeResponses
from raftsched.api.calls.lasting_context import LastingContext
from raftsched.api.calls.outcomes import serialize_outcomes
from raftsched.api.calls.send_streams import SendStreams
from raftsched.api.calls.unknown_fields import check_on_arrival
from raftsched.api.core_gate import CoreGate
from raftsched.api.metrics.calls import CallMeters
from raftsched.inputs.validate import STORE_ELSEWHERE
from raftsched.model.errors import (
    Code,
    DisksNearlyFull,
    InvalidField,
    NodeDraining,
    ProtocolViolation,
    RaftschedError,
    TooManyRequests,
)
from raftsched.model.limits import PAYLOAD_MAX_BYTES, STEP_RESULT_MAX_BYTES

# The access log has one line per failed call and, at DEBUG, per successful call. It has its own logger, so that
# operators can change its level or destination.
access_log = logging.getLogger("raftsched.access")
log = logging.getLogger("raftsched.api.interceptor")

# The limit on public unary calls in flight. It bounds memory use, since each call keeps its request in memory.
MAX_CALLS = 2_000
# The size limit of a request without a payload, and of one with the largest payload.
MAX_OTHER_REQUEST_BYTES = 1 << 20
MAX_JOB_REQUEST_BYTES = PAYLOAD_MAX_BYTES + MAX_OTHER_REQUEST_BYTES
PAYLOAD_ADVICE = f"A payload may have {PAYLOAD_MAX_BYTES >> 20} MiB: {STORE_ELSEWHERE}, or send fewer jobs at once."
# The first three requests may be as large as the transport allows (server.py). Their services then check the lower
# limit on the size of the resulting log entry, `limits.BATCH_MAX_BYTES`.
MAX_REQUEST_BYTES = {
    "/raftsched.v1.JobService/BatchCreateJobs": 64 << 20,
    "/raftsched.v1.JobService/ChangeSchedules": 64 << 20,
    "/raftsched.v1.WorkflowService/CreateWorkflow": 64 << 20,
    # An apply becomes many log entries, so this is the only limit on its total size.
    "/raftsched.v1.ApplyService/Apply": 16 << 20,
    "/raftsched.v1.ApplyService/EnsureWorkflow": 16 << 20,
    "/raftsched.v1.ApplyService/EnsureJob": MAX_JOB_REQUEST_BYTES,
    "/raftsched.v1.ApplyService/SyncSchedules": MAX_JOB_REQUEST_BYTES,
    "/raftsched.v1.ApplyService/ReportSchedules": MAX_JOB_REQUEST_BYTES,
    "/raftsched.v1.BulkService/CreateBulkAction": 8 << 20,
    "/raftsched.v1.ChildService/ContinueAsNew": MAX_JOB_REQUEST_BYTES,
    "/raftsched.v1.ChildService/SetCleanup": MAX_JOB_REQUEST_BYTES,
    "/raftsched.v1.ChildService/SpawnChildren": MAX_JOB_REQUEST_BYTES,
    "/raftsched.v1.DedupService/Complete": STEP_RESULT_MAX_BYTES + MAX_OTHER_REQUEST_BYTES,
    "/raftsched.v1.DedupService/WriteKeys": MAX_JOB_REQUEST_BYTES,
    "/raftsched.v1.JobService/BulkCreateJobs": MAX_JOB_REQUEST_BYTES,
    "/raftsched.v1.JobService/CreateJob": MAX_JOB_REQUEST_BYTES,
    "/raftsched.v1.JobService/PreviewSchedule": MAX_JOB_REQUEST_BYTES,
    "/raftsched.v1.JobService/TriggerJob": MAX_JOB_REQUEST_BYTES,
    "/raftsched.v1.JobService/UpdateJob": MAX_JOB_REQUEST_BYTES,
    PUBLISH_BROADCASTS: MAX_JOB_REQUEST_BYTES,
}
PUBLIC_PREFIX = "/raftsched.v1."
# Calls that fail with these codes are logged as warnings, unless the cause is nearly full disks. Other failures are the
# caller's fault, and are logged as INFO.
SERVER_FAULTS = frozenset({Code.INTERNAL, Code.UNAVAILABLE, Code.RESOURCE_EXHAUSTED, Code.DEADLINE_EXCEEDED})


class CallInterceptor(Interceptor):
    """Wraps the handlers of all services of one server. Without a guard, every caller may make every call."""

    def __init__(self, gate: CoreGate, guard: Guard | None = None, *, max_calls: int = MAX_CALLS) -> None:
        self._gate = gate
        self._access = guard
        self._admission = _Admission(max_calls)
        self._large_requests = LargeRequests()
        self._large_responses = LargeResponses()
        self.meters = CallMeters()
        self.arrivals = Arrivals(self._large_requests)
        self.send_streams = SendStreams(self.meters, self._admission, self.arrivals, self._large_requests)
        # Maps each method to its original handler and the wrapped handler. Only existing methods are cached, so the
        # size is bounded.
        self._wrapped: dict[str, tuple[Handler, Handler]] = {}

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Handler]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Handler:
        handler = await continuation(handler_call_details)
        if handler is None:
            return handler
        method = handler_call_details.method
        cached = self._wrapped.get(method)
        if cached is None or cached[0] is not handler:
            cached = self._wrapped[method] = (handler, self._wrap(handler, method))
        return cached[1]

    def _wrap(self, handler: Handler, method: str) -> Handler:
        make, behaviour = _parts(handler)
        if method == SEND_JOBS:
            return self._wrap_sends(handler, behaviour)
        checked = not handler.request_streaming and method.startswith(PUBLIC_PREFIX)
        # Long polls have a limit of their own.
        counted = checked and not handler.response_streaming and method not in LONG_POLLS

        if inspect.isasyncgenfunction(behaviour):
            behaviour = partial(_write_all, behaviour)
        if counted:
            behaviour = partial(_retry_not_found, behaviour)
        if counted and may_undo(method):
            behaviour = partial(answer_once, self._gate, method, behaviour)
        if checked and not handler.response_streaming and rule_of(method).reads:
            behaviour = partial(self._large_responses.read, behaviour)
        if checked:
            behaviour = partial(_check_and_call, behaviour)
        if self._access is not None and not method.startswith(UNCHECKED_PREFIX):
            is_stream = handler.request_streaming or handler.response_streaming
            behaviour = partial(self._access.stream if is_stream else self._access.unary, method, behaviour)

        async def wrapped(request: Any, grpc_context: RpcContext) -> Any:
            context = cast("RpcContext", LastingContext(grpc_context))
            async with self._map_errors(context, method):
                if isinstance(request, DecodeError | RaftschedError):
                    raise request
                if method in LONG_POLLS:
                    with self.meters.timed(None):
                        return await behaviour(request, context)
                if not counted:
                    return await behaviour(request, context)
                with self.meters.timed(method), self._admission:
                    return await behaviour(request, context)

        deserializer = handler.request_deserializer
        if counted and deserializer is not None:
            deserializer = partial(self._large_requests.parse, deserializer)
        if not handler.request_streaming:
            deserializer = _returning_errors(deserializer, MAX_REQUEST_BYTES.get(method, MAX_OTHER_REQUEST_BYTES))
        return make(wrapped, request_deserializer=deserializer, response_serializer=handler.response_serializer)

    def _wrap_sends(self, handler: Handler, behaviour: Behaviour) -> Handler:
        """Wraps SendJobs, whose `behaviour` handles one message."""
        if self._access is not None:
            behaviour = partial(self._access.in_parts, SEND_JOBS, behaviour)

        async def wrapped(_requests: Any, context: RpcContext) -> None:
            async with self._map_errors(context, SEND_JOBS):
                if self._access is not None:
                    await self._access.preview(SEND_JOBS, context)
                await self.send_streams.serve(behaviour, context)

        assert handler.request_deserializer is not None
        deserializer = partial(self._large_requests.parse, handler.request_deserializer)
        return _parts(handler)[0](wrapped, _returning_errors(deserializer, MAX_JOB_REQUEST_BYTES), serialize_outcomes)

    @property
    def calls(self) -> int:
        """The number of public unary calls in flight."""
        return self._admission.calls

    @asynccontextmanager
    async def _map_errors(self, context: RpcContext, method: str) -> AsyncIterator[None]:
        began_s = monotonic()
        try:
            yield
        except grpc.aio.AbortError:
            # The service has set its status itself, as the health service does for an unknown service name.
            _log_failure(context, method, began_s, level=logging.INFO, code=_name(context.code()), reason="ABORTED")
            raise
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                # The client has disconnected, or the server's grace period has ended. No response can be sent.
                _log_failure(context, method, began_s, level=logging.DEBUG, code="CANCELLED", reason="CALL_CANCELLED")
                raise
            # The call itself was not cancelled, but something that it awaited was. That happens only during the node's
            # shutdown.
            await _refuse(context, method, began_s, NodeDraining())
        except RaftschedError as error:
            await _refuse(context, method, began_s, error)
        except DecodeError:
            await _refuse(context, method, began_s, ProtocolViolation("The bytes are not a message of this method."))
        except Exception as error:
            if isinstance(error, grpc.aio.BaseError) and context.done():
                # The handler read from or wrote to a stream whose client has disconnected.
                _log_failure(context, method, began_s, level=logging.DEBUG, code="CANCELLED", reason="STREAM_BROKEN")
                return
            error_id = uuid.uuid4().hex
            log.exception("unexpected error %s in %s", error_id, method, extra={"error_id": error_id, "method": method})
            await _refuse(context, method, began_s, RaftschedError(f"Internal error {error_id}.", error_id=error_id))
        else:
            if access_log.isEnabledFor(logging.DEBUG):
                access_log.debug("%s", method, extra=_fields(context, method, began_s, code="OK", reason=""))


class _Admission:
    """A context manager that counts the calls in flight. Raises TooManyRequests on entry if the limit is reached."""

    def __init__(self, max_calls: int) -> None:
        self._max_calls = max_calls
        self.calls = 0

    def __enter__(self) -> None:
        if self.calls >= self._max_calls:
            raise TooManyRequests(limit=str(self._max_calls))
        self.calls += 1

    def __exit__(self, *exc_info: object) -> None:
        self.calls -= 1


async def _retry_not_found(call: Callable[[Any, RpcContext], Awaitable[Any]], request: Any, context: RpcContext) -> Any:
    """Runs a unary call, and retries a possibly stale read as a linearizable read if it fails with NOT_FOUND.

    The resource may just have been created through another node. If this node cannot catch up, the retry fails like any
    linearizable read, and the client tries another node. Writes and streams need no retry: they look resources up in
    log order, or after a linearizable read.
    """
    try:
        return await call(request, context)
    except RaftschedError as error:
        if error.code is not Code.NOT_FOUND or not hasattr(request, "read") or request.read.linearizable:
            raise
    request.read.linearizable = True
    return await call(request, context)


def _check_and_call(behaviour: Behaviour, request: Any, context: RpcContext) -> Awaitable[Any]:
    check_on_arrival(request)
    return behaviour(request, context)


async def _write_all(behaviour: Callable[..., Any], request: Any, context: RpcContext) -> None:
    """Writes the responses of a generator handler explicitly, instead of yielding them to gRPC.

    The wait for a slow reader then happens inside this call, where `Guard` can interrupt it to abort the stream.
    """
    async with aclosing(behaviour(request, context)) as responses:
        async for response in responses:
            await context.write(response)


def _parts(handler: Handler) -> tuple[Callable[..., Handler], Callable[..., Any]]:
    if handler.unary_unary is not None:
        return grpc.unary_unary_rpc_method_handler, handler.unary_unary
    if handler.unary_stream is not None:
        return grpc.unary_stream_rpc_method_handler, handler.unary_stream
    if handler.stream_unary is not None:
        return grpc.stream_unary_rpc_method_handler, handler.stream_unary
    assert handler.stream_stream is not None
    return grpc.stream_stream_rpc_method_handler, handler.stream_stream


def _returning_errors(deserializer: Callable[[bytes], Any] | None, max_bytes: int) -> Callable[[bytes], Any] | None:
    """Wraps a deserializer so that it returns errors in place of the request, for the handler to raise.

    If the deserializer raised the error itself, gRPC would respond with an unhelpful status. An oversized request is
    not even parsed: parsing a large map takes more than linear time, and would block all other calls.
    """
    if deserializer is None:
        return None

    advice = f". {PAYLOAD_ADVICE}" if max_bytes >= MAX_JOB_REQUEST_BYTES else ""

    def deserialize(data: bytes) -> Any:
        if len(data) > max_bytes:
            return InvalidField(
                f"{len(data)} bytes are too many; at most {max_bytes} are allowed{advice}", field="request"
            )
        try:
            return deserializer(data)
        except DecodeError as error:
            return error

    return deserialize


def log_refusal(context: RpcContext, method: str, began_s: float, error: RaftschedError) -> None:
    """Writes a failed call to the access log. `began_s` is the monotonic time at which the call started."""
    level = logging.WARNING if error.code in SERVER_FAULTS else logging.INFO
    if isinstance(error, DisksNearlyFull) or "retry_after_ms" in error.metadata:
        # The node has already logged that it lacks space or time. A line per call would use up the rest.
        level = logging.DEBUG
    _log_failure(context, method, began_s, level=level, code=error.code.name, reason=error.reason, field=error.field)


async def _refuse(context: RpcContext, method: str, began_s: float, error: RaftschedError) -> None:
    log_refusal(context, method, began_s, error)
    # The error's frames often refer to the error. That cycle would keep the request until the next garbage collection.
    error.__traceback__ = error.__context__ = None
    status = rpc_status.to_status(status_of(error))
    await context.abort(status.code, status.details, status.trailing_metadata)


def _log_failure(
    context: RpcContext, method: str, began_s: float, *, level: int, code: str, reason: str, field: str = ""
) -> None:
    extra = _fields(context, method, began_s, code=code, reason=reason)
    if field:
        extra["field"] = field
    access_log.log(level, "%s %s %s", method, code, reason, extra=extra)


def _fields(context: RpcContext, method: str, began_s: float, *, code: str, reason: str) -> dict[str, object]:
    return {
        "method": method,
        "peer": context.peer(),
        "code": code,
        "reason": reason,
        "duration_ms": round((monotonic() - began_s) * 1000, 3),
    }


def _name(code: object) -> str:
    """Returns the name of a status code.

    An aio context has either the enum or its number, depending on how it was set.
    """
    if isinstance(code, grpc.StatusCode):
        return code.name
    return next((status.name for status in grpc.StatusCode if status.value[0] == code), str(code))
