"""A *dry run* calls a flow's handler with its real context and journal, and ends where a worker would add an entry.

The handler's calls reach `transport/read_only.py` as usual, which asks `DryRun` to answer those that are no reads.
"""

import asyncio
import contextlib
import contextvars
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn, TypeVar

from google.protobuf.message import Message

from raftsched.client.attempt.dedup import Calls, ClientCall
from raftsched.client.context import Context, StopReason, current_execution
from raftsched.client.errors import JobNotFound, PermissionDenied, RaftschedError
from raftsched.client.messages.failure_reports import as_raised, report_of
from raftsched.client.messages.lease_block import LeaseBlock
from raftsched.client.messages.results import MAX_RESULT_BYTES, encode_result
from raftsched.client.outcomes import Snooze, Suspended
from raftsched.client.transport import read_only
from raftsched.client.worker.handlers import Handler, Mode
from raftsched.v1 import child_pb2, dedup_pb2, job_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client
    from raftsched.client.tasks.codec import Codec

T = TypeVar("T")
# Calls a blocking function outside the event loop.
InThread = Callable[[Callable[[], Any]], Awaitable[Any]]
# The patch by which a dry run learns whether it has come to the end of its journal.
_PROBING_PATCH = "raftsched.check"


class Problem(NamedTuple):
    error: str
    # False if the check cannot tell what a worker would do.
    would_fail: bool = False


class _EndOfJournal(Suspended):
    """The run has come to a call that would add or continue an entry."""


class _UnfinishedKey(Suspended):
    """The run has come to a `dedup` block or a `claim_start`, after which a worker would begin a side effect."""


