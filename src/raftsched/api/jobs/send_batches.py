"""Converts and submits the one-off jobs of concurrent calls together, as one CreateMany.

A batch has the calls that arrive in one iteration of the event loop, so it grows with the load and delays nobody.
Only while many calls are in flight does a batch wait briefly for more. Admission control bounds its size.
"""

import asyncio
import math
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
# A batch costs about as much as five sends. So it waits until it has this share of the recent peak of concurrent calls.
# The other callers then prepare their next sends while the node works on the batch.
_FULL_SHARE = 0.6
# The wait is limited by this time for each concurrent call beyond the first few, and by `_LONGEST_GAP_S`.
_FEW_CALLS, _GAP_PER_CALL_S = 7, 0.0014
_LONGEST_GAP_S = 0.018
# The peak decays by the first factor with each full batch, and by the second with any other, since the load has fallen.
_DECAY, _QUICK_DECAY = 0.95, 0.85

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

    Invariant: while `_arrived` is not empty, a task will take those calls within `gap_s`.
    """

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._wall_ms = wall_ms
        self._arrived: list[_Call] = []
        self._tasks: set[asyncio.Task[None]] = set()
        # The calls of the batches that have begun and not ended, and the recent peak of those and `_arrived` together.
        self._submitted = 0
        self._peak = 0.0
        # Set when the next batch is full, or has waited long enough.
        self._may_begin = asyncio.Event()
        # When the latest batch began, by the event loop's clock.
        self._began_s = -math.inf

    def submit(self, sends: Sequence[Send], queues: Sequence[str], context: RpcContext) -> Awaitable[Sequence[Applied]]:
        """Creates the jobs in order. The gate must not refuse any (`CoreGate.may_refuse`)."""
        loop, caller = asyncio.get_running_loop(), caller_of(context).SerializeToString()
        call = _Call(sends, caller, trace_of(context), queues, remaining_s(context), loop.create_future())
        if not self._arrived:
            self._tasks.add(task := loop.create_task(self._run_batch()))
            task.add_done_callback(self._tasks.discard)
        self._arrived.append(call)
        self._peak = max(self._peak, self._submitted + len(self._arrived))
        if self._is_full:
            self._may_begin.set()
        return call.applied

    @property
    def gap_s(self) -> float:
        """The time from the beginning of one batch until the next begins even if it is not full."""
        return min(max(self._peak - _FEW_CALLS, 0) * _GAP_PER_CALL_S, _LONGEST_GAP_S)

    @property
    def _is_full(self) -> bool:
        return len(self._arrived) >= _FULL_SHARE * self._peak

    async def _take_batch(self) -> list[_Call]:
        """Waits until the next batch may begin, and returns those of its calls that still await a result."""
        loop = asyncio.get_running_loop()
        if not self._is_full and (wait_s := self._began_s + self.gap_s - loop.time()) > 0:
            self._may_begin = asyncio.Event()
            timer = loop.call_later(wait_s, self._may_begin.set)
            await self._may_begin.wait()
            timer.cancel()
        self._began_s = loop.time()
        self._peak *= _DECAY if self._is_full else _QUICK_DECAY
        arrived, self._arrived = self._arrived, []
        return [call for call in arrived if not call.applied.done()]

    async def _run_batch(self) -> None:
        loop, calls = asyncio.get_running_loop(), await self._take_batch()
        self._submitted += len(calls)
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
            self._submitted -= len(calls)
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
