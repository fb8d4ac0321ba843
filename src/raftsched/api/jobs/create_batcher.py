"""Batches concurrent CreateJob calls into one command, `CreateEach`, in which each job succeeds or fails alone.

One command with many jobs costs every node less than a command for each job. A create is submitted at once if no other
create is in flight. Otherwise it waits for the create in flight, as it would have in the leader's queue anyway. It is
then submitted together with all creates that have arrived in the meantime.
"""

import asyncio
from collections.abc import Hashable, Sequence
from functools import partial
from typing import NamedTuple

from raftsched.api.calls.callers import caller_of
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.trace_context import trace_of
from raftsched.api.core_gate import CoreGate, remaining_s
from raftsched.api.jobs.creation import is_plain, merge_creates
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, PermissionDenied, RaftschedError
from raftsched.state.queries.jobs import JobRecord, get_job, get_job_as_created
from raftsched.state.results import CreatedEach, JobsCreated, Rejected, Result
from raftsched.store.environment import View

# The longest that a create waits for the create in flight, whose proposal may have been lost.
MAX_BATCH_WAIT_S = 0.05
# A create is not batched if its command is larger than this, or if its call has less than _MIN_REMAINING_S left.
_JOB_MAX_BYTES = 8_192
_MIN_REMAINING_S = 1
# The maximum batch size. Reading this many jobs for the responses takes the core thread a few milliseconds.
_MAX_WAITING = 100

CreateResult = tuple[Result, JobRecord | None]


class _Waiting(NamedTuple):
    command: command_pb2.Command
    context: RpcContext
    # Resolves to None if the command could not be batched, so that the caller must submit it alone.
    outcome: asyncio.Future[CreateResult | None]


class CreateBatcher:
    """Batches the CreateJob calls of one server. Used only on the event loop."""

    def __init__(self, gate: CoreGate) -> None:
        self._gate = gate
        # The number of unbatched creates in flight. `_tasks` has the batches in flight, and `_waiting` the creates for
        # the next batch.
        self._alone = 0
        self._waiting: list[_Waiting] = []
        self._timer: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[Sequence[CreateResult]]] = set()

    async def submit(self, command: command_pb2.Command, context: RpcContext) -> CreateResult:
        """Submits a command that creates one job, batched if possible.

        Returns the result and the job, or raises the error.
        """
        if (self._alone or self._tasks) and (outcome := await self._join(command, context)):
            if isinstance(outcome[0], Rejected):
                raise outcome[0].error
            return outcome
        self._alone += 1
        try:
            return await self._gate.submit_and_read(command, read_created, context)
        finally:
            self._alone -= 1
            self._send()

    async def _join(self, command: command_pb2.Command, context: RpcContext) -> CreateResult | None:
        if not is_plain(command) or command.ByteSize() > _JOB_MAX_BYTES or remaining_s(context) < _MIN_REMAINING_S:
            return None
        loop = asyncio.get_running_loop()
        waiting = _Waiting(command, context, loop.create_future())
        self._waiting.append(waiting)
        if len(self._waiting) == _MAX_WAITING:
            self._send()
        elif self._timer is None:
            self._timer = loop.call_later(MAX_BATCH_WAIT_S, self._send)
        return await waiting.outcome

    def _send(self) -> None:
        """Submits the waiting creates, with one command for each group that may share a command."""
        if self._timer is not None:
            self._timer.cancel()
        waiting, self._waiting, self._timer = self._waiting, [], None
        groups: dict[Hashable, list[_Waiting]] = {}
        for one in waiting:
            if not one.outcome.done():
                groups.setdefault(_group_of(one), []).append(one)
        for group in groups.values():
            # Do not batch while the disks are full. `CoreGate` then refuses new jobs but accepts retries of earlier
            # requests, and it decides that for a whole command.
            if len(group) == 1 or self._gate.core.refusal_of_work() is not None:
                _resolve(group, ())
            else:
                context = min((one.context for one in group), key=remaining_s)
                task = asyncio.create_task(create_each(self._gate, [one.command for one in group], context))
                self._tasks.add(task)
                task.add_done_callback(partial(self._ended, group))

    def _ended(self, group: Sequence[_Waiting], task: asyncio.Task[Sequence[CreateResult]]) -> None:
        self._tasks.remove(task)
        outcomes: Sequence[CreateResult] = ()
        try:
            if not task.cancelled():
                outcomes = task.result()
        finally:
            _resolve(group, outcomes)
            self._send()


async def create_each(
    gate: CoreGate, commands: Sequence[command_pb2.Command], context: RpcContext
) -> Sequence[CreateResult]:
    """Submits creates as one CreateEach command, and returns the result and job of each.

    Each must create a one-off without a name or upstreams (`is_plain`). Returns nothing if the merged command is
    rejected because of some of its jobs. The caller must then submit the creates one by one.
    """
    if not commands:
        return ()
    try:
        return (await gate.submit_and_read(merge_creates(commands), _read_each, context, ops=len(commands)))[1]
    except (InvalidField, PermissionDenied):
        return ()
    except RaftschedError as error:
        return [(Rejected(error), None)] * len(commands)


def read_created(view: View, result: Result) -> JobRecord | None:
    """Returns the job that a one-job command, or an earlier one with its request id, created or was merged into."""
    if not isinstance(result, JobsCreated):
        return None
    return (get_job if result.existed or any(result.merged) else get_job_as_created)(view, result.job_ids[0])


def _read_each(view: View, result: Result) -> Sequence[CreateResult]:
    results = result.results if isinstance(result, CreatedEach) else ()
    return [(one, read_created(view, one)) for one in results]


def _group_of(one: _Waiting) -> Hashable:
    """Returns a key that is equal for creates that may share a command.

    A command has only one trace context, one deadline, and one caller and namespace in its audit record.
    """
    caller = caller_of(one.context).SerializeToString()
    return trace_of(one.context), int(remaining_s(one.context)), caller, one.command.create_jobs.key_namespace


def _resolve(group: Sequence[_Waiting], outcomes: Sequence[CreateResult]) -> None:
    for number, one in enumerate(group):
        if not one.outcome.done():
            one.outcome.set_result(outcomes[number] if outcomes else None)
