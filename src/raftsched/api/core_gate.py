"""The gate through which every service reaches the core thread, which runs Raft and the state machine.

For writes, the gate adds the caller and trace context to each command, and refuses commands while the node is unhealthy
or the disks are nearly full. For reads, it waits until the local state is as fresh as the request demands. Every wait
has a timeout.
"""

# The API layer checks disk space and roles. The state machine cannot refuse work for full disks: free space differs
# between nodes, and the command would already be in the log. So the receiving node decides. It makes a linearizable
# read first, because it must not refuse the repeat of an accepted request.
#
# One interceptor checks the role of every call, so a new service needs no access code. A check in the state machine
# could be corrected only with a new level. The price: a change that passed just before its token was revoked may still
# be applied.

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from raftsched.api.audit.actions import attach_audit
from raftsched.api.calls.callers import caller_of
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import call_digest
from raftsched.api.calls.trace_context import trace_of
from raftsched.api.jobs.interning_ahead import interning_commands, profiles_of
from raftsched.api.ports import Core, ResultReader
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import (
    NodeDiverged,
    NodeDraining,
    NodeNotReady,
    NoQuorum,
    NotAMember,
    OutcomeUnknown,
    RaftschedError,
    ReadTimeout,
    node_converts,
)
from raftsched.state.commands import conditional
from raftsched.state.results import CreatedEach, Rejected, Result
from raftsched.state.rules.requests.added_work import adds_work, is_repeated
from raftsched.store.environment import View
from raftsched.v1 import cluster_pb2, job_pb2

T = TypeVar("T")

# The upper bound of any wait, whatever the caller's deadline. It is long enough to outlast a leader election.
MAX_WAIT_S = 10.0
# Waits end this long before the caller's deadline, so that our specific error arrives before gRPC's generic
# DEADLINE_EXCEEDED. The margin never takes more than half of the remaining time.
RESPONSE_MARGIN_S = 0.1
# How long a non-linearizable read waits for a restarted node to catch up. Catching up may take minutes, so the read
# fails early and the client tries another node.
MAX_CATCH_UP_WAIT_S = 1.0
# The header of a read whose client would rather try another node than get a stale answer.
PREFER_QUORUM_KEY = "raftsched-prefer-quorum"
# The health states in which a node refuses every call, each with its error. Clients then try another node.
SERVES_NOTHING: dict[int, Callable[[], RaftschedError]] = {
    cluster_pb2.NODE_HEALTH_CONVERTING: node_converts,
    cluster_pb2.NODE_HEALTH_DIVERGED: NodeDiverged,
    cluster_pb2.NODE_HEALTH_STALLED: NodeNotReady,
}
# The health states in which a node closes its open streams, each with its error.
ENDS_STREAMS = SERVES_NOTHING | {
    cluster_pb2.NODE_HEALTH_DRAINING: NodeDraining,
    cluster_pb2.NODE_HEALTH_NOT_A_MEMBER: NotAMember,
}


