"""The services' way to the core: submits commands, waits before reads, and bounds every wait."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from raftsched.api.audit.actions import attach_audit
from raftsched.api.calls.callers import caller_of
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.shared_barrier import SharedBarrier
from raftsched.api.calls.trace_context import trace_of
from raftsched.api.jobs.setting_table import level_refusal
from raftsched.api.ports import Core, Look
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import (
    NodeDiverged,
    NodeDraining,
    NodeNotReady,
    NotAMember,
    OutcomeUnknown,
    RaftschedError,
    ReadTimeout,
)
from raftsched.state.results import Rejected, Result
from raftsched.state.rules.requests.added_work import adds_work, is_repeated
from raftsched.store.environment import View
from raftsched.v1 import cluster_pb2, job_pb2

T = TypeVar("T")

# The longest wait, whatever the caller's deadline: longer than an election, shorter than anybody's patience.
MAX_WAIT_S = 10.0
# Kept from the caller's deadline, though never more than half of the time, so that our answer, which says more, comes
# before gRPC's own.
RESPONSE_MARGIN_S = 0.1
# How long plain reads wait for a node that is being filled. That may take minutes: callers should go to another.
MAX_CATCH_UP_WAIT_S = 1.0
# A node with such a health refuses every call, so that callers go to another.
SERVES_NOTHING: dict[int, type[RaftschedError]] = {
    cluster_pb2.NODE_HEALTH_DIVERGED: NodeDiverged,
    cluster_pb2.NODE_HEALTH_STALLED: NodeNotReady,
}
# A node with such a health keeps no stream open.
ENDS_STREAMS = SERVES_NOTHING | {
    cluster_pb2.NODE_HEALTH_DRAINING: NodeDraining,
    cluster_pb2.NODE_HEALTH_NOT_A_MEMBER: NotAMember,
}


class CoreGate:
    """One per server, shared by its services: each service reads the others' writes."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._barrier = SharedBarrier(core.read_barrier)
        # Goes on when a caller has no more time, so that the next one need not begin anew.
        self._catch_up_barrier = SharedBarrier(self._catch_up)
        # The state at this index holds everything this node has answered a mutation with.
        self._response_index = 0
        # Whether the state has once, since the start, held all that was confirmed.
        self._was_current = False

    @property
    def core(self) -> Core:
        return self._core

    async def submit(
        self, command: command_pb2.Command, context: RpcContext, *, ops: int = 1, at_least_s: float = 0.0
    ) -> Result:
        """The result of `command`, never Rejected: raises its error instead. `at_least_s`: also for a caller who waits
        less long."""
        return await self._submit(command, context, ops, at_least_s, None)

    async def submit_and_read(
        self,
        command: command_pb2.Command,
        read: Callable[[View, Result], T],
        context: RpcContext,
        *,
        ops: int = 1,
        at_least_s: float = 0.0,
    ) -> tuple[Result, T]:
        """Like `submit`, and calls `read` on the state that the command left.

        `read` runs on the core thread, so it should read only a few rows.
        """
        found: list[T] = []
        result = await self._submit(
            command, context, ops, at_least_s, lambda view, result: found.append(read(view, result))
        )
        return result, found[0]

    async def submit_many(
        self, commands: Sequence[command_pb2.Command], read: Callable[[View, Result], T], context: RpcContext
    ) -> Sequence[tuple[Result, T | None]]:
        """Like `submit_and_read` for each command, without the check for room. A refusal gives Rejected and no read."""
        self._refuse_if_unhealthy()
        self._attach_caller(commands, context)
        results = await self._core.submit_many(commands, remaining_s(context), read)
        self._advance_response_index([result for result, _ in results])
        return results

    async def _submit(
        self, command: command_pb2.Command, context: RpcContext, ops: int, at_least_s: float, reader: Look | None
    ) -> Result:
        self._refuse_if_unhealthy()
        (refusal,) = await self.refusals([command], context)
        if refusal is not None:
            raise refusal
        self._attach_caller([command], context)
        result = await self._core.submit(command, ops, max(remaining_s(context), at_least_s), reader)
        self._advance_response_index([result])
        if isinstance(result, Rejected):
            raise result.error
        return result

    def _attach_caller(self, commands: Sequence[command_pb2.Command], context: RpcContext) -> None:
        caller = caller_of(context)
        trace = trace_of(context)
        for command in commands:
            command.trace = trace
            attach_audit(command, caller, self._core.store)

    async def refusals(
        self, commands: Sequence[command_pb2.Command], context: RpcContext
    ) -> Sequence[RaftschedError | None]:
        """For each command, the reason why it cannot be carried out now; None if there is no such reason."""
        level, disk_refusals = self._core.machine.level, await self._disk_refusals(commands, context)
        return [level_refusal(command, level) or other for command, other in zip(commands, disk_refusals, strict=True)]

    async def _disk_refusals(
        self, commands: Sequence[command_pb2.Command], context: RpcContext
    ) -> Sequence[RaftschedError | None]:
        """A request that was accepted before is answered as ever, and asks nothing more of the disks."""
        refusal = self._core.refusal_of_work()
        adding = [refusal is not None and adds_work(command) for command in commands]
        if not any(adding):
            return [None] * len(commands)
        try:
            await self.wait_for_index(job_pb2.ReadOptions(linearizable=True), context)
        except RaftschedError as error:
            # Whether it is a repetition cannot be told.
            return [error if adds else None for adds in adding]
        with self._core.store.read() as view:
            return [
                refusal if adds and not is_repeated(view, command) else None
                for adds, command in zip(adding, commands, strict=True)
            ]

    def _advance_response_index(self, results: Sequence[Result]) -> None:
        """A caller that is refused for another's change, such as a taken name, must see it at its next read."""
        self._response_index = max(self._response_index, self._core.machine.applied_index)
        for result in results:
            if isinstance(result, Rejected):
                result.error.metadata["index"] = str(self._response_index)

    async def change(self, request_change: Callable[[float], Awaitable[None]], context: RpcContext) -> None:
        """Has the cluster itself changed by `request_change(timeout_s)`, whose errors pass through. Raises OutcomeUnknown."""
        self._refuse_if_unhealthy()
        timeout_s = remaining_s(context)
        try:
            # The core ends the wait in time, unless it stops meanwhile.
            async with asyncio.timeout(timeout_s + RESPONSE_MARGIN_S / 2):
                await request_change(timeout_s)
        except TimeoutError:
            raise OutcomeUnknown() from None
        self._response_index = max(self._response_index, self._core.machine.applied_index)

    @property
    def response_index(self) -> int:
        """The index for a mutation's answer. A read at or after it sees all that this node has answered."""
        return self._response_index

    async def read(self, reader: Callable[[View], T], options: job_pb2.ReadOptions, context: RpcContext) -> T:
        """Waits like `wait_readable`, and calls `reader` on a thread: a large read would hold up the event loop."""

        def in_view() -> T:
            with self._core.store.read() as view:
                return reader(view)

        await self.wait_readable(options, context)
        return await asyncio.to_thread(in_view)

    async def wait_readable(self, options: job_pb2.ReadOptions, context: RpcContext) -> None:
        """Returns once `store.read()` is as recent as `options` ask for, and holds all this node has confirmed.

        Raises ReadTimeout, NoQuorum (for plain reads only where nothing is known), NotAMember, and the errors of
        SERVES_NOTHING.
        """
        self._refuse_if_unhealthy()
        # A removed node's state grows ever more stale.
        if self._core.health == cluster_pb2.NODE_HEALTH_NOT_A_MEMBER:
            raise NotAMember()
        if not self._was_current and not options.linearizable:
            await self._wait_for_catch_up(context)
        await self.wait_for_index(options, context)

    async def _wait_for_catch_up(self, context: RpcContext) -> None:
        """A node whose disk was replaced would answer that there are no jobs, and one that was away that there are none
        of the time since, until it has everything from the leader."""
        try:
            async with asyncio.timeout(min(MAX_CATCH_UP_WAIT_S, remaining_s(context))):
                await self._catch_up_barrier.index()
        except TimeoutError:
            raise ReadTimeout(committed_index=str(self._core.machine.committed_index)) from None

    async def _catch_up(self) -> int:
        async with asyncio.timeout(MAX_CATCH_UP_WAIT_S):
            known = await self._core.status()
            # If no leader comes, an old state is as good as a plain read asks for.
            index = known.commit_index if known.is_cut_off else await self._barrier.index()
            if self._core.machine.committed_index < index:
                await self._core.committed(index)
        if not known.is_cut_off:
            self._was_current = True
        return index

    async def wait_for_index(self, options: job_pb2.ReadOptions, context: RpcContext) -> None:
        """Like `wait_readable`, but a plain read gets this node's state even if it is empty."""
        self._refuse_if_unhealthy()
        index = max(options.min_index, self._response_index)
        try:
            async with asyncio.timeout(remaining_s(context)):
                if options.linearizable:
                    index = max(index, await self._barrier.index())
                if self._core.machine.committed_index < index:
                    await self._core.committed(index)
        except TimeoutError:
            raise ReadTimeout(
                min_index=str(options.min_index), committed_index=str(self._core.machine.committed_index)
            ) from None
        # A mutation that another node has carried out before is answered by a read of the current state.
        self._response_index = max(self._response_index, self._core.machine.committed_index)

    def _refuse_if_unhealthy(self) -> None:
        if refusal := SERVES_NOTHING.get(self._core.health):
            raise refusal()


def remaining_s(context: RpcContext) -> float:
    """How long this call may still take, never more than MAX_WAIT_S."""
    deadline_s: float | None = context.time_remaining()
    if deadline_s is None:
        return MAX_WAIT_S
    return min(MAX_WAIT_S, max(0.0, deadline_s - RESPONSE_MARGIN_S, deadline_s / 2))
