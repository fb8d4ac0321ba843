"""Runs a blocking client's coroutines on an event loop in another thread. No caller waits for a loop that is stuck."""

import asyncio
import contextlib
import functools
import math
import os
import threading
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Generic, TypeVar

from raftsched.client.errors import CannotCallHere, ClientClosed, DeadlineExceeded
from raftsched.client.transport import greenlets

T = TypeVar("T")

# A waiting caller checks this often that the loop still turns.
_LOOK_EVERY_S = 0.1
# A busy machine may keep a healthy loop waiting for this long.
_LEAST_PATIENCE_S = 1.0
_JOIN_TIMEOUT_S = 5.0


class Call(Generic[T]):
    """A coroutine that was handed to the loop."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, coroutine: Coroutine[Any, Any, T], tasks: set[asyncio.Task[Any]]
    ) -> None:
        self._loop = loop
        self._done = greenlets.GreenletEvent() if greenlets.under_gevent() else threading.Event()
        self._task: asyncio.Task[T]
        self._unanswered_looks = 0
        loop.call_soon_threadsafe(self._begin, coroutine, tasks)

    def result(self, patience_s: float, timeout_s: float = math.inf) -> T:
        """Waits for the coroutine, which keeps its own deadlines.

        Raises DeadlineExceeded when the loop stands still for `patience_s`, or for a second once the call's `timeout_s`
        is over. Raises ClientClosed when the loop is closed.
        """
        with self._cancelled_with_caller():
            while not self._done.wait(_LOOK_EVERY_S):
                # Counted, not timed: a process that was frozen as a whole has not tried the loop.
                self._unanswered_looks += 1
                timeout_s -= _LOOK_EVERY_S
                still_s = self._unanswered_looks * _LOOK_EVERY_S
                if still_s >= _LEAST_PATIENCE_S and (still_s >= patience_s or timeout_s <= 0):
                    raise DeadlineExceeded("the client's thread does not run; a mutation may still be carried out")
                self._soon(self._answer_look)
        return self._outcome()

    async def awaited(self) -> T:
        """Waits for the coroutine on another event loop, and cancels it with the caller. Raises ClientClosed."""
        loop, done = asyncio.get_running_loop(), asyncio.Event()

        def tell(_task: object) -> None:
            # A closed loop has no caller left.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(done.set)

        try:
            self._loop.call_soon_threadsafe(lambda: self._task.add_done_callback(tell))
        except RuntimeError:
            # A closed loop has ended all its tasks.
            done.set()
        with self._cancelled_with_caller():
            await done.wait()
        return self._outcome()

    @contextlib.contextmanager
    def _cancelled_with_caller(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            # Ctrl-C, above all: the call must not go on when nobody waits for it.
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

    def _answer_look(self) -> None:
        self._unanswered_looks = 0

    def _soon(self, callback: Callable[[], object]) -> None:
        # A closed loop has ended all its tasks.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(callback)


class LoopThread:
    """An event loop that runs until `close`. Raises CannotCallHere if no thread can be started."""

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._thread: threading.Thread | None = None
        if greenlets.under_gevent():
            self._loop = _shared_loop(self._pid)
            return
        self._loop = asyncio.new_event_loop()
        # A daemon: a script that forgets to close its client must still be able to end.
        self._thread = threading.Thread(target=_serve, args=(self._loop,), name="raftsched-client", daemon=True)
        try:
            self._thread.start()
        except RuntimeError as error:
            self._loop.close()
            raise CannotCallHere(f"the client needs a thread: {error}") from error

    @property
    def is_inherited(self) -> bool:
        """True after a fork, which copies no threads."""
        return self._pid != os.getpid()

    @property
    def is_current(self) -> bool:
        """True in the loop's own thread, where the garbage collector and logging may run the application's code."""
        return asyncio._get_running_loop() is self._loop

    def submit(self, coroutine: Coroutine[Any, Any, T]) -> Call[T]:
        """Raises CannotCallHere in the loop's own thread."""
        if self.is_current:
            raise CannotCallHere("a finalizer or log handler in the client's own thread cannot wait for the client")
        return Call(self._loop, coroutine, self._tasks)

    def close(self, last: Callable[[], Coroutine[Any, Any, None]], patience_s: float | None) -> None:
        """Awaits `last`, cancels the calls that remain and ends the thread. Does not wait if `patience_s` is None."""
        if self.is_inherited:
            return
        call = Call(self._loop, self._end(last), self._tasks)
        if patience_s is not None and not self.is_current:
            call.result(patience_s)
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
    """Under gevent a process keeps one loop: gRPC's sockets belong to the hub of the thread that first used them.

    The loop cannot be a greenlet, because every other greenlet would then seem to be inside a running event loop.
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
