"""Thread pools for blocking handlers and for `asyncio.to_thread`.

Both pools use daemon threads. The interpreter joins the threads of `concurrent.futures` at exit, so one stuck handler
there would keep the worker from exiting.
"""

import asyncio
import contextlib
import contextvars
import queue
import sys
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from types import FrameType
from typing import Any, ParamSpec, TypeVar, cast

from raftsched.client.messages.failure_reports import REPLACED_STOP_ITERATION
from raftsched.client.worker import sentry

P = ParamSpec("P")
T = TypeVar("T")
Call = Callable[[], Any]
# A *series* is a chain of calls that one `run_series` awaits. Its continuation runs on the event loop with each call's
# result, and returns the next call, or None to end the series.
Continuation = Callable[[Any], Call | None]


class _Wakeups:
    """A blocking queue that serves the thread that has waited the shortest, whose stack is still in the CPU's cache.

    Invariant: `_sleeping` or `_unclaimed` is empty. Both change under `_lock`.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        # A queue for each waiting thread, and the items that were put while no thread waited.
        self._sleeping: list[queue.SimpleQueue[bool]] = []
        self._unclaimed: deque[bool] = deque()

    def put(self, item: bool) -> None:
        with self._lock:
            if self._sleeping:
                self._sleeping.pop().put(item)
            else:
                self._unclaimed.append(item)

    def get(self) -> bool:
        own: queue.SimpleQueue[bool] = queue.SimpleQueue()
        with self._lock:
            if self._unclaimed:
                return self._unclaimed.popleft()
            self._sleeping.append(own)
        return own.get()


class DaemonThreads:
    """A pool of up to `limit` daemon threads for one event loop. The caller keeps at most `limit` calls in flight.

    Waking a thread or the loop costs more than a short handler, so one wakeup serves all queued calls or results. The
    event loop appends to `_calls` and pops from `_ended`, and the threads do the reverse. There is no lock, because
    deque operations are atomic. Only the event loop changes `_threads` and `_busy`.

    Invariant: whenever a thread starts a call while others are queued, a wakeup for another thread is pending. So no
    call waits behind a slow call.

    Invariant: no wakeup is lost, because each side clears its `_wakeup_pending` flag before it checks its queue.
    """

    def __init__(self, limit: int, name: str) -> None:
        self._limit = limit
        self._name = name
        # The calls that wait for a thread, as (future, continuation, call).
        self._calls: deque[tuple[asyncio.Future[Any], Continuation | None, Call]] = deque()
        # The finished calls that wait for the event loop, as (future, continuation, result, error).
        self._ended: deque[tuple[asyncio.Future[Any], Continuation | None, Any, BaseException | None]] = deque()
        # Idle threads block on this queue. True wakes one thread, and False makes one exit.
        self._wakeups = _Wakeups()
        # Whether a thread, or the event loop, has been woken and has not yet checked its queue.
        self._thread_wakeup_pending = False
        self._loop_wakeup_pending = False
        # The number of threads started, and the number of unfinished series. Each series has one call at a time.
        self._threads = 0
        self._busy = 0

    def raise_limit(self, limit: int) -> None:
        """Allows at least this many threads."""
        self._limit = max(self._limit, limit)

    async def run(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Calls the function in a thread, in a copy of the caller's context.

        Cancelling this does not stop the thread.
        """
        return cast("T", await self.run_series(partial(contextvars.copy_context().run, function, *args, **kwargs)))

    async def run_series(self, call: Call, continuation: Continuation | None = None) -> object:
        """Runs `call` in a thread, then each call that `continuation` returns, and returns the last call's result.

        An exception from a call or from `continuation` ends the series, and is raised here. Resuming an asyncio task
        costs more than a short handler, and a series resumes its task only once.
        """
        future: asyncio.Future[tuple[object, BaseException | None]] = asyncio.get_running_loop().create_future()
        if self._busy >= self._threads and self._threads < self._limit:
            # Starting a thread raises if the system has no more. It therefore comes before `_threads` and `_busy` are
            # incremented, which would otherwise stay too high.
            threading.Thread(target=self._serve, name=f"{self._name}-{self._threads + 1}", daemon=True).start()
            self._threads += 1
        self._busy += 1
        self._calls.append((future, continuation, call))
        if not self._thread_wakeup_pending:
            self._wake_thread()
        result, error = await future
        if error is None:
            return result
        try:
            raise error
        finally:
            # The error's traceback refers to this frame, whose variables refer to the error. That cycle would keep the
            # handler's variables alive until the next garbage collection.
            del error, future

    def frames_of(self, argument: object) -> list[tuple[FrameType, int]]:
        """Returns (frame, line number) pairs, outermost first, of the running call that was given `argument`."""
        for innermost in sys._current_frames().values():
            stack_frames: list[tuple[FrameType, int]] = []
            for frame, line in traceback.walk_stack(innermost):
                if frame.f_code is DaemonThreads._call_next.__code__:
                    if any(one is argument for one in getattr(frame.f_locals.get("call"), "args", ())):
                        return stack_frames[::-1]
                    break
                stack_frames.append((frame, line))
        return []

    def close(self) -> None:
        """Asks each thread to exit once it is idle."""
        for _ in range(self._threads):
            self._wakeups.put(False)

    def _wake_thread(self) -> None:
        self._thread_wakeup_pending = True
        self._wakeups.put(True)

    def _serve(self) -> None:
        while self._wakeups.get():
            self._thread_wakeup_pending = False
            while self._calls:
                self._call_next()

    def _call_next(self) -> None:
        try:
            future, continuation, call = self._calls.popleft()
        except IndexError:
            # Another thread took the call first.
            return
        if self._calls and not self._thread_wakeup_pending:
            self._wake_thread()
        loop = future.get_loop()
        try:
            self._ended.append((future, continuation, call(), None))
        except BaseException as error:  # noqa: BLE001 - it is the handler's, and is raised where that is awaited
            self._ended.append((future, None, None, error))
        # Avoid a reference cycle: the traceback refers to this frame, and the future will refer to the error.
        del future, continuation, call
        if not self._loop_wakeup_pending:
            self._loop_wakeup_pending = True
            # The loop may be closed if the worker did not wait for this handler; nobody needs the result then.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(self._deliver_results)

    def _deliver_results(self) -> None:
        self._loop_wakeup_pending = False
        # Only the calls that have already finished are handled, so that this method never blocks the event loop for
        # long. A call that finishes meanwhile schedules it again.
        for _ in range(len(self._ended)):
            future, continuation, result, error = self._ended.popleft()
            try:
                if continuation is not None and not future.cancelled() and (call := continuation(result)) is not None:
                    self._calls.append((future, continuation, call))
                    continue
            except BaseException as raised:  # noqa: BLE001 - it is raised where the series is awaited
                error = raised
            self._busy -= 1
            if not future.cancelled():
                # set_exception is not used: a future rejects StopIteration, and GeneratorExit would close the awaiting
                # coroutines.
                future.set_result((result, error))
            # Avoid a reference cycle: the traceback of an error from `continuation` refers to this frame.
            del future, error
        if self._calls and not self._thread_wakeup_pending:
            self._wake_thread()


