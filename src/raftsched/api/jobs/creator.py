"""Carries out the requests that create jobs, whether they arrive by a unary call, by REST or on a stream.

Single jobs pass admission control first (admission.py), and a round writes them all with one command
(dispatch/rounds.py). One-off jobs are converted together (send_batches.py). A job that may need a thread or a read of
the state is converted as a batch of one.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import lru_cache, partial
from typing import TypeVar

from raftsched.api.access.key_scope import allowed_queues
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate, remaining_s
from raftsched.api.jobs.admission import BYTES_PER_COST, Admission
from raftsched.api.jobs.creation import THREAD_FROM_JOBS, convert_request, creation_command
from raftsched.api.jobs.difference import job_difference
from raftsched.api.jobs.equivalent_retries import describes_jobs, may_differ_from_removed
from raftsched.api.jobs.lifecycle import single_job_field
from raftsched.api.jobs.messages import job_message
from raftsched.api.jobs.names import resolve_upstreams
from raftsched.api.jobs.removed import removed_job
from raftsched.api.jobs.send_batches import Applied, Send, SendBatches, read_created, serialized
from raftsched.dispatch.pending import BULKY_BYTES
from raftsched.inputs.job_keys import batch_cost
from raftsched.inputs.settings import DEFAULT_NAMESPACE
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import (
    IdempotencyConflict,
    InvalidField,
    RaftschedError,
)
from raftsched.model.wire_format import with_length
from raftsched.state.queries.jobs import get_whole_job
from raftsched.state.results import JobsCreated, KeyConflict, Rejected, Result
from raftsched.v1 import job_pb2

# A call yields to the event loop after this many sends, which take a millisecond or two.
_YIELD_EVERY = 50
# Jobs with these schedules are converted without a thread, and without reading the state.
_ONE_OFF = ("run_at", "delay")
_JOB = job_pb2.CreateJobResponse.JOB_FIELD_NUMBER

T = TypeVar("T")


class Creator:
    """Creates the jobs of one server. `wall_ms` is the clock that defines "now" in requests."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._core = gate.core
        self._wall_ms = wall_ms
        # Calls with a bulky job have their own admission control, or they would keep small ones waiting.
        self._admission, self._bulky_admission = Admission(), Admission()
        self._batches = SendBatches(gate, wall_ms)

    async def create_all(self, request: job_pb2.BatchCreateJobsRequest, context: RpcContext) -> JobsCreated:
        """Creates all jobs or none. Raises IdempotencyConflict, NameTaken, InvalidField, and the gate's errors."""
        command = await self._convert(request, request.jobs, context)
        if command.create_jobs.HasField("job_keys"):
            _restrict_keys(command, await allowed_queues(self._gate, context, request.jobs))
        result = await self._gate.submit(command, context, ops=batch_cost(command.create_jobs, request.jobs))
        if isinstance(result, KeyConflict):
            return await self._repeated(request.jobs, result, context, batch=True)
        assert isinstance(result, JobsCreated)
        return result

    async def create_each(self, sends: Sequence[Send], context: RpcContext) -> list[bytes | RaftschedError]:
        """Returns the serialized CreateJobResponse of each send, or its error.

        Sends with the same job key take effect in order. Raises only errors that concern the whole call, such as
        TooManyRequests.
        """
        size_bytes, has_bulky, has_keys, are_one_offs = 0, False, False, True
        for send in sends:
            size_bytes += (own_bytes := len(send.serialized_job))
            has_bulky |= own_bytes > BULKY_BYTES
            has_keys |= bool(send.job.key)
            are_one_offs &= send.job.WhichOneof("schedule") in _ONE_OFF
        cost = len(sends) + size_bytes // BYTES_PER_COST
        admission = self._bulky_admission if has_bulky else self._admission
        if not admission.try_enter(cost):
            await admission.enter(sends[0].job.namespace or DEFAULT_NAMESPACE, cost, remaining_s(context))
        try:
            queues = await allowed_queues(self._gate, context, [send.job for send in sends]) if has_keys else ()
            if are_one_offs and not has_bulky and not self._gate.may_refuse() and self._gate.level >= levels.LOWEST:
                applied = await self._batches.submit(sends, queues, context)
            else:
                applied = await self._submit_each(sends, queues, context)
        finally:
            admission.leave(cost)
        responses: list[bytes | RaftschedError] = []
        for at, send in enumerate(sends):
            if at and not at % _YIELD_EVERY:
                await asyncio.sleep(0)
            result, job = applied[at]
            if isinstance(result, KeyConflict):
                result, job = await self._resolve_conflict(send, result, context)
            if isinstance(result, Rejected):
                result.error.field = single_job_field(result.error.field)
                responses.append(result.error)
            else:
                responses.append(self._response(send, result, job))
        return responses

    async def _submit_each(self, sends: Sequence[Send], queues: Sequence[str], context: RpcContext) -> list[Applied]:
        converted: list[command_pb2.Command | RaftschedError] = []
        for start in range(0, len(sends), _YIELD_EVERY):
            # Conversions may wait, for example for a read barrier, which they share by running concurrently.
            some = sends[start : start + _YIELD_EVERY]
            converted += await asyncio.gather(*[_or_error(self._convert_send, one, queues, context) for one in some])
        commands = {at: one for at, one in enumerate(converted) if isinstance(one, command_pb2.Command)}
        for at, refusal in zip([*commands], await self._gate.refusals([*commands.values()], context), strict=True):
            if refusal is not None:
                converted[at] = refusal
                del commands[at]
        read = partial(read_created, id_only=all(send.id_only for send in sends))
        parts = _in_order([*commands.values()])
        applied = iter(serialized([one for part in parts for one in await self._gate.submit_many(part, read, context)]))
        return [(Rejected(one), None) if isinstance(one, RaftschedError) else next(applied) for one in converted]

    async def _convert_send(self, send: Send, queues: Sequence[str], context: RpcContext) -> command_pb2.Command:
        if not send.request.HasField("job"):
            raise InvalidField("A job is required.", field="job")
        command = await self._convert(send.request, [send.job], context)
        command.trace = send.trace
        _restrict_keys(command, queues)
        return command

    async def _convert(
        self,
        request: job_pb2.CreateJobRequest | job_pb2.BatchCreateJobsRequest,
        jobs: Sequence[job_pb2.Job],
        context: RpcContext,
    ) -> command_pb2.Command:
        naming = await resolve_upstreams(self._gate, request, jobs, context)
        convert = partial(convert_request, request, naming=naming)
        return await creation_command(self._gate, context, convert, jobs, request.request_id, self._wall_ms())

    async def _resolve_conflict(self, send: Send, conflict: KeyConflict, context: RpcContext) -> Applied:
        repeated = await _or_error(partial(self._repeated, batch=False), [send.job], conflict, context)
        if isinstance(repeated, RaftschedError):
            return Rejected(repeated), None
        with self._core.store.read() as view:
            return serialized([(repeated, read_created(view, repeated))])[0]

    def _response(self, send: Send, result: Result, job: bytes | None) -> bytes:
        assert isinstance(result, JobsCreated)
        if send.id_only:
            job = job_pb2.Job(id=result.job_ids[0]).SerializeToString()
        elif job is None:
            with self._core.store.read() as view:
                job = removed_job(view, result.job_ids[0]).SerializeToString()
        return with_length(_JOB, job) + _without_job(self._gate.response_index, result.existed, any(result.merged))

    async def _repeated(
        self, jobs: Sequence[job_pb2.Job], conflict: KeyConflict, context: RpcContext, *, batch: bool
    ) -> JobsCreated:
        """Returns the original result if the request reuses a request id and describes the jobs that the id created.

        Such a retry may differ in form, for example by giving `run_at` in place of `delay`. Raises IdempotencyConflict
        for different jobs.
        """
        describes = partial(
            describes_jobs, jobs=jobs, job_ids=conflict.job_ids, has_same_payloads=conflict.has_same_payloads
        )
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
            await asyncio.to_thread(self._first_difference, jobs, conflict)
            if len(jobs) >= THREAD_FROM_JOBS
            else self._first_difference(jobs, conflict)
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

    def _first_difference(self, jobs: Sequence[job_pb2.Job], conflict: KeyConflict) -> tuple[int, Sequence[str]] | None:
        """Returns the position of the first job that differs from its stored job, with the differing
        fields, or None.
        """
        with self._core.store.read() as view:
            # A client may accept the difference that is named, and would then overlook this one.
            if may_differ_from_removed(view, jobs, conflict):
                return None
            for number, (job, job_id) in enumerate(zip(jobs, conflict.job_ids, strict=True)):
                stored = get_whole_job(view, job_id)
                # A job that has been removed cannot be compared.
                names = job_difference(job_message(stored), job) if stored is not None else ()
                if names:
                    return number, names
        return None


@lru_cache(maxsize=8)
def _without_job(index: int, existed: bool, merged: bool) -> bytes:
    return job_pb2.CreateJobResponse(index=index, existed=existed, merged=merged).SerializeToString()


def _in_order(commands: Sequence[command_pb2.Command]) -> list[list[command_pb2.Command]]:
    """Splits the commands after each one that may be bulky, since later ones could overtake it."""
    parts: list[list[command_pb2.Command]] = [[]]
    for command in commands:
        parts[-1].append(command)
        # The margin is for the fields that are added on the way to the log.
        if command.ByteSize() > BULKY_BYTES // 2:
            parts.append([])
    return [*filter(None, parts)]


def _restrict_keys(command: command_pb2.Command, queues: Sequence[str]) -> None:
    for policy in command.create_jobs.job_keys.policies:
        policy.queues.extend(queues)


async def _or_error(call: Callable[..., Awaitable[T]], *arguments: object) -> T | RaftschedError:
    try:
        return await call(*arguments)
    except RaftschedError as error:
        return error.with_traceback(None)
