"""Work beside the core thread: in a thread of its own, or in line for simulations and tests."""

import queue
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Any, TypeVar

from raftsched.model.meters import Series

# Work that took less is expected to do so again.
QUICK_S = 0.002

T = TypeVar("T")
Done = Callable[[Any, Exception | None], None]


class InlineBackground:
    """Runs work at once, on the caller's thread."""

    def submit(self, work: Callable[[], T], done: Callable[[T | None, Exception | None], None]) -> None:
        try:
            result = work()
        except Exception as error:  # noqa: BLE001  handed over, as from a thread
            done(None, error)
        else:
            done(result, None)

    def poll(self) -> None:
        """Nothing ever waits here."""

    def close(self) -> None:
        """Nothing ever waits here."""


class ThreadBackground:
    """One thread. `wake` is called on it after each piece of work, so that the core thread comes to `poll`.

    While work is quick and `may_wait` allows it, the submitter does the work at once instead: a handover costs tenths
    of a millisecond.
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
        # The latest piece of work, wherever it was done.
        self._took_s = 0.0
        # Handed over, and not polled yet.
        self._under_way = 0
        # The submitter bounds the work under way; this queue only hands it over.
        self._work: queue.SimpleQueue[tuple[Callable[[], Any], Done] | None] = queue.SimpleQueue()
        self._ended: deque[tuple[Done, Any, Exception | None]] = deque()
        self._closing = False
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, work: Callable[[], T], done: Callable[[T | None, Exception | None], None]) -> None:
        if self._took_s < QUICK_S and not self._under_way and self._may_wait():
            done(*self._do(work))
        else:
            self._under_way += 1
            self._work.put((work, done))

    def poll(self) -> None:
        while self._ended:
            done, result, error = self._ended.popleft()
            self._under_way -= 1
            done(result, error)

    def close(self) -> None:
        self._closing = True
        self._work.put(None)
        self._thread.join()
        self._ended.clear()

    def _run(self) -> None:
        while (item := self._work.get()) is not None and not self._closing:
            work, done = item
            self._ended.append((done, *self._do(work)))
            self._wake()

    def _do(self, work: Callable[[], Any]) -> tuple[Any, Exception | None]:
        began_s = time.monotonic()
        try:
            return work(), None
        except Exception as error:  # noqa: BLE001  handed over to the core thread
            return None, error
        finally:
            self._took_s = time.monotonic() - began_s
            self._durations.observe(self._took_s)
