"""Lets the core thread and the event loop of a busy node take turns, instead of competing for the GIL.

NumPy, LMDB and gRPC all release the GIL in calls that last microseconds. Two busy threads would therefore swap it
thousands of times a second, each time with a wake-up and a cold cache. And the event loop would lose: it gets the GIL
back from the core thread only after the switch interval, so it would not keep up even with heartbeats.
"""

import asyncio
import threading
import time
from collections.abc import Callable

# An iteration of the core thread is *long* if it has used this much CPU time.
LONG_FROM_S = 0.005
# After this time both threads run again, so a stalled one cannot stop the other. A read may wait for several turns.
LONGEST_TURN_S = 0.25
# The event loop has caught up when one of its iterations takes less than this.
_IDLE_LOOP_S = 0.000_05


class Turns:
    """Only the core thread calls it. There are turns only while one of its last two iterations was long.

    It counts two, because the iteration after a long one usually applies just the creates that have waited meanwhile.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        # The durations of the last two iterations; 0 for one that was not long.
        self._long_s = 0.0, 0.0

    def run_core(self, iterate: Callable[[], None]) -> None:
        """Runs an iteration, while the event loop waits."""
        began_s, began_cpu_s = time.monotonic(), time.thread_time()
        if any(self._long_s):
            ended = threading.Event()
            self._loop.call_soon_threadsafe(ended.wait, LONGEST_TURN_S)
            try:
                iterate()
            finally:
                ended.set()
        else:
            iterate()
        took_s = time.monotonic() - began_s
        # Reading the CPU time takes a system call.
        is_long = took_s > LONG_FROM_S and time.thread_time() - began_cpu_s > LONG_FROM_S
        self._long_s = self._long_s[1], took_s * is_long

    def run_loop(self) -> None:
        """Waits until the event loop has caught up, for at most as long as the long iterations took."""
        if not any(self._long_s):
            return
        ended = threading.Event()

        def probe(previous_s: float) -> None:
            now_s = time.monotonic()
            if now_s - previous_s < _IDLE_LOOP_S:
                ended.set()
            elif not ended.is_set():
                self._loop.call_soon(probe, now_s)

        self._loop.call_soon_threadsafe(probe, 0.0)
        ended.wait(min(sum(self._long_s), LONGEST_TURN_S))
        ended.set()
