"""Checks an App's code against the journals of a cluster's unfinished flows, with a dry run of each (dry_run.py)."""

import asyncio
import contextlib
import logging
import re
import sys
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import partial
from typing import TYPE_CHECKING, Any

from raftsched.client.async_client import Client
from raftsched.client.attempt.dedup import HandlerCalls
from raftsched.client.errors import ExecutionNotFound, JobNotFound, UnknownName
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.fields import as_duration
from raftsched.client.messages.lease_block import LeaseBlock
from raftsched.client.tasks.sending import DirectSender
from raftsched.client.transport import read_only
from raftsched.client.transport.stubs import Method
from raftsched.client.worker.app import App
from raftsched.client.worker.dry_run import DryRun, InThread, Problem
from raftsched.client.worker.hooks import Hooks
from raftsched.client.worker.internals import WorkerInternals
from raftsched.client.worker.stored_values import SignalTypes, arguments_problem
from raftsched.client.worker.threads import DaemonThreads
from raftsched.v1 import access_pb2, child_pb2, execution_pb2, job_pb2, worker_pb2
from raftsched.v1.execution_pb2 import Execution

if TYPE_CHECKING:
    from raftsched.client.tasks.codec import Codec

logger = logging.getLogger(__name__)

# At most this many flows are checked at once, each with its journal in memory.
_CONCURRENCY = 16
# A handler that has hung this often is not called again. Each hang takes `stuck_after`, and may leave a thread behind.
_MAX_HANGS = 3
# How often a flow is checked in all, if it has a problem each time and has moved on meanwhile.
_MAX_CHECKS = 3
_PAGE_SIZE = 1_000
# Lower than every real fencing token, so that a store which compares tokens rejects a dry run's writes.
_TOKEN = 1
_UNFINISHED = (
    execution_pb2.EXECUTION_STATE_PENDING,
    execution_pb2.EXECUTION_STATE_LEASED,
    execution_pb2.EXECUTION_STATE_RUNNING,
    execution_pb2.EXECUTION_STATE_FAILED,
    execution_pb2.EXECUTION_STATE_SNOOZED,
)
_UPSTREAM_STATES = {
    execution_pb2.EXECUTION_STATE_SUCCEEDED: worker_pb2.UPSTREAM_STATE_SUCCEEDED,
    execution_pb2.EXECUTION_STATE_DEAD_LETTER: worker_pb2.UPSTREAM_STATE_FAILED,
}


@dataclass(frozen=True, slots=True)
class FlowProblem:
    """The flows of one handler that would fail alike, or that could not be checked for the same reason."""

    handler: str
    # False if the flows could not be checked.
    would_fail: bool
    # The error of the first flow. The first lines of the others differ only in numbers.
    error: str
    # The flows' jobs, and at the same positions their executions.
    job_ids: list[int] = field(default_factory=list)
    execution_ids: list[int] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class FlowCheck:
    """The number of unfinished flows that a check has found, and their problems, with the most common first."""

    flows: int
    problems: list[FlowProblem]


async def check_flows(
    app: App, *, handlers: Sequence[str] = (), only_own_queues: bool = False, in_thread: InThread | None = None
) -> FlowCheck:
    """Checks the flows of the App's queues and handlers. Raises RaftschedError if the cluster cannot be read.

    Args:
        handlers: Shell patterns that limit the check to some handlers.
        only_own_queues: Leaves out the flows of the App's handlers in queues that it does not serve.
        in_thread: Calls the blocking handlers, one flow at a time. Default: threads of the check's own.
    """
    WorkerInternals(app).check_for_serving()
    concurrency = 1 if in_thread else max(1, min(app.concurrency, _CONCURRENCY))
    # A handler that hangs keeps its thread, so only `concurrency` limits the threads.
    threads = DaemonThreads(sys.maxsize, "raftsched-check")
    async with contextlib.AsyncExitStack() as stack:
        stack.enter_context(read_only.enforced())
        stack.enter_context(_sending_directly(app))
        await stack.enter_async_context(_started(WorkerInternals(app).hooks))
        stack.callback(threads.close)
        calls = HandlerCalls(app.addresses, app.credentials, app.token)
        stack.push_async_callback(calls.close)
        check = _Check(app, calls, in_thread or threads.run, handlers or ("*",), only_own_queues=only_own_queues)
        return await check.run(concurrency)


