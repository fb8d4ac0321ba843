"""Converts and submits the one-off jobs of concurrent calls together, as one CreateMany.

A batch has the calls that arrive in one iteration of the event loop, so it grows with the load and delays nobody.
Admission control bounds its size.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial

from raftsched.api.calls.callers import caller_of
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of
from raftsched.api.calls.trace_context import trace_of
from raftsched.api.calls.unknown_fields import refuse_own_unknown_fields
from raftsched.api.core_gate import CoreGate, remaining_s
from raftsched.api.jobs.convert import CommandBuilder, parts_of_serialized
from raftsched.api.jobs.creation import convert_request
from raftsched.api.jobs.messages import serialized_job
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.inputs import validate
from raftsched.inputs.settings import DEFAULT_NAMESPACE
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import OutcomeUnknown, RaftschedError
from raftsched.state.queries.jobs import ListedJob, get_job_as_created, get_listed_job, new_one_off
from raftsched.state.results import CreatedEach, JobsCreated, Rejected, Result
from raftsched.state.rules.requests.generated_ids import tags_of
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.meta import id_gaps
from raftsched.v1 import audit_pb2, job_pb2

_TIMEOUT_RESOLUTION_S = 0.02

# A send's result, and its job as `read_created` returns it.
_Read = tuple[Result, ListedJob | None]
# The same with the serialized job.
Applied = tuple[Result, bytes | None]
# What the response to a valid send needs of it: its serialized profile, payload, job key and `id_only`.
_Valid = tuple[bytes, bytes, str, bool]


class Send:
    """A request for one job. Its trace context applies if the call has none. For `id_only`, see job.proto."""

    __slots__ = ("id_only", "job", "request", "serialized_job", "trace")

    def __init__(self, request: job_pb2.CreateJobRequest, trace: str = "", id_only: bool = False) -> None:
        self.request, self.trace, self.id_only = request, trace, id_only
        self.job = request.job
        self.serialized_job = self.job.SerializeToString()


@dataclass(slots=True)
class _Call:
    sends: Sequence[Send]
    # The serialized Caller.
    caller: bytes
    trace: str
    # The queues to which the caller's job keys are restricted.
    queues: Sequence[str]
    timeout_s: float
    applied: asyncio.Future[Sequence[Applied]]


class SendBatches:
    """The batches of one server. Only the event loop uses it.

    Invariant: while `_arrived` is not empty, a task will take those calls in the loop's next iteration.
    """

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._wall_ms = wall_ms
        self._arrived: list[_Call] = []
        self._tasks: set[asyncio.Task[None]] = set()

    def submit(self, sends: Sequence[Send], queues: Sequence[str], context: RpcContext) -> Awaitable[Sequence[Applied]]:
        """Creates the jobs in order. The gate must not refuse any (`CoreGate.may_refuse`)."""
        loop, caller = asyncio.get_running_loop(), caller_of(context).SerializeToString()
        call = _Call(sends, caller, trace_of(context), queues, remaining_s(context), loop.create_future())
        if not self._arrived:
            self._tasks.add(task := loop.create_task(self._run_batch()))
            task.add_done_callback(self._tasks.discard)
        self._arrived.append(call)
        return call.applied

    async def _run_batch(self) -> None:
        loop, calls = asyncio.get_running_loop(), [call for call in self._arrived if not call.applied.done()]
        self._arrived = []
        # Calls with about the same timeout share a timer.
        alike: dict[float, list[_Call]] = {}
        for call in calls:
            alike.setdefault(call.timeout_s // _TIMEOUT_RESOLUTION_S, []).append(call)
        timers = [loop.call_later(some[0].timeout_s, _expire, some) for some in alike.values()]
        try:
            applied = await self._submit_all(calls) if calls else []
        except Exception as error:  # noqa: BLE001 - each call raises it
            for call in calls:
                if not call.applied.done():
                    call.applied.set_exception(error)
            return
        finally:
            for timer in timers:
                timer.cancel()
        stop = 0
        for call in calls:
            start, stop = stop, stop + len(call.sends)
            if not call.applied.done():
                call.applied.set_result(applied[start:stop])

    async def _submit_all(self, calls: Sequence[_Call]) -> list[Applied]:
        command, sends = command_pb2.Command(), [(call, send) for call in calls for send in call.sends]
        converted = _convert(sends, self._wall_ms(), self._gate.level, command.create_many)
        applied: Sequence[Applied] = ()
        if valid := [one for one in converted if isinstance(one, tuple)]:
            timeout_s = max([call.timeout_s for call in calls])
            result, found = await self._gate.submit_creates(command, partial(_read_each, valid), timeout_s)
            applied = serialized(found) if found else [(result, None)] * len(valid)
        of_valid = iter(applied)
        return [next(of_valid) if isinstance(one, tuple) else (Rejected(one), None) for one in converted]


def _convert(
    sends: Sequence[tuple[_Call, Send]], now_ms: int, level: int, many: command_pb2.CreateMany
) -> list[_Valid | RaftschedError]:
    """Adds a request for each valid send, and returns the errors of the others. Those are found by bisection."""
    builder = CommandBuilder(now_ms, allows_keys=True, level=level)
    try:
        request_ids = [_checked_id(send.request) for _, send in sends]
        builder.add_all(parts_of_serialized([send.serialized_job for _, send in sends]))
    except RaftschedError:
        if half := len(sends) // 2:
            return _convert(sends[:half], now_ms, level, many) + _convert(sends[half:], now_ms, level, many)
        return [_error_of(sends[0][1].request, now_ms)]
    columns = sends, builder.names, request_ids, builder.finish_each(many)
    for (call, send), name, request_id, request in zip(*columns, strict=True):
        namespace = send.job.namespace or DEFAULT_NAMESPACE
        request.key = keys.idempotency(namespace, request_id)
        request.id_tags = tags_of(request_id)
        request.audit = _audit_record(call.caller, namespace, name)
        if trace := call.trace or send.trace:
            request.trace = trace
        if call.queues and request.job_key:
            request.key_policy += command_pb2.KeyPolicy(queues=call.queues).SerializeToString()
    id_only = [send.id_only for _, send in sends]
    return [*zip(builder.profiles, builder.payloads, builder.job_keys, id_only, strict=True)]


def _checked_id(request: job_pb2.CreateJobRequest) -> str:
    refuse_own_unknown_fields(request)
    validate.check_request_id(request_id := key_of(request))
    return request_id


def _error_of(request: job_pb2.CreateJobRequest, now_ms: int) -> RaftschedError:
    """Returns the error of an invalid request, with the whole path of its field."""
    try:
        convert_request(request, now_ms, no_calendar)
    except RaftschedError as error:
        error.__context__ = None
        return error.with_traceback(None)
    raise AssertionError("the request is valid")


@lru_cache(maxsize=4_096)
def _audit_record(caller: bytes, namespace: str, name: str) -> bytes:
    record = audit_pb2.AuditRecord(action="job.create", namespace=namespace, name=name)
    record.caller.MergeFromString(caller)
    return record.SerializeToString()


def _expire(calls: Sequence[_Call]) -> None:
    for call in calls:
        if not call.applied.done():
            call.applied.set_result([(Rejected(OutcomeUnknown()), None)] * len(call.sends))


def _read_each(sends: Sequence[_Valid], view: View, created: Result) -> list[_Read]:
    assert isinstance(created, CreatedEach)
    applied, gaps = list[_Read](), id_gaps.read(view)
    for (profile, payload, job_key, id_only), result in zip(sends, created.results, strict=True):
        if isinstance(result, JobsCreated) and result.rows and not (id_only or job_key):
            job = result.job_ids[0]
            applied.append((result, new_one_off(view, job, result.rows[job], profile, payload, gaps)))
        else:
            applied.append((result, read_created(view, result, id_only=id_only)))
    return applied


def serialized(found: Iterable[_Read]) -> list[Applied]:
    """Serializes a batch's jobs together. Between the writes of responses, the processor's caches would be cold."""
    return [(result, serialized_job(job) if job else None) for result, job in found]


def read_created(view: View, result: Result, *, id_only: bool = False) -> ListedJob | None:
    """Returns the job that a one-job command, or an earlier one with its request id, created or was merged into.

    Returns None with `id_only`, and if the job has been removed.
    """
    if not isinstance(result, JobsCreated) or id_only:
        return None
    return (get_listed_job if result.existed or any(result.merged) else get_job_as_created)(view, result.job_ids[0])
