"""Holds the leases of a Celery worker: its one handler passes a job to that worker, and waits for the outcome."""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import TypeVar

from raftsched.celery.body_registry import reference_in
from raftsched.celery.helper_process import requeues
from raftsched.celery.helper_process.bodies import Bodies
from raftsched.celery.helper_process.parent import Parent
from raftsched.celery.helper_process.worker import HelperWorker
from raftsched.celery.protocol import CONTENT_TYPE, READ_WITHIN_S, RETURNED, WORKER_LOST_CLASS, End, Lease, Outcome
from raftsched.client import Client, Context, RaftschedError, StopReason
from raftsched.client.errors import Unavailable
from raftsched.client.messages.failure_reports import Report, ReportedFailure, truncate
from raftsched.client.worker.leases import HeldLeaseBlock
from raftsched.client.worker.session import Session
from raftsched.model.celery_tasks import retry_message
from raftsched.model.handler_sets import HANDLER_MISSING_CLASS
from raftsched.model.limits import BACKOFF_MAX_MS
from raftsched.model.retry import RETURNED_CLASS
from raftsched.v1.worker_pb2 import JobKind, LeaseBatch, Welcome

logger = logging.getLogger(__name__)

T = TypeVar("T")

_RETRY_PAUSE_S = 0.2
_RESUME_TIMEOUT_S = 5.0
_POSTPONED_MS = 2_000
_QUIET_FINISH_S = 2.0
_WORKER_DIED = Outcome(End.RETRIED, f"{WORKER_LOST_CLASS}: the Celery worker has died", (WORKER_LOST_CLASS,))
# The handler of the leases that were taken over from an earlier helper, whose jobs only the Celery worker knows.
_RESUMED = "celery.resumed"


@dataclass(slots=True, eq=False)
class _Held:
    # The handler's context. Only a resumed lease lacks it, until its handler is called.
    context: asyncio.Future[Context] = field(default_factory=asyncio.Future)
    # The Celery worker's outcome.
    outcome: asyncio.Future[Outcome] = field(default_factory=asyncio.Future)
    # When the job was sent to the worker; infinite once the worker has read it.
    unread_since_s: float = math.inf
    # Set by the worker's `claim`. The result says whether this lease has stored the start record.
    claim: asyncio.Task[bool] | None = None
    # Set by a `start` without a claim. It only makes the execution RUNNING.
    notice: asyncio.Task[None] | None = None
    # Whether the worker has passed the task to its pool.
    has_started: bool = False
    # Set when the handler has ended, so that the SDK has the outcome.
    is_over: asyncio.Event = field(default_factory=asyncio.Event)


