"""Holds the leases of a Celery worker: its one handler passes a job to that worker, and waits for the outcome."""

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TypeVar

from raftsched.celery.helper_process.parent import Parent
from raftsched.celery.protocol import CONTENT_TYPE, READ_WITHIN_S, RETURNED, WORKER_LOST_CLASS, End, Lease, Outcome
from raftsched.client import Client, Context, RaftschedError, StopReason, Worker
from raftsched.client.errors import ExecutionFinished, LeaseOver, Unavailable
from raftsched.client.messages.failure_reports import Report, ReportedFailure, truncate
from raftsched.model.handler_sets import HANDLER_MISSING_CLASS

logger = logging.getLogger(__name__)

T = TypeVar("T")

_RETRY_PAUSE_S = 0.2
_POSTPONED_MS = 2_000
_WORKER_DIED = Outcome(End.RETRIED, f"{WORKER_LOST_CLASS}: the Celery worker has died", (WORKER_LOST_CLASS,))


@dataclass(slots=True)
class _Held:
    context: Context
    # The Celery worker's outcome.
    outcome: asyncio.Future[Outcome]
    # When the job was sent to the worker; infinite once the worker has read it.
    unread_since_s: float
    # Set by the worker's `claim`. The result says whether this lease has got the claim.
    claim: asyncio.Task[bool] | None = None
    # Whether the worker has passed the task to its pool.
    has_started: bool = False


