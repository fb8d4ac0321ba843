"""Plain functions in threads, for handlers that block.

Not those of concurrent.futures: the interpreter joins them when it exits, so that one stuck handler would keep a
worker from ending.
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

P = ParamSpec("P")
T = TypeVar("T")
Call = Callable[[], Any]
# Takes a call's result on the event loop, and may return another call to make in its place.
Follow = Callable[[Any], Call | None]


class DaemonThreads:
    """Up to `limit` threads of one event loop, started as needed. At most `limit` calls may be under way.

    Waking a thread or the loop costs more than a short handler, so one wake-up serves all calls that wait. Before a
    thread begins a call, it makes sure that another thread is coming for the rest: no call waits for a slow one.
    """

    def __init__(self, limit: int, name: str) -> None:
        self._limit = limit
        self._name = name
        self._calls: deque[tuple[asyncio.Future[Any], Follow | None, Call]] = deque()
        self._ended: deque[tuple[asyncio.Future[Any], Follow | None, Any, BaseException | None]] = deque()
        # True wakes a thread, and False ends one.
        self._bell: queue.SimpleQueue[bool] = queue.SimpleQueue()
        # The side that was woken clears its flag before it looks for work, so no wake-up is lost.
        self._is_thread_coming = False
        self._is_loop_coming = False
        self._threads = 0
        self._busy = 0

    async def run(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """The function's result, from a thread, in the caller's context. Cancelling this does not stop the thread."""
        return cast("T", await self.run_series(partial(contextvars.copy_context().run, function, *args, **kwargs)))

    async def run_series(self, call: Call, follow: Follow | None = None) -> object:
        """The result of the last call that `follow` returns. An error ends the series, also an error of `follow`.

        Resuming a task costs more than a short handler, and a series resumes its task only once.
        """
        future: asyncio.Future[tuple[object, BaseException | None]] = asyncio.get_running_loop().create_future()
        if self._busy >= self._threads and self._threads < self._limit:
            # Raises when the system has no more threads.
            threading.Thread(target=self._serve, name=f"{self._name}-{self._threads + 1}", daemon=True).start()
            self._threads += 1
        self._busy += 1
        self._calls.append((future, follow, call))
        if not self._is_thread_coming:
            self._wake_thread()
        result, error = await future
        if error is None:
            return result
        try:
            raise error
        finally:
            # The traceback refers to this frame: a cycle would keep the handler's variables until the next collection.
            del error, future

    def places_of(self, argument: object) -> list[tuple[FrameType, int]]:
        """The frames and lines of the running call with that argument, the outermost first."""
        for innermost in sys._current_frames().values():
            places: list[tuple[FrameType, int]] = []
            for frame, line in traceback.walk_stack(innermost):
                if frame.f_code is DaemonThreads._call_next.__code__:
                    if any(one is argument for one in getattr(frame.f_locals.get("call"), "args", ())):
                        return places[::-1]
                    break
                places.append((frame, line))
        return []

    def close(self) -> None:
        """Lets the threads end, each when it has nothing to do any more."""
        for _ in range(self._threads):
            self._bell.put(False)

    def _wake_thread(self) -> None:
        self._is_thread_coming = True
        self._bell.put(True)

    def _serve(self) -> None:
        while self._bell.get():
            self._is_thread_coming = False
            while self._calls:
                self._call_next()

    def _call_next(self) -> None:
        try:
            future, follow, call = self._calls.popleft()
        except IndexError:
            # Another thread was quicker.
            return
        if self._calls and not self._is_thread_coming:
            self._wake_thread()
        loop = future.get_loop()
        try:
            self._ended.append((future, follow, call(), None))
        except BaseException as error:  # noqa: BLE001 - it is the handler's, and is raised where that is awaited
            self._ended.append((future, None, None, error))
        # The traceback refers to this frame, and the future will refer to the error.
        del future, follow, call
        if not self._is_loop_coming:
            self._is_loop_coming = True
            # The loop may be closed if the worker did not wait for this handler; nobody needs the result then.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(self._settle)

    def _settle(self) -> None:
        self._is_loop_coming = False
        # Calls that end meanwhile ask for another turn, so the loop is never held for long.
        for _ in range(len(self._ended)):
            future, follow, result, error = self._ended.popleft()
            try:
                if follow is not None and not future.cancelled() and (call := follow(result)) is not None:
                    self._calls.append((future, follow, call))
                    continue
            except BaseException as raised:  # noqa: BLE001 - it is raised where the series is awaited
                error = raised
            self._busy -= 1
            if not future.cancelled():
                # Not set_exception: a future refuses StopIteration, and GeneratorExit would close awaiting coroutines.
                future.set_result((result, error))
            # The traceback of an error of `follow` refers to this frame.
            del future, error
        if self._calls and not self._is_thread_coming:
            self._wake_thread()


class ThreadsLeftBehind(ThreadPoolExecutor):
    """An event loop's executor, for asyncio.to_thread and the like: its end waits for a call `patience_s` at most."""

    def __init__(self, patience_s: float) -> None:
        # Only event loops look at the class; none of its own threads is ever started.
        super().__init__()
        self._patience_s = patience_s
        self._calls: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._begun: list[threading.Thread] = []
        self._unfinished = 0
        self._lock = threading.Lock()

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        future: Future[T] = Future()

        def call() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(fn(*args, **kwargs))
                except StopIteration as error:
                    # Python 3.11 cannot pass it to an asyncio future, which would then never be done.
                    replaced = RuntimeError(REPLACED_STOP_ITERATION)
                    replaced.__cause__ = error
                    future.set_exception(replaced)
                except BaseException as error:  # noqa: BLE001 - it is raised where the result is awaited
                    future.set_exception(error)

        with self._lock:
            if len(self._begun) <= self._unfinished and len(self._begun) < self._max_workers:
                thread = threading.Thread(target=self._work, name="raftsched-to-thread", daemon=True)
                thread.start()
                self._begun.append(thread)
            self._unfinished += 1
        self._calls.put(call)
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: ARG002 - as in its base
        until_s = time.monotonic() + self._patience_s
        for _ in self._begun:
            self._calls.put(None)
        for thread in self._begun if wait else ():
            thread.join(max(0.0, until_s - time.monotonic()))

    def _work(self) -> None:
        while (call := self._calls.get()) is not None:
            call()
            del call
            with self._lock:
                self._unfinished -= 1
