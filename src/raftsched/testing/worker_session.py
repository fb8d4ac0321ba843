"""Connects a worker to the local node while the clock is frozen, using the SDK's real code to run and report attempts.

It replaces `client/worker/link.py`, which times heartbeats and requests for work by the machine's clock. It leases one
execution at a time, so attempts run in exactly the cluster's order.
"""

import asyncio
import copy
import time
from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial

from raftsched.client.attempt.dedup import HandlerCalls
from raftsched.client.context import Context
from raftsched.client.messages.failure_reports import FinalFailure, user_traceback
from raftsched.client.transport import blocking
from raftsched.client.worker.ack_buffer import ResultCounts
from raftsched.client.worker.app import App
from raftsched.client.worker.handlers import Handler, HandlerRegistry, Mode
from raftsched.client.worker.internals import WorkerInternals
from raftsched.client.worker.output import keeping_output
from raftsched.client.worker.pool_listener import Running
from raftsched.client.worker.runners import RunnerPool
from raftsched.client.worker.session import Session
from raftsched.inputs.validate import check_hello
from raftsched.testing.attempts import HandlerCall, HandlerFailed, Ran
from raftsched.testing.node import LocalNode
from raftsched.v1 import worker_pb2

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def has_ready(node: LocalNode, worker: App) -> bool:
    """Whether the worker's queues have ready executions, and the worker is not paused.

    The worker may still get none: they may be throttled by a limit, need handlers that it lacks, or be in another
    namespace.
    """
    return worker.concurrency > 0 and any(node.core.machine.ready_by_queue.get(queue) for queue in worker.queues)


class _Relayed(HandlerRegistry):
    """Wraps a worker's handlers for the SDK's *runners*, the tasks that run attempts.

    A wrapper does not call its handler. It passes the call to the WorkerSession, for the test's thread to make, and
    awaits the outcome.
    """

    def __init__(self, handlers: HandlerRegistry, session: "WorkerSession") -> None:
        super().__init__()
        self._real = handlers
        self._worker_session = session

    def all_for(self, names: Iterable[str]) -> list[Handler]:
        return [
            replace(real, function=partial(self._worker_session.relay, real), mode=Mode.ASYNC)
            for real in self._real.all_for(names)
        ]


class _RealTimePool(RunnerPool):
    """A pool whose run timeouts ignore what a test does to `time.monotonic`."""

    def now_s(self) -> float:
        return blocking.now_s()


class _LastingSession(Session):
    """A session that never lapses, like its counterpart on a node whose clock is frozen."""

    def check_suspend(self) -> None:
        """Does nothing. A test that changes `time.monotonic` would look like a suspend of the machine."""


