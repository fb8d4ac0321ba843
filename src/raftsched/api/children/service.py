"""ChildService: lets a handler spawn child jobs, wait for them or for a signal, and read its journal."""

import asyncio
from collections.abc import Callable
from functools import partial

from raftsched.api.access.guard import call_of
from raftsched.api.calls.abandonment import run_until_abandoned
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import once
from raftsched.api.children import commands, shown_errors, signal_values
from raftsched.api.core_gate import CoreGate, remaining_s
from raftsched.api.jobs.creation import THREAD_FROM_JOBS
from raftsched.api.jobs.messages import counts_message
from raftsched.api.jobs.names import resolve_job
from raftsched.api.search.paging import Listing, Paging
from raftsched.inputs.validate import check_id
from raftsched.model import levels, limits
from raftsched.model.errors import InvalidField, LeaseOver, ReadTimeout, SignalConflict
from raftsched.state.machine import TOKEN_POSITION_BITS
from raftsched.state.queries.children import find_signal, is_being_cancelled, list_children, trace_to_inherit
from raftsched.state.queries.executions import get_execution
from raftsched.state.queries.jobs import get_job
from raftsched.state.queries.journal import list_entries, list_unused
from raftsched.state.queries.replay_preview import preview_replay
from raftsched.state.results import JournalAmended, Repeated, Signalled, Spawned, WaitChecked
from raftsched.store import id_columns
from raftsched.store.environment import View
from raftsched.v1 import child_pb2, child_pb2_grpc, execution_pb2, job_pb2

_UnderLease = child_pb2.SpawnChildrenRequest | child_pb2.SetCleanupRequest | child_pb2.ContinueAsNewRequest


