"""Converts and submits the one-off jobs of concurrent calls together, as one CreateMany.

A batch has the calls that arrive in one iteration of the event loop, so it grows with the load and delays nobody.
Admission control bounds its size.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import lru_cache, partial
from typing import NamedTuple

from raftsched.api.calls.callers import caller_of
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of
from raftsched.api.calls.trace_context import trace_of
from raftsched.api.calls.unknown_fields import refuse_own_unknown_fields
from raftsched.api.core_gate import CoreGate, remaining_s
from raftsched.api.jobs.convert import CommandBuilder, parts_of
from raftsched.api.jobs.creation import convert_request
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.inputs import validate
from raftsched.inputs.settings import DEFAULT_NAMESPACE
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import OutcomeUnknown, RaftschedError
from raftsched.state.queries.jobs import ListedJob, get_job_as_created, get_listed_job, get_one_offs_as_created
from raftsched.state.results import CreatedEach, JobsCreated, Rejected, Result
from raftsched.state.rules.requests.generated_ids import tags_of
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.v1 import audit_pb2, job_pb2

_TIMEOUT_RESOLUTION_S = 0.02

# A send's result, and its job as `read_created` returns it.
Applied = tuple[Result, ListedJob | None]


class Send(NamedTuple):
    """A request for one job. Its trace context applies if the call has none. For `id_only`, see job.proto."""

    request: job_pb2.CreateJobRequest
    trace: str = ""
    id_only: bool = False


class _Call(NamedTuple):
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
        alike: dict[int, list[_Call]] = {}
        for call in calls:
            alike.setdefault(round(call.timeout_s / _TIMEOUT_RESOLUTION_S), []).append(call)
        timers = [loop.call_later(some[0].timeout_s, _expire, some) for some in alike.values()]
        try:
            applied = iter(await self._submit_all(calls) if calls else ())
        except Exception as error:  # noqa: BLE001 - each call raises it
            for call in calls:
                if not call.applied.done():
                    call.applied.set_exception(error)
            return
        finally:
            for timer in timers:
                timer.cancel()
        for call in calls:
            own = [next(applied) for _ in call.sends]
            if not call.applied.done():
                call.applied.set_result(own)

    async def _submit_all(self, calls: Sequence[_Call]) -> list[Applied]:
        command, sends = command_pb2.Command(), [(call, send) for call in calls for send in call.sends]
        errors = _convert(sends, self._wall_ms(), command.create_many)
        id_only = [send.id_only for (_, send), error in zip(sends, errors, strict=True) if error is None]
        applied: Sequence[Applied] = ()
        if id_only:
            timeout_s = max(call.timeout_s for call in calls)
            result, found = await self._gate.submit_creates(command, partial(_read_each, command, id_only), timeout_s)
            applied = found or [(result, None)] * len(id_only)
        valid = iter(applied)
        return [next(valid) if error is None else (Rejected(error), None) for error in errors]


def _convert(
    sends: Sequence[tuple[_Call, Send]], now_ms: int, many: command_pb2.CreateMany
) -> list[RaftschedError | None]:
    """Adds a request for each valid send. Returns each send's error, or None. Invalid sends are found by bisection."""
    builder, jobs = CommandBuilder(now_ms, allows_keys=True), [send.request.job for _, send in sends]
    try:
        request_ids = [_checked_id(send.request) for _, send in sends]
        builder.add_all(parts_of(jobs))
    except RaftschedError:
        if half := len(sends) // 2:
            return _convert(sends[:half], now_ms, many) + _convert(sends[half:], now_ms, many)
        return [_error_of(sends[0][1].request, now_ms)]
    for (call, send), job, request_id, request in zip(sends, jobs, request_ids, builder.finish_each(many), strict=True):
        namespace = job.namespace or DEFAULT_NAMESPACE
        request.key = keys.idempotency(namespace, request_id)
        request.id_tags = tags_of(request_id)
        request.trace = call.trace or send.trace
        request.audit = _audit_record(call.caller, namespace, job.name)
        if call.queues and job.key:
            request.key_policy += command_pb2.KeyPolicy(queues=call.queues).SerializeToString()
    return [None] * len(sends)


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


def _read_each(command: command_pb2.Command, id_only: Sequence[bool], view: View, created: Result) -> list[Applied]:
    assert isinstance(created, CreatedEach)
    each = [*zip(command.create_many.requests, created.results, id_only, strict=True)]
    plain = {
        at: result.job_ids[0]
        for at, (request, result, flag) in enumerate(each)
        if isinstance(result, JobsCreated) and not (flag or result.existed or request.job_key)
    }
    records = get_one_offs_as_created(view, {job: each[at][0] for at, job in plain.items()})
    return [
        (result, records.get(plain[at]) if at in plain else read_created(view, result, id_only=flag))
        for at, (_, result, flag) in enumerate(each)
    ]


def read_created(view: View, result: Result, *, id_only: bool = False) -> ListedJob | None:
    """Returns the job that a one-job command, or an earlier one with its request id, created or was merged into.

    Returns None with `id_only`, and if the job has been removed.
    """
    if not isinstance(result, JobsCreated) or id_only:
        return None
    return (get_listed_job if result.existed or any(result.merged) else get_job_as_created)(view, result.job_ids[0])
