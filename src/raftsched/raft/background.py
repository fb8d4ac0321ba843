"""Runs blocking work, such as a log flush or a snapshot copy, on behalf of the core thread.

Both classes implement `ports.Background`. A real node uses `ThreadBackground`. Tests and the simulator use
`InlineBackground`, which is deterministic.
"""

import queue
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Any, TypeVar

from raftsched.model.meters import Series

# If the last piece of work took less than this, the next one is expected to be quick too, and may run inline.
QUICK_S = 0.002

T = TypeVar("T")
Done = Callable[[Any, Exception | None], None]


class InlineBackground:
    """Runs work at once, on the caller's thread."""

    def submit(self, work: Callable[[], T], done: Callable[[T | None, Exception | None], None]) -> None:
        try:
            result = work()
        except Exception as error:  # noqa: BLE001  passed to `done`, as ThreadBackground does
            done(None, error)
        else:
            done(result, None)

    def poll(self) -> None:
        """Does nothing: `submit` has already called `done`."""

    def close(self) -> None:
        """Does nothing: no work is ever queued."""


class ThreadBackground:
    """Runs work in order on one worker thread.

    The worker calls `wake` after each piece of work, so that the core thread returns from its wait and calls `poll`.
    While work is quick, and `may_wait()` says that the core thread may block, `submit` runs the work inline instead,
    because switching threads costs tenths of a millisecond. The histogram `durations` records each piece's duration.

    Invariant: work runs inline only while `_in_flight` is 0, so it never overtakes queued work.
    """

    def __init__(
        self,
        wake: Callable[[], None],
        *,
        name: str,
        may_wait: Callable[[], bool] = lambda: False,
        durations: Series | None = None,
    ) -> None:
        self._wake = wake
        self._durations = durations or Series()
        self._may_wait = may_wait
        # The duration of the last piece of work. The thread that ran the work writes it.
        self._last_duration_s = 0.0
        # The number of pieces that were queued and whose `done` has not been called yet. Only the core thread changes
        # it.
        self._in_flight = 0
        # Work for the worker thread; None stops the thread. The queue is unbounded, because the submitters limit their
        # own work in flight.
        self._work: queue.SimpleQueue[tuple[Callable[[], Any], Done] | None] = queue.SimpleQueue()
        # The callback, result and error of finished work. The worker appends, and `poll` pops.
        self._finished: deque[tuple[Done, Any, Exception | None]] = deque()
        self._closing = False
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, work: Callable[[], T], done: Callable[[T | None, Exception | None], None]) -> None:
        if self._last_duration_s < QUICK_S and not self._in_flight and self._may_wait():
            done(*self._run_timed(work))
        else:
            self._in_flight += 1
            self._work.put((work, done))

    def poll(self) -> None:
        while self._finished:
            done, result, error = self._finished.popleft()
            self._in_flight -= 1
            done(result, error)

    def close(self) -> None:
        self._closing = True
        self._work.put(None)
        self._thread.join()
        self._finished.clear()

    def _run(self) -> None:
        while (item := self._work.get()) is not None and not self._closing:
            work, done = item
            self._finished.append((done, *self._run_timed(work)))
            self._wake()

    def _run_timed(self, work: Callable[[], Any]) -> tuple[Any, Exception | None]:
        began_s = time.monotonic()
        try:
            return work(), None
        except Exception as error:  # noqa: BLE001  passed to `done` on the core thread
            return None, error
        finally:
            self._last_duration_s = time.monotonic() - began_s
            self._durations.observe(self._last_duration_s)