class DryRun:
    """One dry run, which is also its context's `Calls`. The handler's threads and asyncio tasks share it."""

    def __init__(self, block: LeaseBlock, calls: Calls, *, may_lack_step: bool) -> None:
        """`may_lack_step` is that field of the journal's summary."""
        self._calls = calls
        self._may_lack_step = may_lack_step
        block.calls = self
        self._context = Context(block, 0, block.received_ms)
        # Why the check has first stopped the handler, unless the run had ended by then. Later events do not count.
        self._stop: Suspended | None = None
        # Whether that stop has come after the journal's last entry.
        self._has_passed = False
        # The latest call that has got an empty response, on which a failure may depend.
        self._skipped_call = ""
        # The task of an async handler.
        self._task: asyncio.Task[Any] | None = None

    async def run(self, handler: Handler, in_thread: InThread, limit_s: float) -> Problem | None:
        """Returns None if the run keeps to its journal. Raises TimeoutError if the handler does not end in time."""
        variables = contextvars.Context()
        variables.run(current_execution.set, self._context)
        variables.run(read_only.answer.set, self._answer)
        task = asyncio.create_task(self._outcome(handler, in_thread), context=variables)
        self._task = task if handler.mode is Mode.ASYNC else None
        try:
            await asyncio.wait([task], timeout=limit_s)
            if not task.done():
                raise TimeoutError
        finally:
            self._context.mark_stopped(StopReason.SHUTDOWN)
            task.cancel()
        return self._problem(task.result())

    @property
    def signal_codecs(self) -> "dict[str, Codec]":
        """The types that the run's waits have declared, by signal."""
        return {} if self._context.family is None else self._context.family.signal_codecs

    async def ask(self, call: ClientCall[T]) -> T:
        try:
            return await self._calls.ask(partial(self._answered, call))
        except _EndOfJournal:
            if (task := self._task) is not None and task is not asyncio.current_task():
                # With `gather(return_exceptions=True)`, the handler would take the stop for a step's outcome.
                task.get_loop().call_soon_threadsafe(task.cancel)
            raise
        except _UnfinishedKey as stop:
            if stop is self._stop:
                self._has_passed = await self._is_past_journal()
            raise

    def wait(self, call: Coroutine[Any, Any, T]) -> T:
        return self._calls.wait(call)

    async def _answered(self, call: ClientCall[T], client: "Client") -> T:
        # The caller may be a thread without the handler's context variables.
        read_only.answer.set(self._answer)
        return await call(client)

    async def _outcome(self, handler: Handler, in_thread: InThread) -> BaseException | None:
        """Returns what a worker would report."""
        context, error = self._context, None
        try:
            await context.begin_run()
            call = partial(handler.function, context, context.payload)
            if handler.mode in (Mode.THREAD, Mode.PROCESS):
                returned = await in_thread(partial(contextvars.copy_context().run, call))
            else:
                returned = await call() if handler.mode is Mode.ASYNC else call()
            encode_result(returned, max_bytes=MAX_RESULT_BYTES)
        except BaseException as raised:  # noqa: BLE001 - whatever a handler raises is its failure, SystemExit too
            error = as_raised(raised)
        if self._stop is not None:
            return None
        if isinstance(error, Snooze) and self._ending is None and not await self._is_past_journal():
            return error
        error = await context.conclude_run(error)
        return None if isinstance(error, Snooze) and self._ending is None else error

    @property
    def _ending(self) -> BaseException | None:
        return None if self._context.family is None else self._context.family.run.ending

    async def _is_past_journal(self) -> bool:
        """A patch that the journal lacks applies only after the last entry (J8)."""
        with contextlib.suppress(RaftschedError, Suspended):
            return await self._context.apatched(_PROBING_PATCH)
        return False

    def _problem(self, error: BaseException | None) -> Problem | None:
        if self._stop is not None:
            return None if self._has_passed else Problem(str(self._stop))
        if error is None:
            return None
        text = report_of(error).error
        if isinstance(error, Snooze) and error is not self._ending:
            return Problem(f"The handler snoozes before the end of its journal: {text}")
        if self._skipped_call:
            return Problem(f"{text}\nThe cause may be that the check has not sent the handler's {self._skipped_call}.")
        # A worker has another token, and tries again after an outage.
        is_checks_own = isinstance(error, PermissionDenied) or (isinstance(error, RaftschedError) and error.retryable)
        return Problem(text, would_fail=not is_checks_own)

    def _end(self, stop: Suspended) -> NoReturn:
        if self._stop is None and self._ending is None:
            self._stop, self._has_passed = stop, isinstance(stop, _EndOfJournal)
        raise stop

    async def _answer(self, request: Any, response_type: type[Message], read: read_only.Read) -> Message:
        """Answers a change as the cluster would, as far as reads can tell. The default is an empty response."""
        if isinstance(request, child_pb2.AmendJournalRequest):
            applies = request.patch == _PROBING_PATCH or bool(request.patch and not self._may_lack_step)
            return child_pb2.AmendJournalResponse(patched=applies)
        if isinstance(request, dedup_pb2.ClaimRequest) and not request.HasField("step"):
            return await self._claim(request, read)
        if getattr(request, "token", 0):
            # Every call that adds or continues an entry needs the lease.
            self._end(_EndOfJournal("the check ends here"))
        if isinstance(request, job_pb2.CreateJobRequest) and request.request_id:
            earlier = job_pb2.CreateRequestId(namespace=request.job.namespace, request_id=request.request_id)
            with contextlib.suppress(JobNotFound, PermissionDenied):
                found = await read(lambda stubs: stubs.jobs.GetJob, job_pb2.GetJobRequest(created_by=earlier))
                return job_pb2.CreateJobResponse(job=found.job, existed=True)
        self._skipped_call = type(request).__name__.removesuffix("Request")
        if isinstance(request, job_pb2.CreateJobRequest):
            return job_pb2.CreateJobResponse(job=request.job)
        if isinstance(request, job_pb2.BatchCreateJobsRequest):
            return job_pb2.BatchCreateJobsResponse(job_ids=[0] * len(request.jobs))
        if isinstance(request, job_pb2.ChangeSchedulesRequest):
            return job_pb2.ChangeSchedulesResponse(results=[job_pb2.ScheduleResult()] * len(request.changes))
        if isinstance(request, dedup_pb2.BulkChangeKeysRequest):
            return dedup_pb2.BulkChangeKeysResponse(outcomes=[dedup_pb2.KeyOutcome()] * len(request.completions))
        return response_type()

    async def _claim(self, request: dedup_pb2.ClaimRequest, read: read_only.Read) -> dedup_pb2.ClaimResponse:
        lookup = dedup_pb2.GetKeysRequest(namespace=request.namespace, keys=[dedup_pb2.KeyVersion(key=request.key)])
        stored = next(iter((await read(lambda stubs: stubs.dedup.GetKeys, lookup)).values), dedup_pb2.KeyValue())
        if not (stored.version or request.read_only):
            self._end(
                _UnfinishedKey(
                    "Before the end of its journal, the handler claims a key that is not completed, with dedup() or"
                    " claim_start(). The check does not begin that work. Move it into a step."
                )
            )
        return dedup_pb2.ClaimResponse(completed=bool(stored.version), result=stored.value)