class Leases:
    """The leased jobs of one Celery worker. Only the event loop uses it.

    Invariant: a lease is in `_held` exactly while its handler, `_carry`, runs.
    """

    def __init__(self, parent: Parent, worker: Worker, client: Client) -> None:
        self._parent = parent
        self._worker = worker
        self._client = client
        self._held: dict[Lease, _Held] = {}
        self._task_handlers: set[str] = set()
        # Set when the Celery worker first names a queue, or ends. A session needs a queue.
        self._may_begin = asyncio.Event()
        self._is_stopping = False
        # What the Celery worker has asked for. The session has 0 instead while that worker does not read.
        self._concurrency = 0
        worker.fallback(self._carry)

    async def run(self) -> None:
        await self._may_begin.wait()
        if not self._is_stopping:
            await self._worker.serve()

    def stop(self) -> None:
        """Gives up all leases, since the Celery worker has ended."""
        self._is_stopping = True
        self._may_begin.set()
        self._worker.stop()
        has_died = not self._parent.ended.result()
        for lease, held in self._held.items():
            self.on_end(lease, _WORKER_DIED if has_died and held.has_started else RETURNED)

    def on_tasks(self, handlers: set[str]) -> None:
        self._task_handlers = handlers

    def on_serve(self, queues: tuple[str, ...], concurrency: int) -> None:
        self._concurrency = concurrency if queues else 0
        self._worker.reconfigure(queues=queues or None, concurrency=self._concurrency)
        if queues:
            self._may_begin.set()
            return
        # A worker that is shutting down does not read the jobs that were on their way to it.
        for lease, held in self._held.items():
            if held.claim is None and not held.has_started:
                self._parent.call("lost", lease)
                self.on_end(lease, RETURNED)

    def take_back_unread(self) -> None:
        """Returns the jobs that a blocked Celery worker has not read, and stops leasing. Call it periodically."""
        before_s = time.monotonic() - 2 * READ_WITHIN_S
        for lease in [lease for lease, held in self._held.items() if held.unread_since_s < before_s]:
            self._worker.reconfigure(concurrency=0)
            self.on_end(lease, RETURNED)

    def on_read(self, leases: list[Lease]) -> None:
        for held in filter(None, map(self._held.get, leases)):
            held.unread_since_s = math.inf
        if self._worker.concurrency != self._concurrency:
            self._worker.reconfigure(concurrency=self._concurrency)

    def on_claim(self, lease: Lease, revoke_key: str) -> None:
        if (held := self._held.get(lease)) is not None:
            held.claim = asyncio.create_task(self._claim(lease, held, revoke_key))

    def on_start(self, lease: Lease, has_started: bool) -> None:
        if (held := self._held.get(lease)) is not None:
            held.has_started = has_started

    def on_end(self, lease: Lease, outcome: Outcome) -> None:
        if (held := self._held.get(lease)) is not None and not held.outcome.done():
            held.outcome.set_result(outcome)

    async def _claim(self, lease: Lease, held: _Held, revoke_key: str) -> bool:
        context = held.context
        # A claim cannot be undone. So a lease that returns a claimed task unstarted names a fresh key in its progress.
        key = "" if (progress := context.last_progress) is None else str(progress.value)
        try:
            is_first, revoke = await asyncio.gather(
                context.claim_start_async(key), _patiently(lambda: context.get_key_async(revoke_key))
            )
        except RaftschedError as error:
            if not isinstance(error, LeaseOver):
                logger.error("the execution %d cannot start: %s", lease[0], error)
            self._parent.call("lost", lease)
            self.on_end(lease, Outcome(End.RETRIED, f"the start could not be recorded: {error}"))
            return False
        self._parent.call("claimed", lease, is_first, revoke)
        return is_first

    async def _carry(self, context: Context, payload: bytes) -> str | None:
        # An edit of a Celery message may have changed its content type.
        if context.handler not in self._task_handlers and not context.content_type.startswith(CONTENT_TYPE):
            # The cluster then offers this handler's jobs only to other workers, so native tasks can share the queue.
            raise ReportedFailure(Report("a Celery worker cannot run this job", classes=(HANDLER_MISSING_CLASS,)))
        lease, sent_s = (context.execution_id, context.token), time.monotonic()
        held = self._held[lease] = _Held(context, asyncio.get_running_loop().create_future(), sent_s)
        try:
            if self._is_stopping:
                self.on_end(lease, RETURNED)
            else:
                attempts_left = context.max_attempts - context.attempt
                self._parent.call("leased", lease, context.queue, payload, context.scheduled_for, attempts_left, sent_s)
            return await self._report(held, await self._outcome(lease, held))
        finally:
            del self._held[lease]
            if held.claim is not None:
                held.claim.cancel()

    async def _outcome(self, lease: Lease, held: _Held) -> Outcome:
        while True:
            try:
                return await asyncio.shield(held.outcome)
            except asyncio.CancelledError:
                if held.context.stop_reason is not StopReason.CANCELLED or self._is_stopping:
                    self._parent.call("lost", lease)
                    raise
                self._parent.call("cancelled", lease)

    async def _report(self, held: _Held, outcome: Outcome) -> str | None:
        """Ends the handler in the way that the outcome asks for."""
        context, text = held.context, truncate(outcome.text)
        if outcome.end is End.SUCCEEDED:
            return text or None
        if outcome.end is End.DEAD_LETTER:
            raise ReportedFailure(Report(text, permanent=True, classes=outcome.classes))
        if outcome.end is End.CANCELLED:
            if context.stop_reason is not None:
                raise ReportedFailure(Report("the task was stopped, because its job was cancelled", permanent=True))
            await self._cancel(context)
            raise ReportedFailure(Report("the task was revoked, or has expired", permanent=True))
        if held.claim is not None and not held.has_started and await held.claim:
            context.progress(str(context.token), message="returned before it had started")
        if outcome.end is End.RETRIED:
            raise ReportedFailure(Report(text, classes=outcome.classes))
        if outcome.end is End.POSTPONED:
            raise ReportedFailure(Report(text, retry_after_ms=_POSTPONED_MS, snooze=True))
        raise ReportedFailure(Report("the Celery worker has returned the task", retry_after_ms=1, snooze=True))

    async def _cancel(self, context: Context) -> None:
        """Cancels the handler's own execution. That may interrupt this very call, which has then succeeded."""
        try:
            with contextlib.suppress(ExecutionFinished):
                await _patiently(lambda: self._client.cancel_execution(context.execution_id))
        except asyncio.CancelledError:
            if context.stop_reason is not StopReason.CANCELLED:
                raise


async def _patiently(call: Callable[[], Awaitable[T]]) -> T:
    """Repeats a call through an outage. The end of the lease cancels it."""
    while True:
        try:
            return await call()
        except Unavailable:
            await asyncio.sleep(_RETRY_PAUSE_S)