class CoreGate:
    """Submits commands and gates reads for all services of one server. Used only on the event loop.

    Sharing one gate gives read-your-writes consistency across services: a read on this node sees every write that this
    node has responded to.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self._barrier = SharedBarrier(core.read_barrier)
        # The wait for the initial catch-up is shared. It continues after a caller times out, so the next caller need
        # not start it again.
        self._catch_up_barrier = SharedBarrier(self._catch_up)
        # Invariant: the state at this log index includes every mutation that this node has responded to. The index
        # never decreases.
        self._response_index = 0
        # Whether this node has caught up with the leader at least once since it started.
        self._was_current = False

    @property
    def core(self) -> Core:
        return self._core

    @property
    def level(self) -> int:
        """The cluster's level, as far as this node knows. See `wait_for_level`."""
        return self._core.machine.level

    async def wait_for_level(self, context: RpcContext) -> None:
        """Waits for the log's first entry, before which a node cannot know the level. Raises as `wait_readable`."""
        if self.level < levels.LOWEST:
            await self.wait_readable(job_pb2.ReadOptions(linearizable=True), context)

    async def submit(
        self, command: command_pb2.Command, context: RpcContext, *, ops: int = 1, at_least_s: float = 0.0
    ) -> Result:
        """Submits `command` and returns its result. If the state machine rejects the command, raises the error instead.

        `ops` is the command's size in operations, by which Raft limits how many commands share a log entry.
        `at_least_s` is a minimum timeout, which applies even if the caller's deadline is earlier.
        """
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
        """Like `submit`, but also returns the value of `read`, called on the state right after the command.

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
        """Like `submit_and_read` for each command, but returns (Rejected, None) for a rejected command instead of
        raising.

        It is for small commands. Does not check the free disk space; call `refusals` for that.
        """
        self._refuse_if_unhealthy()
        self._attach_caller(commands, context)
        results = await self._core.submit_many(commands, remaining_s(context), read)
        self._advance_response_index([result for result, _ in results])
        return results

    async def submit_creates(
        self, command: command_pb2.Command, read: Callable[[View, Result], T], timeout_s: float
    ) -> tuple[Result, T | None]:
        """Like `submit_many`, for one command whose requests come from several calls, and have their callers."""
        self._refuse_if_unhealthy()
        ((result, found),) = await self._core.submit_many([command], timeout_s, read)
        self._advance_response_index(result.results if isinstance(result, CreatedEach) else [result])
        return result, found

    def may_refuse(self) -> bool:
        """Whether `refusals` may refuse a create now."""
        return self._core.refusal_of_work() is not None

    async def _submit(
        self,
        command: command_pb2.Command,
        context: RpcContext,
        ops: int,
        at_least_s: float,
        reader: ResultReader | None,
    ) -> Result:
        self._refuse_if_unhealthy()
        (refusal,) = await self.refusals([command], context)
        if refusal is not None:
            raise refusal
        await self._intern_ahead(command, context)
        self._attach_caller([command], context)
        result = await self._core.submit(command, ops, max(remaining_s(context), at_least_s), reader)
        self._advance_response_index([result])
        if isinstance(result, Rejected):
            raise result.error
        return result

    async def _intern_ahead(self, command: command_pb2.Command, context: RpcContext) -> None:
        profiles = profiles_of(command)
        if len(profiles) > limits.INTERNED_AT_ONCE:
            for part in await asyncio.to_thread(interning_commands, profiles):
                # Each InternProfiles command is submitted with the size of the largest batch of jobs, because it takes
                # as long to apply.
                result = await self._core.submit(part, limits.BATCH_MAX_JOBS, remaining_s(context))
                if isinstance(result, Rejected):
                    raise result.error

    def _attach_caller(self, commands: Sequence[command_pb2.Command], context: RpcContext) -> None:
        caller = caller_of(context)
        trace, call = trace_of(context), call_digest(context)
        # Only the context of an HTTP request has the etags of If-Match.
        etags = getattr(context, "etags", ())
        for command in commands:
            command.trace, command.call = trace or command.trace, call
            if etags and command.WhichOneof("op") in conditional.OPERATIONS:
                command.etags[:] = etags
            attach_audit(command, caller, self._core.store)

    async def refusals(
        self, commands: Sequence[command_pb2.Command], context: RpcContext
    ) -> Sequence[RaftschedError | None]:
        """Returns for each command the error that refuses it because the disks are nearly full, or None.

        Only commands that add work, such as creating or triggering jobs, are refused. A retry of an already accepted
        request passes, since it needs no more space.
        """
        refusal = self._core.refusal_of_work()
        adding = [refusal is not None and adds_work(command) for command in commands]
        if not any(adding):
            return [None] * len(commands)
        try:
            await self.wait_for_index(job_pb2.ReadOptions(linearizable=True), context)
        except RaftschedError as error:
            # The linearizable read has failed, so a retry cannot be distinguished from a new request. Every command
            # that adds work therefore fails with the read's error.
            return [error if adds else None for adds in adding]
        with self._core.store.read() as view:
            return [
                refusal if adds and not is_repeated(view, command) else None
                for adds, command in zip(adding, commands, strict=True)
            ]

    def _advance_response_index(self, results: Sequence[Result]) -> None:
        """Advances `response_index` past these results, and adds that index to the metadata of the errors among them.

        A caller may be rejected because of someone else's write, such as a name that is taken. If it passes the index
        as `min_index` in its next read, it sees that write on any node.
        """
        self._response_index = max(self._response_index, self._core.machine.applied_index)
        for result in results:
            if isinstance(result, Rejected):
                result.error.metadata["index"] = str(self._response_index)

    async def change(self, request_change: Callable[[float], Awaitable[None]], context: RpcContext) -> None:
        """Runs `request_change(timeout_s)`, which changes the membership or the leader.

        Errors of the change propagate. Raises OutcomeUnknown on a timeout.
        """
        self._refuse_if_unhealthy()
        timeout_s = remaining_s(context)
        try:
            # The core enforces `timeout_s` itself. This outer timeout matters only if the core stops during the wait.
            async with asyncio.timeout(timeout_s + RESPONSE_MARGIN_S / 2):
                await request_change(timeout_s)
        except TimeoutError:
            raise OutcomeUnknown() from None
        self._response_index = max(self._response_index, self._core.machine.applied_index)

    @property
    def response_index(self) -> int:
        """The log index to return from a mutation.

        A read at this index sees every write that this node has responded to.
        """
        return self._response_index

    async def read(self, reader: Callable[[View], T], options: job_pb2.ReadOptions, context: RpcContext) -> T:
        """Waits like `wait_readable`, then calls `reader` on a thread, so that a large read does not block the event
        loop.
        """

        def in_view() -> T:
            with self._core.store.read() as view:
                return reader(view)

        await self.wait_readable(options, context)
        return await asyncio.to_thread(in_view)

    async def wait_readable(self, options: job_pb2.ReadOptions, context: RpcContext) -> None:
        """Waits until `store.read()` is as fresh as `options` demand, and includes every write that this node has
        confirmed.

        Raises ReadTimeout, NoQuorum, NotAMember, and the errors in SERVES_NOTHING. A non-linearizable read gets
        NoQuorum only before the node has caught up for the first time, or if its client has another node to try.
        """
        self._refuse_if_unhealthy()
        # A removed node receives no more entries, so its state becomes ever more stale.
        if self._core.health == cluster_pb2.NODE_HEALTH_NOT_A_MEMBER:
            raise NotAMember()
        if self._core.health == cluster_pb2.NODE_HEALTH_NO_QUORUM and _prefers_quorum(context):
            raise NoQuorum()
        if not self._was_current and not options.linearizable:
            await self._wait_for_catch_up(context)
        await self.wait_for_index(options, context)

    async def _wait_for_catch_up(self, context: RpcContext) -> None:
        """Waits briefly for the node's first catch-up with the leader. Raises ReadTimeout.

        Until then, a node with a replaced disk would report that there are no jobs, and a restarted node would miss the
        jobs that were created while it was down.
        """
        try:
            async with asyncio.timeout(min(MAX_CATCH_UP_WAIT_S, remaining_s(context))):
                await self._catch_up_barrier.index()
        except TimeoutError:
            raise ReadTimeout(committed_index=str(self._core.machine.committed_index)) from None

    async def _catch_up(self) -> int:
        async with asyncio.timeout(MAX_CATCH_UP_WAIT_S):
            known = await self._core.status()
            # If the node cannot reach a leader, its stale state is good enough for a non-linearizable read, unless it
            # has not even applied the log's first entry.
            stays_stale = known.is_cut_off and self._core.machine.level >= levels.LOWEST
            index = known.commit_index if stays_stale else await self._barrier.index()
            if self._core.machine.committed_index < index:
                await self._core.committed(index)
        if not stays_stale:
            self._was_current = True
        return index

    async def wait_for_index(self, options: job_pb2.ReadOptions, context: RpcContext) -> None:
        """Like `wait_readable`, but without the wait for the first catch-up.

        On a node with a new disk, a non-linearizable read may therefore see an empty state.
        """
        self._refuse_if_unhealthy()
        index = max(options.min_index, self._response_index)
        try:
            async with asyncio.timeout(remaining_s(context)):
                if options.linearizable:
                    index = max(index, await self._barrier.index())
                if self._core.machine.committed_index < index:
                    await self._core.committed(index)
                await self._core.fresh()
        except TimeoutError:
            raise ReadTimeout(
                min_index=str(options.min_index), committed_index=str(self._core.machine.committed_index)
            ) from None
        # Some services recognize a retried mutation by reading the state, and respond without submitting a command.
        # They return `response_index`, which must then cover the state that they read, since the first attempt may have
        # gone through another node.
        self._response_index = max(self._response_index, self._core.machine.committed_index)

    def _refuse_if_unhealthy(self) -> None:
        if refusal := SERVES_NOTHING.get(self._core.health):
            raise refusal()


def _prefers_quorum(context: RpcContext) -> bool:
    return any(key == PREFER_QUORUM_KEY for key, _ in context.invocation_metadata() or ())


def remaining_s(context: RpcContext) -> float:
    """Returns how long this call may still wait: the time to its deadline less a margin, and at most MAX_WAIT_S."""
    deadline_s: float | None = context.time_remaining()
    if deadline_s is None or deadline_s - RESPONSE_MARGIN_S > MAX_WAIT_S:
        return MAX_WAIT_S
    if deadline_s < 2 * RESPONSE_MARGIN_S:
        return max(0.0, deadline_s / 2)
    return deadline_s - RESPONSE_MARGIN_S


class SharedBarrier:
    """Batches concurrent linearizable reads, so that they share one read barrier (one round trip to a quorum).

    `CoreGate` also uses it to wait until a restarted node has caught up. `run_barrier` must enforce its own timeout.

    Invariant: at most one barrier is in flight, and at most one more waits for it to finish. A reader always joins the
    waiting barrier. The barrier in flight started before the reader arrived, and so could miss a write that the reader
    must see.
    """

    def __init__(self, run_barrier: Callable[[], Awaitable[int]]) -> None:
        self._run_barrier = run_barrier
        self._in_flight: asyncio.Task[int] | None = None
        self._waiting: asyncio.Task[int] | None = None

    async def index(self) -> int:
        """Returns a log index that covers every write confirmed before this call.

        Raises the errors of `run_barrier`.
        """
        if self._waiting is None:
            self._waiting = asyncio.create_task(self._run_after(self._in_flight))
            self._waiting.add_done_callback(_retrieve_exception)
        # The shield keeps one cancelled reader from cancelling the barrier for the other readers.
        return await asyncio.shield(self._waiting)

    async def _run_after(self, before: asyncio.Task[int] | None) -> int:
        if before is not None:
            await asyncio.wait([before])
        self._in_flight, self._waiting = self._waiting, None
        return await self._run_barrier()


def _retrieve_exception(barrier: asyncio.Task[int]) -> None:
    """Retrieves the task's exception, so that asyncio does not log it as unhandled when all readers have given up."""
    if not barrier.cancelled():
        barrier.exception()