@contextlib.contextmanager
def _sending_directly(app: App) -> Iterator[None]:
    """Replaces the App's sender, which might store a job for another process to deliver."""
    sender, app.sender = app.sender, DirectSender()
    try:
        yield
    finally:
        app.sender = sender


@contextlib.asynccontextmanager
async def _started(hooks: Hooks) -> AsyncIterator[None]:
    """Runs the hooks, since handlers may need what they set up. A start hook may end at a change of the cluster."""
    one, last = Hooks(), Hooks()
    for hook in hooks.start:
        one.start = [hook]
        try:
            async with one.running():
                pass
        except read_only.ChangeRefused as error:
            logger.warning("a start hook has ended early: %s", error)
    last.stop = hooks.stop
    async with last.running():
        yield


class _Check:
    """One check, on its event loop."""

    def __init__(
        self, app: App, calls: HandlerCalls, in_thread: InThread, patterns: Sequence[str], *, only_own_queues: bool
    ) -> None:
        self._app = app
        self._patterns = patterns
        self._only_own_queues = only_own_queues
        self._handlers = WorkerInternals(app).handlers
        # Empty if the App has a fallback.
        self._served = frozenset(self._handlers.hello_names)
        self._calls = calls
        self._in_thread = in_thread
        self._limit_s = as_duration(app.stuck_after, "stuck_after").total_seconds()
        self._flows = 0
        # By handler, `would_fail` and the error's first line without its numbers.
        self._problems: dict[tuple[str, bool, str], FlowProblem] = {}
        # By handler, the number of dry runs that have not ended in time.
        self._hangs: Counter[str] = Counter()
        # The flows whose dry runs have passed, with only their ids and handlers.
        self._passed: list[Execution] = []
        # The types of signals that the dry runs have declared: by execution, and by handler.
        self._own_types: dict[int, dict[str, Codec]] = {}
        self._types: defaultdict[str, SignalTypes] = defaultdict(SignalTypes)

    async def run(self, concurrency: int) -> FlowCheck:
        running: set[asyncio.Task[None]] = set()
        try:
            async for flow in self._listed():
                running.add(asyncio.create_task(self._check(flow.id)))
                await _until_fewer(running, concurrency)
            await _until_fewer(running, 1)
            for flow in self._passed:
                running.add(asyncio.create_task(self._check_unused(flow)))
                await _until_fewer(running, _CONCURRENCY)
            await _until_fewer(running, 1)
        finally:
            for task in running:
                task.cancel()
            await asyncio.gather(*running, return_exceptions=True)
        return FlowCheck(self._flows, sorted(self._problems.values(), key=lambda one: -len(one.job_ids)))

    def _concerns_app(self, handler: str, queue: str) -> bool:
        """Whether a flow or a cleanup is in the App's queues, or is one of its handlers' in any queue."""
        is_own = queue in self._app.queues or (handler in self._served and not self._only_own_queues)
        return is_own and any(fnmatchcase(handler, pattern) for pattern in self._patterns)

    async def _listed(self) -> AsyncIterator[Execution]:
        namespace = self._app.served_namespace
        if namespace in ("*", "default"):
            # As for a worker, a token for one namespace decides.
            caller = await self._read(lambda stubs: stubs.access.WhoAmI, access_pb2.WhoAmIRequest())
            namespace = caller.grant.namespace or namespace.strip("*")
        # One listing has all states, so that it misses no flow whose state changes meanwhile.
        wanted = execution_pb2.ExecutionFilter(namespace=namespace, states=_UNFINISHED)
        with contextlib.suppress(UnknownName):
            async for one in self._executions(execution_pb2.ListExecutionsRequest(filter=wanted)):
                if _will_run_as_flow(one) and self._concerns_app(one.handler, one.queue):
                    yield one

    async def _executions(self, request: execution_pb2.ListExecutionsRequest) -> AsyncIterator[Execution]:
        request.page_size = _PAGE_SIZE
        while True:
            page = await self._read(lambda stubs: stubs.executions.ListExecutions, request)
            for execution in page.executions:
                yield execution
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    async def _check(self, execution_id: int) -> None:
        flow, problem = await self._flow(execution_id), None
        for _ in range(_MAX_CHECKS):
            if flow is None or (problem := await self._problem(flow)) is None:
                break
            # A worker may have continued the flow as new, so that the payload and the journal did not belong together.
            checked, flow = flow, await self._flow(execution_id)
            if flow is not None and flow.execution.journal == checked.execution.journal:
                break
        if flow is not None:
            self._flows += 1
            if problem is not None:
                self._add(flow.execution, problem)
            else:
                self._passed.append(
                    Execution(id=execution_id, job_id=flow.execution.job_id, handler=flow.execution.handler)
                )

    async def _check_unused(self, flow: Execution) -> None:
        """Adds the first problem of the flow's unread signals and cleanups."""
        types, own = self._types[flow.handler], self._own_types[flow.id]
        request = child_pb2.GetJournalRequest(execution_id=flow.id, unused=True, signals=types.names_for(own))
        while True:
            try:
                page = await self._read(lambda stubs: stubs.children.GetJournal, request)
            except ExecutionNotFound:
                return
            for entry in page.entries:
                if problem := types.problem(entry, own) if entry.signal else self._cleanup_problem(entry):
                    self._add(flow, problem)
                    return
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    def _cleanup_problem(self, cleanup: child_pb2.JournalEntry) -> Problem | None:
        name, queue = cleanup.handler, cleanup.queue
        if self._concerns_app(name, queue):
            if self._served and name not in self._served:
                return Problem(
                    f"After a cancel, no worker would run the cleanup: the application has no handler {name}.", True
                )
            if queue not in self._app.queues:
                return _unserved(f"cleanup {name}", queue)
        return arguments_problem(self._app, cleanup)

    def _add(self, flow: Execution, problem: Problem) -> None:
        key = flow.handler, problem.would_fail, re.sub(r"\d+", "", problem.error.partition("\n")[0])
        group = self._problems.setdefault(key, FlowProblem(flow.handler, problem.would_fail, problem.error))
        group.job_ids.append(flow.job_id)
        group.execution_ids.append(flow.id)

    async def _flow(self, execution_id: int) -> execution_pb2.GetExecutionResponse | None:
        """Returns None once the flow's handler will not run again."""
        request = execution_pb2.GetExecutionRequest(id=execution_id)
        try:
            flow: execution_pb2.GetExecutionResponse = await self._read(
                lambda stubs: stubs.executions.GetExecution, request
            )
        except ExecutionNotFound:
            return None
        return flow if _will_run_as_flow(flow.execution) else None

    async def _problem(self, flow: execution_pb2.GetExecutionResponse) -> Problem | None:
        name = flow.execution.handler
        if self._served and name not in self._served:
            return Problem(f"The application has no handler {name}, so no worker of it would continue.", True)
        if (queue := flow.execution.queue) not in self._app.queues:
            return _unserved("flow", queue)
        if self._hangs[name] < _MAX_HANGS:
            try:
                may_lack_step = flow.execution.journal.may_lack_step
                dry_run = DryRun(await self._lease(flow), self._calls, may_lack_step=may_lack_step)
            except JobNotFound as error:
                return Problem(str(error))
            try:
                return await dry_run.run(self._handlers.all_for([name])[0], self._in_thread, self._limit_s)
            except TimeoutError:
                self._hangs[name] += 1
            finally:
                self._own_types[flow.execution.id] = dry_run.signal_codecs
                self._types[name].add(dry_run.signal_codecs)
        return Problem(f"The handler hangs: it has not ended within {self._limit_s:g} s, its App's stuck_after.")

    async def _lease(self, flow: execution_pb2.GetExecutionResponse) -> LeaseBlock:
        """Returns what a worker would get with the flow's next lease."""
        execution, job = flow.execution, await self._job(flow.execution.job_id)
        is_retry = execution.state == execution_pb2.EXECUTION_STATE_FAILED and not execution.HasField("waiting")
        settings = worker_pb2.JobKind(
            namespace=execution.namespace,
            handler=execution.handler,
            queue=execution.queue,
            content_type=flow.content_type,
            tenant=job.tenant,
            run_timeout_ms=job.run_timeout.ToMilliseconds(),
            max_attempts=job.retry.max_attempts,
            retry=job.retry,
        )
        batch = worker_pb2.LeaseBatch(
            token=_TOKEN,
            execution_ids=[execution.id],
            job_ids=[job.id],
            scheduled_for_ms=[execution.scheduled_for.ToMilliseconds()],
            attempts=[max(1, execution.attempt + is_retry)],
            kinds=[settings],
            payloads=[flow.payload if flow.HasField("payload") else job.payload],
            upstreams=[await self._upstreams(execution, job)],
            journal_entries={execution.id: execution.journal.entries},
            rounds={execution.id: execution.journal.round},
        )
        if execution.HasField("progress"):
            reported, progress = execution.progress, batch.progress[execution.id]
            progress.value, progress.total, progress.message = reported.value, reported.total, reported.message
        return LeaseBlock(batch, received_ms=int(time.time() * 1000))

    async def _upstreams(self, flow: Execution, job: job_pb2.Job) -> worker_pb2.Upstreams:
        """Only leases name a flow's upstreams, so this takes each upstream job's execution for the flow's time."""
        upstreams, time_ms = worker_pb2.Upstreams(execution_id=flow.id), flow.scheduled_for.ToMilliseconds()
        for job_id in job.dependencies.job_ids:
            found, node = Execution(state=execution_pb2.EXECUTION_STATE_CANCELLED), ""
            with contextlib.suppress(JobNotFound):
                node = (await self._job(job_id)).step
                async for found in self._executions(execution_pb2.ListExecutionsRequest(job_id=job_id)):
                    if found.scheduled_for.ToMilliseconds() <= time_ms:
                        break
            if state := _UPSTREAM_STATES.get(found.state):
                one = upstreams.executions.add(node=node, job_id=job_id, execution_id=found.id, state=state)
                if state == worker_pb2.UPSTREAM_STATE_FAILED:
                    one.error, one.error_class = found.error, found.error_class
            elif found.state in _UNFINISHED:
                upstreams.others.add(node=node, job_id=job_id, state=worker_pb2.UPSTREAM_STATE_UNFINISHED)
            else:
                upstreams.others.add(node=node, job_id=job_id, state=worker_pb2.UPSTREAM_STATE_SKIPPED)
        return upstreams

    async def _job(self, job_id: int) -> job_pb2.Job:
        job: job_pb2.Job = (await self._read(lambda stubs: stubs.jobs.GetJob, job_pb2.GetJobRequest(id=job_id))).job
        return job

    async def _read(self, method: Method[Any, Any], request: object) -> Any:
        return await self._calls.ask(partial(_call, method, request))


async def _call(method: Method[Any, Any], request: object, client: Client) -> Any:
    return await ClientRpc(client).call(method, request)


def _unserved(subject: str, queue: str) -> Problem:
    advice = f"Keep a worker for it until its flows have ended, and give the check --queue {queue} too."
    return Problem(f"The {subject} stays in the queue {queue}, which the application does not serve. {advice}")


def _will_run_as_flow(execution: Execution) -> bool:
    """A handler that has not used a journal yet may do anything, so the check must not call it."""
    is_flow = bool(execution.journal.entries or execution.journal.round)
    return is_flow and execution.state in _UNFINISHED and not (execution.waiting.returned or execution.cancel_requested)


async def _until_fewer(running: set[asyncio.Task[None]], limit: int) -> None:
    """Removes tasks as they end, until fewer than `limit` are left. Raises their errors."""
    while len(running) >= limit:
        done, _ = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            running.remove(task)
            task.result()