class WorkerSession:
    """One session of a worker, on the node's event loop.

    Call `open`, then `lease` and `finish` alternately, then `close`.
    """

    def __init__(self, node: LocalNode, worker: App, calls: HandlerCalls) -> None:
        self._node = node
        self._worker = worker
        self._calls = calls
        self._stream = node.open_stream()
        self._sending: asyncio.Queue[worker_pb2.WorkerMessage] = asyncio.Queue()
        with keeping_output(worker.keep_output):
            self._pool = _RealTimePool(concurrency=1, processes=1, listener=self)
        self._leased = 0
        self._wants_lease = False
        self._call: HandlerCall | None = None
        self._made = asyncio.Event()
        # The result or failure that was reported for the latest attempt.
        self._result = b""
        self._failure: worker_pb2.Failure | None = None

    async def open(self) -> None:
        worker = self._worker
        hello = worker_pb2.Hello(
            worker=worker.name, queues=worker.queues, handlers=WorkerInternals(worker).handlers.hello_names
        )
        hello.served_namespace = worker.served_namespace
        hello.accepts_large_payloads = hello.claims_starts = True
        check_hello(hello)
        self._node.core.skips_deferred_work = True
        await self._stream.hello(worker_pb2.WorkerMessage(hello=hello))
        welcome = self._stream.send_queue.get_nowait()
        assert welcome is not None
        self._session = _LastingSession(
            welcome.welcome,
            opened_s=time.monotonic(),
            handlers=_Relayed(WorkerInternals(worker).handlers, self),
            pool=self._pool,
            choose_route=lambda _avoid: self,
            on_flush=lambda: None,
            counts=ResultCounts(),
            calls=self._calls,
            stop_on_lapse=False,
        )
        self._forwarders = asyncio.create_task(self._forward_to_node()), asyncio.create_task(self._forward_to_worker())

    async def lease(self) -> HandlerCall | None:
        """Leases the next execution and returns its pending call; None if the node has nothing for this worker."""
        while has_ready(self._node, self._worker):
            if await self._lease_next() is not None or self._failure is None:
                return self._call
        return None

    async def _lease_next(self) -> HandlerCall | None:
        """Also returns None if the worker has failed the attempt without a call, and has then set `_failure`."""
        core = self._node.core
        self._call, self._result, self._failure, self._wants_lease = None, b"", None, True
        self.send(worker_pb2.WorkerMessage(credit=worker_pb2.Credit(total=self._leased + 1)))
        await self._until_quiet()
        if self._call is None:
            core.quiesce()
            await self._until_quiet()
        if self._call is None and self._session.ack_buffer.pending:
            self._session.ack_buffer.flush()
            await self._until_quiet()
        # API reads see applied entries only once the store has committed them, so this makes all changes so far visible
        # to the handler's own API calls.
        core.machine.commit()
        self._wants_lease, core.skips_deferred_work = False, self._call is None
        return self._call

    async def finish(self, call: HandlerCall) -> Ran:
        """Reports the outcome of the call, and waits until the node has processed it."""
        self._node.core.skips_deferred_work = True
        self._made.set()
        await self._pool.wait_idle()
        self._made.clear()
        self._session.ack_buffer.flush()
        await self._until_quiet()
        context, failure, error = call.context, self._failure, None
        if failure is not None and not failure.snooze:
            is_handlers = call.error is not None and not isinstance(call.error, asyncio.CancelledError)
            error = call.error if is_handlers else HandlerFailed(failure.error)
            # The test runner's own exceptions, which are no Exception, must reach the test.
            if context.family is not None and context.stop_reason is None and isinstance(error, Exception):
                error = context.family.run.ending or error
            if isinstance(error, FinalFailure):
                error.error.add_note(f"The execution is not retried: {error.reason}.")
                error = error.error
        retried = context.family.steps.retried_error if context.family is not None else None
        return Ran(
            handler=context.handler,
            job_id=context.job_id,
            execution_id=context.execution_id,
            attempt=call.attempt,
            scheduled_for=context.scheduled_for,
            time=EPOCH + timedelta(milliseconds=self._node.now_ms),
            payload=context.payload,
            result=self._result,
            error=error and error.with_traceback(user_traceback(error)),
            snoozed=failure is not None and failure.snooze,
            queue=context.queue,
            step_error=retried and retried.with_traceback(user_traceback(retried)),
        )

    def refills_ms(self) -> list[int]:
        """Returns the times at which rate limits will next allow a lease for this worker."""
        machine = self._node.core.machine
        handlers = machine.handlers_of(self._session.id)
        return [time_ms for queue in self._worker.queues if (time_ms := machine.refill_ms(queue, handlers))]

    async def close(self) -> None:
        self.send(worker_pb2.WorkerMessage(goodbye=worker_pb2.Goodbye()))
        try:
            await self._until_quiet()
        finally:
            for forwarder in self._forwarders:
                forwarder.cancel()
            self._stream.closed()
            self._session.ack_buffer.close()
            self._node.core.skips_deferred_work = False
            await self._pool.close()
            # Closing the stream has woken the core, which runs in the event loop's next iteration.
            await asyncio.sleep(0)

    async def _until_quiet(self) -> None:
        """Returns once no message is in flight, and the runner has either reached its handler or finished."""
        while True:
            await asyncio.sleep(0)
            if self._node.core.failure is not None:
                raise self._node.core.failure
            for forwarder in self._forwarders:
                if forwarder.done():
                    forwarder.result()
            is_beginning = self._pool.unfinished and self._call is None
            if not (
                is_beginning or self._node.core.is_busy or self._sending.qsize() or self._stream.send_queue.qsize()
            ):
                return

    async def _forward_to_node(self) -> None:
        while True:
            await self._stream.handle(await self._sending.get())

    async def _forward_to_worker(self) -> None:
        while True:
            message = await self._stream.send_queue.get()
            if self._stream.refusal is not None:
                raise self._stream.refusal
            if message is None:
                continue
            if message.HasField("lease_batch"):
                self._take(message.lease_batch)
            elif message.HasField("confirm"):
                self._session.ack_buffer.confirm(self, message.confirm)
            elif message.HasField("cancel_execution"):
                self._session.cancel(self, message.cancel_execution)

    def _take(self, batch: worker_pb2.LeaseBatch) -> None:
        self._leased += len(batch.execution_ids)
        if self._wants_lease:
            self._session.take(batch)
        else:
            # The lease arrived after `lease` had returned None, because another thread sent a job just then. Nothing
            # would run it in this session, so it is released.
            self._session.release(batch.token, batch.execution_ids)

    # The SDK's session and the runners call the methods below.

    async def relay(self, handler: Handler, context: Context, _payload: bytes) -> object:
        self._call = HandlerCall(handler, context)
        return await self._call.outcome(self._made)

    def send(self, message: worker_pb2.WorkerMessage, **_options: bool) -> None:
        """Queues a message for the node, with the cluster's time in place of this machine's."""
        message, now_ms = copy.deepcopy(message), self._node.now_ms
        for done in message.ack.leases:
            done.started_ms[:] = done.ended_ms[:] = [now_ms] * len(done.execution_ids)
            self._result = b"".join(done.results)
        for failure in message.fail.failures:
            failure.started_ms = failure.ended_ms = now_ms
            self._failure = failure
        if message.HasField("started"):
            message.started.started_ms = now_ms
        self._sending.put_nowait(message)

    @property
    def started_after_s(self) -> float:
        return self._session.started_after_s

    def report_started(self, running: Sequence[Running]) -> None:
        self._session.report_started(self, running)

    def check_clock(self) -> None:
        """Does nothing, because the session cannot expire while the cluster's clock is frozen."""

    def all_stuck(self, handlers: str) -> None:
        """Does nothing. A stuck handler blocks the test's own thread, where a debugger or a test timeout finds it."""
