"""The one pace of a node's long reads: backups, snapshots, verifications and searches. They yield to jobs.

A read works in *slices*. After each, it pauses for as long as the core thread has work, but only until the rest of the
process has used PAUSE_RATIO times the slice's CPU time. So reads take whatever time the jobs leave, and a guaranteed
share if they leave none. The pause counts CPU time, since a saturated machine may give a node little of it.

The interpreter's switch interval cannot achieve that. The core thread releases the GIL in each call to LMDB or NumPy,
and then waits to get it back. Beside a reader that never pauses, one of its iterations takes many times as long.
"""

import threading
import time
from collections.abc import Generator
from typing import Protocol

# A slice has at least this much CPU time. No slice is charged more than the second, which bounds a pause.
SLICE_S, LONGEST_SLICE_S = 0.001, 0.05
# While the core thread has work, jobs get this many times as much CPU time as all reads together.
PAUSE_RATIO = 4
# The ratio on a node that is behind. Its workers lose their leases unless it catches up.
BEHIND_PAUSE_RATIO = 19
# A core thread that waits for a hanging disk uses no CPU time. So a pause also ends after this many times its length.
MOST_STRETCH = 10
# A pause may last too long, since a read on the event loop awaits its turn. It makes up for this much with its next
# slices.
MOST_CREDIT_S = 0.025


class Foreground(Protocol):
    """What reads yield to. Any thread may use it."""

    @property
    def has_work(self) -> bool:
        """Whether the core thread is at work, or has work waiting."""

    def is_behind(self) -> bool:
        """Whether the node applies entries too late."""

    def wait_for_loop(self, timeout_s: float) -> None:
        """Lets the event loop handle what is ready."""


class Clocks(Protocol):
    """The module `time`, or a test's stand-in."""

    def monotonic(self) -> float: ...

    def thread_time(self) -> float: ...

    def process_time(self) -> float: ...

    def sleep(self, seconds: float, /) -> None: ...


class _NoJobs:
    has_work = False

    def is_behind(self) -> bool:
        return False

    def wait_for_loop(self, timeout_s: float) -> None:
        pass


class _ThreadState(threading.local):
    # The thread's CPU time when its slice began. It belongs to the thread, since two snapshots may alternate on one.
    began_s = 0.0


class Pace:
    """What the reads of one store share. Until a running node sets `foreground`, no read pauses.

    `lock` guards `slices_s`, the CPU time of all slices so far, and `pausing`, the number of reads in a pause.
    """

    def __init__(self, clocks: Clocks = time) -> None:
        self.clocks = clocks
        self.foreground: Foreground = _NoJobs()
        self.thread = _ThreadState()
        self.lock = threading.Lock()
        self.slices_s = 0.0
        self.pausing = 0

    def foreground_cpu_s(self) -> float:
        return self.clocks.process_time() - self.slices_s


class PacedRead:
    """Paces one read, whose first slice begins now.

    The reads that pause earn equal parts of the share, and none waits for another's pause. So a search beside a backup
    takes at most twice as long, however long the backup's slices are.
    """

    def __init__(self, pace: Pace) -> None:
        self._pace = pace
        # The CPU time that this read has earned and not used. It is negative only during a pause.
        self._credit_s = 0.0
        self.begin_slice()

    def begin_slice(self) -> None:
        """Leaves out what this thread has done since the last pause, because that was not the read's work."""
        self._pace.thread.began_s = self._pace.clocks.thread_time()

    def give_way(self) -> None:
        """Pauses if the slice is used up. A read on a thread calls it between any two short pieces of work."""
        pace = self._pace
        if (worked_s := self._worked_s()) < SLICE_S:
            return
        for wait_s in self.pause():
            if wait_s:
                pace.clocks.sleep(wait_s)
            else:
                pace.foreground.wait_for_loop(PAUSE_RATIO * worked_s)

    def pause(self) -> Generator[float, None, None]:
        """Ends a slice, and yields the times for which to sleep. The first is 0, which means one turn of the loop."""
        pace, worked_s = self._pace, self._worked_s()
        with pace.lock:
            pace.slices_s += worked_s
            pace.pausing += 1
        try:
            self._credit_s -= worked_s
            wait_s, began_s = 0.0, pace.clocks.monotonic()
            while True:
                before_s = pace.foreground_cpu_s()
                yield wait_s
                ratio = pace.pausing * (BEHIND_PAUSE_RATIO if pace.foreground.is_behind() else PAUSE_RATIO)
                self._credit_s += (pace.foreground_cpu_s() - before_s) / ratio
                is_overdue = pace.clocks.monotonic() - began_s >= MOST_STRETCH * ratio * worked_s
                if self._credit_s >= 0 or is_overdue or not pace.foreground.has_work:
                    break
                # Each look costs the core thread the GIL, so the looks are no more frequent than the slices.
                wait_s = max(worked_s, SLICE_S)
        finally:
            with pace.lock:
                pace.pausing -= 1
        self._credit_s = min(max(self._credit_s, 0.0), MOST_CREDIT_S)
        self.begin_slice()

    def _worked_s(self) -> float:
        return min(self._pace.clocks.thread_time() - self._pace.thread.began_s, LONGEST_SLICE_S)
