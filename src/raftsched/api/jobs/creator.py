"""Carries out the requests that create jobs, whether they arrive by a unary call, by REST or on a stream.

Every request becomes one CreateJobs command, so a single job is a batch of one. Single jobs pass admission control
first (admission.py), and a round then merges their commands (dispatch/rounds.py).
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple, TypeVar

from raftsched.api.access.key_scope import allowed_queues
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.level_wait import require_level
from raftsched.api.core_gate import CoreGate, remaining_s
from raftsched.api.jobs.admission import BYTES_PER_COST, Admission
from raftsched.api.jobs.convert import job_difference
from raftsched.api.jobs.creation import THREAD_FROM_JOBS, convert_request, creation_command
from raftsched.api.jobs.equivalent_retries import describes_jobs
from raftsched.api.jobs.job_keys import batch_cost
from raftsched.api.jobs.lifecycle import single_job_field
from raftsched.api.jobs.messages import job_message
from raftsched.api.jobs.names import resolve_upstreams
from raftsched.api.jobs.settings import DEFAULT_NAMESPACE
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import (
    IdempotencyConflict,
    InvalidField,
    JobNotFound,
    NodeTooOld,
    RaftschedError,
)
from raftsched.state.queries.jobs import JobRecord, get_job, get_job_as_created
from raftsched.state.results import JobsCreated, KeyConflict, Rejected, Result
from raftsched.store.environment import View
from raftsched.v1 import job_pb2

# A call yields to the event loop after this many sends, which take a millisecond or two.
_YIELD_EVERY = 50
# Jobs with these schedules are converted without a thread, and without reading the state.
_ONE_OFF = ("run_at", "delay")

T = TypeVar("T")
Outcome = job_pb2.CreateJobResponse | RaftschedError


class Send(NamedTuple):
    """A request for one job. Its trace context applies if the call has none. For `id_only`, see job.proto."""

    request: job_pb2.CreateJobRequest
    trace: str = ""
    id_only: bool = False


class Creator:
    """Creates the jobs of one server. `wall_ms` is the clock that defines "now" in requests."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._core = gate.core
        self._wall_ms = wall_ms
        self._admission = Admission()

    async def create_all(self, request: job_pb2.BatchCreateJobsRequest, context: RpcContext) -> JobsCreated:
        """Creates all jobs or none. Raises IdempotencyConflict, NameTaken, InvalidField, and the gate's errors."""
        command = await self._convert(request, request.jobs, context)
        await self._prepare_keys([command], request.jobs, context)
        result = await self._gate.submit(command, context, ops=batch_cost(command.create_jobs, request.jobs))
        if isinstance(result, KeyConflict):
            return await self._repeated(request.jobs, result, context, batch=True)
        assert isinstance(result, JobsCreated)
        return result

    async def create_each(self, sends: Sequence[Send], context: RpcContext) -> list[Outcome]:
        """Returns the outcome of each send. Sends with the same job key take effect in order.

        Raises only errors that concern the whole call, such as TooManyRequests.
        """
        cost = len(sends) + sum([send.request.ByteSize() for send in sends]) // BYTES_PER_COST
        await self._admission.enter(sends[0].request.job.namespace or DEFAULT_NAMESPACE, cost, remaining_s(context))
        try:
            results = await self._submit_each(sends, context)
        finally:
            self._admission.leave(cost)
        outcomes = []
        for at, send in enumerate(sends):
            if at and not at % _YIELD_EVERY:
                await asyncio.sleep(0)
            if isinstance(outcome := await self._outcome(send, *results[at], context), RaftschedError):
                outcome.field = single_job_field(outcome.field)
            outcomes.append(outcome)
        return outcomes

    async def _submit_each(
        self, sends: Sequence[Send], context: RpcContext
    ) -> dict[int, tuple[Result, JobRecord | None]]:
        """Returns each send's result by its position, with the job unless all callers want only ids."""
        results: dict[int, tuple[Result, JobRecord | None]] = {}
        commands: dict[int, command_pb2.Command] = {}
        for at, converted in sorted((await self._convert_each(sends, context)).items()):
            if isinstance(converted, RaftschedError):
                results[at] = Rejected(converted), None
            else:
                converted.trace = sends[at].trace
                commands[at] = converted
        await self._prepare_keys(commands.values(), (sends[at].request.job for at in commands), context)
        for at, refusal in zip([*commands], await self._gate.refusals([*commands.values()], context), strict=True):
            if refusal is not None:
                results[at] = Rejected(refusal), None
                del commands[at]
        read = _read_repeated if all(send.id_only for send in sends) else read_created
        results.update(zip(commands, await self._gate.submit_many([*commands.values()], read, context), strict=True))
        return results

    async def _convert_each(
        self, sends: Sequence[Send], context: RpcContext
    ) -> dict[int, command_pb2.Command | RaftschedError]:
        converted: dict[int, command_pb2.Command | RaftschedError] = {}
        now_ms = self._wall_ms()
        for start in range(0, len(sends), _YIELD_EVERY):
            if start:
                await asyncio.sleep(0)
            # These conversions may wait, for example for a read barrier, which they share by running concurrently.
            waiting = {}
            for at, send in enumerate(sends[start : start + _YIELD_EVERY], start):
                if not (request := send.request).HasField("job"):
                    converted[at] = InvalidField("A job is required.", field="job")
                elif request.job.WhichOneof("schedule") not in _ONE_OFF:
                    waiting[at] = _or_error(self._convert, request, [request.job], context)
                else:
                    try:
                        converted[at] = convert_request(request, now_ms, no_calendar)
                    except RaftschedError as error:
                        converted[at] = error.with_traceback(None)
            if waiting:
                converted.update(zip(waiting, await asyncio.gather(*waiting.values()), strict=True))
        return converted

    async def _convert(
        self,
        request: job_pb2.CreateJobRequest | job_pb2.BatchCreateJobsRequest,
        jobs: Sequence[job_pb2.Job],
        context: RpcContext,
    ) -> command_pb2.Command:
        naming = await resolve_upstreams(self._gate, request, jobs, context)
        convert = partial(convert_request, request, naming=naming, level=self._core.machine.level)
        return await creation_command(self._gate, context, convert, jobs, request.request_id, self._wall_ms())

    async def _prepare_keys(
        self, commands: Iterable[command_pb2.Command], jobs: Iterable[job_pb2.Job], context: RpcContext
    ) -> None:
        """If any of the commands has job keys, waits for their level, and restricts them to the caller's queues."""
        if keyed := [one.create_jobs.job_keys for one in commands if one.create_jobs.HasField("job_keys")]:
            # If the level stays too low, the gate refuses only the commands with keys.
            with suppress(NodeTooOld):
                await require_level(levels.LEVEL_4, self._gate, context)
            if queues := await allowed_queues(self._gate, context, jobs):
                for policy in (policy for one in keyed for policy in one.policies):
                    policy.queues.extend(queues)

    async def _outcome(self, send: Send, result: Result, job: JobRecord | None, context: RpcContext) -> Outcome:
        if isinstance(result, Rejected):
            return result.error
        if isinstance(result, KeyConflict):
            repeated = await _or_error(partial(self._repeated, batch=False), [send.request.job], result, context)
            if isinstance(repeated, RaftschedError):
                return repeated
            with self._core.store.read() as view:
                result, job = repeated, read_created(view, repeated)
        assert isinstance(result, JobsCreated)
        if job is None and (result.existed or not send.id_only):
            message = "The job of this request was created, and has been removed since."
            return JobNotFound(message, job_id=str(result.job_ids[0]))
        shown = job_pb2.Job(id=result.job_ids[0]) if job is None or send.id_only else job_message(job)
        index = self._gate.response_index
        return job_pb2.CreateJobResponse(job=shown, existed=result.existed, merged=any(result.merged), index=index)

    async def _repeated(
        self, jobs: Sequence[job_pb2.Job], conflict: KeyConflict, context: RpcContext, *, batch: bool
    ) -> JobsCreated:
        """Returns the original result if the request reuses a request id and describes the jobs that the id created.

        Such a retry may differ in form, for example by giving `run_at` in place of `delay`. Raises IdempotencyConflict
        for different jobs.
        """
        describes = partial(describes_jobs, jobs=jobs, job_ids=conflict.job_ids)
        if not await self._gate.read(describes, job_pb2.ReadOptions(), context):
            raise await self._conflict(jobs, conflict, batch=batch)
        return JobsCreated(conflict.job_ids, existed=True)

    async def _conflict(
        self, jobs: Sequence[job_pb2.Job], conflict: KeyConflict, *, batch: bool
    ) -> IdempotencyConflict:
        """Builds the error for a reused request id, naming the fields in which the request differs from the
        first one.
        """
        first_id = str(conflict.job_ids[0])
        if len(jobs) != len(conflict.job_ids):
            return IdempotencyConflict(
                f"That request_id was used for a request with {len(conflict.job_ids)} jobs; this one has {len(jobs)}.",
                field="request_id",
                first_job_id=first_id,
                differs="jobs",
            )
        difference = (
            await asyncio.to_thread(self._first_difference, jobs, conflict.job_ids)
            if len(jobs) >= THREAD_FROM_JOBS
            else self._first_difference(jobs, conflict.job_ids)
        )
        if difference is None:
            # The requests differ in a value that is not stored, such as the start of an interval.
            return IdempotencyConflict(field="request_id", first_job_id=first_id)
        number, names = difference
        where = ", ".join(names)
        return IdempotencyConflict(
            "That request_id was used before for a request that differs in"
            f" {f'jobs[{number}]: {where}' if batch else where}.",
            field="request_id",
            first_job_id=first_id,
            differs=where,
        )

    def _first_difference(
        self, jobs: Sequence[job_pb2.Job], first_ids: Sequence[int]
    ) -> tuple[int, Sequence[str]] | None:
        """Returns the position of the first job that differs from its stored job, with the differing
        fields, or None.
        """
        with self._core.store.read() as view:
            for number, (job, job_id) in enumerate(zip(jobs, first_ids, strict=True)):
                stored = get_job(view, job_id)
                # A job that has been removed cannot be compared.
                names = job_difference(job_message(stored), job) if stored is not None else ()
                if names:
                    return number, names
        return None


def read_created(view: View, result: Result) -> JobRecord | None:
    """Returns the job that a one-job command, or an earlier one with its request id, created or was merged into."""
    if not isinstance(result, JobsCreated):
        return None
    return (get_job if result.existed or any(result.merged) else get_job_as_created)(view, result.job_ids[0])


def _read_repeated(view: View, result: Result) -> JobRecord | None:
    """Like `read_created`, but only for a retry, which fails if its job has been removed."""
    return read_created(view, result) if isinstance(result, JobsCreated) and result.existed else None


async def _or_error(call: Callable[..., Awaitable[T]], *arguments: object) -> T | RaftschedError:
    try:
        return await call(*arguments)
    except RaftschedError as error:
        return error.with_traceback(None)
