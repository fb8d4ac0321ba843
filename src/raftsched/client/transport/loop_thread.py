"""Runs the coroutines of `SyncClient` on an event loop in a background thread.

A waiting caller pings the loop, so it gets an error instead of hanging if the loop is stuck.
"""

import asyncio
import contextlib
import functools
import math
import os
import threading
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Generic, TypeVar

from raftsched.client.errors import CannotCallHere, ClientClosed, DeadlineExceeded
from raftsched.client.transport import blocking, greenlets

T = TypeVar("T")

# The interval at which a waiting caller pings the event loop.
_PING_INTERVAL_S = 0.1
# The loop never counts as stuck before this time, because a busy machine may delay a healthy loop.
_MIN_STALL_TIMEOUT_S = 1.0
_JOIN_TIMEOUT_S = 5.0


class _Loop(asyncio.SelectorEventLoop):
    """An event loop whose timers keep running while a test freezes the time."""

    def time(self) -> float:
        return blocking.now_s()


class Call(Generic[T]):
    """A coroutine that was submitted to the loop thread, like a future.

    The loop's thread sets `_task`, and sets `_done` when the task finishes. The caller reads `_task` only after that.
    The caller increments `_missed_pings`, and the loop resets it to 0.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, coroutine: Coroutine[Any, Any, T], tasks: set[asyncio.Task[Any]]
    ) -> None:
        self._loop = loop
        self._done = greenlets.GreenletEvent() if greenlets.under_gevent() else threading.Event()
        self._task: asyncio.Task[T]
        self._missed_pings = 0
        loop.call_soon_threadsafe(self._begin, coroutine, tasks)

    def result(self, stall_timeout_s: float, timeout_s: float = math.inf) -> T:
        """Blocks until the coroutine finishes, and returns its result. The coroutine enforces its own deadlines.

        Raises DeadlineExceeded if the loop is unresponsive for `stall_timeout_s`, or for one second once `timeout_s`
        has passed. Raises ClientClosed if the loop was closed.
        """
        with self._cancelled_with_caller():
            while not self._done.wait(_PING_INTERVAL_S):
                # A ping is a callback that this thread schedules on the event loop after each wait. Count the pings
                # that the loop has not run instead of measuring time, so that a freeze of the whole process is not
                # mistaken for a stuck loop.
                self._missed_pings += 1
                timeout_s -= _PING_INTERVAL_S
                stalled_s = self._missed_pings * _PING_INTERVAL_S
                if stalled_s >= _MIN_STALL_TIMEOUT_S and (stalled_s >= stall_timeout_s or timeout_s <= 0):
                    raise DeadlineExceeded("the client's thread is stuck; a requested change may still be applied")
                self._soon(self._on_ping)
        return self._outcome()

    async def awaited(self) -> T:
        """Awaits the result from another event loop. Cancelling the caller cancels the call. May raise ClientClosed."""
        loop, done = asyncio.get_running_loop(), asyncio.Event()

        def notify_caller(_task: object) -> None:
            # If the caller's loop is closed, nobody is waiting any more.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(done.set)

        try:
            self._loop.call_soon_threadsafe(lambda: self._task.add_done_callback(notify_caller))
        except RuntimeError:
            # The loop is closed, so all its tasks have already finished.
            done.set()
        with self._cancelled_with_caller():
            await done.wait()
        return self._outcome()

    @contextlib.contextmanager
    def _cancelled_with_caller(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            # The caller was interrupted, usually by Ctrl-C. The call must not continue without it.
            self._soon(lambda: self._task.cancel())
            raise

    def _outcome(self) -> T:
        if self._task.cancelled():
            raise ClientClosed
        return self._task.result()

    def _begin(self, coroutine: Coroutine[Any, Any, T], tasks: set[asyncio.Task[Any]]) -> None:
        self._task = self._loop.create_task(coroutine)
        tasks.add(self._task)
        self._task.add_done_callback(tasks.discard)
        self._task.add_done_callback(lambda _task: self._done.set())

    def _on_ping(self) -> None:
        self._missed_pings = 0

    def _soon(self, callback: Callable[[], object]) -> None:
        # If the loop is closed, all its tasks have already finished.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(callback)


class LoopThread:
    """An event loop in a background thread, which runs until `close`. Raises CannotCallHere if no thread can start.

    `_tasks` holds the unfinished calls, and only the loop changes it. Under gevent, all instances share one loop that
    never stops, and `_thread` is None.
    """

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._thread: threading.Thread | None = None
        if greenlets.under_gevent():
            self._loop = _shared_loop(self._pid)
            return
        self._loop = _Loop()
        # The thread is a daemon, so that a script that never closes its client can still exit.
        self._thread = threading.Thread(target=_serve, args=(self._loop,), name="raftsched-client", daemon=True)
        try:
            self._thread.start()
        except RuntimeError as error:
            self._loop.close()
            raise CannotCallHere(f"the client needs a thread: {error}") from error

    @property
    def is_inherited(self) -> bool:
        """Whether this is a forked child, in which the loop's thread does not exist."""
        return self._pid != os.getpid()

    @property
    def is_current(self) -> bool:
        """Whether the caller is on the loop's own thread.

        Finalizers and log handlers can run application code there.
        """
        return asyncio._get_running_loop() is self._loop

    def submit(self, coroutine: Coroutine[Any, Any, T]) -> Call[T]:
        """Starts the coroutine on the loop.

        Raises CannotCallHere on the loop's own thread, where waiting would deadlock.
        """
        if self.is_current:
            raise CannotCallHere("a finalizer or log handler in the client's own thread cannot wait for the client")
        return Call(self._loop, coroutine, self._tasks)

    def run_if_responsive(self, function: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Runs the function and waits for it, unless the loop is stuck, closed or the caller's own."""
        if not self.is_current and not self._loop.is_closed():
            with contextlib.suppress(DeadlineExceeded, ClientClosed):
                self.submit(function()).result(_MIN_STALL_TIMEOUT_S)

    def close(self, last: Callable[[], Coroutine[Any, Any, None]], stall_timeout_s: float | None) -> None:
        """Runs `last`, cancels the remaining calls and stops the thread. Does not wait if `stall_timeout_s` is None."""
        if self.is_inherited:
            return
        call = Call(self._loop, self._end(last), self._tasks)
        if stall_timeout_s is not None and not self.is_current:
            call.result(stall_timeout_s)
            if self._thread is not None:
                self._thread.join(_JOIN_TIMEOUT_S)

    async def _end(self, last: Callable[[], Coroutine[Any, Any, None]]) -> None:
        try:
            await last()
        finally:
            for task in self._tasks - {asyncio.current_task()}:
                task.cancel()
            if self._thread is not None:
                self._loop.stop()


@functools.cache
def _shared_loop(_pid: int) -> asyncio.AbstractEventLoop:
    """Returns the one event loop that all clients of this process share under gevent.

    gevent ties gRPC's sockets to the thread that first used them, so a second loop thread could not use them. The loop
    needs a real thread. In a greenlet, it would make every other greenlet appear to be inside a running event loop.
    """
    loop = greenlets.native_event_loop()
    greenlets.NativeThread(functools.partial(_serve, loop)).start()
    return loop


def _serve(loop: asyncio.AbstractEventLoop) -> None:
    asyncio.set_event_loop(loop)
    try:
        loop.run_forever()
        left = asyncio.all_tasks(loop)
        for task in left:
            task.cancel()
        loop.run_until_complete(asyncio.gather(*left, return_exceptions=True))
        loop.run_until_complete(loop.shutdown_asyncgens())
    finally:
        loop.close()