class ChildService(child_pb2_grpc.ChildServiceServicer):
    """The gRPC servicer for children, waits and signals. `wall_ms` is the clock that defines "now" in requests."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate = gate
        self._wall_ms = wall_ms

    async def SpawnChildren(
        self, request: child_pb2.SpawnChildrenRequest, context: RpcContext
    ) -> child_pb2.SpawnChildrenResponse:
        command, jobs = commands.spawn_command(request), request.jobs
        if jobs:
            parent = await self._parent(request, context)
            command.trace = parent.trace
            convert = partial(commands.page_of, jobs, parent, self._wall_ms(), self._gate.level)
            page = await run_until_abandoned(convert) if len(jobs) >= THREAD_FROM_JOBS else convert()
            command.spawn_children.create.CopyFrom(page)
        spawned = await self._gate.submit(command, context, ops=max(1, len(jobs)))
        assert isinstance(spawned, Spawned)
        return child_pb2.SpawnChildrenResponse(
            spawn=spawned.spawn, count=spawned.count, index=self._gate.response_index
        )

    async def SetCleanup(
        self, request: child_pb2.SetCleanupRequest, context: RpcContext
    ) -> child_pb2.SetCleanupResponse:
        command, parent = commands.cleanup_command(request), await self._parent(request, context)
        levels.require(levels.CLEANUPS, self._gate.core.machine.level, field="name")
        if request.HasField("cleanup"):
            command.trace = parent.trace
            page = commands.cleanup_page(request.cleanup, parent, self._wall_ms(), self._gate.level)
            command.set_cleanup.create.CopyFrom(page)
        await self._gate.submit(command, context)
        return child_pb2.SetCleanupResponse(index=self._gate.response_index)

    async def ContinueAsNew(
        self, request: child_pb2.ContinueAsNewRequest, context: RpcContext
    ) -> child_pb2.ContinueAsNewResponse:
        command = commands.continue_command(request)
        await self._parent(request, context)
        levels.require(levels.ROUNDS, self._gate.core.machine.level, field="payload")
        await self._gate.submit(command, context)
        return child_pb2.ContinueAsNewResponse(index=self._gate.response_index)

    async def _parent(self, request: _UnderLease, context: RpcContext) -> commands.ParentSettings:
        """Reads the parent from a state that is at least as new as its lease. Raises LeaseOver."""

        def read(view: View) -> commands.ParentSettings | None:
            record = get_execution(view, request.execution_id)
            if record is None or record.row.token != request.token or not (job := get_job(view, record.row.job)):
                return None
            trace = trace_to_inherit(view, request.execution_id, record.row)
            return commands.ParentSettings(record.profile.namespace, record.profile.tenant, job.row.labels, trace)

        with self._gate.core.store.read() as view:
            parent = read(view)
        parent = parent or await self._gate.read(read, job_pb2.ReadOptions(linearizable=True), context)
        if parent is None:
            raise LeaseOver(execution_id=str(request.execution_id))
        return parent

    async def CheckWait(self, request: child_pb2.CheckWaitRequest, context: RpcContext) -> child_pb2.CheckWaitResponse:
        command = commands.wait_command(request)
        checked = await self._gate.submit(command, context)
        assert isinstance(checked, WaitChecked)
        return child_pb2.CheckWaitResponse(
            outcome=child_pb2.WaitOutcome.Name(checked.outcome),
            children=counts_message(checked.children),
            value=checked.value,
            encoding=execution_pb2.ResultEncoding.Name(checked.encoding),
            entry=checked.entry,
            index=self._gate.response_index,
        )

    async def GetJournal(
        self, request: child_pb2.GetJournalRequest, context: RpcContext
    ) -> child_pb2.GetJournalResponse:
        check_id(request.execution_id, "execution_id")
        commands.check_unused(request)
        paging = Paging(request, Listing.JOURNAL, id_columns.pack_ids([request.execution_id]))
        start = request.start if paging.position is None else paging.position
        if start >= 1 << 32:
            raise InvalidField("The page token does not come from an earlier response.", field="page_token")
        request.read.min_index = max(request.read.min_index, request.token >> TOKEN_POSITION_BITS)
        grant = call.binding if (call := call_of(context)) else None

        def read(view: View) -> tuple[child_pb2.GetJournalResponse, bool]:
            if request.unused:
                page = list_unused(view, request.execution_id, request.signals, start=start, limit=paging.limit)
            else:
                page = list_entries(
                    view, request.execution_id, start=start, limit=paging.limit, with_counts=not request.token
                )
            response = child_pb2.GetJournalResponse(
                entries=page.entries,
                next_page_token=paging.token(page.next_start),
                summary=page.summary,
                index=view.state().applied_index,
            )
            return response, shown_errors.is_for_run(view, request, grant)

        response, is_for_run = await self._gate.read(read, request.read, context)
        if not is_for_run and any(entry.HasField("error") for entry in response.entries):
            await asyncio.to_thread(shown_errors.mask_errors, response.entries)
        return response

    async def PreviewReplay(
        self, request: child_pb2.PreviewReplayRequest, context: RpcContext
    ) -> child_pb2.PreviewReplayResponse:
        check_id(request.execution_id, "execution_id")
        if request.afresh and request.from_entry:
            raise InvalidField("excludes afresh: a replay begins in one place", field="from_entry")

        def read(view: View) -> child_pb2.PreviewReplayResponse:
            preview = preview_replay(view, request.execution_id, request.from_entry, afresh=request.afresh)
            preview.index = view.state().applied_index
            return preview

        return await self._gate.read(read, request.read, context)

    async def AmendJournal(
        self, request: child_pb2.AmendJournalRequest, context: RpcContext
    ) -> child_pb2.AmendJournalResponse:
        command = commands.amend_command(request)
        amended = await self._gate.submit(command, context)
        assert isinstance(amended, JournalAmended)
        return child_pb2.AmendJournalResponse(patched=amended.patched, index=self._gate.response_index)

    async def CancelChildren(
        self, request: child_pb2.CancelChildrenRequest, context: RpcContext
    ) -> child_pb2.CancelChildrenResponse:
        command = commands.cancel_command(request)
        await self._gate.submit(command, context)
        return child_pb2.CancelChildrenResponse(index=self._gate.response_index)

    async def ListChildren(
        self, request: child_pb2.ListChildrenRequest, context: RpcContext
    ) -> child_pb2.ListChildrenResponse:
        check_id(request.execution_id, "execution_id")
        scope = id_columns.pack_ids((request.execution_id, request.spawn, request.failed_only))
        paging = Paging(request, Listing.CHILDREN, scope)
        start = paging.pair or (0, 0)
        if max(start) > limits.CHILDREN_MAX:
            raise InvalidField("The page token does not come from an earlier response.", field="page_token")
        if request.sample and (not request.spawn or request.failed_only or request.page_token):
            raise InvalidField("needs a spawn, and excludes failed_only and a page token", field="sample")

        def read(view: View) -> child_pb2.ListChildrenResponse:
            page = list_children(
                view,
                request.execution_id,
                spawn=request.spawn,
                failed_only=request.failed_only,
                sample=request.sample,
                with_results=request.with_results,
                start=start,
                limit=paging.limit,
            )
            return child_pb2.ListChildrenResponse(
                children=page.children,
                next_page_token=paging.token(page.next_start),
                counts=counts_message(page.counts),
                index=view.state().applied_index,
            )

        await self._gate.wait_readable(request.read, context)
        if not request.sample:
            await self._wait_for_cancel(request, context)
        return await self._gate.read(read, job_pb2.ReadOptions(), context)

    async def _wait_for_cancel(self, request: child_pb2.ListChildrenRequest, context: RpcContext) -> None:
        """Waits until a cancel of the spawn has reached all its children. Raises ReadTimeout, which clients retry.

        A large cancel takes many log entries, and a handler may read the results right after it.
        """
        try:
            async with asyncio.timeout(remaining_s(context)):
                while True:
                    with self._gate.core.store.read() as view:
                        if not is_being_cancelled(view, request.execution_id, request.spawn):
                            return
                        index = view.state().applied_index
                    await self._gate.core.committed(index + 1)
        except TimeoutError:
            raise ReadTimeout("The spawn's children are still being cancelled. Read again.") from None

    async def SignalJob(self, request: child_pb2.SignalJobRequest, context: RpcContext) -> child_pb2.SignalJobResponse:
        command = commands.signal_command(request)
        if request.distinct:
            levels.require(levels.ROUNDS, self._gate.core.machine.level, field="distinct")
        if not request.execution_id:
            if naming := await resolve_job(self._gate, request, "id", context):
                command.naming.CopyFrom(naming)
            command.signal_job.job = request.id
        if identity := once(request, "signal", request.id, request.execution_id, request.signal):
            command.once.CopyFrom(identity)
        try:
            sent = await self._gate.submit(command, context)
        except SignalConflict as conflict:
            request.execution_id = int(conflict.metadata.get("execution_id", request.execution_id))
            job = await self._gate.read(partial(_job_with_equal_signal, request), job_pb2.ReadOptions(), context)
            if job is None:
                raise
            sent = Signalled(job, existed=True)
        if isinstance(sent, Repeated):
            job = request.id or await self._gate.read(partial(_job_of, request), job_pb2.ReadOptions(), context)
            sent = Signalled(job, existed=True)
        assert isinstance(sent, Signalled)
        return child_pb2.SignalJobResponse(job_id=sent.job, existed=sent.existed, index=self._gate.response_index)


def _job_of(request: child_pb2.SignalJobRequest, view: View) -> int:
    """Returns the job of the request's execution, or 0 if that has been removed."""
    found = find_signal(view, 0, request.execution_id, request.signal)
    return found[0] if found else 0


def _job_with_equal_signal(request: child_pb2.SignalJobRequest, view: View) -> int | None:
    """Returns the job's id if its stored signal has the request's value, in whatever form."""
    if (found := find_signal(view, request.id, request.execution_id, request.signal)) is None:
        return None
    job, stored = found
    return job if signal_values.are_equal((stored[0], stored[1:]), (request.encoding, request.value)) else None
