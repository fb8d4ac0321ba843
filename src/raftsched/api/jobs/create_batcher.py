"""Joins concurrent CreateJob calls into one command. Every node pays more for a command than for one more job in it.

A create is proposed at once if no other is under way. Otherwise it waits for that one, as it would in the leader's
queue, and then goes with the others that have come meanwhile.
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
from raftsched.model.errors import InvalidField, RaftschedError
from raftsched.state.queries.jobs import JobRecord, get_job, get_job_as_created
from raftsched.state.results import CreatedEach, JobsCreated, Rejected, Result
from raftsched.store.environment import View

# No create waits longer for another, whose proposal may have been lost.
MAX_BATCH_WAIT_S = 0.05
# Larger jobs go alone, and so do calls with less time left.
_JOB_MAX_BYTES = 8_192
_MIN_REMAINING_S = 1
# The answers to so many jobs take the core thread a few milliseconds.
_MAX_WAITING = 100

CreateResult = tuple[Result, JobRecord | None]


class _Waiting(NamedTuple):
    command: command_pb2.Command
    context: RpcContext
    # None: the command has to go alone.
    outcome: asyncio.Future[CreateResult | None]


class CreateBatcher:
    """One per server."""

    def __init__(self, gate: CoreGate) -> None:
        self._gate = gate
        # Creates under way by themselves; `_tasks` has the joined ones.
        self._alone = 0
        self._waiting: list[_Waiting] = []
        self._timer: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[Sequence[CreateResult]]] = set()

    async def submit(self, command: command_pb2.Command, context: RpcContext) -> CreateResult:
        """Works like CoreGate.submit_and_read, for a command that creates one job."""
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
        if self._timer is not None:
            self._timer.cancel()
        waiting, self._waiting, self._timer = self._waiting, [], None
        groups: dict[Hashable, list[_Waiting]] = {}
        for one in waiting:
            if not one.outcome.done():
                groups.setdefault(_group_of(one), []).append(one)
        for group in groups.values():
            # With full disks, the gate has to tell each repeat from new work.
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
    """Submits plain creates as one command. Returns no answers if they cannot go together after all."""
    if not commands:
        return ()
    try:
        return (await gate.submit_and_read(merge_creates(commands), _read_each, context, ops=len(commands)))[1]
    except InvalidField:
        return ()
    except RaftschedError as error:
        return [(Rejected(error), None)] * len(commands)


def read_created(view: View, result: Result) -> JobRecord | None:
    """The one job that a command created, or had created before."""
    if not isinstance(result, JobsCreated):
        return None
    return (get_job if result.existed else get_job_as_created)(view, result.job_ids[0])


def _read_each(view: View, result: Result) -> Sequence[CreateResult]:
    results = result.results if isinstance(result, CreatedEach) else ()
    return [(one, read_created(view, one)) for one in results]


def _group_of(one: _Waiting) -> Hashable:
    """A command has one trace context, one deadline, and one caller and namespace in the audit trail."""
    caller = caller_of(one.context).SerializeToString()
    return trace_of(one.context), int(remaining_s(one.context)), caller, one.command.create_jobs.key_namespace


def _resolve(group: Sequence[_Waiting], outcomes: Sequence[CreateResult]) -> None:
    for number, one in enumerate(group):
        if not one.outcome.done():
            one.outcome.set_result(outcomes[number] if outcomes else None)