class DaemonExecutor(ThreadPoolExecutor):
    """The event loop's default executor, used by `asyncio.to_thread`. Its shutdown waits at most `shutdown_timeout_s`.

    Threads that are still busy then are abandoned. `submit` appends to `_started` (the threads) and increments
    `_unfinished` (the number of queued and running calls), and the threads decrement it, all under `_lock`. None in
    `_calls` makes one thread exit.
    """

    def __init__(self, shutdown_timeout_s: float) -> None:
        # asyncio requires a ThreadPoolExecutor as the default executor. The base class never starts a thread here.
        super().__init__()
        self._shutdown_timeout_s = shutdown_timeout_s
        self._calls: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._started: list[threading.Thread] = []
        self._unfinished = 0
        self._lock = threading.Lock()

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        future: Future[T] = Future()
        if sentry.is_active():
            fn = sentry.in_current_scopes(fn)

        def call() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(fn(*args, **kwargs))
                except StopIteration as error:
                    # Python 3.11 cannot set StopIteration on an asyncio future, which would then never complete.
                    replaced = RuntimeError(REPLACED_STOP_ITERATION)
                    replaced.__cause__ = error
                    future.set_exception(replaced)
                except BaseException as error:  # noqa: BLE001 - it is raised where the result is awaited
                    future.set_exception(error)

        with self._lock:
            if len(self._started) <= self._unfinished and len(self._started) < self._max_workers:
                thread = threading.Thread(target=self._work, name="raftsched-to-thread", daemon=True)
                thread.start()
                self._started.append(thread)
            self._unfinished += 1
        self._calls.put(call)
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: ARG002 - as in its base
        until_s = time.monotonic() + self._shutdown_timeout_s
        for _ in self._started:
            self._calls.put(None)
        for thread in self._started if wait else ():
            thread.join(max(0.0, until_s - time.monotonic()))

    def _work(self) -> None:
        while (call := self._calls.get()) is not None:
            call()
            del call
            with self._lock:
                self._unfinished -= 1
