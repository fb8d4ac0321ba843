"""Keeps a thread's CPU-bound read, such as a search in payloads, from delaying the core thread and the event loop.

The interpreter's switch interval does not achieve that. A reader releases the GIL in each call to LMDB, and takes it
back before a waiting thread has woken up. Each release also restarts that thread's interval, so it may wait for as long
as the read lasts.
"""

import threading
import time

from raftsched.common import system

# A reader works for about this much CPU time between two pauses.
SLICE_S = 0.0005
# While other threads work, a pause lasts this many times as long as the slice before it.
PAUSE_RATIO = 3
# This sleep suffices for a thread that waits for the GIL to take it.
_HANDOVER_S = 0.000_02
# The other threads count as idle if they have used less than this much CPU time since the last pause.
_IDLE_S = 0.000_1
# Readers pause one after another, so that many of them together take no larger share than one.
_pausing = threading.Lock()


def _replace_lock() -> None:
    """The reader that held the lock during a fork does not exist in the child."""
    global _pausing
    _pausing = threading.Lock()


system.register_at_fork(after_in_child=_replace_lock)


class Pace:
    """Paces one read, on one thread. On an idle node, the read runs at nearly full speed."""

    def __init__(self) -> None:
        # The CPU times of this thread and of all others when the slice began.
        self._began_s = _cpu_times_s()

    def give_way(self) -> None:
        """Pauses if the slice is used up. The reader calls it between any two short pieces of work."""
        own_s, others_s = self._began_s
        if (worked_s := time.thread_time() - own_s) < SLICE_S:
            return
        time.sleep(_HANDOVER_S)
        if _cpu_times_s()[1] - others_s >= _IDLE_S:
            with _pausing:
                time.sleep(PAUSE_RATIO * worked_s)
        self._began_s = _cpu_times_s()


def _cpu_times_s() -> tuple[float, float]:
    own_s = time.thread_time()
    return own_s, time.process_time() - own_s
