"""Simulated time: the queue of future events, and a hash and a short trace of past events."""

import hashlib
import heapq
from collections import deque
from collections.abc import Callable

SECOND_US = 1_000_000
MILLISECOND_US = 1_000
# The true time at which a simulation begins; nodes' clocks may differ from it.
WALL_START_MS = 1_800_000_000_000
TRACE_LINES = 60


class Violation(AssertionError):
    """A promise of the cluster was broken."""


class Timeline:
    """One queue of events. Time stands still within an event and jumps to the next one after it."""

    def __init__(self, wall_start_ms: int = WALL_START_MS) -> None:
        self.wall_start_ms = wall_start_ms
        self.now_us = 0
        self.events = 0
        # The most recent notes, which are printed with a violation.
        self.trace: deque[tuple[int, str, int, object]] = deque(maxlen=TRACE_LINES)
        self._hash = hashlib.blake2b(digest_size=16)
        self._queue: list[tuple[int, int, Callable[[], None]]] = []
        self._count = 0

    @property
    def now_s(self) -> float:
        return self.now_us / SECOND_US

    @property
    def true_ms(self) -> int:
        """The true wall-clock time in milliseconds since the epoch."""
        return self.wall_start_ms + self.now_us // MILLISECOND_US

    @property
    def digest(self) -> str:
        """The hash of all notes so far, which is equal for two identical runs."""
        return self._hash.hexdigest()

    def after(self, delay_us: int, call: Callable[[], None]) -> None:
        """Schedules `call` in `delay_us` microseconds. Calls for the same instant run in the order of scheduling."""
        self._count += 1
        heapq.heappush(self._queue, (self.now_us + max(0, delay_us), self._count, call))

    def note(self, what: str, who: int, detail: object = "", *, show: bool = True) -> None:
        """Adds an event to the hash, and with `show` to the trace. `detail` must be deterministic."""
        self._hash.update(b"%d %s %d %s\n" % (self.now_us, what.encode(), who, repr(detail).encode()))
        if show:
            self.trace.append((self.now_us, what, who, detail))

    def run_until(self, end_us: int, done: Callable[[], bool] | None = None) -> bool:
        """Runs events up to `end_us`, or until `done()` is true after an event. Returns whether `done()` was true."""
        queue = self._queue
        while queue and queue[0][0] <= end_us:
            self.now_us, _, call = heapq.heappop(queue)
            self.events += 1
            call()
            if done is not None and done():
                return True
        self.now_us = end_us
        return done is not None and done()

    def shown(self) -> str:
        """Returns the trace, with one line per event."""
        return "\n".join(f"{us / SECOND_US:11.6f} {who:>4} {what} {detail}" for us, what, who, detail in self.trace)