class Leases:
    """The leased jobs of one Celery worker. Only the event loop uses it.

    Invariant: a lease is in `_held` exactly while its handler, `_carry`, runs or is in `_resuming`.

    Invariant: a claim is made only once the SDK has the outcomes of all tasks that have ended before it was asked for.
    The SDK then sees to it that the cluster does not store the claim without them (client/worker/own_starts.py).
    """

    def __init__(self, parent: Parent, worker: HelperWorker, client: Client, bodies: Bodies) -> None:
        self._parent = parent
        self._bodies = bodies
        self._worker = worker
        self._client = client
        self._held: dict[Lease, _Held] = {}
        # Those that were claimed or started and have an outcome, and the resumed ones whose handlers are yet to come.
        self._ending: set[_Held] = set()
        self._resuming: set[_Held] = set()
        # The session that the Celery worker knows.
        self._announced: Session | None = None
        self._task_handlers: set[str] = set()
        # Set when the Celery worker first names a queue, or ends. A session needs a queue.
        self._may_begin = asyncio.Event()
        self._is_stopping = False
        self._finishing: asyncio.Task[None] | None = None
        # What the Celery worker has asked for. The session's concurrency is 0 instead while that worker does not read.
        self._queues: tuple[str, ...] = ()
        self._concurrency = 0
        worker.fallback(self._carry)

    async def run(self) -> None:
        await self._may_begin.wait()
        if not self._is_stopping:
            await self._worker.serve()

    async def stop(self) -> None:
        """Gives up all leases, since the Celery worker has ended."""
        if self._resuming:
            await asyncio.wait([held.context for held in self._resuming], timeout=_RESUME_TIMEOUT_S)
        self._is_stopping = True
        self._may_begin.set()
        self._worker.stop()
        has_died = not self._parent.ended.result()
        for lease, held in self._held.items():
            self.on_end(lease, _WORKER_DIED if has_died and held.has_started else RETURNED)

    def tokens(self) -> set[int]:
        """Returns the fencing tokens under which an outcome may be unconfirmed."""
        session = self._worker.session
        return {token for _, token in self._held}.union(session.tokens() if session else ())

    def on_tasks(self, handlers: set[str]) -> None:
        self._task_handlers = handlers

    def on_resume(self, welcome: bytes, queues: tuple[str, ...], leases: list[Lease]) -> None:
        kinds = [JobKind(namespace=self._worker.namespace, handler=_RESUMED)]
        batches = [
            LeaseBatch(token=token, execution_ids=[execution], job_ids=[0], scheduled_for_ms=[0], kinds=kinds)
            for execution, token in leases
        ]
        self._held = {lease: _Held() for lease in leases}
        self._resuming = set(self._held.values())
        self._worker.resumed = Welcome.FromString(welcome), batches
        self._worker.reconfigure(queues=queues, concurrency=len(leases))
        self._may_begin.set()

    def on_serve(self, queues: tuple[str, ...], concurrency: int) -> None:
        self._queues, self._concurrency = queues, concurrency if queues else 0
        self._reconfigure()
        if queues:
            self._may_begin.set()
            return
        # A worker that is shutting down does not read the jobs that were on their way to it.
        for lease, held in self._held.items():
            if held.claim is None and not held.has_started and not held.outcome.done():
                self._parent.call("lost", lease)
                self.on_end(lease, RETURNED)

    def _reconfigure(self) -> None:
        """A change could release the resumed leases whose handlers have not been called yet, so it waits for them."""
        if not self._resuming:
            self._worker.reconfigure(queues=self._queues or None, concurrency=self._concurrency)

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
            self._reconfigure()

    def on_claim(self, lease: Lease, key: str, revoke_key: str) -> None:
        if (held := self._held.get(lease)) is not None and not held.outcome.done():
            held.claim = asyncio.create_task(self._claim(lease, held, key, revoke_key, list(self._ending)))

    def on_start(self, lease: Lease, has_started: bool) -> None:
        if (held := self._held.get(lease)) is not None:
            held.has_started = has_started
            if has_started and held.claim is None and held.notice is None:
                held.notice = asyncio.create_task(_notify(held))

    def on_end(self, lease: Lease, outcome: Outcome) -> None:
        if (held := self._held.get(lease)) is not None and not held.outcome.done():
            held.outcome.set_result(outcome)
            if held.claim is not None or held.has_started:
                self._ending.add(held)

    def on_finish(self) -> None:
        self._finishing = asyncio.create_task(self._finish())

    async def _finish(self) -> None:
        text = "the shutdown waits until the cluster has the outcomes of the last tasks; a cold shutdown does not"
        warning = asyncio.get_running_loop().call_later(_QUIET_FINISH_S, logger.warning, text)
        for held in list(self._ending):
            await held.is_over.wait()
        if (session := self._worker.session) is not None:
            session.ack_buffer.flush()
            await session.ack_buffer.wait_for(session.ack_buffer.unconfirmed_leases())
        warning.cancel()
        self._parent.call("finished")

    async def _claim(self, lease: Lease, held: _Held, key: str, revoke_key: str, earlier: list[_Held]) -> bool:
        for one in earlier:
            await one.is_over.wait()
        context, refusal = await asyncio.shield(held.context), RETURNED
        try:
            claimed = await _session_of(context).own_starts.claim(context, key, revoke_key)
        except RaftschedError as error:
            logger.error("the execution %d cannot start: %s", lease[0], error)
            refusal = Outcome(End.RETRIED, f"the start could not be recorded: {error}")
        else:
            if claimed.is_granted:
                revoke = claimed.value if claimed.HasField("value") else None
                self._parent.call("claimed", lease, not claimed.had_begun, revoke)
                return not claimed.had_begun
        self._parent.call("lost", lease)
        self.on_end(lease, refusal)
        return False

    async def _carry(self, context: Context, payload: bytes) -> str | None:
        lease, reference = (context.execution_id, context.token), reference_in(payload)
        if (held := self._held.get(lease)) is not None:
            self._resuming.remove(held)
            self._reconfigure()
        else:
            await self._worker.update_record()
            is_requeued = (progress := context.last_progress) is not None and progress.message == requeues.PAUSED
            if is_requeued and (moved := await requeues.move_to_back(self._client, context, payload)):
                return await self._report(context, payload, _Held(), moved)
            if reference is not None and (refusal := await self._bodies.pass_on(lease, reference)):
                return await self._report(context, payload, _Held(), refusal)
            self._held[lease] = held = self._pass_on(lease, context, payload)
        held.context.set_result(context)
        try:
            return await self._report(context, payload, held, await self._outcome(lease, context, held))
        finally:
            del self._held[lease]
            self._ending.discard(held)
            held.is_over.set()
            if reference is not None:
                self._bodies.ended(reference, context.job_id)
            for task in filter(None, (held.claim, held.notice)):
                task.cancel()

    def _pass_on(self, lease: Lease, context: Context, payload: bytes) -> _Held:
        # An edit of a Celery message may have changed its content type.
        if context.handler not in self._task_handlers and not context.content_type.startswith(CONTENT_TYPE):
            # The cluster then offers this handler's jobs only to other workers, so native tasks can share the queue.
            raise ReportedFailure(Report("a Celery worker cannot run this job", classes=(HANDLER_MISSING_CLASS,)))
        held = _Held(unread_since_s=time.monotonic())
        if self._is_stopping:
            held.outcome.set_result(RETURNED)
            return held
        if (session := _session_of(context)) is not self._announced:
            self._announced = session
            self._parent.call("session", session.welcome.SerializeToString(), session.welcome.cluster_id)
        # A claim cannot be undone. So a lease that returns a claimed task unstarted names a fresh key in its progress.
        key = "" if (progress := context.last_progress) is None else str(progress.value)
        details = (context.scheduled_for, context.max_attempts - context.attempt, key, held.unread_since_s)
        self._parent.call("leased", lease, context.queue, payload, *details)
        session.own_starts.expect()
        return held

    async def _outcome(self, lease: Lease, context: Context, held: _Held) -> Outcome:
        while True:
            try:
                return await asyncio.shield(held.outcome)
            except asyncio.CancelledError:
                if context.stop_reason is not StopReason.CANCELLED or self._is_stopping:
                    self._parent.call("lost", lease)
                    raise
                self._parent.call("cancelled", lease)

    async def _report(self, context: Context, payload: bytes, held: _Held, outcome: Outcome) -> str | None:
        """Ends the handler in the way that the outcome asks for."""
        text = truncate(outcome.text)
        if outcome.end is End.HANDED_OVER:
            if outcome.retry_job:
                # The value stays empty. A next lease would take any other as a fresh key, and start the task again.
                context.progress("", message=retry_message(outcome.retry_job))
            delay_ms = math.ceil(min(max(1, outcome.delay_s * 1000), BACKOFF_MAX_MS))
            raise ReportedFailure(Report(text, True, outcome.classes, retry_after_ms=delay_ms, cancels=True))
        if outcome.end is End.SUCCEEDED:
            return text or None
        if outcome.end is End.REQUEUED:
            context.progress("", message=requeues.PAUSED)
            raise ReportedFailure(Report(text, retry_after_ms=requeues.pause_ms(payload), snooze=True))
        if outcome.end is End.DEAD_LETTER:
            raise ReportedFailure(Report(text, permanent=True, classes=outcome.classes))
        if outcome.end is End.CANCELLED:
            if context.stop_reason is not None:
                raise ReportedFailure(Report("the task was stopped, because its job was cancelled", permanent=True))
            raise ReportedFailure(Report("the task was revoked, or has expired", permanent=True, cancels=True))
        if held.claim is not None and not held.has_started and await held.claim:
            context.progress(str(context.token), message="returned before it had started")
        if outcome.end is End.RETRIED:
            raise ReportedFailure(Report(text, classes=outcome.classes))
        if outcome.end is End.POSTPONED:
            raise ReportedFailure(Report(text, retry_after_ms=_POSTPONED_MS, snooze=True))
        text = "the Celery worker has returned the task"
        raise ReportedFailure(Report(text, classes=(RETURNED_CLASS,), retry_after_ms=1, snooze=True))


def _session_of(context: Context) -> Session:
    block, _ = context.location
    assert isinstance(block, HeldLeaseBlock)
    assert isinstance(block.session, Session)
    return block.session


async def _notify(held: _Held) -> None:
    """Brings a run that has started without a claim under the grace time."""
    context = await asyncio.shield(held.context)
    await _session_of(context).own_starts.claim(context, None)


async def _patiently(call: Callable[[], Awaitable[T]]) -> T:
    """Repeats a call through an outage. The end of the lease cancels it."""
    while True:
        try:
            return await call()
        except Unavailable:
            await asyncio.sleep(_RETRY_PAUSE_S)
